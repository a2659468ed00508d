//! Queries the old members for [`evenkeel_history::recovery`], which keeps a recovery from splitting a working cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use evenkeel_history::recovery::{self, Force};
use evenkeel_history::{Refusal, Verdict};
use evenkeel_proto::peer::query::Question;
use evenkeel_proto::peer::{Query, WhoIsThere};
use evenkeel_raft::Position;
use futures_util::future::join_all;

use super::{bootstrap, query};
use crate::config::Config;
use crate::env::Env;
use crate::member::incarnation::{self, Record};
use crate::member::{Context, Ids, address};
use crate::state::Cluster;

/// How long a round waits for each peer.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Asks the members of `known` and of `--initial-cluster`. Returns the peer URLs of the members that this one leaves. A copy
/// that runs at other URLs leaves nobody, and asks nobody.
pub async fn check(
    config: &Config,
    env: &Env,
    ids: Ids,
    own: &Record,
    known: &Cluster,
    last: Position,
) -> Result<Vec<String>, Refusal> {
    let own_urls = known.members.get(&ids.member).map_or(&config.initial_advertise_peer_urls, |info| &info.peer_urls);
    if !bootstrap::runs_at(config, env, own_urls).await {
        return Ok(Vec::new());
    }
    let is_other = |url: &&String| !address::overlap(own_urls, std::slice::from_ref(url));
    let left = Vec::from_iter(known.members.values().flat_map(|info| &info.peer_urls).filter(is_other).cloned());
    let urls = BTreeSet::from_iter(super::join::others(config).filter(is_other).chain(&left));
    let force = Force {
        member: ids.member,
        record: own,
        last,
        configuration: &known.configuration,
        has_peers: !left.is_empty(),
        is_unchecked: config.force_new_cluster_unchecked,
        mutants: config.mutants,
    };
    let must_ask = force.must_ask()? && !urls.is_empty();
    let question =
        Query { cluster_id: ids.cluster, question: Some(Question::WhoIsThere(WhoIsThere {})), ..Query::default() };
    for round in (0..).take_while(|_| must_ask) {
        let queries = urls.iter().map(|url| query::ask_either_program(env, url, &question, (TIMEOUT, TIMEOUT)));
        let responses = Vec::from_iter(urls.iter().copied().zip(join_all(queries).await));
        if force.judge(round, &responses)? == Verdict::Start {
            break;
        }
        tracing::info!(round, "checking that the other members have no leader");
        env.clock.sleep(config.election_timeout / 2).await;
    }
    Ok(if left.is_empty() { own.former_peer_urls().to_vec() } else { left })
}

/// Asks once more before the forced member serves, and stops it if a former peer was recovered meanwhile. The member responds
/// to queries by now, so of two that are forced at the same time, at least one sees the other.
pub async fn confirm(context: &Context) {
    if !context.config.force_new_cluster || context.config.force_new_cluster_unchecked {
        return;
    }
    let (own, question) = (context.incarnation.record(), query::from_member(context));
    let queries = own.former_peer_urls().iter().map(|url| query::exchange(&context.env, url, &question, TIMEOUT));
    if let Some(rival) = recovery::rival(&own, join_all(queries).await.into_iter().flatten()) {
        incarnation::stop_for(context, &rival, &Refusal::Superseded).await;
    }
}

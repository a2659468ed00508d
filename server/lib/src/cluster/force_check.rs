//! Queries the old members before `--force-new-cluster`, so that [`evenkeel_history::recovery`] can refuse to split a working cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use evenkeel_history::recovery::{self, Force};
use evenkeel_history::{Refusal, Verdict};
use evenkeel_proto::peer::query::Question;
use evenkeel_proto::peer::{Query, WhoIsThere};
use evenkeel_raft::Position;
use futures_util::future::join_all;

use super::{bootstrap, join, query};
use crate::config::Config;
use crate::env::Env;
use crate::member::incarnation::{self, Record};
use crate::member::{Context, Ids, address};
use crate::state::Cluster;

/// How long a round waits for each peer.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3);

/// What a forced member leaves behind.
#[derive(Default)]
pub struct Left {
    /// The URLs of the other members.
    pub peer_urls: Vec<String>,
    /// Its own URLs in the old cluster, if it runs there.
    pub taken_over: Vec<String>,
}

/// Asks the members of `known` and of `--initial-cluster`. A copy that runs at no member's URLs leaves nobody, and asks nobody.
pub async fn check(
    config: &Config,
    env: &Env,
    ids: Ids,
    own: &Record,
    known: &Cluster,
    last: Position,
) -> Result<Left, Refusal> {
    let Some(own_urls) = place(config, env, ids, known).await else { return Ok(Left::default()) };
    let is_listed = |url: &String| known.members.get(&ids.member).is_some_and(|info| info.peer_urls.contains(url));
    let is_other = |url: &&String| !address::overlap(own_urls, std::slice::from_ref(url));
    let left = Vec::from_iter(known.members.values().flat_map(|info| &info.peer_urls).filter(is_other).cloned());
    let urls = BTreeSet::from_iter(join::others(config).filter(is_other).chain(&left));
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
    Ok(match left.is_empty() {
        true => Left { peer_urls: own.former_peer_urls().to_vec(), taken_over: Vec::new() },
        false => {
            Left { peer_urls: left, taken_over: Vec::from_iter(own_urls.iter().filter(|url| is_listed(url)).cloned()) }
        }
    })
}

/// The URLs of the member in whose place this process runs, which is usually its own.
async fn place<'a>(config: &'a Config, env: &Env, ids: Ids, known: &'a Cluster) -> Option<&'a [String]> {
    let own = known.members.get(&ids.member).map_or(&config.initial_advertise_peer_urls, |info| &info.peer_urls);
    if bootstrap::runs_at(config, env, own).await {
        return Some(own);
    }
    for urls in known.members.values().map(|info| &info.peer_urls) {
        if address::resolve_to_overlap(env, address::advertised_peer_urls(config), urls).await {
            return Some(urls);
        }
    }
    None
}

/// Asks once more before the forced member serves, and stops it if a former peer was recovered meanwhile. The member responds
/// to queries by now, so of two that are forced at the same time, at least one sees the other.
pub async fn confirm(context: &Context) {
    if !context.config.force_new_cluster || context.config.force_new_cluster_unchecked {
        return;
    }
    let own = context.incarnation.record();
    let question = query::from_member(context);
    let queries = own.former_peer_urls().iter().map(|url| query::exchange(&context.env, url, &question, TIMEOUT));
    if let Some(rival) = recovery::rival(&own, join_all(queries).await.into_iter().flatten()) {
        incarnation::stop_for(context, &rival, &Refusal::Superseded).await;
    }
}

//! Refuses `--force-new-cluster` if the other members show that it would split a working cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use evenkeel_proto::peer::query::Question;
use evenkeel_proto::peer::{Query, WhoIsThere};
use evenkeel_raft::{NodeId, Position, mutant, quorum};
use futures_util::future::join_all;

use super::{bootstrap, query};
use crate::config::Config;
use crate::env::Env;
use crate::error::ServeError;
use crate::member::incarnation::{self, Record, SUPERSEDED};
use crate::member::{Context, Ids, address};
use crate::state::Cluster;

/// How long a round waits for each peer.
const TIMEOUT: Duration = Duration::from_secs(3);
/// While a quorum responds without this member, it gets this many rounds to elect a leader. A round takes at least half an
/// election timeout.
const ELECTION_ROUNDS: usize = 12;
/// Members that are forced at the same moment do not respond to each other yet. Each therefore asks for this many more rounds
/// than the one with the next lower ID.
const STAGGER_ROUNDS: usize = 2;

fn refusal(cause: &str, instead: &str) -> ServeError {
    ServeError::Refused(format!(
        "--force-new-cluster is refused, and nothing was changed, because {cause}. {instead}. To go on with this member's \
         data instead, stop the other members first, or add --force-new-cluster-unchecked"
    ))
}

/// Asks the members of `known` and of `--initial-cluster`. Returns the peer URLs of the members that this one leaves. A copy
/// that runs at other URLs leaves nobody, and asks nobody.
pub async fn check(
    config: &Config,
    env: &Env,
    ids: Ids,
    own: &Record,
    known: &Cluster,
    last: Position,
) -> Result<Vec<String>, ServeError> {
    let own_urls = known.members.get(&ids.member).map_or(&config.initial_advertise_peer_urls, |info| &info.peer_urls);
    if !bootstrap::runs_at(config, env, own_urls).await {
        return Ok(Vec::new());
    }
    let is_other = |url: &&String| !address::overlap(own_urls, std::slice::from_ref(url));
    let left = Vec::from_iter(known.members.values().flat_map(|info| &info.peer_urls).filter(is_other).cloned());
    let urls = BTreeSet::from_iter(super::join::others(config).filter(is_other).chain(&left));
    let is_checked = !config.force_new_cluster_unchecked && !urls.is_empty();
    mutant!(config.mutants, ForceIgnoresLeader => let is_checked = false);
    // Otherwise a supervisor that restarts the member with the flag would undo the stop.
    if own.is_superseded() && !config.force_new_cluster_unchecked {
        return Err(ServeError::Refused(SUPERSEDED.into()));
    }
    if is_checked && last.index.0 == 0 && !left.is_empty() {
        return Err(ServeError::Refused(
            "--force-new-cluster needs a member with data, and this one has never received an entry; use the directory of \
             another member".into(),
        ));
    }
    let question =
        Query { cluster_id: ids.cluster, question: Some(Question::WhoIsThere(WhoIsThere {})), ..Query::default() };
    let last_round = STAGGER_ROUNDS * known.members.range(..ids.member).count();
    for round in (0..).take_while(|_| is_checked) {
        let (mut running, mut with_etcd, mut newer) = (BTreeSet::new(), BTreeSet::new(), None);
        let responses =
            join_all(urls.iter().map(|url| query::ask_either_program(env, url, &question, (TIMEOUT, TIMEOUT)))).await;
        for (url, response) in urls.iter().zip(responses) {
            let answer = match response {
                Ok(answer) => answer,
                Err(listed) => {
                    let there = listed.iter().filter(|member| member.peer_urls.contains(url));
                    with_etcd.extend(there.map(|member| NodeId(member.id)));
                    continue;
                }
            };
            let theirs = answer.incarnation.clone().map(Record::from).filter(|theirs| !theirs.is_unknown());
            if answer.is_in_use && theirs.as_ref().is_some_and(|theirs| theirs.supersedes(own)) {
                let instead = "Move this member's directory aside, and add the member to that cluster";
                return Err(refusal(&format!("the cluster was recovered already, at {url}"), instead));
            }
            if answer.error.is_empty() && theirs.map_or(!left.is_empty(), |it| it.agrees_with(own) || own.is_unknown())
            {
                if answer.confirmed {
                    return Err(refusal(
                        &format!("the cluster has a leader, according to {url}"),
                        "Start without the flag",
                    ));
                }
                running.insert(NodeId(answer.from));
                newer = newer.or(((last.term.0, last.index.0) < (answer.last_term, answer.last_index)).then_some(url));
            }
        }
        let is_quorum = |members: &BTreeSet<NodeId>| {
            !members.is_empty() && quorum::is_quorum(&known.configuration, |id| members.contains(&id))
        };
        if is_quorum(&with_etcd) {
            return Err(refusal("a quorum of the members runs etcd", "Start without the flag"));
        }
        if last_round <= round && (ELECTION_ROUNDS <= round || !is_quorum(&running)) {
            running.insert(NodeId(ids.member));
            let Some(url) = newer.filter(|_| is_quorum(&running)) else { break };
            let cause = format!("{url} has newer data, and the cluster has a quorum with this member");
            return Err(refusal(&cause, "Start without the flag"));
        }
        tracing::info!(responding = running.len(), "checking that the other members have no leader");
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
    let in_use = join_all(queries).await.into_iter().flatten().filter(|answer| answer.is_in_use);
    let rival = in_use.filter_map(|answer| answer.incarnation).map(Record::from).find(|it| it.is_rival_of(&own));
    if let Some(rival) = rival {
        incarnation::stop_for(context, &rival).await;
    }
}

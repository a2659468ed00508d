//! Queries the old members before the first start of a restored member, so that [`evenkeel_history::recovery`] can make it wait
//! while they work.

use std::collections::BTreeSet;

use evenkeel_history::Verdict;
use evenkeel_history::recovery::{self, Source, Wait};
use evenkeel_history::refusal::AWAITS_OLD_MEMBERS;
use evenkeel_proto::peer::Query;
use futures_util::future::join_all;

use super::force_check::TIMEOUT;
use super::join;
use crate::config::Config;
use crate::env::Env;
use crate::member::address;
use crate::member::incarnation::Record;
use crate::state::Cluster;

/// A restored member logs why it waits in one of so many rounds.
const ROUNDS_PER_LOG: u32 = 10;
/// The most peer URLs that a restored member asks.
const URLS_MAX: usize = 64;

/// Lets a restored member wait while a quorum of its old cluster responds. `known` is its new cluster. A
/// rehearsal, which runs where no old member has served, asks nobody. Returns the record with which the member starts.
pub async fn await_old_members(config: &Config, env: &Env, own: &Record, member: u64, known: &Cluster) -> Record {
    let listed = known.members.get(&member).map_or(&[][..], |info| &info.peer_urls);
    let own_urls = [listed, address::advertised_peer_urls(config)].concat();
    let place = place(env, own, &own_urls).await;
    if place.is_empty() {
        return own.clone();
    }
    let mut urls = BTreeSet::from_iter(own.source_peer_urls().iter().chain(join::others(config)).cloned());
    let question = Query::default();
    let mut wait = Wait::default();
    let mut next_log = 0;
    for round in (0_u32..).take_while(|_| !config.force_new_cluster_unchecked) {
        let others = urls.iter().filter(|url| !place.contains(url) && !own_urls.contains(url)).take(URLS_MAX);
        let responses = join_all(others.map(|url| join::ask_repeatedly(env, url, &question, TIMEOUT))).await;
        let answers = Vec::from_iter(responses.into_iter().flatten());
        // The members may have changed since the snapshot file was saved.
        let asked = urls.len();
        let listed = recovery::old_members(own, &answers).flat_map(|it| &it.members).flat_map(|it| &it.peer_urls);
        urls.extend(listed.take(URLS_MAX.saturating_sub(asked)).cloned());
        let is_called =
            recovery::must_listen(own, known.members.len() == 1, &answers) && env.network.is_contacted().await;
        let source = recovery::source(own, &place, &answers, is_called, config.mutants);
        match wait.judge(source, asked < urls.len()) {
            Verdict::Start if source == Source::HasMovedOn => return own.clone(),
            Verdict::Start => break,
            Verdict::Wait => {}
        }
        if source != Source::IsLost && next_log <= round {
            next_log = round + ROUNDS_PER_LOG;
            tracing::warn!(peer_urls = ?urls, "{AWAITS_OLD_MEMBERS}");
        }
        env.clock.sleep(config.election_timeout / 2).await;
    }
    own.clone().taking_over(&place)
}

/// The URLs at which a member of the source has served, and at which this member runs now.
async fn place(env: &Env, own: &Record, own_urls: &[String]) -> Vec<String> {
    let is_own = async |url: &String| address::resolve_to_overlap(env, own_urls, std::slice::from_ref(url)).await;
    let are_own = join_all(own.source_peer_urls().iter().map(is_own)).await;
    own.source_peer_urls().iter().zip(are_own).filter(|(_, is_own)| *is_own).map(|(url, _)| url.clone()).collect()
}

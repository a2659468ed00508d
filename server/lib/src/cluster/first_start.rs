//! A member's first start under its ID: it reports the start, and checks that the cluster really has that ID.
//!
//! **Reporting.** A member with an empty log takes no part in Raft until enough voters have recorded its start
//! ([`super::started`]) to form a quorum together with it. This costs no availability, because fewer members could
//! neither commit an entry nor elect a leader. [`evenkeel_history::empty`] relies on these records to stop a member with an empty
//! data directory from reusing the ID.
//!
//! **Checking.** A joining member may have taken its ID from an uncommitted entry, because the cluster may need its
//! vote to commit that entry. If the entry is dropped, no leader ever contacts the member. It therefore queries the
//! others until its name is applied, and stops with [`NOT_A_MEMBER`] in two cases:
//!
//! - The leader confirms that the ID is unknown.
//! - There is no leader, a set of voters that overlaps every quorum does not have the ID in its logs, and the newest of
//!   those logs has another ID at this member's URLs. The cluster may then be waiting for this machine under that other
//!   ID.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use evenkeel_history::responses;
use evenkeel_proto::peer::QueryAnswer;
use evenkeel_raft::{Index, NodeId, Raft, mutant, quorum};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use super::{NOT_A_MEMBER, forward, query, removal, started};
use crate::consensus::Consensus;
use crate::env::QUERY_TIMEOUT;
use crate::member::Context;
use crate::state::shared::Shared;

/// The most peer URLs that are queried.
const URLS_MAX: usize = 64;
/// Without a leader, the logs of the others are judged only after this many election timeouts.
const LEADERLESS_ELECTIONS: u32 = 3;
/// How often a member logs that it still waits for a quorum.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// Tells the driver whether this member may take part in Raft.
#[derive(Clone)]
pub struct FirstStart(Arc<AtomicBool>);

/// Whether this member's vote alone is a quorum.
pub(crate) fn decides_alone(context: &Context, raft: &Raft) -> bool {
    let own = NodeId(context.ids.member);
    let configuration = raft.configuration();
    configuration.is_voter(own) && quorum::is_quorum(configuration, |voter| voter == own)
}

impl FirstStart {
    /// Starts the background tasks that this member needs, depending on its Raft log and state.
    pub fn begin(context: &Arc<Context>, shared: &Arc<Shared>, consensus: &Arc<Consensus>, raft: &Raft) -> Self {
        let decides_alone = decides_alone(context, raft);
        // A member that was restored from a backup begins with one entry.
        let is_done = decides_alone || Index(1) < raft.last_index();
        let done = Arc::new(AtomicBool::new(is_done));
        tokio::spawn(started::clean_up(context.clone(), shared.clone()));
        let task = Task {
            context: context.clone(),
            shared: shared.clone(),
            consensus: consensus.clone(),
            done: done.clone(),
            peers: BTreeMap::new(),
            recorded_by: BTreeSet::new(),
        };
        if !decides_alone && (!is_done || !task.is_member()) {
            tokio::spawn(task.run());
        }
        FirstStart(done)
    }

    /// Whether this member may vote, campaign and accept entries.
    pub fn is_done(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// What is known about one peer URL.
#[derive(Default)]
struct Peer {
    /// The response to the query that ended last, or its error.
    response: Option<Result<QueryAnswer, String>>,
    next_query: Duration,
    /// A query without a short timeout is in flight.
    has_long_query: bool,
}

struct Task {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    done: Arc<AtomicBool>,
    peers: BTreeMap<String, Peer>,
    /// The members that have recorded the start.
    recorded_by: BTreeSet<u64>,
}

impl Task {
    async fn run(mut self) {
        let context = self.context.clone();
        let own = context.ids.member;
        let config = &context.config;
        let began = context.now();
        let known = self.shared.state().cluster().records();
        self.add_peers(&known);
        let mut queries = FuturesUnordered::new();
        let mut next_log = began + config.election_timeout;
        let mut timer = context.timer(Duration::ZERO);
        while !(self.is_done() && started::is_applied(self.shared.state().cluster(), own)) {
            tokio::select! {
                biased;
                () = context.lifecycle.stopped() => return,
                () = &mut timer => {
                    timer = context.timer(config.heartbeat_interval);
                    queries.extend(self.due().into_iter().map(|(url, is_long)| report(&context, self.relays(&url), url, is_long)));
                    if !self.is_done() && next_log <= context.now() {
                        next_log = context.now() + LOG_INTERVAL;
                        self.log_waiting();
                    }
                }
                Some((url, is_long, response)) = queries.next() => {
                    if response.as_ref().is_ok_and(|answer| answer.removed) {
                        return removal::removed(&context);
                    }
                    self.responded(&url, is_long, response);
                    if self.was_dropped(context.since(began)) {
                        mutant!(config.mutants, StaysAfterDroppedAdd => continue);
                        tracing::error!(member = format!("{own:x}"), "{NOT_A_MEMBER}");
                        context.lifecycle.stop(Err(NOT_A_MEMBER.to_owned()));
                        return;
                    }
                }
            }
        }
    }

    fn is_done(&self) -> bool {
        self.done.load(Ordering::Relaxed)
    }

    /// Whether a committed configuration has this member.
    fn is_member(&self) -> bool {
        self.shared.state().cluster().configuration.members().contains(&NodeId(self.context.ids.member))
    }

    fn add_peers(&mut self, members: &[evenkeel_proto::store::Member]) {
        let own = self.shared.published().peer_urls();
        let others = members.iter().filter(|member| member.id != self.context.ids.member);
        // A member that this one replaces has the same URLs.
        for url in others.flat_map(|member| &member.peer_urls).filter(|url| !own.contains(url)) {
            if self.peers.len() < URLS_MAX {
                self.peers.entry(url.clone()).or_default();
            }
        }
    }

    /// The URLs to query now. One query per URL uses the long timeout, in case the peer is slow. Queries with a short
    /// timeout follow while it is pending, in case it was lost.
    fn due(&mut self) -> Vec<(String, bool)> {
        let now = self.context.now();
        let only_reports = self.is_done() && self.is_member();
        let mut due = Vec::new();
        for (url, peer) in &mut self.peers {
            if peer.next_query <= now && !(only_reports && matches!(peer.response, Some(Ok(_)))) {
                peer.next_query = now + self.context.config.election_timeout;
                due.push((url.clone(), !std::mem::replace(&mut peer.has_long_query, true)));
            }
        }
        due
    }

    /// The members through which a joining member also reports to `url`, because its last report there has failed.
    fn relays(&self, url: &str) -> Vec<String> {
        let is_needed = !self.is_done() && !self.is_member() && matches!(self.peers[url].response, Some(Err(_)));
        let reached = self.peers.iter().filter(|(_, peer)| is_needed && matches!(peer.response, Some(Ok(_))));
        reached.map(|(url, _)| url.clone()).collect()
    }

    fn responded(&mut self, url: &str, is_long: bool, response: Result<QueryAnswer, String>) {
        if let Ok(answer) = &response {
            self.recorded_by.insert(answer.from);
            self.add_peers(&answer.members);
        }
        let is_urgent = response.is_err() && !self.is_done();
        let peer = self.peers.get_mut(url).expect("peers are never removed");
        peer.has_long_query &= !is_long;
        peer.response = Some(response);
        if is_urgent {
            peer.next_query = Duration::ZERO;
        }
        if responses::is_recorded(self.context.ids.member, &self.answers(), &self.recorded_by) {
            self.done.store(true, Ordering::Relaxed);
        }
    }

    fn answers(&self) -> Vec<QueryAnswer> {
        self.peers.values().filter_map(|peer| peer.response.as_ref()?.as_ref().ok()).cloned().collect()
    }

    fn was_dropped(&self, waited: Duration) -> bool {
        let answers = self.answers();
        let is_leaderless = self.consensus.standing().leader.is_none()
            && LEADERLESS_ELECTIONS * self.context.config.election_timeout <= waited;
        let superseded =
            || responses::was_dropped(self.context.ids.member, &self.shared.published().peer_urls(), &answers);
        !self.is_member() && (answers.iter().any(|answer| answer.unknown) || is_leaderless && superseded())
    }

    fn log_waiting(&self) {
        let failed = self.peers.iter().filter_map(|(url, peer)| match &peer.response {
            Some(Ok(_)) => None,
            Some(Err(error)) => Some(format!("{url}: {error}")),
            None => Some(format!("{url}: no response yet")),
        });
        tracing::warn!(
            errors = ?failed.collect::<Vec<_>>(),
            "this new member waits until a quorum has recorded its start; check that the other members run and can be \
             reached"
        );
    }
}

/// Reports the start to the member at `url`.
async fn report(
    context: &Context,
    relays: Vec<String>,
    url: String,
    is_long: bool,
) -> (String, bool, Result<QueryAnswer, String>) {
    let question = query::from_member(context);
    let timeout = if is_long { QUERY_TIMEOUT } else { context.config.election_timeout };
    let mut response = query::ask_within(&context.env, &url, &question, timeout).await;
    if response.is_err()
        && let Some(answer) = forward::ask(&context.env, &relays, &url, &question, timeout).await
    {
        response = Ok(answer);
    }
    (url, is_long, response)
}

//! Asks silent peers what has become of them. A peer sends nothing to a member that it has removed, or whose
//! [incarnation] it has left, so even a leader with a quorum must ask. A member whose incarnation is unknown asks all peers.
//! [`evenkeel_history::table`] says what it does about each response.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel_history::Refusal;
use evenkeel_history::peer::{self, Member, Response};
use evenkeel_history::table::{self, Reaction};
use evenkeel_proto::peer::QueryAnswer;
use evenkeel_proto::store as pb;
use evenkeel_raft::{NodeId, Position, Raft, mutant};
use futures_util::future::join_all;

use super::first_start::FirstStart;
use super::roster::Roster;
use super::{query, removal, started};
use crate::env::QUERY_TIMEOUT;
use crate::member::incarnation::{self, Record};
use crate::member::{Context, address};
use crate::state::shared::Shared;

/// A peer is asked after this many election timeouts of silence, and again at that interval.
const SILENT_ELECTIONS: u32 = 2;
/// Together with the timeout of a query, this limits the queries in flight.
const INTERVAL_MIN: Duration = Duration::from_millis(500);

/// The decision of a blank founder to stop. Entries can arrive during a query, so the next tick confirms it.
#[derive(Default)]
struct Yielding {
    /// The member's last index before the query, and the URL and the record of the peer.
    decision: Mutex<Option<(u64, String, Record)>>,
    is_pending: AtomicBool,
}

/// Decides when to ask whom.
#[derive(Default)]
pub struct PeerCheck {
    /// When each member's last accepted message arrived.
    heard: BTreeMap<NodeId, Duration>,
    next: Option<Duration>,
    has_hurried: bool,
    /// The peers of earlier releases whose start was recorded in this interval. The next one repeats that, in case it failed.
    recorded: BTreeSet<NodeId>,
    /// The last index with which this founder has chosen the other side, and its record there.
    chosen: Arc<Mutex<Option<(u64, Record)>>>,
    is_moving: Arc<AtomicBool>,
    yielding: Arc<Yielding>,
    logged_members: query::LoggedMembers,
    updates: Arc<Mutex<Updates>>,
}

/// Follows `member update`. A member that has not responded at its new URL has not served there, whatever else runs there.
#[derive(Default)]
struct Updates {
    /// Each listed URL of each peer, and whether it is still untried.
    urls: BTreeMap<(NodeId, String), bool>,
}

impl Updates {
    fn refresh(&mut self, roster: &Roster) {
        let before = std::mem::take(&mut self.urls);
        for (peer, url, _) in roster.peer_urls().filter(|(.., is_listed)| *is_listed) {
            let key = (peer, url.clone());
            let is_known = before.keys().any(|(known, _)| *known == peer);
            let is_untried = before.get(&key).copied().unwrap_or(is_known);
            self.urls.insert(key, is_untried);
        }
    }

    fn is_untried(&self, url: &str) -> bool {
        self.urls.iter().any(|((_, listed), is_untried)| *is_untried && listed == url)
    }

    fn responded(&mut self, peer: NodeId, url: &str) {
        self.urls.entry((peer, url.to_owned())).and_modify(|is_untried| *is_untried = false);
    }
}

/// The queries of one moment.
struct Round {
    context: Arc<Context>,
    shared: Arc<Shared>,
    first_start: FirstStart,
    /// This member has joined, but has received nothing yet.
    is_joining: bool,
    end: Position,
    urls: Arc<[String]>,
    members: Arc<[pb::Member]>,
    updates: Arc<Mutex<Updates>>,
    yielding: Arc<Yielding>,
}

impl PeerCheck {
    /// Records an accepted message.
    pub fn heard(&mut self, peer: NodeId, now: Duration) {
        self.heard.insert(peer, now);
    }

    /// Asks at the next tick, because a peer has an incarnation that this member may have to adopt.
    pub fn hurry(&mut self) {
        if !std::mem::replace(&mut self.has_hurried, true) {
            self.next = Some(Duration::ZERO);
        }
    }

    /// Called at startup, so that members which return usually stop before they elect a leader, and with every tick.
    pub fn tick(
        &mut self,
        context: &Arc<Context>,
        shared: &Arc<Shared>,
        raft: &Raft,
        roster: &Roster,
        first_start: &FirstStart,
    ) {
        let now = context.now();
        let config = &context.config;
        let own = NodeId(context.ids.member);
        let interval = INTERVAL_MIN.max(SILENT_ELECTIONS * config.election_timeout);
        self.heard.retain(|_, at| now < *at + interval);
        self.record_earlier_peers(context, shared);
        self.move_if_still_blank(context, raft);
        self.yield_if_still_blank(context, raft);
        self.updates.lock().expect("not poisoned").refresh(roster);
        // A new member is querying its peers already.
        if now < *self.next.get_or_insert(if first_start.is_done() { now } else { now + interval / 2 }) {
            return;
        }
        self.next = Some(now + interval);
        self.recorded.clear();
        let updates = self.updates.lock().expect("not poisoned");
        let mut members = raft.configuration().members();
        let record = context.incarnation.record();
        let is_joining = members.is_empty();
        let is_leaderless = SILENT_ELECTIONS * config.election_ticks() <= raft.elapsed_since_leader_ticks();
        mutant!(config.mutants, OnlyLeaderlessAsks, when !is_leaderless => return);
        members.remove(&own);
        let mut targets = Vec::new();
        let mut heard = Vec::new();
        if members.is_empty() && !is_joining {
            // A former peer may have been forced into a cluster of its own too.
            targets.extend(record.former_peer_urls().iter().map(|url| (url.clone(), false)));
        } else {
            for (peer, url, is_listed) in roster.peer_urls().filter(|(peer, ..)| !roster.share_urls(own, *peer)) {
                let is_member = is_joining || members.contains(&peer);
                let is_in_doubt = record.is_unknown() || !self.heard.contains_key(&peer) || updates.is_untried(url);
                if is_leaderless || is_member && is_in_doubt {
                    targets.push((url.clone(), is_member && is_listed));
                } else if is_member {
                    heard.push((url.clone(), is_listed));
                }
            }
        }
        drop(updates);
        if targets.is_empty() && !record.is_unknown() {
            return;
        }
        // Only a member that has caught up knows all others.
        let may_found = record.is_unknown() && !context.lifecycle.is_starting();
        let round = Round {
            context: context.clone(),
            shared: shared.clone(),
            first_start: first_start.clone(),
            is_joining,
            end: end(raft),
            urls: shared.published().peer_urls(),
            members: self.logged_members.get(raft, shared),
            updates: self.updates.clone(),
            yielding: self.yielding.clone(),
        };
        let chosen = self.chosen.clone();
        tokio::spawn(async move {
            let mut answers = round.ask_all(&targets).await;
            let member = round.member(&record);
            let founder = member.founder();
            if may_found && peer::may_found(members.iter().map(|id| id.0), &answers) {
                round.adopt(|own| own).await;
            } else if answers.iter().any(|answer| founder.may_join(answer)) {
                answers.extend(round.ask_all(&heard).await);
                let Ok(started) = started::recorded(&round.context).await else { return };
                *chosen.lock().expect("not poisoned") =
                    founder.choose(&answers, &started).map(|it| (founder.last_index, it));
            }
        });
    }

    /// Whether this member is changing sides or giving up its directory. It takes no part in Raft meanwhile.
    pub fn must_stay_blank(&self) -> bool {
        self.is_moving.load(Ordering::Relaxed) || self.yielding.is_pending.load(Ordering::Relaxed)
    }

    fn yield_if_still_blank(&mut self, context: &Arc<Context>, raft: &Raft) {
        let Some((index, url, theirs)) = self.yielding.decision.lock().expect("not poisoned").take() else { return };
        let has_entries = index != end(raft).index.0;
        // A leader may have sent a snapshot that is not installed yet.
        let is_blank = !has_entries && raft.soft_state().leader.is_none();
        self.yielding.is_pending.store(is_blank, Ordering::Relaxed);
        if is_blank {
            let context = context.clone();
            tokio::spawn(async move { yield_to(&context, &url, &theirs, &Refusal::Abandoned).await });
        } else if has_entries {
            // The same response may stop a member with entries for another reason.
            self.next = Some(Duration::ZERO);
        }
    }

    fn move_if_still_blank(&self, context: &Arc<Context>, raft: &Raft) {
        let Some((index, record)) = self.chosen.lock().expect("not poisoned").take() else { return };
        // A leader may have sent a snapshot that is not installed yet.
        if index != end(raft).index.0
            || raft.soft_state().leader.is_some()
            || self.is_moving.swap(true, Ordering::Relaxed)
        {
            return;
        }
        let context = context.clone();
        let is_moving = self.is_moving.clone();
        tokio::spawn(async move {
            let record = if record.is_unknown() { record } else { with_founder(&context, record) };
            if incarnation::replace(&context, |own| record.has_left(&own).then(|| record.clone())).await {
                tracing::info!(incarnation = %record, "took the cluster incarnation of the other founders");
            }
            is_moving.store(false, Ordering::Relaxed);
        });
    }

    /// Records the start of each peer of an earlier release that takes part, so that it can adopt the incarnation later.
    fn record_earlier_peers(&mut self, context: &Arc<Context>, shared: &Arc<Shared>) {
        for &peer in self.heard.keys() {
            if context.incarnation.is_earlier(peer) && !context.incarnation.is_unknown() && self.recorded.insert(peer) {
                let context = context.clone();
                let shared = shared.clone();
                tokio::spawn(async move { started::record(&context, &shared, peer.0, true).await });
            }
        }
    }
}

async fn yield_to(context: &Context, url: &str, theirs: &Record, reason: &Refusal) {
    tracing::error!(url, remote_incarnation = %theirs, "a peer has taken the place of this member's cluster");
    incarnation::stop_for(context, theirs, reason).await;
}

fn with_founder(context: &Context, record: Record) -> Record {
    record.with_founder(context.ids.member, incarnation::random(&context.env))
}

/// This includes entries that the member may have lost.
fn end(raft: &Raft) -> Position {
    let reported = raft.reported_position();
    Position { index: raft.last_index().max(reported.index), ..reported }
}

impl Round {
    fn member<'a>(&'a self, record: &'a Record) -> Member<'a> {
        Member {
            ids: self.context.ids,
            record,
            urls: &self.urls,
            end: self.end,
            is_joining: self.is_joining,
            takes_part: self.first_start.is_done(),
            mutants: self.context.config.mutants,
        }
    }

    async fn ask_all(&self, targets: &[(String, bool)]) -> Vec<QueryAnswer> {
        let answers = join_all(targets.iter().map(|(url, is_configured)| self.ask(url, *is_configured))).await;
        answers.into_iter().flatten().collect()
    }

    /// Returns the response of the member at `url`, if it supports incarnations.
    async fn ask(&self, url: &str, is_configured: bool) -> Option<QueryAnswer> {
        let context = &self.context;
        let question = query::from_member(&self.context);
        let answer = tokio::select! {
            biased;
            () = context.lifecycle.stopped() => return None,
            answer = query::exchange(&context.env, url, &question, QUERY_TIMEOUT) => answer.ok()?,
        };
        let claims_url = is_configured
            && !answer.error.is_empty()
            && address::resolve_to_overlap(&context.env, &peer::claims(&answer), &[url.to_owned()]).await;
        let is_known = started::is_applied(self.shared.state().cluster(), answer.from);
        if answer.error.is_empty() {
            self.updates.lock().expect("not poisoned").responded(NodeId(answer.from), url);
        }
        let is_untried = self.updates.lock().expect("not poisoned").is_untried(url);
        let members = &self.members;
        let response = Response { url, answer: &answer, is_configured, claims_url, is_untried, members, is_known };
        let record = context.incarnation.record();
        let member = self.member(&record);
        let theirs = answer.incarnation.clone().map(Record::from);
        match (table::on_response(member.state(), member.classify(&response)), &theirs) {
            (Reaction::Leave, _) => removal::removed(context),
            (Reaction::Adopt(record), _) => self.adopt(|_| *record).await,
            (Reaction::Report, Some(theirs)) => incarnation::report_mismatch(context, answer.from, theirs),
            (Reaction::Yield(reason), Some(theirs)) => {
                incarnation::report_mismatch(context, answer.from, theirs);
                let is_blank = matches!(reason, Refusal::Abandoned);
                mutant!(context.config.mutants, FounderYieldsWithEntries, when is_blank => let is_blank = false);
                if is_blank {
                    self.yielding.is_pending.store(true, Ordering::Relaxed);
                    let decision = (self.end.index.0, url.to_owned(), theirs.clone());
                    *self.yielding.decision.lock().expect("not poisoned") = Some(decision);
                } else {
                    yield_to(context, url, theirs, &reason).await;
                }
            }
            (Reaction::Continue, _) | (_, None) => {}
        }
        theirs.and(Some(answer))
    }

    /// Replaces an unknown incarnation.
    async fn adopt(&self, record: impl FnOnce(Record) -> Record) {
        let context = &self.context;
        let adopted = |own: Record| own.is_unknown().then(|| with_founder(context, record(own)));
        if incarnation::replace(context, adopted).await {
            tracing::info!(incarnation = %context.incarnation.record(), "adopted a cluster incarnation");
        }
    }
}

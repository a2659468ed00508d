//! Checks that every error has a cause. A plausible error is still a bug if nothing justifies it.
//!
//! Errors are recognized by their texts, which are part of the API. An error is justified if its cause existed at some
//! moment between the request and the response, on the member that was called. Any member counts if the client library
//! chose the member, or if the member may have forwarded the request.
//!
//! | Error | Cause |
//! |---|---|
//! | `database space exceeded` | The request exceeds the quota, the NOSPACE alarm is active, or a disk was full |
//! | `too many requests` | More committed entries wait to be applied than the limit allows |
//! | `too many leases`, `watchers` or `watch streams` | That limit is reached |
//! | Too many bytes, or no memory | The store and the requests are large compared with the memory budget |
//! | `no leader` | The member has no leader, or a full disk |
//! | `server stopped` | A member is shutting down |
//! | `rpc not supported for learner` | The member does not know itself to be a voter |
//! | Corrupt data | Corruption was injected, and for a range it was injected on this member |
//! | A member prevents a new data format | It is down, or the cluster was not steady. It runs an older build only if the scenario says so |
//! | `connection reset` | The member's process has ended at some time before |
//! | `connection refused` | The member has never booted, or as for a broken connection |
//! | A timeout, a leader change or a broken connection | The cluster was not steady: see [`Limits::settle_nanos`]. A Raft snapshot also explains a timeout |
//!
//! The quota is also checked in the other direction, and so is the NOSPACE alarm (`quota.rs`). Other checkers cover the
//! errors that follow from keys, leases and users.

mod quota;

use std::collections::{BTreeMap, BTreeSet};

use crate::history::*;
use crate::ids::*;
use crate::model::Model;
use crate::observation::Observation;
use crate::violation::{Related, Verdict, Violation};

pub use quota::Admission;
use quota::Admissions;

/// The checker's name.
pub const NAME: &str = "rejections";

/// Responses and buffers can take this many times the size of the store and of the requests in flight.
const MEMORY_FACTOR: u64 = 64;
/// The size of the request in [`Condition::LargeRequest`].
const LARGE_BYTES: u64 = 1 << 20;
/// The maximum number of closed watches that are remembered.
const WATCHES_KEPT: usize = 1 << 12;

/// The limits of the cluster.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The space quota in bytes, if there is one.
    pub quota_bytes: Option<u64>,
    /// The maximum number of leases.
    pub leases: u64,
    /// The maximum number of watchers on a member.
    pub watchers: u64,
    /// The maximum number of watchers on a stream.
    pub watchers_per_stream: u64,
    /// The maximum number of watch streams on a member.
    pub watch_streams: u64,
    /// The memory budget of a member, in bytes.
    pub memory_bytes: u64,
    /// The cluster is *steady* once it has had no fault, election, restart or membership change for this long.
    pub settle_nanos: u64,
    /// Whether the network loses messages even without a fault, so that the cluster is never steady. See also
    /// [`Checkers::track_losses`](crate::suite::Checkers::track_losses).
    pub is_lossy: bool,
}

/// A state of a member that explains certain errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// It knows no leader.
    Leaderless,
    /// It is shutting down, or not serving yet.
    Down,
    /// Its backlog of committed entries may exceed the limit.
    Backlog,
    /// Its disk is full.
    DiskFull,
    /// Its data may be corrupt.
    Corrupt,
    /// Some fault is active, or the membership changes.
    Fault,
    /// A client whose calls are not part of the history sends it a request of about 1 MiB.
    LargeRequest,
}

/// An error that a client has received.
#[derive(Clone, Debug, PartialEq)]
pub struct ClientError {
    /// The member that was called, or [`MemberId::ANY`].
    pub member: MemberId,
    /// When the request was sent, in nanoseconds.
    pub sent: u64,
    /// The name of the RPC.
    pub rpc: &'static str,
    /// The request, if it is part of the history.
    pub request: Option<Request>,
    /// The text of the error.
    pub message: String,
}

/// The checker of errors.
#[derive(Clone, Debug)]
pub struct Rejections {
    limits: Limits,
    /// The last time at which each condition held, which is `u64::MAX` while it does.
    held: BTreeMap<(Condition, MemberId), u64>,
    /// When each member last replaced its state with a Raft snapshot.
    installed: BTreeMap<MemberId, u64>,
    /// Since when the cluster has not been steady.
    unsteady_since: u64,
    admissions: Admissions,
    /// The member, the stream and the closing time of each watch.
    watches: BTreeMap<WatchKey, (MemberId, StreamId, u64)>,
    /// The member, the sending time, the cost and the member's revision of each operation in flight.
    calls: BTreeMap<OpId, (MemberId, u64, Option<u64>, Revision)>,
    /// The total cost of all requests so far, and the highest cost of one.
    costs: (u64, u64),
    revisions: BTreeMap<MemberId, Revision>,
    stopping: BTreeSet<MemberId>,
    /// The members whose process has ended at least once.
    stopped: BTreeSet<MemberId>,
    rolled_back: Option<u64>,
    last_error_was_quota: bool,
    /// Whether a member has run an older build.
    pub(crate) has_older_build: bool,
    /// When the network last lost a request or its response, if such losses are reported.
    pub(crate) last_loss: Option<u64>,
}

impl Rejections {
    /// Creates the checker for a cluster that has not started yet.
    pub fn new(limits: Limits) -> Rejections {
        Rejections {
            limits,
            held: [((Condition::Fault, MemberId::ANY), 0)].into(),
            installed: BTreeMap::new(),
            unsteady_since: 0,
            admissions: Admissions::default(),
            watches: BTreeMap::new(),
            calls: BTreeMap::new(),
            costs: (0, 0),
            revisions: BTreeMap::new(),
            stopping: BTreeSet::new(),
            stopped: BTreeSet::new(),
            rolled_back: None,
            last_error_was_quota: false,
            has_older_build: false,
            last_loss: None,
        }
    }

    /// Forgets the members' states, and no longer checks the requests that are in flight.
    pub(crate) fn roll_back(&mut self, at: Moment) {
        (self.admissions, self.calls, self.revisions) = Default::default();
        self.rolled_back = Some(at.nanos);
    }

    /// Returns whether the quota or its alarm justified the most recent error.
    pub(crate) fn last_error_was_quota(&self) -> bool {
        self.last_error_was_quota
    }

    /// Records an observation, and checks it if it is an error or an accepted write.
    pub fn observe(&mut self, at: Moment, observation: &Observation, truth: &Model) -> Verdict {
        let now = at.nanos;
        let wrong = match *observation {
            Observation::Failed(ref error) => self.unjustified(now, error, truth),
            Observation::WatchCanceled { watch, ref reason, .. } => {
                let wrong = self.unjustified_cancellation(now, watch, reason);
                self.close(now, watch);
                wrong
            }
            Observation::Admission { member, state } => {
                let alarm = self.admissions.changed(now, member, state);
                let since = self.unsteady_since.min(now.saturating_sub(self.limits.settle_nanos));
                let is_full = || self.is_over_quota(MemberId::ANY, since, self.costs.1, truth);
                (alarm && !is_full())
                    .then(|| format!("{member} applies a NOSPACE alarm, but no member reached the quota"))
            }
            Observation::Return { op, ref outcome } => {
                let call = self.calls.remove(&op).filter(|_| matches!(outcome, Outcome::Ok(..)));
                call.and_then(|call| self.wrongly_accepted(call, truth)).map(|why| format!("{op} succeeded, but {why}"))
            }
            _ => {
                self.record(now, observation);
                None
            }
        };
        wrong.map_or(Ok(()), |message| {
            let member = if let Observation::Failed(error) = observation { Some(error.member) } else { None };
            Err(Violation::new(NAME, at, message).with(member.filter(|it| *it != MemberId::ANY).map(Related::Member)))
        })
    }

    fn record(&mut self, now: u64, observation: &Observation) {
        match *observation {
            // A member can finish its start after it has been told to stop.
            Observation::Condition { member, condition: Condition::Down, .. } if self.stopping.contains(&member) => {}
            Observation::Condition { member, condition, holds } => self.set(now, condition, member, holds),
            Observation::Disturbed => self.set(now, Condition::Fault, MemberId::ANY, true),
            Observation::Calm => self.set(now, Condition::Fault, MemberId::ANY, false),
            Observation::Stopping { member } | Observation::Stopped { member } => {
                self.set(now, Condition::Down, member, true);
                self.revisions.remove(&member);
                if matches!(observation, Observation::Stopping { .. }) {
                    self.stopping.insert(member);
                } else {
                    self.stopping.remove(&member);
                    self.stopped.insert(member);
                }
            }
            Observation::Configured { .. } | Observation::Elected { .. } | Observation::Booted { .. } => {
                self.note_unsteady(now);
                let last = self.held.entry((Condition::Fault, MemberId::ANY)).or_default();
                *last = now.max(*last);
            }
            Observation::StateReplaced { member, .. } => _ = self.installed.insert(member, now),
            Observation::Applied { member, ref applied } => _ = self.revisions.insert(member, applied.revision),
            Observation::Call { op, member, ref request, .. } => {
                let (cost, revision) = (quota::cost(request), self.revisions.get(&member).copied().unwrap_or_default());
                self.costs = (self.costs.0 + cost.unwrap_or(0), self.costs.1.max(cost.unwrap_or(0)));
                self.calls.insert(op, (member, now, cost, revision));
            }
            Observation::WatchOpen { watch, stream, member, .. } => {
                self.watches.insert(watch, (member, stream, u64::MAX));
                if WATCHES_KEPT < self.watches.len() {
                    let since = self.lingering_since(now);
                    self.watches.retain(|_, (.., closed)| since <= *closed);
                }
            }
            Observation::WatchClosed { watch } => self.close(now, watch),
            _ => {}
        }
    }

    /// Counts a request that is not in the history, but can reach the quota.
    pub(crate) fn note_unrecorded(&mut self, request: &Request) {
        self.costs.1 = self.costs.1.max(quota::cost(request).unwrap_or(0));
    }

    fn close(&mut self, now: u64, watch: WatchKey) {
        self.watches.entry(watch).and_modify(|(.., closed)| *closed = now.min(*closed));
    }

    fn set(&mut self, now: u64, condition: Condition, member: MemberId, holds: bool) {
        if holds && condition != Condition::Backlog {
            self.note_unsteady(now);
        }
        let last = self.held.entry((condition, member)).or_default();
        *last = if holds { u64::MAX } else { now.min(*last) };
    }

    fn note_unsteady(&mut self, now: u64) {
        if !self.was_unsteady(now) {
            self.unsteady_since = now;
        }
    }

    /// Returns whether the condition has held on the member, or on any for [`MemberId::ANY`], at or after `since`.
    fn has_held(&self, condition: Condition, member: MemberId, since: u64) -> bool {
        let counts = |holder: MemberId| [member, holder].contains(&MemberId::ANY) || holder == member;
        self.held.iter().any(|((held, holder), last)| *held == condition && counts(*holder) && since <= *last)
    }

    fn has_stopped(&self, member: MemberId) -> bool {
        self.stopped.iter().any(|stopped| [*stopped, MemberId::ANY].contains(&member))
    }

    /// Every member reports [`Condition::Down`] from its boot until it is ready.
    fn has_never_booted(&self, member: MemberId) -> bool {
        member != MemberId::ANY && !self.held.contains_key(&(Condition::Down, member))
    }

    fn has_installed_snapshot(&self, member: MemberId, since: u64) -> bool {
        self.installed.iter().any(|(it, at)| [*it, MemberId::ANY].contains(&member) && since <= *at)
    }

    fn was_unsteady(&self, sent: u64) -> bool {
        let since = sent.saturating_sub(self.limits.settle_nanos);
        self.limits.is_lossy || self.has_held(Condition::Fault, MemberId::ANY, since)
    }

    /// Returns the member whose state explains the response to a request that was sent to `member`.
    fn responsible(&self, member: MemberId) -> MemberId {
        let forwards = [Condition::DiskFull, Condition::Corrupt].iter().any(|it| self.has_held(*it, MemberId::ANY, 0));
        if forwards { MemberId::ANY } else { member }
    }

    /// Returns the time since which a closed watch may still count on its member, which may not have heard of it.
    fn lingering_since(&self, now: u64) -> u64 {
        let recently = now.saturating_sub(self.limits.settle_nanos);
        if self.was_unsteady(now) { self.unsteady_since.min(recently) } else { recently }
    }

    fn watches_on(&self, member: MemberId, now: u64) -> impl Iterator<Item = StreamId> {
        let since = self.lingering_since(now);
        let counts = move |(on, _, closed): &&(MemberId, StreamId, u64)| {
            since <= *closed && (*on == member || [*on, member].contains(&MemberId::ANY))
        };
        self.watches.values().filter(counts).map(|(_, stream, _)| *stream)
    }

    fn unjustified_cancellation(&self, now: u64, watch: WatchKey, reason: &str) -> Option<String> {
        let (member, stream, _) = *self.watches.get(&watch).filter(|_| reason.contains("too many watchers"))?;
        let all = self.watches_on(member, now).count() as u64;
        let own = self.watches_on(member, now).filter(|other| *other == stream).count() as u64;
        (all <= self.limits.watchers && own <= self.limits.watchers_per_stream).then(|| {
            format!("{watch} was rejected with \"{reason}\", but {member} has at most {all}, and {own} on the stream")
        })
    }

    fn is_over_quota(&self, member: MemberId, since: u64, cost: u64, truth: &Model) -> bool {
        self.limits.quota_bytes.is_some_and(|quota| quota <= self.admissions.most_bytes(member, since, truth) + cost)
    }

    fn unjustified(&mut self, now: u64, error: &ClientError, truth: &Model) -> Option<String> {
        let ClientError { sent, rpc, ref request, ref message, .. } = *error;
        self.last_error_was_quota = false;
        if self.rolled_back.is_some_and(|rolled_back| sent <= rolled_back) {
            return None;
        }
        let (member, says) = (self.responsible(error.member), |text| message.contains(text));
        let held = |condition, member| self.has_held(condition, member, sent);
        // A member takes some time to notice that its disk has space again.
        let was_full = self.has_held(Condition::DiskFull, MemberId::ANY, sent.saturating_sub(self.limits.settle_nanos));
        let states = || self.admissions.since(member, sent);
        let (is_justified, missing) = if says("database space exceeded") {
            let cost = request.as_ref().map_or(Some(self.costs.1), quota::cost);
            let is_quota = cost.is_some_and(|cost| {
                self.admissions.was_alarmed(member, sent) || self.is_over_quota(member, sent, cost, truth)
            });
            self.last_error_was_quota = is_quota;
            (is_quota || was_full, "the request fits the quota, and there is no alarm and no full disk")
        } else if says("too many requests") {
            let is_backlog = held(Condition::Backlog, member);
            // Logins, backups and membership changes have limits of their own.
            (is_backlog || request.is_none(), "the backlog of committed entries is within its limit")
        } else if says("too many leases") {
            (states().any(|state| self.limits.leases <= state.leases), "there are fewer leases than the limit")
        } else if says("too many watch streams") {
            let streams: BTreeSet<_> = self.watches_on(member, now).collect();
            (self.limits.watch_streams < streams.len() as u64, "there are no more streams than the limit allows")
        } else if says("bytes in flight") || says("memory") {
            let sent = self.costs.0 + u64::from(self.has_held(Condition::LargeRequest, member, sent)) * LARGE_BYTES;
            (self.limits.memory_bytes <= MEMORY_FACTOR * sent, "the clients have sent too little data for that")
        } else if says("etcdserver: no leader") {
            (held(Condition::Leaderless, member) || was_full, "the member had a leader during the whole call")
        } else if says("server stopped") {
            (held(Condition::Down, MemberId::ANY), "no member was shutting down")
        } else if says("not supported for learner") {
            (states().any(|state| state.is_learner != Some(false)), "the member is a voter")
        } else if says("corrupt cluster") || says("are damaged") {
            // The CORRUPT alarm rejects the writes of all members, but a member reads its own data unless its disk is full.
            let is_local =
                matches!(request, Some(Request::Range(_))) && !self.has_held(Condition::DiskFull, MemberId::ANY, 0);
            let reader = if is_local { error.member } else { MemberId::ANY };
            (self.has_held(Condition::Corrupt, reader, 0), "the data that it needs was never corrupted")
        } else if let Some(request) = request.as_ref().filter(|_| says("lease not found")) {
            (names_lease(request), "the request names no lease")
        } else if says("runs an older build") {
            (self.has_older_build, "all members run the same build")
        } else if says("does not answer: start it") {
            (self.was_unsteady(sent) || held(Condition::Down, MemberId::ANY), "all members were running and connected")
        } else if says("connection reset") && self.has_stopped(error.member) {
            // A client learns that a process has died only when it next uses the connection.
            return None;
        } else if says("connection refused") && self.has_never_booted(error.member) {
            // A new member may start long after its addition was committed, when the cluster is steady again.
            return None;
        } else if says("authentication timed out") {
            // This is not a member's error. The caller's own deadline has passed while the client library was logging in.
            return None;
        } else if says("timed out") && self.has_installed_snapshot(error.member, sent) {
            // A member never learns the result of an entry that reaches it inside a Raft snapshot.
            return None;
        } else if ["timed out", "leader changed", "connect", "unhealthy cluster"].into_iter().any(says) {
            let since = sent.saturating_sub(self.limits.settle_nanos);
            let was_unsteady = match self.last_loss.filter(|_| says("timed out")) {
                Some(lost) => since <= lost || self.has_held(Condition::Fault, MemberId::ANY, since),
                None => self.was_unsteady(sent),
            };
            let is_transient = was_unsteady || held(Condition::Leaderless, MemberId::ANY);
            (is_transient || held(Condition::Down, error.member), "the cluster was steady")
        } else {
            return None;
        };
        let what = request.as_ref().map_or(rpc.to_owned(), Request::to_string);
        let by = if error.member == MemberId::ANY { "a member".to_owned() } else { error.member.to_string() };
        (!is_justified).then(|| format!("{by} responded to {what} with \"{message}\", but {missing}"))
    }

    /// Returns why an operation that succeeded should have been rejected, if it should.
    fn wrongly_accepted(&self, call: (MemberId, u64, Option<u64>, Revision), truth: &Model) -> Option<String> {
        let (member, sent, cost, revision) = call;
        let (member, cost) = (self.responsible(member), cost?);
        if self.admissions.is_alarmed_since(sent) {
            return Some("the NOSPACE alarm was active during the whole call".into());
        }
        if member == MemberId::ANY {
            return None;
        }
        if self.admissions.since(member, sent).all(|state| state.is_learner == Some(true)) {
            return Some(format!("{member} was a learner during the whole call"));
        }
        // The total of all costs bounds the store's size, and is much cheaper to get.
        let quota = self.limits.quota_bytes.filter(|quota| *quota <= 2 * self.costs.0)?;
        let used = self.admissions.least_bytes(member, sent, revision, truth);
        (quota <= used + cost)
            .then(|| format!("it costs {cost} bytes, and {member} had used {used} of its quota of {quota}"))
    }
}

fn names_lease(request: &Request) -> bool {
    match request {
        Request::Put(put) => put.named_lease().is_some(),
        Request::Txn(txn) => {
            let mut found = false;
            txn.visit(&mut |op| found |= matches!(op, TxnOp::Put(put) if put.named_lease().is_some()));
            found
        }
        _ => matches!(request, Request::LeaseRevoke { .. }),
    }
}

//! Checks that every error has a cause. A plausible error is still a bug if nothing justifies it.
//!
//! [`ErrorKind`] lists the errors. An error is justified if its cause existed at some
//! moment between the request and the response, on the member that was called. Any member counts if the client library
//! chose the member, or if the member may have forwarded the request.
//!
//! | Error | Cause |
//! |---|---|
//! | `database space exceeded` | The request exceeds the quota, the NOSPACE alarm is active, or a disk was full |
//! | `too many requests` | More committed entries wait to be applied than the limit allows, or the member limits its clients |
//! | `too many leases`, `watchers` or `watch streams` | That limit is reached |
//! | Too many bytes, or no memory | The store and the requests are large compared with the memory budget |
//! | `no leader` | The member has no leader, or a full disk |
//! | `server stopped` | A member is shutting down |
//! | `rpc not supported for learner` | The member does not know itself to be a voter |
//! | Corrupt data | A member has corrupt data, and for a range it is this member |
//! | A member prevents a new data format | It is down or runs an older build, or the cluster was not steady |
//! | `connection refused` | The member has never booted, or as for a broken connection |
//!
//! A timeout, a leader change and a broken connection have no cause that the checker could verify. They need an
//! [excuse](crate::excuses) that has covered the member within [`Limits::settle_nanos`] before the request.
//!
//! The quota is also checked in the other direction, and so is the NOSPACE alarm (`quota.rs`). Other checkers cover the
//! errors that follow from keys, leases and users.

mod kind;
mod quota;

use std::collections::{BTreeMap, BTreeSet};

use crate::excuses::{Cause, Excuses, ONGOING, Scope};
use crate::history::*;
use crate::ids::*;
use crate::model::Model;
use crate::observation::Observation;
use crate::violation::{Related, Verdict, Violation};

pub use kind::ErrorKind;
pub use quota::Admission;
use quota::Admissions;

/// The checker's name.
pub const NAME: &str = "rejections";

/// The rules whose observations are counted: the table of causes, outages, and writes that were accepted.
const CAUSES: &str = "rejections: cause of an error";
const OUTAGES: &str = "rejections: no outage";
const ADMISSION: &str = "rejections: accepted write";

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

impl Condition {
    /// Returns the excuse that lasts as long as this condition, if there is one.
    pub(crate) fn excuse(self) -> Option<Cause> {
        match self {
            Condition::DiskFull => Some(Cause::FullDisk),
            Condition::Corrupt => Some(Cause::Corruption),
            Condition::Fault => Some(Cause::Fault),
            Condition::Leaderless | Condition::Down | Condition::Backlog | Condition::LargeRequest => None,
        }
    }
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
    pub(crate) excuses: Excuses,
    /// Since when the cluster has not been steady.
    unsteady_since: u64,
    admissions: Admissions,
    /// The member, the stream and the closing time of each watch.
    watches: BTreeMap<WatchKey, (MemberId, StreamId, u64)>,
    unrecorded_watches: u64,
    /// The member, the sending time, the cost and the member's revision of each operation in flight.
    calls: BTreeMap<OpId, (MemberId, u64, Option<u64>, Revision)>,
    /// The total cost of all requests so far, and the highest cost of one.
    costs: (u64, u64),
    revisions: BTreeMap<MemberId, Revision>,
    stopping: BTreeSet<MemberId>,
    last_error_was_quota: bool,
    /// Whether the caller says which members each fault affects.
    pub(crate) has_scoped_faults: bool,
}

impl Rejections {
    /// Creates the checker for a cluster that has not started yet.
    pub fn new(limits: Limits) -> Rejections {
        let mut excuses = Excuses::default();
        excuses.grant(Cause::Election, Scope::Cluster, 0);
        if limits.is_lossy {
            excuses.grant(Cause::MessageLoss, Scope::Cluster, ONGOING);
        }
        Rejections {
            limits,
            held: BTreeMap::new(),
            excuses,
            unsteady_since: 0,
            admissions: Admissions::default(),
            watches: BTreeMap::new(),
            unrecorded_watches: 0,
            calls: BTreeMap::new(),
            costs: (0, 0),
            revisions: BTreeMap::new(),
            stopping: BTreeSet::new(),
            last_error_was_quota: false,
            has_scoped_faults: false,
        }
    }

    /// Forgets the members' states, and no longer checks the requests that are in flight.
    pub(crate) fn roll_back(&mut self, at: Moment) {
        (self.admissions, self.calls, self.revisions) = Default::default();
        self.excuses.grant(Cause::Rollback, Scope::Cluster, at.nanos);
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
                if let Some((member, sent, ..)) = call {
                    self.excuses.judges(OUTAGES, self.recent(&[Cause::Fault, Cause::Election], member.into(), sent));
                }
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
            Observation::Disturbed if self.has_scoped_faults => self.note_unsteady(now),
            Observation::Disturbed => self.set(now, Condition::Fault, MemberId::ANY, true),
            Observation::Calm => self.set(now, Condition::Fault, MemberId::ANY, false),
            Observation::Stopping { member } | Observation::Stopped { member } => {
                self.set(now, Condition::Down, member, true);
                self.revisions.remove(&member);
                if matches!(observation, Observation::Stopping { .. }) {
                    self.stopping.insert(member);
                } else {
                    self.stopping.remove(&member);
                    self.excuses.grant(Cause::DeadConnection, member.into(), ONGOING);
                }
            }
            Observation::Configured { .. } | Observation::Elected { .. } | Observation::SteppedDown { .. } => {
                self.note_unsteady(now);
                self.excuses.grant(Cause::Election, Scope::Cluster, now);
            }
            Observation::Booted { member, .. } => {
                self.note_unsteady(now);
                let scope = if self.has_scoped_faults { member.into() } else { Scope::Cluster };
                self.excuses.grant(Cause::Fault, scope, now);
            }
            Observation::StateReplaced { member, .. } => self.excuses.grant(Cause::Snapshot, member.into(), now),
            Observation::Applied { member, ref applied } => _ = self.revisions.insert(member, applied.revision),
            Observation::Call { op, member, ref request, .. } => {
                let cost = quota::cost(request);
                let revision = self.revisions.get(&member).copied().unwrap_or_default();
                self.costs = (self.costs.0 + cost.unwrap_or(0), self.costs.1.max(cost.unwrap_or(0)));
                self.calls.insert(op, (member, now, cost, revision));
            }
            Observation::WatchOpen { watch, stream, member, .. } => self.open(now, watch, member, stream),
            Observation::WatchClosed { watch } => self.close(now, watch),
            _ => {}
        }
    }

    /// Counts a request that is not in the history, but can reach the quota.
    pub(crate) fn note_unrecorded(&mut self, request: &Request) {
        self.costs.1 = self.costs.1.max(quota::cost(request).unwrap_or(0));
    }

    /// Counts a watch that is not in the history, on a stream of its own. Its key counts down, and those of the history count up.
    pub(crate) fn open_unrecorded(&mut self, now: u64, member: MemberId) -> WatchKey {
        let watch = WatchKey(u64::MAX - self.unrecorded_watches);
        self.unrecorded_watches += 1;
        self.open(now, watch, member, StreamId(watch.0));
        watch
    }

    fn open(&mut self, now: u64, watch: WatchKey, member: MemberId, stream: StreamId) {
        self.watches.insert(watch, (member, stream, u64::MAX));
        if WATCHES_KEPT < self.watches.len() {
            let since = self.lingering_since(now);
            self.watches.retain(|_, (.., closed)| since <= *closed);
        }
    }

    pub(crate) fn close(&mut self, now: u64, watch: WatchKey) {
        self.watches.entry(watch).and_modify(|(.., closed)| *closed = now.min(*closed));
    }

    fn set(&mut self, now: u64, condition: Condition, member: MemberId, holds: bool) {
        if holds && condition != Condition::Backlog {
            self.note_unsteady(now);
        }
        if let Some(cause) = condition.excuse() {
            return self.excuses.set(cause, member.into(), holds, now);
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

    /// Every member reports [`Condition::Down`] from its boot until it is ready.
    fn has_never_booted(&self, member: MemberId) -> bool {
        member != MemberId::ANY && !self.held.contains_key(&(Condition::Down, member))
    }

    /// Returns the first of `causes` that has covered `scope` since shortly before `sent`.
    fn recent(&self, causes: &[Cause], scope: Scope, sent: u64) -> Option<Cause> {
        self.excuses.find(causes, scope, sent.saturating_sub(self.limits.settle_nanos))
    }

    fn was_unsteady(&self, sent: u64) -> bool {
        self.limits.is_lossy || self.recent(&[Cause::Fault, Cause::Election], Scope::Cluster, sent).is_some()
    }

    /// Returns why the leader may have served a request that was sent to `member`.
    fn forwarding(&self, member: MemberId, sent: u64) -> Option<Cause> {
        self.recent(&[Cause::FullDisk, Cause::Forwarding, Cause::Corruption], member.into(), sent)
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
        let (member, stream, _) = *self.watches.get(&watch)?;
        match ErrorKind::of(reason)? {
            ErrorKind::TooManyWatchers => {}
            ErrorKind::TooManyRequests => {
                let limit = self.excuses.find(&[Cause::ClientLimit], member.into(), self.lingering_since(now));
                return limit
                    .is_none()
                    .then(|| format!("{watch} was rejected with \"{reason}\", but {member} has no limit"));
            }
            _ => return None,
        }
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
        let missing = match self.excuses.find(&[Cause::Rollback], Scope::Cluster, sent) {
            Some(cause) => self.require(CAUSES, Some(cause), false, ""),
            None => self.missing_cause(now, error, truth),
        }?;
        let what = request.as_ref().map_or(rpc.to_owned(), Request::to_string);
        let by = if error.member == MemberId::ANY { "a member".to_owned() } else { error.member.to_string() };
        Some(format!("{by} responded to {what} with \"{message}\", but {missing}"))
    }

    /// Returns `missing` unless the error is justified or excused.
    fn require(
        &mut self,
        rule: &'static str,
        excuse: Option<Cause>,
        is_justified: bool,
        missing: &'static str,
    ) -> Option<&'static str> {
        (self.excuses.judges(rule, excuse.filter(|_| !is_justified)) && !is_justified).then_some(missing)
    }

    /// Returns what is missing to justify the error.
    fn missing_cause(&mut self, now: u64, error: &ClientError, truth: &Model) -> Option<&'static str> {
        let ClientError { sent, ref request, ref message, .. } = *error;
        let member = if self.forwarding(error.member, sent).is_some() { MemberId::ANY } else { error.member };
        let kind = ErrorKind::of(message)?;
        let held = |condition, member| self.has_held(condition, member, sent);
        // A member takes some time to notice that its disk has space again.
        let was_full = self.recent(&[Cause::FullDisk], Scope::Cluster, sent).is_some();
        let states = || self.admissions.since(member, sent);
        let mut excuse = None;
        let (is_justified, missing) = match kind {
            ErrorKind::NoSpace => {
                let cost = request.as_ref().map_or(Some(self.costs.1), quota::cost);
                let is_quota = cost.is_some_and(|cost| {
                    self.admissions.was_alarmed(member, sent) || self.is_over_quota(member, sent, cost, truth)
                });
                self.last_error_was_quota = is_quota;
                (is_quota || was_full, "the request fits the quota, and there is no alarm and no full disk")
            }
            ErrorKind::TooManyRequests => {
                // Logins, backups and membership changes have limits of their own.
                excuse = request.is_none().then_some(Cause::OwnLimit);
                let is_limited = self.excuses.find(&[Cause::ClientLimit], member.into(), sent).is_some();
                (held(Condition::Backlog, member) || is_limited, "the backlog of committed entries is within its limit")
            }
            ErrorKind::TooManyLeases => {
                (states().any(|state| self.limits.leases <= state.leases), "there are fewer leases than the limit")
            }
            ErrorKind::TooManyWatchStreams => {
                let streams: BTreeSet<_> = self.watches_on(member, now).collect();
                (self.limits.watch_streams < streams.len() as u64, "there are no more streams than the limit allows")
            }
            ErrorKind::NoMemory => {
                let in_flight: u64 = self.calls.values().filter_map(|(_, _, cost, _)| *cost).sum();
                let large = if held(Condition::LargeRequest, member) { LARGE_BYTES } else { self.costs.1 };
                let bytes = self.admissions.most_bytes(member, sent, truth) + in_flight + large;
                (self.limits.memory_bytes <= MEMORY_FACTOR * bytes, "the store and the requests are too small for that")
            }
            ErrorKind::NoLeader => {
                (held(Condition::Leaderless, member) || was_full, "the member had a leader during the whole call")
            }
            ErrorKind::Stopped => (held(Condition::Down, MemberId::ANY), "no member was shutting down"),
            ErrorKind::Learner => (states().any(|state| state.is_learner != Some(false)), "the member is a voter"),
            ErrorKind::Corrupt => {
                // The CORRUPT alarm rejects the writes of all members, but a member reads its own data unless it forwards the read.
                let may_forward = was_full || self.recent(&[Cause::Forwarding], error.member.into(), sent).is_some();
                let is_local = matches!(request, Some(Request::Range(_))) && !may_forward;
                let reader = if is_local { error.member.into() } else { Scope::Cluster };
                (self.recent(&[Cause::Corruption], reader, sent).is_some(), "the data that it needs was intact")
            }
            ErrorKind::LeaseNotFound => (names_lease(request.as_ref()?), "the request names no lease"),
            ErrorKind::OlderBuild => {
                (self.recent(&[Cause::OlderBuild], Scope::Cluster, sent).is_some(), "all members run the same build")
            }
            ErrorKind::SilentMember => {
                let was_down = held(Condition::Down, MemberId::ANY);
                (self.was_unsteady(sent) || was_down, "all members were running and connected")
            }
            // A new member may start long after its addition was committed, when the cluster is steady again.
            ErrorKind::ConnectionRefused if self.has_never_booted(error.member) => (true, ""),
            // The first is checked when the watch is canceled, and the second is not a member's error.
            ErrorKind::TooManyWatchers | ErrorKind::LoginTimeout => return None,
            ErrorKind::Unhealthy
            | ErrorKind::LeaderChanged
            | ErrorKind::Timeout
            | ErrorKind::ConnectionRefused
            | ErrorKind::ConnectionReset
            | ErrorKind::ConnectionFailed => {
                let excuse = self.outage(kind, error.member, sent);
                return self.require(OUTAGES, excuse, false, "the member, its leader and a quorum were healthy");
            }
        };
        self.require(CAUSES, excuse, is_justified, missing)
    }

    /// Returns the excuse for a timeout, a leader change or a broken connection.
    fn outage(&self, kind: ErrorKind, member: MemberId, sent: u64) -> Option<Cause> {
        // The library's choice, a forwarded request and a membership change can depend on any member.
        let is_about_all = kind == ErrorKind::Unhealthy || self.forwarding(member, sent).is_some();
        let member = if is_about_all { MemberId::ANY } else { member };
        let has_held = |condition, cause| self.has_held(condition, member, sent).then_some(cause);
        let particular = match kind {
            ErrorKind::ConnectionReset => self.excuses.find(&[Cause::DeadConnection], member.into(), sent),
            ErrorKind::Timeout | ErrorKind::Unhealthy => {
                let snapshot = self.excuses.find(&[Cause::Snapshot], member.into(), sent);
                snapshot.or(self.recent(&[Cause::MessageLoss], member.into(), sent))
            }
            _ => None,
        };
        (self.recent(&[Cause::Fault, Cause::Election], member.into(), sent))
            .or(has_held(Condition::Down, Cause::Fault))
            .or(has_held(Condition::Leaderless, Cause::Election))
            .or(particular)
    }

    /// Returns why an operation that succeeded should have been rejected, if it should.
    fn wrongly_accepted(&mut self, call: (MemberId, u64, Option<u64>, Revision), truth: &Model) -> Option<String> {
        let (member, sent, cost, revision) = call;
        let cost = cost?;
        if self.admissions.is_alarmed_since(sent) {
            return Some("the NOSPACE alarm was active during the whole call".into());
        }
        if member == MemberId::ANY || !self.excuses.judges(ADMISSION, self.forwarding(member, sent)) {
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

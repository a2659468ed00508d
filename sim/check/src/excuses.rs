//! The one way in which a check leaves an observation unjudged.
//!
//! An *excuse* has a [`Cause`], covers a [`Scope`], and ends. A rule that has exceptions asks [`Excuses::judges`] about each
//! observation, which counts it as judged or as excused. `sim fuzz` prints these counts, so a rule cannot fade away unnoticed.
//!
//! A cause that lasts for some time is recorded with [`Excuses::grant`], and looked up with [`Excuses::find`]. One that belongs
//! to a single observation, such as an unknown outcome, is passed to `judges` directly.
//!
//! The rules `ends: exit` and `trust: report of corruption` fail on every observation that has no excuse, so they judge
//! none in passing runs.

use std::collections::BTreeMap;

use crate::ids::{MemberId, StreamId};

/// The end of an excuse that lasts until [`Excuses::end`] is called.
pub const ONGOING: u64 = u64::MAX;

macro_rules! causes {
    ($($(#[doc = $doc:literal])+ $cause:ident = $name:literal,)+) => {
        /// A reason not to judge an observation.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[non_exhaustive]
        pub enum Cause {
            $($(#[doc = $doc])+ $cause,)+
        }

        impl Cause {
            /// Returns the name in reports.
            pub fn name(self) -> &'static str {
                match self {
                    $(Cause::$cause => $name,)+
                }
            }
        }
    };
}

causes! {
    /// A fault affects the member, its leader, or so many voters that the others are no quorum. It ends with that fault.
    Fault = "fault",
    /// The leader or the membership has just changed, or the member knows no leader.
    Election = "election",
    /// The network has lost a message that Raft does not send again.
    MessageLoss = "message loss",
    /// The member has installed a Raft snapshot, and never learns the results of the entries in it.
    Snapshot = "snapshot",
    /// A client still has a connection to a process that has ended. It ends when the last client has noticed.
    DeadConnection = "dead connection",
    /// The client has paused its reads of the stream.
    SlowReader = "slow reader",
    /// The member runs the previous release, until it starts with the current one.
    OlderBuild = "older build",
    /// A disk is full, so its member may forward requests to the leader.
    FullDisk = "full disk",
    /// The member has not caught up since its disk was full, so it still forwards requests to the leader.
    Forwarding = "forwarding",
    /// The disk has returned an error to the member's current process.
    DiskError = "disk error",
    /// The member has corrupt data. It ends when the data is repaired or deleted.
    Corruption = "corruption",
    /// The member's state was made to diverge, and it has not detected that yet.
    Divergence = "divergence",
    /// The request was sent before the whole cluster was rolled back.
    Rollback = "rollback",
    /// Another request for the same lease or key is in flight, or its outcome is unknown.
    UnknownOutcome = "unknown outcome",
    /// The request is not part of the history, and has a limit of its own.
    OwnLimit = "own limit",
    /// The member limits the calls of its clients.
    ClientLimit = "client limit",
    /// An ordinary client has written or deleted this key of a lock.
    ForeignWrite = "foreign write",
    /// The member has an entry that it has not applied.
    UnappliedEntry = "unapplied entry",
    /// A member's clock has run so slowly or so fast that the deadline does not apply.
    ClockDrift = "clock drift",
    /// A member's last write is torn, so it votes only once all voters have responded. The manual states this limit.
    MissingEntries = "missing entries",
    /// A member with a slow or lossy link, or with a faulty disk, still passes the health checks of clients.
    DegradedMember = "degraded member",
    /// A link of the leader drops heartbeats, reads or peer RPCs by their type, although they share a connection. No real network can do that.
    SelectiveLoss = "selective loss",
    /// An operator has chosen this leader.
    Appointment = "appointment",
    /// A link has so little bandwidth that the leader's own traffic fills it, which the leader cannot tell from overload.
    OwnLoad = "own load",
    /// A member that has never started needs more than a quorum to confirm that its ID is unused, and exits without that.
    FirstStart = "first start",
    /// A link to the leader is cut, and a member has turned relaying off or has not been heard since all members restarted.
    NoRelay = "no relay",
    /// No member can make a snapshot file, because of a limit or of corrupt values.
    NoBackup = "no backup",
    /// A member catches up at the speed at which its disk creates WAL segments. See [`crate::catch_up`].
    SmallSegments = "small segments",
}

/// What an excuse covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Scope {
    /// Everything. An observation has this scope if any member may have caused it.
    Cluster,
    /// One member.
    Member(MemberId),
    /// One watch stream.
    Stream(StreamId),
}

impl From<MemberId> for Scope {
    fn from(member: MemberId) -> Scope {
        if member == MemberId::ANY { Scope::Cluster } else { Scope::Member(member) }
    }
}

/// The number of observations, by rule and by excuse. Those without an excuse were judged.
pub type Tally = BTreeMap<(&'static str, Option<Cause>), u64>;

/// The excuses that a checker knows, and how often it has used them.
#[derive(Clone, Debug, Default)]
pub struct Excuses {
    /// When each excuse ends or has ended, in nanoseconds.
    ends: BTreeMap<(Cause, Scope), u64>,
    tally: Tally,
}

impl Excuses {
    /// Records an excuse that lasts until `until`, or extends it.
    pub fn grant(&mut self, cause: Cause, scope: Scope, until: u64) {
        let end = self.ends.entry((cause, scope)).or_default();
        *end = until.max(*end);
    }

    /// Ends an excuse at `now`, unless it has ended before.
    pub fn end(&mut self, cause: Cause, scope: Scope, now: u64) {
        self.ends.entry((cause, scope)).and_modify(|end| *end = now.min(*end));
    }

    /// Begins an [`ONGOING`] excuse, or ends it at `now`.
    pub fn set(&mut self, cause: Cause, scope: Scope, holds: bool, now: u64) {
        if holds { self.grant(cause, scope, ONGOING) } else { self.end(cause, scope, now) }
    }

    /// Discards an excuse whose scope no longer exists.
    pub fn forget(&mut self, cause: Cause, scope: Scope) {
        self.ends.remove(&(cause, scope));
    }

    /// Returns the end of the last excuse with this cause that covers `scope`.
    pub fn end_of(&self, cause: Cause, scope: Scope) -> Option<u64> {
        if scope == Scope::Cluster {
            let all = self.ends.range((cause, Scope::Cluster)..).take_while(|((other, _), _)| *other == cause);
            return all.map(|(_, end)| *end).max();
        }
        self.ends.get(&(cause, scope)).max(self.ends.get(&(cause, Scope::Cluster))).copied()
    }

    /// Returns the first of `causes` that has covered `scope` at or after `since`.
    pub fn find(&self, causes: &[Cause], scope: Scope, since: u64) -> Option<Cause> {
        causes.iter().copied().find(|cause| self.end_of(*cause, scope).is_some_and(|end| since <= end))
    }

    /// Counts an observation for `rule`, and returns whether the rule must judge it.
    pub fn judges(&mut self, rule: &'static str, excuse: Option<Cause>) -> bool {
        *self.tally.entry((rule, excuse)).or_default() += 1;
        excuse.is_none()
    }

    /// Returns the counts so far.
    pub fn tally(&self) -> &Tally {
        &self.tally
    }

    /// Adds the counts of another checker.
    pub(crate) fn absorb(&mut self, other: &Excuses) {
        other.tally.iter().for_each(|(key, count)| *self.tally.entry(*key).or_default() += count);
    }
}

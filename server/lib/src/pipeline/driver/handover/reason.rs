//! The reasons for which a leader looks for a successor, and when each holds.
//!
//! A leader is slow if a write on some voter has taken more than 100 ms and more than a heartbeat interval for 10 s, or
//! for 15 s if the disk is the cause. The target of `move-leader` stays until it becomes twice as slow as it was then,
//! or until writes come close to timing out.

use std::time::Duration;

use evenkeel_raft::{NodeId, mutant};

use super::delays::Delays;
use super::load::Load;
use super::{Handover, Moment, Phase};
use crate::leader::fitness;
use crate::member::space::FreeSpace;

/// A write that takes no longer than this, or than a heartbeat interval, is never a reason.
const TOLERATED_MIN: Duration = Duration::from_millis(100);
/// Slowness must last this long.
pub(in crate::pipeline::driver) const SLOW_FOR: Duration = Duration::from_secs(10);
/// A disk must be slow for longer, because it has slow spells, and the followers can commit without it meanwhile.
const SLOW_DISK_FOR: Duration = Duration::from_secs(15);
/// A leader that an operator has chosen stays until it is this many times slower than at first.
const WORSE_FACTOR: u32 = 2;

/// Why a leader serves badly, from the mildest reason to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reason {
    SlowLinks,
    SlowDisk,
    UnservedFollower,
    FullDisk,
    StalledReplication,
    StalledDisk,
    CorruptData,
}

impl Reason {
    /// The label in the metric, and the text in the log.
    pub(super) fn texts(self) -> (&'static str, &'static str) {
        match self {
            Reason::SlowLinks => ("slow_links", "the links to the other members are slow; check the network"),
            Reason::SlowDisk => ("slow_disk", "the disk is slow; check the disk"),
            Reason::UnservedFollower => (
                "unserved_follower",
                "the proposals or the entries of a follower do not arrive in time; check the network",
            ),
            Reason::FullDisk => ("full_disk", "the disk is full"),
            Reason::StalledReplication => (
                "stalled_replication",
                "followers receive heartbeats but no entries; check the network for loss of large packets",
            ),
            Reason::StalledDisk => ("stalled_disk", "WAL writes do not complete; check the disk"),
            Reason::CorruptData => ("corrupt_data", "the data is corrupt"),
        }
    }

    /// Whether the leader still serves, so that a successor must prove to be faster.
    pub(super) fn is_delay(self) -> bool {
        self <= Reason::UnservedFollower
    }
}

/// A period in which the leader has been slow throughout.
pub(super) struct Slowness {
    pub since: Duration,
    /// The shortest delay of its disk.
    pub disk_delay: Duration,
    pub load: Load,
}

impl Handover {
    /// The worst reason that holds now.
    pub(super) fn reason(&mut self, at: Moment<'_>) -> Option<Reason> {
        let delay = self.delay_reason(at);
        let config = &self.context.config;
        let is_disk_stalled = config.limits.disk_patience <= at.disk_wait;
        mutant!(config.mutants, LaggingLeaderStays, when is_disk_stalled => let is_disk_stalled = false);
        mutant!(config.mutants, enabled LaggingLeaderStays, when delay == Some(Reason::SlowDisk) => let delay = None);
        let is_full = self.context.space.room() != FreeSpace::Enough;
        let reasons = [
            (self.context.damage.withholds(), Reason::CorruptData),
            (is_disk_stalled && !is_full, Reason::StalledDisk),
            (self.leadership.stall.has_lasted(config, at.raft), Reason::StalledReplication),
            (is_full, Reason::FullDisk),
        ];
        let reason = reasons.into_iter().find_map(|(holds, reason)| holds.then_some(reason)).or(delay);
        reason.filter(|_| 1 < at.raft.configuration().voters.len() || at.raft.configuration().is_joint())
    }

    /// Over very slow links, a stall comes and goes with each commit. It must not replace the reason of a survey or a drain.
    pub(super) fn underlying_reason(&self, at: Moment<'_>, reason: Reason) -> Reason {
        let first = match self.leadership.phase {
            Phase::Watching => return reason,
            Phase::Surveying { reason: first, .. } => first,
            Phase::Draining { .. } | Phase::Rechecking => Reason::SlowLinks,
        };
        let may_be_symptom = reason == Reason::StalledReplication && first.is_delay();
        if may_be_symptom && self.very_slow_round_trip(at).is_some() { first } else { reason }
    }

    fn delay_reason(&mut self, at: Moment<'_>) -> Option<Reason> {
        let config = &self.context.config;
        let followers = self.responders(at);
        let delays = &self.leadership.delays;
        let slowest = |delay: fn(&Delays, NodeId) -> Option<Duration>| {
            followers.iter().filter_map(|id| delay(delays, *id)).max().unwrap_or_default()
        };
        // A follower's write is forwarded and then replicated.
        let wait = |link: Duration| link + link.max(at.disk_delay);
        let slowest_link = slowest(Delays::latest);
        let has_unserved = followers.iter().any(|id| self.leadership.unserved.is_suspect(*id));
        if let Some((accepted, until)) = &mut self.leadership.accepted
            && at.now < *until
        {
            // The takeover itself can make a window look worse than the links are.
            *accepted = wait(slowest(Delays::typical));
        }
        let is_slow = config.transfer_slow_leader && self.tolerated() < wait(slowest_link);
        mutant!(config.mutants, SlowLeaderStays, when is_slow => let is_slow = false);
        self.leadership.unserved_since = has_unserved.then(|| self.leadership.unserved_since.unwrap_or(at.now));
        if !is_slow && !has_unserved {
            self.leadership.slowness = None;
            return None;
        }
        let slowness = self.leadership.slowness.get_or_insert_with(|| {
            self.leadership.delays.begin_period();
            let load = Load::new(at.raft, self.transfers.delivered_bytes());
            Slowness { since: at.now, disk_delay: at.disk_delay, load }
        });
        slowness.disk_delay = at.disk_delay.min(slowness.disk_delay);
        if self.leadership.unserved_since.is_some_and(|since| since + SLOW_FOR <= at.now) {
            return Some(Reason::UnservedFollower);
        }
        let (reason, must_last) = match () {
            () if slowest_link < slowness.disk_delay => (Reason::SlowDisk, SLOW_DISK_FOR),
            () => (Reason::SlowLinks, SLOW_FOR),
        };
        (slowness.since + must_last <= at.now).then_some(reason)
    }

    pub(super) fn has_been_slow(&self, now: Duration) -> bool {
        self.leadership.slowness.as_ref().is_some_and(|it| it.since + SLOW_FOR <= now)
    }

    pub(super) fn tolerated(&self) -> Duration {
        let (accepted, _) = self.leadership.accepted.unwrap_or_default();
        // An operator accepts a slow leader, but not one under which requests time out.
        let accepted = (WORSE_FACTOR * accepted).min(fitness::delay_max(&self.context) / 2);
        self.tolerated_by_default().max(accepted)
    }

    /// What a leader tolerates if no operator has chosen it.
    pub(super) fn tolerated_by_default(&self) -> Duration {
        TOLERATED_MIN.max(self.context.config.heartbeat_interval)
    }
}

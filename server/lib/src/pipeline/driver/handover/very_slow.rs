//! Recognizes a leader whose round trips to every quorum take seconds, so that the usual steps of a handover cannot finish.
//!
//! A drain needs two round trips, a transfer must end within an election timeout, and a stall comes and goes with each commit.
//! Such a leader waits longer for its survey, drains only with much data in flight but then for longer, and steps down without a transfer.

use std::time::Duration;

use evenkeel_raft::{NodeId, mutant, quorum};

use super::reason::Reason;
use super::{Handover, Moment, Phase, stall};

/// A drain lasts for at most this many times as long as a write takes,
const DRAIN_FACTOR: u32 = 6;
/// or for so many very slow round trips, each of which counts with at most the request timeout.
const DRAIN_ROUND_TRIPS: u32 = 3;

impl Handover {
    /// The longest time for which proposals are held back. Over very slow links, many of them time out anyway.
    pub(super) fn drain_time(&self, at: Moment<'_>, longest_wait: Duration) -> Duration {
        let usual = (DRAIN_FACTOR * longest_wait).min(self.usual_drain_max());
        let longer = |round_trip: Duration| DRAIN_ROUND_TRIPS * round_trip.min(self.context.request_timeout());
        self.very_slow_round_trip(at).map_or(usual, longer)
    }

    fn usual_drain_max(&self) -> Duration {
        self.context.request_timeout() * 3 / 4
    }

    /// The latest round-trip time to the nearest quorum, if it is too long for the usual drain.
    pub(super) fn very_slow_round_trip(&self, at: Moment<'_>) -> Option<Duration> {
        let responders = self.responders(at);
        let round_trip = |id| self.leadership.delays.latest_round_trip(id).filter(|_| responders.contains(&id));
        let responds =
            |id: NodeId, time| id.0 == self.context.ids.member || round_trip(id).is_some_and(|it| it <= time);
        let has_quorum = |time: &Duration| quorum::is_quorum(at.raft.configuration(), |id| responds(id, *time));
        let nearest = responders.iter().filter_map(|id| round_trip(*id)).filter(has_quorum).min();
        let very_slow = nearest.filter(|round_trip| self.usual_drain_max() < 2 * *round_trip);
        mutant!(self.context.config.mutants, VerySlowLeaderStays, when very_slow.is_some() => return None);
        very_slow
    }

    /// Whether the links are very slow, although any working link would carry the uncommitted entries in half the time.
    pub(super) fn is_slower_than_its_load(&self, at: Moment<'_>) -> bool {
        let sending_time = stall::sending_time(at.raft.uncommitted_bytes(), at.raft.progress().count());
        self.very_slow_round_trip(at).is_some_and(|round_trip| 2 * sending_time < round_trip)
    }

    /// Whether very slow links have just become fast, so that the voters may have measured theirs only after a shared fault.
    pub(super) fn has_just_recovered(&self, at: Moment<'_>) -> bool {
        let has_sped_up = |id| self.leadership.delays.has_sped_up(id);
        self.very_slow_round_trip(at).is_some() && self.responders(at).into_iter().all(has_sped_up)
    }

    /// Returns the reason of the survey or the drain in progress instead of a stall that is only a symptom of it.
    pub(super) fn underlying_reason(&self, at: Moment<'_>, reason: Reason) -> Reason {
        let first = match self.leadership.phase {
            Phase::Watching => return reason,
            Phase::Surveying { reason: first, .. } => first,
            Phase::Draining { .. } => Reason::SlowLinks,
        };
        let may_be_symptom = reason == Reason::StalledReplication && first.is_delay();
        if may_be_symptom && self.very_slow_round_trip(at).is_some() { first } else { reason }
    }
}

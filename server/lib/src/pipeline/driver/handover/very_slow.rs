//! Recognizes a leader whose round trips to every quorum take seconds, so that the usual steps of a handover cannot finish.
//!
//! A drain needs two round trips, a transfer must end within an election timeout, and a stall comes and goes with each commit.
//! Such a leader waits longer for its survey, judges its own load by the data in flight, and steps down without a transfer.

use std::time::Duration;

use evenkeel_raft::{NodeId, mutant, quorum};

use super::reason::Reason;
use super::{Handover, Moment, Phase, stall};

impl Handover {
    /// The longest time for which proposals are held back.
    pub(super) fn drain_max(&self) -> Duration {
        self.context.request_timeout() * 3 / 4
    }

    /// The latest round-trip time to the nearest quorum, if it is too long for a drain.
    pub(super) fn very_slow_round_trip(&self, at: Moment<'_>) -> Option<Duration> {
        let responders = self.responders(at);
        let round_trip = |id| self.leadership.delays.latest_round_trip(id).filter(|_| responders.contains(&id));
        let responds =
            |id: NodeId, time| id.0 == self.context.ids.member || round_trip(id).is_some_and(|it| it <= time);
        let has_quorum = |time: &Duration| quorum::is_quorum(at.raft.configuration(), |id| responds(id, *time));
        let nearest = responders.iter().filter_map(|id| round_trip(*id)).filter(has_quorum).min();
        let very_slow = nearest.filter(|round_trip| self.drain_max() < 2 * *round_trip);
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

    /// Returns the reason of the survey in progress instead of a stall that is only a symptom of it.
    pub(super) fn let_survey_finish(&self, at: Moment<'_>, reason: Reason) -> Reason {
        let Phase::Surveying { reason: first, .. } = self.leadership.phase else { return reason };
        let may_be_symptom = reason == Reason::StalledReplication && first.is_delay();
        if may_be_symptom && self.very_slow_round_trip(at).is_some() { first } else { reason }
    }
}

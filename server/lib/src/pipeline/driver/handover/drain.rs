//! Measures a leader's links once more, and without load, before it hands over for their round-trip times.
//!
//! The fault may have ended during the survey, or the leader's own [load](super::load) may be the cause. A busy leader therefore holds
//! proposals back until its followers have caught up, which takes about two round trips. A link that has too little bandwidth
//! for that counts as overloaded.

use std::ops::RangeInclusive;
use std::time::Duration;

use evenkeel_raft::{Index, NodeId, mutant, quorum};

use super::reason::Reason;
use super::rule::View;
use super::{Action, Handover, Leadership, Moment, Phase};

/// A drain lasts for at most this many times as long as a write takes,
const WRITES_MAX: u32 = 6;
/// or, if every quorum is very slow, for so many of the longest round trips, each of which counts with at most the request timeout.
const ROUND_TRIPS_MAX: u32 = 3;
/// After its own load has seemed to be the cause, a leader does not hold proposals back again for some time, which
/// doubles while the overload lasts. The first time is short, because a faulty link can look like load once.
const OVERLOAD_INTERVALS: RangeInclusive<Duration> = Duration::from_secs(10)..=Duration::from_secs(60);

/// A drain of this length lets the proposals that it holds back succeed in time.
fn usual_time_max(request_timeout: Duration) -> Duration {
    request_timeout * 3 / 4
}

/// The longest time for which proposals are held back. Over very slow links, many of them time out anyway.
fn time_max(longest_wait: Duration, very_slow_round_trip: Option<Duration>, request_timeout: Duration) -> Duration {
    match very_slow_round_trip {
        None => (WRITES_MAX * longest_wait).min(usual_time_max(request_timeout)),
        Some(round_trip) => ROUND_TRIPS_MAX * round_trip.min(request_timeout),
    }
}

impl Handover {
    /// The latest round-trip time to the nearest quorum, if two of them do not fit into the usual drain.
    pub(super) fn very_slow_round_trip(&self, at: Moment<'_>) -> Option<Duration> {
        let responders = self.responders(at);
        let round_trip = |id| self.leadership.delays.latest_round_trip(id).filter(|_| responders.contains(&id));
        let responds =
            |id: NodeId, time| id.0 == self.context.ids.member || round_trip(id).is_some_and(|it| it <= time);
        let has_quorum = |time: &Duration| quorum::is_quorum(at.raft.configuration(), |id| responds(id, *time));
        let nearest = responders.iter().filter_map(|id| round_trip(*id)).filter(has_quorum).min();
        let very_slow = nearest.filter(|round_trip| usual_time_max(self.context.request_timeout()) < 2 * *round_trip);
        mutant!(self.context.config.mutants, VerySlowLeaderStays, when very_slow.is_some() => return None);
        very_slow
    }

    /// Begins the last measurement, unless lost heartbeats alone justify the handover. Load delays heartbeats, but loses none.
    pub(super) fn begin_recheck(&mut self, at: Moment<'_>, mut view: View) -> Option<Phase> {
        let longest_wait = view.longest_wait();
        let request_timeout = self.context.request_timeout();
        let links = &mut view.voters.get_mut(&view.leader).expect("the leader is a voter").links;
        links.iter_mut().for_each(|(id, delay)| *delay = self.leadership.delays.proven_loss(*id, request_timeout));
        if !view.successors().is_empty() {
            return None;
        }
        if !self.may_be_overloaded(at) {
            mutant!(self.context.config.mutants, RecoveredLinksMoveLeader => return None);
            self.leadership.delays.recheck();
            return Some(Phase::Rechecking);
        }
        let round_trips = self.responders(at).into_iter().filter_map(|id| self.leadership.delays.latest_round_trip(id));
        let round_trip = self.very_slow_round_trip(at).and(round_trips.max());
        mutant!(self.context.config.mutants, VerySlowDrainIsShort, when round_trip.is_some() => let round_trip = None);
        let until = at.now + time_max(longest_wait, round_trip, request_timeout);
        Some(Phase::Draining { backlog: Some(at.raft.last_index()), until })
    }

    pub(super) fn drain(&mut self, at: Moment<'_>, mut backlog: Option<Index>, until: Duration) -> Option<Action> {
        let is_over = until <= at.now;
        if backlog.is_none() && (is_over || !self.awaits_recheck(at)) {
            return self.conclude_recheck(at);
        }
        if is_over {
            self.stay(at);
            return None;
        }
        let followers = self.responders(at);
        let stored = at.raft.progress().filter(|(id, _)| followers.contains(id)).map(|(_, it)| it.matched).min();
        if backlog.take_if(|last| Some(*last) <= stored).is_some() {
            self.leadership.delays.recheck();
        }
        self.leadership.phase = Phase::Draining { backlog, until };
        None
    }

    /// This holds for at most a third of the longest typical round trip.
    fn awaits_recheck(&self, at: Moment<'_>) -> bool {
        self.responders(at).into_iter().any(|id| self.leadership.delays.awaits_recheck(id, at.now))
    }

    /// Decides once the last measurement is complete.
    pub(super) fn conclude_recheck(&mut self, at: Moment<'_>) -> Option<Action> {
        if self.awaits_recheck(at) {
            self.leadership.phase = Phase::Rechecking;
            return None;
        }
        let action = self.action(at, Reason::SlowLinks, &self.view(at, Reason::SlowLinks, false));
        match &action {
            Some(action) => self.announce(Reason::SlowLinks, action),
            None => self.stay(at),
        }
        action
    }

    fn stay(&mut self, at: Moment<'_>) {
        tracing::info!("staying as leader: its own load or a passing fault may be what has made its links slow");
        let Leadership { overloaded_until, overload_interval, slowness, .. } = &mut self.leadership;
        let (shortest, longest) = OVERLOAD_INTERVALS.into_inner();
        let has_lasted = at.now < *overloaded_until + longest;
        *overload_interval = if has_lasted { (2 * *overload_interval).clamp(shortest, longest) } else { shortest };
        (*overloaded_until, *slowness) = (at.now + *overload_interval, None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_very_slow_links_hold_proposals_until_they_time_out_and_then_for_a_limited_time() {
        let ms = Duration::from_millis;
        let time_max = |wait, round_trip: Option<u64>| time_max(ms(wait), round_trip.map(ms), ms(7_000)).as_millis();
        assert_eq!([time_max(200, None), time_max(3_500, None)], [1_200, 5_250]);
        assert_eq!([time_max(3_500, Some(4_000)), time_max(3_500, Some(60_000))], [12_000, 21_000]);
    }
}

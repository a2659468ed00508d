//! Measures the delay of a leader's links from the messages that it exchanges anyway.
//!
//! A link's delay is the mean round-trip time of the heartbeats in a window, plus a share of the request timeout for those that were
//! lost. That is how long a request takes on average. The median window of a period counts, so that neither a hiccup
//! nor one lucky window does.
//!
//! If all links lose a few messages, some link is unlucky in most windows of some period. A comparison with other voters therefore
//! counts only the loss that the whole period proves.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use evenkeel_raft::NodeId;
use evenkeel_raft::message::Round;

use super::rule::FACTOR;

const WINDOW: Duration = Duration::from_secs(2);
/// A long period has the delay of its last windows.
const WINDOWS_MAX: usize = 8;
/// So many standard deviations of the number of lost heartbeats may be chance. One is about the square root of that number.
const DEVIATIONS: u32 = 2;

/// The delays of one term's links.
#[derive(Default)]
pub(super) struct Delays {
    links: BTreeMap<NodeId, Link>,
    window_end: Duration,
}

/// The two parts of a delay.
#[derive(Clone, Copy)]
struct Delay {
    round_trip: Duration,
    loss: Duration,
    /// The measurements from which they come.
    window: Window,
}

impl Delay {
    fn total(self) -> Duration {
        self.round_trip + self.loss
    }
}

#[derive(Clone, Copy, Default)]
struct Window {
    /// The heartbeats whose responses were due, and how many more of them were missing at the end than at the beginning.
    heartbeats: u32,
    lost: i32,
    /// The measured round trips, and their sum.
    round_trips: (u32, Duration),
}

#[derive(Default)]
struct Link {
    /// The heartbeat whose round trip is being measured, and when it was sent.
    sent: Option<(Round, Duration)>,
    /// The heartbeats up to that one that the window has not counted yet, and the later ones.
    uncounted: (u32, u32),
    /// The responses since the last measured one.
    responses: u32,
    /// When the last response arrived.
    responded: Option<Duration>,
    window: Window,
    /// The delays in the windows with a round trip since [`Delays::begin_period`] and in the one before, the newest first.
    delays: VecDeque<Delay>,
    recheck: Recheck,
}

/// One round trip without load, which may replace that of the period.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Recheck {
    #[default]
    None,
    Awaited,
    Shorter(Duration),
}

impl Link {
    fn end_window(&mut self, request_timeout: Duration) {
        let Window { heartbeats, lost, round_trips: (count @ 1.., sum) } = self.window else { return };
        let loss = request_timeout * lost.max(0).unsigned_abs() / heartbeats.max(1);
        self.delays.truncate(WINDOWS_MAX - 1);
        self.delays.push_front(Delay { round_trip: sum / count, loss, window: std::mem::take(&mut self.window) });
    }

    fn typical(&self) -> Option<Delay> {
        let mut delays = Vec::from(self.delays.clone());
        delays.sort_unstable_by_key(|it| it.total());
        let median = *delays.get(delays.len().checked_sub(1)? / 2)?;
        Some(if let Recheck::Shorter(round_trip) = self.recheck { Delay { round_trip, ..median } } else { median })
    }

    fn proven(&self, request_timeout: Duration) -> Option<Delay> {
        let heartbeats: u32 = self.delays.iter().map(|delay| delay.window.heartbeats).sum();
        let lost = self.delays.iter().map(|delay| delay.window.lost).sum::<i32>().max(0).unsigned_abs();
        let by_chance = (DEVIATIONS.pow(2) * lost).isqrt();
        let loss = request_timeout * lost.saturating_sub(by_chance) / heartbeats.max(1);
        self.typical().map(|typical| Delay { loss: loss.min(typical.loss), ..typical })
    }

    fn begin_period(&mut self) {
        self.delays.truncate(1);
        self.recheck = Recheck::None;
    }

    fn is_much_shorter(&self, round_trip: Duration) -> bool {
        self.typical().is_some_and(|typical| FACTOR * round_trip < typical.round_trip)
    }
}

impl Delays {
    /// Forgets the members that have left, and ends the window if it is over.
    pub(super) fn tick(&mut self, now: Duration, request_timeout: Duration, is_member: impl Fn(&NodeId) -> bool) {
        self.links.retain(|id, _| is_member(id));
        if self.window_end <= now {
            self.window_end = now + WINDOW;
            self.links.values_mut().for_each(|link| link.end_window(request_timeout));
        }
    }

    pub(super) fn sent_heartbeat(&mut self, to: NodeId, round: Round, now: impl FnOnce() -> Duration) {
        let link = self.links.entry(to).or_default();
        link.uncounted.1 = link.uncounted.1.saturating_add(1);
        if link.sent.is_none() {
            link.sent = Some((round, now()));
            link.uncounted = (link.uncounted.0.saturating_add(link.uncounted.1), 0);
        }
    }

    pub(super) fn received_response(&mut self, from: NodeId, round: Round, now: Duration) {
        let Some(link) = self.links.get_mut(&from) else { return };
        (link.responded, link.responses) = (Some(now), link.responses.saturating_add(1));
        let Some((_, at)) = link.sent.take_if(|(sent, _)| *sent <= round) else { return };
        let round_trip = now.saturating_sub(at);
        let (count, sum) = link.window.round_trips;
        link.window.round_trips = (count + 1, sum + round_trip);
        let due = std::mem::take(&mut link.uncounted.0);
        let responses = std::mem::take(&mut link.responses);
        link.window.heartbeats = link.window.heartbeats.saturating_add(due);
        link.window.lost = link.window.lost.saturating_add_unsigned(due).saturating_sub_unsigned(responses);
        if link.recheck == Recheck::Awaited {
            link.recheck = if link.is_much_shorter(round_trip) { Recheck::Shorter(round_trip) } else { Recheck::None };
        }
    }

    /// When a follower has last responded to a heartbeat.
    pub(super) fn responded(&self, follower: NodeId) -> Option<Duration> {
        self.links.get(&follower)?.responded
    }

    pub(super) fn latest(&self, to: NodeId) -> Option<Duration> {
        self.links.get(&to)?.delays.front().map(|delay| delay.total())
    }

    /// The part of that which is not due to lost heartbeats.
    pub(super) fn latest_round_trip(&self, to: NodeId) -> Option<Duration> {
        self.links.get(&to)?.delays.front().map(|delay| delay.round_trip)
    }

    /// The delay of the period.
    pub(super) fn typical(&self, to: NodeId) -> Option<Duration> {
        self.links.get(&to)?.typical().map(Delay::total)
    }

    /// The same without the loss that may be chance.
    pub(super) fn proven(&self, to: NodeId, request_timeout: Duration) -> Option<Duration> {
        self.links.get(&to)?.proven(request_timeout).map(Delay::total)
    }

    /// The part of that which is due to lost heartbeats.
    pub(super) fn proven_loss(&self, to: NodeId, request_timeout: Duration) -> Duration {
        self.links.get(&to).and_then(|link| link.proven(request_timeout)).map_or(Duration::ZERO, |delay| delay.loss)
    }

    pub(super) fn begin_period(&mut self) {
        self.links.values_mut().for_each(Link::begin_period);
    }

    /// Begins a period for one link, whose earlier windows have measured a fault that is over.
    pub(super) fn begin_period_of(&mut self, to: NodeId) {
        self.links.get_mut(&to).into_iter().for_each(Link::begin_period);
    }

    /// Lets the next heartbeat's round trip count for the whole period, if it is several times shorter.
    pub(super) fn recheck(&mut self) {
        self.links.values_mut().for_each(|link| (link.sent, link.recheck) = (None, Recheck::Awaited));
    }

    /// Whether that round trip may still turn out to be so short.
    pub(super) fn awaits_recheck(&self, follower: NodeId, now: Duration) -> bool {
        let link = self.links.get(&follower).filter(|link| link.recheck == Recheck::Awaited);
        link.is_some_and(|link| {
            link.is_much_shorter(link.sent.map_or(Duration::ZERO, |(_, at)| now.saturating_sub(at)))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOLLOWER: NodeId = NodeId(2);

    /// The delays after 10 s of heartbeats. `response` gives each one's round trip in milliseconds, unless it is lost.
    fn measure(response: impl Fn(u64) -> Option<u64>) -> Delays {
        let mut delays = Delays::default();
        let ms = Duration::from_millis;
        for round in 0..=100 {
            delays.tick(ms(100 * round), ms(7_000), |_| true);
            delays.sent_heartbeat(FOLLOWER, Round(round), || ms(100 * round));
            if let Some(round_trip) = response(round) {
                delays.received_response(FOLLOWER, Round(round), ms(100 * round + round_trip));
            }
        }
        delays
    }

    fn typical(response: impl Fn(u64) -> Option<u64>) -> u128 {
        measure(response).typical(FOLLOWER).unwrap().as_millis()
    }

    #[test]
    fn a_few_lost_heartbeats_prove_little_and_many_prove_most_of_their_loss() {
        for (every, typical_min, proven) in [(20, 300, 10..100), (10, 700, 250..350), (2, 3_000, 2_400..2_700)] {
            let delays = measure(|round| (round % every != 1).then_some(10));
            assert!(typical_min < delays.typical(FOLLOWER).unwrap().as_millis(), "one in {every}");
            let millis = delays.proven(FOLLOWER, Duration::from_secs(7)).unwrap().as_millis();
            assert!(proven.contains(&millis), "one in {every}: {millis} ms");
        }
    }

    #[test]
    fn lasting_loss_and_jitter_count_but_a_hiccup_does_not() {
        assert_eq!(typical(|round| Some(if round % 2 == 0 { 90 } else { 10 })), 50);
        assert!((700..750).contains(&typical(|round| (round % 10 != 3).then_some(10))));
        assert!(typical(|round| (round < 25 || round % 2 == 0).then_some(10)) > 3_000, "one good window hides no loss");
        assert_eq!(typical(|round| (!(30..50).contains(&round)).then_some(10)), 10);
    }
}

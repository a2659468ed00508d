//! Detects a follower that responds to heartbeats quickly, but keeps storing entries late.
//!
//! Entries use another connection than heartbeats, which alone may be slow. A measurement counts as late only if the entries are
//! too small to fill a link. It counts ticks, because the process itself may have been paused.
//!
//! A survey cannot tell whether another leader's entries would be as late. An appointed leader therefore puts up with the lag of
//! any follower, including its predecessor, until that follower has been timely for a while. A fault that a handover does not
//! cure then causes no further one, even if it comes and goes.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_proto::peer::Appointment;
use evenkeel_raft::{Index, NodeId, Raft};

use super::reason::{LIGHT_BYTES_PER_SECOND, SLOW_FOR};

/// A follower lags after so many late measurements without a timely one.
const LATE_MAX: u32 = 3;
/// A follower that lacks more entries than this is catching up, and is not measured.
const ENTRIES_MAX: u64 = 256;
/// After a handover for an unserved follower, a lag counts only once its follower has been timely for this long.
const PATIENCE: Duration = Duration::from_secs(600);

/// The lags of one term's followers.
#[derive(Default)]
pub(super) struct Lags {
    followers: BTreeMap<NodeId, Lag>,
    patience: Option<Duration>,
}

impl Lags {
    /// An operator accepts only the lags that exist when the term begins.
    pub(super) fn after(appointment: Option<&Appointment>) -> Lags {
        let patience = appointment.map(|it| if it.is_requested { SLOW_FOR } else { PATIENCE });
        Lags { patience, ..Lags::default() }
    }

    /// `allowed` says how long each follower may take to store a small entry.
    pub(super) fn tick(&mut self, raft: &Raft, tick: Duration, allowed: impl Fn(NodeId) -> Duration) {
        self.followers.retain(|id, _| raft.progress().any(|(follower, _)| follower == *id));
        for (id, progress) in raft.progress() {
            let lag = self.followers.entry(id).or_insert_with(|| Lag { patience: self.patience, ..Lag::default() });
            lag.tick(tick, allowed(id), Backlog::after(raft, progress.matched));
        }
    }

    /// How long a follower takes to store small entries, if that is too long.
    pub(super) fn of(&self, id: NodeId) -> Option<Duration> {
        self.followers.get(&id)?.delay()
    }
}

/// What a follower lacks at one tick.
#[derive(Clone, Copy)]
struct Backlog {
    matched: Index,
    last: Index,
    /// The size of the entries in between, unless they are too many to measure, or have been compacted.
    bytes: Option<u64>,
}

impl Backlog {
    fn after(raft: &Raft, matched: Index) -> Backlog {
        let last = raft.last_index();
        let size = |index| Some(raft.entry(Index(index))?.payload.size_bytes() as u64);
        let is_short = last.0 <= matched.0 + ENTRIES_MAX;
        let bytes = if is_short { (matched.0 + 1..=last.0).map(size).sum() } else { None };
        Backlog { matched, last, bytes }
    }
}

/// The time that a follower takes to store the log up to an entry, from the tick at which that was new.
struct Measurement {
    index: Index,
    bytes: u64,
    waited: Duration,
}

#[derive(Default)]
struct Lag {
    /// The end of the log at the last tick.
    last: Index,
    measurement: Option<Measurement>,
    /// The late measurements since the last timely one, and how long the last of them took.
    late: u32,
    last_late: Duration,
    /// The time since then without a measurement that counts.
    idle: Duration,
    /// The time since the term began or the follower was last late.
    quiet: Duration,
    /// How long that time must be once before a lag counts.
    patience: Option<Duration>,
}

impl Lag {
    /// `tick` is the time since the last call, and `allowed` is how long a small entry may take.
    fn tick(&mut self, tick: Duration, allowed: Duration, backlog: Backlog) {
        self.quiet += tick;
        let has_grown = std::mem::replace(&mut self.last, backlog.last) < backlog.last;
        match (&mut self.measurement, backlog.bytes) {
            (Some(measurement), _) => measurement.waited += tick,
            (None, Some(bytes)) if has_grown => {
                self.measurement = Some(Measurement { index: backlog.last, bytes, waited: Duration::ZERO });
            }
            (None, _) => self.idle += tick,
        }
        match self.measurement.take_if(|it| it.index <= backlog.matched) {
            Some(Measurement { waited, .. }) if waited <= allowed => {
                self.late = 0;
                self.patience.take_if(|patience| *patience <= self.quiet);
            }
            Some(Measurement { waited, bytes, .. }) if bytes <= light_bytes(waited - allowed) => {
                self.late = self.late.saturating_add(1);
                self.last_late = waited;
                self.idle = Duration::ZERO;
                self.quiet = Duration::ZERO;
            }
            Some(Measurement { waited, .. }) => self.idle += waited,
            None => {}
        }
        if SLOW_FOR / 2 < self.idle {
            self.late = 0;
        }
    }

    /// How long the follower takes, if it lags and this leader does not put up with that.
    fn delay(&self) -> Option<Duration> {
        (LATE_MAX <= self.late && self.patience.is_none()).then_some(self.last_late)
    }
}

/// How much any link carries in `time`.
fn light_bytes(time: Duration) -> u64 {
    LIGHT_BYTES_PER_SECOND * time.as_millis() as u64 / 1_000
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_millis(100);

    fn run(lag: &mut Lag, ticks: u32, (matched, last): (u64, u64), bytes: u64) {
        let backlog = Backlog { matched: Index(matched), last: Index(last), bytes: Some(bytes) };
        (0..ticks).for_each(|_| lag.tick(TICK, 3 * TICK, backlog));
    }

    /// Lets the follower store `count` entries of that size, each of which takes `ticks`.
    fn store(lag: &mut Lag, count: u32, bytes: u64, ticks: u32) {
        for _ in 0..count {
            let next = lag.last.0 + 1;
            run(lag, ticks, (next - 1, next), bytes);
            run(lag, 1, (next, next), 0);
        }
    }

    #[test]
    fn only_small_entries_that_keep_being_late_count() {
        for (count, bytes, ticks, lags) in
            [(3, 100, 10, true), (2, 100, 10, false), (9, 100, 3, false), (9, 10_000, 10, false)]
        {
            let mut lag = Lag::default();
            store(&mut lag, count, bytes, ticks);
            assert_eq!(lag.delay(), lags.then_some(10 * TICK), "{count} entries of {bytes} bytes in {ticks} ticks");
        }
    }

    #[test]
    fn a_timely_entry_or_an_idle_spell_ends_the_lag() {
        let mut lag = Lag::default();
        store(&mut lag, 3, 100, 10);
        store(&mut lag, 1, 100, 0);
        assert!(lag.delay().is_none());
        store(&mut lag, 3, 100, 10);
        let last = lag.last.0;
        for (ticks, lags) in [(49, true), (2, false)] {
            run(&mut lag, ticks, (last, last), 0);
            assert_eq!(lag.delay().is_some(), lags);
        }
    }

    #[test]
    fn an_entry_that_arrives_just_after_a_late_one_is_not_timely() {
        let mut lag = Lag::default();
        for first in [1, 3, 5] {
            run(&mut lag, 1, (first - 1, first), 100);
            run(&mut lag, 9, (first - 1, first + 1), 200);
            run(&mut lag, 1, (first, first + 1), 100);
            run(&mut lag, 1, (first + 1, first + 1), 0);
        }
        assert!(lag.delay().is_some());
    }

    #[test]
    fn a_patient_leader_counts_a_lag_only_after_a_period_without_one() {
        let mut lag = Lag { patience: Some(SLOW_FOR), ..Lag::default() };
        for (timely, counts) in [(90, false), (90, false), (110, true)] {
            store(&mut lag, timely, 100, 0);
            store(&mut lag, 9, 100, 10);
            assert_eq!(lag.delay().is_some(), counts);
        }
    }
}

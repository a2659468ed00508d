//! Detects a follower that responds to heartbeats quickly, but keeps storing entries late.
//!
//! Entries use another connection than heartbeats, which alone may be slow. A measurement counts as late only if the entries are
//! too small to fill a link. It counts ticks, because the process itself may have been paused.
//!
//! A link may also lose entries for seconds at a time, and carry them briefly in between. After an outage of 2 s or more,
//! timely entries therefore end the lag only after a recovery time of the same length, but of at most 5 s.
//!
//! A survey cannot tell whether another leader's entries would be as late. An appointed leader therefore ignores the lag of
//! any follower, including its predecessor, until that follower has been timely for a grace period. A fault that a handover does
//! not cure then causes no further one, even if it comes and goes. The grace period ends early if commits become so late that
//! requests are about to time out, because a new fault would otherwise cause an outage for as long as it lasts.

use std::time::Duration;

use evenkeel_proto::peer::Appointment;
use evenkeel_raft::{Index, Raft};

use super::load::LIGHT_BYTES_PER_SECOND;
use super::reason::SLOW_FOR;

/// A follower lags after so many late measurements without a timely one.
const LATE_MAX: u32 = 3;
/// A late measurement of this length is an outage.
const OUTAGE_MIN: Duration = Duration::from_secs(2);
/// The recovery time is as long as the outage, up to this limit. It is below [`SLOW_FOR`], so one outage causes no handover.
const RECOVERY_MAX: Duration = Duration::from_secs(5);
/// A follower that lacks more entries than this is catching up, and is not measured.
const ENTRIES_MAX: u64 = 256;
/// After a handover for an unserved follower, a lag counts only once its follower has been timely for this long.
const GRACE_PERIOD: Duration = Duration::from_secs(600);

/// The grace period of an appointed leader. An operator accepts only the lags that exist when the term begins.
pub(super) fn grace_period(appointment: &Appointment) -> Duration {
    if appointment.is_requested { SLOW_FOR } else { GRACE_PERIOD }
}

/// The size of the entries after `matched`, unless they are too many to measure, or have been compacted.
pub(super) fn backlog_bytes(raft: &Raft, matched: Index) -> Option<u64> {
    let last = raft.last_index();
    let size = |index| Some(raft.entry(Index(index))?.payload.size_bytes() as u64);
    let is_short = last.0 <= matched.0 + ENTRIES_MAX;
    if is_short { (matched.0 + 1..=last.0).map(size).sum() } else { None }
}

/// What a follower lacks at one tick: the entries after `matched`, up to `last`.
#[derive(Clone, Copy)]
pub(super) struct Backlog {
    pub matched: Index,
    pub last: Index,
}

/// The time that a follower takes to store the log up to an entry, from the tick at which that was new.
struct Measurement {
    index: Index,
    bytes: u64,
    waited: Duration,
    /// Whether an outage begins a recovery time.
    needs_recovery: bool,
}

/// The measurements of one follower, or of the quorum that commits.
#[derive(Default)]
pub(super) struct Lag {
    /// The end of the log at the last tick.
    last: Index,
    measurement: Option<Measurement>,
    /// The late measurements since the last timely one, and how long the last of them took.
    late: u32,
    last_late: Duration,
    /// The time since then that no measurement has covered.
    unmeasured_for: Duration,
    /// What remains of the recovery time after the last outage.
    recovery: Duration,
    /// The time since the term began or the follower was last late.
    timely_for: Duration,
    /// A lag counts only after `timely_for` has once reached this.
    grace_period: Option<Duration>,
}

impl Lag {
    pub(super) fn new(grace_period: Option<Duration>) -> Lag {
        Lag { grace_period, ..Lag::default() }
    }

    /// `tick` is the time since the last call, `allowed` is how long a small entry may take, and `bytes` sums the backlog.
    pub(super) fn tick(
        &mut self,
        tick: Duration,
        allowed: Duration,
        backlog: Backlog,
        bytes: impl FnOnce() -> Option<u64>,
    ) {
        self.timely_for += tick;
        self.recovery = self.recovery.saturating_sub(tick);
        let has_grown = std::mem::replace(&mut self.last, backlog.last) < backlog.last;
        if let Some(measurement) = &mut self.measurement {
            measurement.waited += tick;
        } else if has_grown && let Some(bytes) = bytes() {
            self.measurement =
                Some(Measurement { index: backlog.last, bytes, waited: Duration::ZERO, needs_recovery: true });
        } else {
            self.unmeasured_for += tick;
        }
        match self.measurement.take_if(|it| it.index <= backlog.matched) {
            Some(Measurement { waited, .. }) if waited <= allowed && !self.recovery.is_zero() => {}
            Some(Measurement { waited, .. }) if waited <= allowed => {
                self.late = 0;
                self.grace_period.take_if(|period| *period <= self.timely_for);
            }
            Some(Measurement { waited, bytes, needs_recovery, .. }) if bytes <= light_bytes(waited - allowed) => {
                self.late = self.late.saturating_add(1);
                self.last_late = waited;
                self.unmeasured_for = Duration::ZERO;
                self.timely_for = Duration::ZERO;
                if OUTAGE_MIN <= waited && needs_recovery {
                    self.recovery = waited.min(RECOVERY_MAX);
                }
            }
            Some(Measurement { waited, .. }) => self.unmeasured_for += waited,
            None => {}
        }
        if SLOW_FOR / 2 < self.unmeasured_for {
            self.late = 0;
        }
    }

    /// Lets the next timely entry end the lag, however long the current measurement takes.
    pub(super) fn skip_recovery_time(&mut self) {
        if let Some(measurement) = &mut self.measurement {
            measurement.needs_recovery = false;
        }
    }

    /// How long the follower takes to store small entries, if that is too long and the grace period is over.
    pub(super) fn delay(&self) -> Option<Duration> {
        (LATE_MAX <= self.late && self.grace_period.is_none()).then_some(self.last_late)
    }

    pub(super) fn end_grace_period(&mut self) {
        self.grace_period = None;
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
        let backlog = Backlog { matched: Index(matched), last: Index(last) };
        (0..ticks).for_each(|_| lag.tick(TICK, 3 * TICK, backlog, || Some(bytes)));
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
    fn outages_count_if_they_fill_most_of_the_time() {
        let cases = [(30, 20, true), (30, 40, false), (80, 40, true), (80, 60, false), (15, 1, false)];
        for (outage, timely, lags) in cases {
            let mut lag = Lag::default();
            for _ in 0..LATE_MAX {
                store(&mut lag, 1, 100, outage);
                store(&mut lag, timely, 100, 0);
            }
            assert_eq!(lag.delay().is_some(), lags, "outages of {outage} ticks, with {timely} ticks between them");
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
    fn a_lag_counts_only_after_a_grace_period_without_one() {
        let mut lag = Lag::new(Some(SLOW_FOR));
        for (timely, counts) in [(90, false), (90, false), (110, true)] {
            store(&mut lag, timely, 100, 0);
            store(&mut lag, 9, 100, 10);
            assert_eq!(lag.delay().is_some(), counts);
        }
    }
}

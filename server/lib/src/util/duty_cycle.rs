//! Limits a member's background computations to a share of one core while it serves requests.
//!
//! Yielding is not enough for that. A task that is always ready keeps a thread busy, and requests queue up if the other cores
//! cannot serve them all. The computations have one share between them, because a compaction starts several at once.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// A computation runs for about this long between two pauses.
const SLICE: Duration = Duration::from_millis(1);
/// A step counts as at least this long, so that pauses also happen with a clock that is coarse or simulated.
const STEP_MIN: Duration = Duration::from_micros(125);
/// A slice counts as at most this long. It can appear very long if its thread was not scheduled.
const SLICE_MAX: Duration = Duration::from_millis(5);
/// A pause is this many times as long as the work before it.
const PAUSE_FACTOR: u32 = 7;
/// Computations run at full speed once the member has had no request for this long.
const QUIET: Duration = Duration::from_millis(100);

/// The share of the CPU for all background computations.
#[derive(Default)]
pub(crate) struct BackgroundShare {
    had_request: AtomicBool,
    schedule: Mutex<Schedule>,
}

#[derive(Default)]
struct Schedule {
    quiet_at: Duration,
    /// The end of the latest pause of any computation.
    paused_until: Duration,
}

impl BackgroundShare {
    /// Records that the member is serving a request or applying one.
    pub fn note_request(&self) {
        // Writing every time would make the threads contend for the cache line.
        if !self.had_request.load(Ordering::Relaxed) {
            self.had_request.store(true, Ordering::Relaxed);
        }
    }

    fn pause_after(&self, slice: Duration, now: Duration) -> Option<Duration> {
        let mut schedule = self.schedule.lock().expect("not poisoned");
        if self.had_request.swap(false, Ordering::Relaxed) {
            schedule.quiet_at = now + QUIET;
        }
        (now < schedule.quiet_at).then(|| {
            schedule.paused_until = now.max(schedule.paused_until + slice) + PAUSE_FACTOR * slice;
            schedule.paused_until - now
        })
    }
}

/// Decides when one computation pauses.
pub(crate) struct DutyCycle {
    worked: Duration,
    delay_left: Duration,
}

impl DutyCycle {
    /// The computation runs at full speed once its pauses add up to `delay_max`.
    pub fn new(delay_max: Duration) -> DutyCycle {
        DutyCycle { worked: Duration::ZERO, delay_left: delay_max }
    }

    /// Records a step from `began` until `now`, and returns the pause that is due after it. The caller must take that pause.
    pub fn pause_after(&mut self, share: &BackgroundShare, began: Duration, now: Duration) -> Option<Duration> {
        self.worked += now.saturating_sub(began).max(STEP_MIN);
        if self.worked < SLICE || self.delay_left.is_zero() {
            return None;
        }
        let pause = share.pause_after(std::mem::take(&mut self.worked).min(SLICE_MAX), now)?.min(self.delay_left);
        self.delay_left -= pause;
        Some(pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_follow_the_work_until_the_total_delay_is_reached() {
        let mut cycle = DutyCycle::new(Duration::from_millis(57));
        let share = BackgroundShare::default();
        let mut now = Duration::from_secs(1);
        let pauses = [0, 375, 500, 900, 1_100, 5_000_000, 1_000, 1_000].map(|micros| {
            share.note_request();
            let step = Duration::from_micros(micros);
            let pause = cycle.pause_after(&share, now, now + step);
            now += step + pause.unwrap_or_default();
            pause.map(|pause| pause.as_millis())
        });
        assert_eq!(pauses, [None, None, Some(7), None, Some(14), Some(35), Some(1), None]);
    }

    #[test]
    fn a_member_without_requests_does_not_pause() {
        let mut cycle = DutyCycle::new(Duration::MAX);
        let share = BackgroundShare::default();
        let mut pauses_at = |millis| cycle.pause_after(&share, millis * SLICE, (millis + 1) * SLICE).is_some();
        assert!(!pauses_at(0_u32));
        share.note_request();
        assert_eq!([1, 100, 101].map(pauses_at), [true, true, false]);
    }

    #[test]
    fn three_computations_together_get_an_eighth_of_a_core() {
        let share = BackgroundShare::default();
        let mut all = [(); 3].map(|()| (Duration::ZERO, DutyCycle::new(Duration::MAX), 0));
        while let Some((now, cycle, slices)) =
            all.iter_mut().filter(|one| one.0 < 2_400 * SLICE).min_by_key(|one| one.0)
        {
            share.note_request();
            *now += SLICE + cycle.pause_after(&share, *now, *now + SLICE).unwrap();
            *slices += 1;
        }
        assert_eq!(all.map(|one| one.2), [101, 101, 100]);
    }
}

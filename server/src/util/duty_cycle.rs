//! Limits a background computation to a share of one core.
//!
//! Yielding is not enough for that. A task that is always ready keeps a thread busy, and requests queue up if the other cores
//! cannot serve them all.

use std::time::Duration;

/// The computation runs for about this long between two pauses.
const SLICE: Duration = Duration::from_millis(1);
/// A pause is this many times as long as the work before it.
const PAUSE_FACTOR: u32 = 3;
/// The longest pause. A slice can appear very long if its thread was not scheduled.
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// Decides when a computation pauses.
pub(crate) struct DutyCycle {
    worked: Duration,
    delay_left: Duration,
}

impl DutyCycle {
    /// The computation runs at full speed once its pauses add up to `delay_max`.
    pub fn new(delay_max: Duration) -> DutyCycle {
        DutyCycle { worked: Duration::ZERO, delay_left: delay_max }
    }

    /// Records the duration of one step, and returns the pause that is due after it.
    pub fn pause_after(&mut self, step: Duration) -> Option<Duration> {
        self.worked += step;
        if self.worked < SLICE || self.delay_left.is_zero() {
            return None;
        }
        let pause = (PAUSE_FACTOR * std::mem::take(&mut self.worked)).min(PAUSE_MAX).min(self.delay_left);
        self.delay_left -= pause;
        Some(pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_follow_the_work_until_the_total_delay_is_reached() {
        let mut cycle = DutyCycle::new(Duration::from_millis(30));
        let pauses = [0, 500, 500, 900, 1_100, 5_000_000, 1_000, 1_000]
            .map(|micros| cycle.pause_after(Duration::from_micros(micros)).map(|pause| pause.as_millis()));
        assert_eq!(pauses, [None, None, Some(3), None, Some(6), Some(20), Some(1), None]);
    }
}

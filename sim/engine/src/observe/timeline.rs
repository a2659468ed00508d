//! Counts something over time, so that a probe can ask for the count within a time window.

use std::time::Duration;

/// The number of recent increments that are kept individually. Older ones are merged into one.
const INCREMENTS_KEPT: usize = 1 << 16;

/// A counter that remembers when it was incremented.
#[derive(Clone, Debug, Default)]
pub struct Timeline {
    /// The time and the amount of each increment, oldest first.
    increments: Vec<(Duration, u64)>,
    total: u64,
    /// Whether the first increment includes older ones.
    is_merged: bool,
}

impl Timeline {
    /// Adds `count` at the time `at`, which must not precede earlier increments.
    pub fn add(&mut self, at: Duration, count: u64) {
        if count == 0 {
            return;
        }
        self.total += count;
        self.increments.push((at, count));
        if INCREMENTS_KEPT < self.increments.len() {
            let older: u64 = self.increments.drain(..INCREMENTS_KEPT / 4).map(|(_, count)| count).sum();
            self.increments[0].1 += older;
            self.is_merged = true;
        }
    }

    /// Returns the count over the whole run.
    pub fn total(&self) -> u64 {
        self.total
    }

    /// Returns the count between `from` and `to`, both inclusive.
    pub fn between(&self, from: Duration, to: Duration) -> u64 {
        self.increments.iter().filter(|(at, _)| (from..=to).contains(at)).map(|(_, count)| count).sum()
    }

    /// Returns whether [`Timeline::between`] is exact, which requires that the window includes all or none of the merged
    /// increments.
    pub fn is_exact(&self, from: Duration, to: Duration) -> bool {
        let merged_until = self.increments.first().filter(|_| self.is_merged).map(|(at, _)| *at);
        merged_until.is_none_or(|until| until < from || from.is_zero() && until <= to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_counts_only_its_own_increments() {
        let mut timeline = Timeline::default();
        let second = Duration::from_secs;
        for (at, count) in [(1, 1), (2, 10), (3, 100), (4, 1000)] {
            timeline.add(second(at), count);
        }
        assert_eq!(timeline.between(second(2), second(3)), 110);
        assert_eq!(timeline.between(second(5), second(9)), 0);
        assert_eq!(timeline.total(), 1111);
    }

    #[test]
    fn a_window_that_splits_the_merged_increments_is_not_exact() {
        let mut timeline = Timeline::default();
        let second = Duration::from_secs;
        let last = INCREMENTS_KEPT as u64;
        let merged = INCREMENTS_KEPT as u64 / 4;
        (0..=last).for_each(|at| timeline.add(second(at), 1));
        for (from, to, is_exact) in [(0, last, true), (merged + 1, last, true), (merged, last, false), (0, 1, false)] {
            assert_eq!(timeline.is_exact(second(from), second(to)), is_exact, "{from}..{to}");
            assert_eq!(timeline.between(second(from), second(to)) == to - from + 1, is_exact, "{from}..{to}");
        }
    }
}

//! A bounded list of short hashes taken at regular intervals during a run, used to find where two runs diverge.

use serde::{Deserialize, Serialize};

use super::hash::Hash128;

/// The initial number of events between two marks.
const EVERY: u64 = 16;
/// The maximum number of marks. When it is exceeded, every second mark is dropped.
const MARKS_MAX: usize = 1024;

/// The chain's hash after every `every` events, truncated to 32 bits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marks {
    /// The number of events between two marks. It starts at 16 and doubles whenever there are too many marks.
    pub every: u64,
    /// The hashes.
    pub hashes: Vec<u32>,
}

impl Default for Marks {
    fn default() -> Marks {
        Marks { every: EVERY, hashes: Vec::new() }
    }
}

impl Marks {
    /// Records the hash if `events`, the number of events so far, is a multiple of the interval.
    pub fn take(&mut self, events: u64, hash: impl FnOnce() -> Hash128) {
        if !events.is_multiple_of(self.every) {
            return;
        }
        self.hashes.push(hash().0 as u32);
        if MARKS_MAX < self.hashes.len() {
            *self = self.coarser(2 * self.every);
        }
    }

    /// Locates the divergence of two runs. Returns the number of leading events that are known to be identical, and the
    /// number by which the runs differ. Returns `None` if all marks that both runs have are equal.
    pub fn divergence(&self, other: &Marks) -> Option<(u64, u64)> {
        let every = self.every.max(other.every);
        let a = self.coarser(every);
        let b = other.coarser(every);
        let same = a.hashes.iter().zip(&b.hashes).take_while(|(a, b)| a == b).count() as u64;
        let is_parted = same < a.hashes.len().min(b.hashes.len()) as u64;
        is_parted.then_some((same * every, (same + 1) * every))
    }

    /// Returns the number of events covered by the marks that both runs have.
    pub fn reach(&self, other: &Marks) -> u64 {
        let every = self.every.max(other.every);
        every * self.coarser(every).hashes.len().min(other.coarser(every).hashes.len()) as u64
    }

    fn coarser(&self, every: u64) -> Marks {
        let step = (every / self.every.max(1)).max(1) as usize;
        Marks { every, hashes: self.hashes.iter().skip(step - 1).step_by(step).copied().collect() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(events: u64, parted_at: u64) -> Marks {
        let mut marks = Marks::default();
        for event in 1..=events {
            marks.take(event, || Hash128(u128::from(if parted_at <= event { !event } else { event })));
        }
        marks
    }

    #[test]
    fn marks_stay_few_and_say_where_two_runs_part_whatever_their_lengths() {
        for events in [0, 15, 16, 1_000, 16_384, 16_400, 1_000_000] {
            let marks = of(events, u64::MAX);
            assert!(marks.hashes.len() <= MARKS_MAX, "{events}");
            assert_eq!(marks.hashes.len() as u64, events / marks.every, "{events}");
            assert_eq!(marks.divergence(&of(20_000, u64::MAX)), None, "{events}");
        }
        assert_eq!((of(16_384, u64::MAX).every, of(16_400, u64::MAX).every), (16, 32));
        assert_eq!(of(1_000, u64::MAX).divergence(&of(1_000, 100)), Some((96, 112)));
        assert_eq!(of(1_000, u64::MAX).divergence(&of(40_000, 100)), Some((64, 128)));
        assert_eq!(of(1_000, u64::MAX).reach(&of(40_000, u64::MAX)), 960);
    }
}

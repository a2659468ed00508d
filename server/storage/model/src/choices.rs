//! What a disk leaves to chance, and who decides it.

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

/// What is being decided. Who draws each kind on its own can change one, and leave the others as they were.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    /// How long a sync takes,
    Sync,
    /// a read,
    Read,
    /// a call on a name.
    Name,
    /// Whether a write or a sync fails.
    Error,
    /// In which way a power loss keeps changes.
    Keep,
    /// How many of the oldest it keeps,
    Prefix,
    /// and whether the last of them is torn.
    Tear,
    /// What becomes of one change.
    Op,
    /// Whether a read finds a flipped bit, and which.
    Rot,
}

/// Decides for one disk.
pub trait Choices: Send + Sync {
    /// A number in `0..count`.
    fn below(&self, choice: Choice, count: u64) -> u64;
    /// True with probability `share`.
    fn chance(&self, choice: Choice, share: f64) -> bool;
    /// A duration between both ends, which may be equal.
    fn within(&self, choice: Choice, range: &Range<Duration>) -> Duration;
    /// Whether the next sector of a torn write reaches the medium.
    fn keeps_sector(&self) -> bool;
}

/// All choices from one stream of numbers, for tests without a simulator.
pub struct Seeded {
    numbers: Mutex<Xoshiro256PlusPlus>,
    /// Some seeds keep few sectors of a torn write, others nearly all.
    sectors_kept: f64,
}

impl Seeded {
    /// The choices of this seed.
    pub fn new(seed: u64) -> Arc<Seeded> {
        let mut numbers = Xoshiro256PlusPlus::seed_from_u64(seed);
        Arc::new(Seeded { sectors_kept: numbers.random_range(0.1..0.9), numbers: Mutex::new(numbers) })
    }

    fn numbers(&self) -> MutexGuard<'_, Xoshiro256PlusPlus> {
        self.numbers.lock().expect("not poisoned")
    }
}

impl Choices for Seeded {
    fn below(&self, _: Choice, count: u64) -> u64 {
        self.numbers().random_range(0..count)
    }

    fn chance(&self, _: Choice, share: f64) -> bool {
        self.numbers().random_bool(share)
    }

    fn within(&self, _: Choice, range: &Range<Duration>) -> Duration {
        self.numbers().random_range(range.start..=range.end)
    }

    fn keeps_sector(&self) -> bool {
        self.numbers().random_bool(self.sectors_kept)
    }
}

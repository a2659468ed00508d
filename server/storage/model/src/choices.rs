//! The disk model's random decisions, and the interface that supplies them.

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

/// The kind of a random decision. With a separate random stream for each kind, one kind can be changed without
/// affecting the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    /// The duration of a sync.
    Sync,
    /// The duration of a read.
    Read,
    /// The duration of a directory operation.
    Name,
    /// Whether a write or a sync fails.
    Error,
    /// Which policy decides the unsynced changes that survive a power loss.
    Keep,
    /// How many of the oldest unsynced changes survive.
    Prefix,
    /// Whether the last surviving change is torn.
    Tear,
    /// Whether one change is lost, kept or torn.
    Op,
    /// Whether a read returns a flipped bit, and which bit.
    Rot,
}

/// The source of random decisions for one disk.
pub trait Choices: Send + Sync {
    /// Returns a number in `0..count`.
    fn below(&self, choice: Choice, count: u64) -> u64;
    /// Returns true with probability `share`.
    fn chance(&self, choice: Choice, share: f64) -> bool;
    /// Returns a duration between the bounds of `range`, which may be equal.
    fn within(&self, choice: Choice, range: &Range<Duration>) -> Duration;
    /// Returns whether the next sector of a torn write reaches the disk.
    fn keeps_sector(&self) -> bool;
}

/// Draws all decisions from one seeded random number generator, for tests that do not use the simulator.
pub struct Seeded {
    numbers: Mutex<Xoshiro256PlusPlus>,
    /// The probability that a sector of a torn write survives. It depends on the seed.
    sectors_kept: f64,
}

impl Seeded {
    /// Creates the generator for this seed.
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

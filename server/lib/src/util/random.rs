//! Pseudo-random numbers derived from the seed of a process incarnation ([`crate::env::Env::seed`]).
//!
//! Each purpose has its own generator, so that using more numbers for one purpose does not affect the others. None of
//! them is suitable for secrets.
//!
//! The numbers that a seed produces must not change. The time of the first tick decides which member is elected, so
//! with different numbers, repro files might no longer reproduce their failures.

use rand::{RngExt, SeedableRng};

/// The purpose of a stream of random numbers.
#[derive(Clone, Copy, Debug)]
pub enum RandomPurpose {
    /// The first request ID.
    Requests,
    /// The first read index context.
    Reads,
    /// The first ID of peer RPCs.
    Asks,
    /// Lease IDs.
    Leases,
    /// The time of the first tick.
    FirstTick,
    /// The jitter of a watch stream's progress notifications.
    Progress,
    /// The nonce of a founder, and the origin of a forced cluster incarnation.
    Incarnation,
    /// The voter to which a leader resigns.
    Successor,
}

/// A named algorithm, so that a seed produces the same run with future releases of `rand`.
pub type Generator = rand_xoshiro::SplitMix64;

impl RandomPurpose {
    /// The generator for this purpose.
    pub fn generator(self, seed: u64) -> Generator {
        Generator::seed_from_u64(match self {
            RandomPurpose::Requests | RandomPurpose::Progress => seed,
            RandomPurpose::Reads => seed ^ 0x7265_6164,
            RandomPurpose::Asks => seed ^ 0x6173_6b73,
            RandomPurpose::Incarnation => seed ^ 0x696e_6361,
            RandomPurpose::FirstTick => seed ^ 0x7068_6173,
            RandomPurpose::Successor => seed ^ 0x7375_6363,
            RandomPurpose::Leases => {
                RandomPurpose::Requests.generator(seed).random_iter().nth(1).expect("the iterator is infinite")
            }
        })
    }

    /// The first number for this purpose.
    pub fn number(self, seed: u64) -> u64 {
        self.generator(seed).random()
    }
}

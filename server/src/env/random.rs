//! Numbers that follow from the seed of a process life ([`super::Env::seed`]).
//!
//! Each purpose has a generator of its own, so that drawing more for one changes nothing for the others. None is fit for
//! secrets.
//!
//! The numbers of a seed must stay as they are: the first tick decides who is elected, and with another one
//! repro files may no longer show their failure.

use rand::{RngExt, SeedableRng};

/// What numbers are drawn for.
#[derive(Clone, Copy, Debug)]
pub enum Drawn {
    /// Where the ids of requests begin,
    Requests,
    /// the contexts of reads,
    Reads,
    /// the numbers of questions to other members.
    Asks,
    /// Ids of leases.
    Leases,
    /// When the first tick comes.
    FirstTick,
    /// How much later than others a watch stream tells its progress.
    Progress,
}

/// By name, for the same seed must give the same run with the next release of `rand`.
pub type Generator = rand_xoshiro::SplitMix64;

impl Drawn {
    /// The numbers for this purpose.
    pub fn generator(self, seed: u64) -> Generator {
        Generator::seed_from_u64(match self {
            Drawn::Requests | Drawn::Progress => seed,
            Drawn::Reads => seed ^ 0x7265_6164,
            Drawn::Asks => seed ^ 0x6173_6b73,
            Drawn::FirstTick => seed ^ 0x7068_6173,
            Drawn::Leases => Drawn::Requests.generator(seed).random_iter().nth(1).expect("it has no end"),
        })
    }

    /// The first of them.
    pub fn number(self, seed: u64) -> u64 {
        self.generator(seed).random()
    }
}

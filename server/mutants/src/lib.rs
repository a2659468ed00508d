//! The catalog of mutants: deliberate bugs that show that the tests can detect them.
//!
//! A passing run proves little unless the checkers are known to fail on real bugs. Known bugs from other systems and
//! from textbooks are therefore reproduced in the server's code. The catalog also has harmless changes, which must
//! never cause a failure, and a canary, which every run must detect.
//!
//! `known.rs`, `table.rs` and `fixes.rs` declare each mutant in one row. This crate only describes and counts mutants.
//! Enabling one requires the feature `mutants` of `evenkeel-raft`, which a release build does not have.
//!
//! This crate is internal, except for [`Mutant`], which `evenkeel-raft` re-exports.
#![no_std]

mod counters;
mod fixes;
mod known;
mod row;
mod table;

pub use counters::count;
pub use row::{MutantInfo, Origin, ScenarioTest};
pub use table::{CATALOG, Mutant};

impl Mutant {
    /// All mutants, in order.
    pub const ALL: &[Mutant] = &{
        let mut all = [Mutant::Canary; CATALOG.len()];
        let mut row = 0;
        while row < CATALOG.len() {
            let mutant = CATALOG[row].mutant;
            assert!((mutant as usize) < CATALOG.len(), "a new mutant must take the lowest unused number");
            all[mutant as usize] = mutant;
            row += 1;
        }
        all
    };
}

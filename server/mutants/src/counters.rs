//! Counts how often each mutant was reached in this process, and how often it changed the behavior. The counts are
//! only for test reports and never affect execution.

use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use crate::Mutant;

static REACHED: [AtomicUsize; Mutant::ALL.len()] = [const { AtomicUsize::new(0) }; _];
static DIVERGED: [AtomicUsize; Mutant::ALL.len()] = [const { AtomicUsize::new(0) }; _];

/// Records that an enabled mutant was reached, and whether it changed the behavior.
pub fn count(mutant: Mutant, differs: bool) {
    REACHED[mutant as usize].fetch_add(1, Relaxed);
    DIVERGED[mutant as usize].fetch_add(usize::from(differs), Relaxed);
}

impl Mutant {
    /// Returns how often this process reached this mutant's code while the mutant was enabled.
    pub fn reached(self) -> u64 {
        REACHED[self as usize].load(Relaxed) as u64
    }

    /// Returns how often this mutant changed the behavior.
    pub fn diverged(self) -> u64 {
        DIVERGED[self as usize].load(Relaxed) as u64
    }
}

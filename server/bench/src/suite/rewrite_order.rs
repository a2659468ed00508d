//! The order in which objects are rewritten, which determines where their values are on disk.

use crate::client::workload::Random;
use crate::measure::BATCH;

pub fn rewrites(objects: u64) -> u64 {
    objects * 4 / 3
}

/// Returns the object that rewrite `number` changes. It is random, but differs from the others in its transaction.
pub fn rewritten_object(number: u64, objects: u64) -> u64 {
    Random::new(number).below(objects / BATCH) * BATCH + number % BATCH
}

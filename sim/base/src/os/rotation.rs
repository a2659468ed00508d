//! Lets a slow test run a different quarter of its cases for each commit in CI. `scripts/stages` sets `EVENKEEL_TURN`
//! there. Without that variable, as in `scripts/check-long`, every case runs.
#![allow(clippy::disallowed_methods, reason = "only tests read the variable, outside every run")]

const PARTS: u64 = 4;

fn turn() -> Option<u64> {
    std::env::var("EVENKEEL_TURN").ok()?.parse().ok()
}

/// Returns whether only a part of the cases is to run.
pub fn is_rotating() -> bool {
    turn().is_some()
}

/// Returns whether the case or seed with this number is to run.
pub fn is_due(number: u64) -> bool {
    turn().is_none_or(|turn| number % PARTS == turn % PARTS)
}

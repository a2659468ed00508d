//! Lets a slow test run a different quarter of its cases for each commit in CI. `scripts/stages` sets `EVENKEEL_TURN`
//! there. Without that variable, as in `scripts/check-long`, every case runs.
#![allow(clippy::disallowed_methods, reason = "only tests read the variable, outside every run")]

const PARTS: u64 = 4;

/// Returns whether the case or seed with this number is to run.
pub fn is_due(number: u64) -> bool {
    let turn = std::env::var("EVENKEEL_TURN").ok().and_then(|turn| turn.parse::<u64>().ok());
    turn.is_none_or(|turn| number % PARTS == turn % PARTS)
}

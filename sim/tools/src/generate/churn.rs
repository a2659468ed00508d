//! Repeats a fault that takes no time throughout a run: a leadership transfer, or a reset of connections.
//!
//! The cluster keeps serving, so one lease, watch or session lives through many leaders or connections. With independent faults it
//! rarely meets two, and what the first one has left behind is never used.

use evenkeel_scenario::Selector::{All, Others, Random};

use super::choice::Choices;
use super::draft::{Draft, Table, table};
use super::knobs::Frame;
use super::profile::Family;
use super::value::{ms, two_way};
use super::verb::Verb;

/// The fraction of the runs with a family in which its fault is repeated.
const SHARE: f64 = 0.3;
/// The range of the number of repetitions.
const TIMES: (u64, u64) = (5, 40);
/// The shortest interval, in milliseconds.
const INTERVAL_MIN_MS: f64 = 100.0;

/// Adds the repeated faults that the run's families allow.
pub(super) fn add(draft: &mut Draft, frame: &Frame, choices: &mut Choices) {
    let step = |verb| Table::step(frame.from_ms, verb);
    let faults = [
        (Family::Transfer, step(Verb::Transfer)),
        (Family::Clients, step(Verb::ResetClients).with("node", All)),
        (Family::Mess, step(Verb::Reset).with("link", two_way(Random(1), Others))),
    ];
    let phase_ms = frame.until_ms - frame.from_ms;
    for (family, step) in faults {
        if frame.has(family) && choices.chance(&format!("churn/{family:?}"), SHARE) {
            let times = choices.log_int(&format!("churn/{family:?}/times"), TIMES.0, TIMES.1);
            let times = times.min((phase_ms / INTERVAL_MIN_MS) as u64);
            let every = ms((phase_ms / times as f64).floor());
            draft.steps.insert(0, step.with("repeat", table! { every = every, times = times }));
        }
    }
}

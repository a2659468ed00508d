//! Explains a failed drill. Its cluster is separate, so the faults and the clients of the scenario cannot be the cause.

use evenkeel_sim_base::record::trace_reader::Line;
use evenkeel_sim_base::record::{DRILL_ACTION, DRILL_BEGINS, IN_DRILL, SIDE_WARNING};

use super::{Explanation, Setup, seconds};

/// The maximum number of actions, and of different warnings, that are shown.
const ACTIONS_MAX: usize = 12;
const WARNINGS_MAX: usize = 4;

/// Returns whether a drill has reported the failure of `check`.
pub(super) fn has_failed(trace: &[Line], check: &str) -> bool {
    let violation = trace.iter().find(|line| line.kind() == "violation");
    violation.is_some_and(|line| line.text("what") == check && line.get(IN_DRILL).as_bool() == Some(true))
}

/// Returns the last actions of the drill, the last warnings of its members, and the requirement that was not met.
pub(super) fn explain(trace: &[Line], setup: &Setup, at_ns: u64, message: &str) -> Explanation {
    // The next drill begins at the moment at which one fails.
    let before = &trace[..trace.iter().position(|line| line.kind() == "violation").unwrap_or(trace.len())];
    let begins = |line: &Line| line.kind() == DRILL_ACTION && line.text("text") == DRILL_BEGINS;
    let mut actions = 0;
    let mut warnings = Vec::new();
    let mut lines = Vec::new();
    for line in before.iter().rev().take_while(|line| !begins(line)) {
        let machine = line.text("machine");
        let text = line.text("text");
        if line.kind() == DRILL_ACTION && actions < ACTIONS_MAX {
            actions += 1;
            lines.push(format!("At {} {text}.", seconds(line.at_ns)));
        } else if line.kind() == SIDE_WARNING && warnings.len() < WARNINGS_MAX && !warnings.contains(&text) {
            warnings.push(text);
            lines.push(format!("At {} {machine} logs: {text}", seconds(line.at_ns)));
        }
    }
    let mut sentences = vec!["A drill runs in a separate cluster, which no other step affects.".to_owned()];
    sentences.extend(setup.deviations().into_iter().chain(lines.into_iter().rev()));
    sentences.push(format!(
        "At {} the `recovery` check fails. It requires that the members behave as the manual says.",
        seconds(at_ns)
    ));
    sentences.push(format!("Observed: {message}."));
    Explanation { sentences, ..Explanation::default() }
}

//! The fault family that corrupts the newest write in one member's WAL. A run has at most one such step and loses no
//! other disk, because a cluster is only guaranteed to survive the failure of one disk.

use super::choice::{Choices, ms};
use super::draft::Table;
use super::knobs::Frame;

/// The scenario key of the fault.
pub(super) const KEY: &str = "corrupt_tail";

/// Returns the corruption step, often with the situation that makes it dangerous: only a bare quorum has the newest
/// entries, and the other members of that quorum are down while the corrupt member and the lagging ones could elect a
/// leader.
pub(super) fn steps(frame: &Frame, choices: &mut Choices) -> Vec<Table> {
    let at = frame.moment("Corruption/at", choices);
    let first = choices.range("Corruption/node", 1, frame.nodes);
    let node = |rank: u64| format!("n{}", (first - 1 + rank) % frame.nodes + 1);
    let step = |at: f64, verb: &str| Table::new().with("at", ms(at)).text("do", verb);
    let how = choices.weighted("Corruption/how", &[("flip", 3.0), ("zero", 3.0), ("delete", 1.0)]);
    let mut steps = vec![step(at, "disk").text("node", node(0)).text(KEY, how)];
    if frame.nodes < 3 || !choices.chance("Corruption/bare-majority", 0.6) {
        return steps;
    }
    let lags = (frame.election_ms * choices.log("Corruption/lag", 0.1, 3.0)).min(at - 1.0);
    let down = frame.election_ms * choices.log("Corruption/down", 2.0, 6.0);
    for rank in 1..frame.nodes {
        steps.push(match rank <= (frame.nodes - 1) / 2 {
            true => step(at - lags, "cut").text("link", format!("{} -/- others", node(rank))).with("for", ms(lags)),
            false => step(at, "restart").text("node", node(rank)).text("kind", "kill").with("down", ms(down)),
        });
    }
    steps
}

/// Turns every corruption step that would affect a second disk into a harmless step. The step is not removed, because
/// an expectation may count it.
pub(super) fn limit_to_one_disk(steps: &mut [Table]) {
    let is_replaced = steps.iter().any(|step| step.get_text("change") == Some("replace"));
    for step in steps.iter_mut().filter(|step| step.get(KEY).is_some()).skip(usize::from(!is_replaced)) {
        step.remove(KEY);
        step.set("copied", true);
    }
}

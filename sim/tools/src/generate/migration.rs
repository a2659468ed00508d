//! Members that move to etcd and back, in generated runs.

use super::choice::{Choices, ms};
use super::draft::{Draft, Table};
use super::knobs::Frame;
use super::operations::moment;

/// The fractions of runs with moves, without and with membership changes. Some are dropped by [`keep_possible`].
const SHARES: [f64; 2] = [0.16, 0.4];
const SINGLE_MOVES_MAX: u64 = 3;
/// The applications of a membership change, counted over all members, that trigger a move.
const PENDING_CHANGES: [u64; 3] = [2, 5, 8];

/// Moves all members to etcd and later back in some runs, and single members in either direction in between.
pub(super) fn add(draft: &mut Draft, frame: &Frame, choices: &mut Choices) {
    let changes_members = draft.steps.iter().any(|step| step.get_text("do") == Some("member"));
    if !choices.chance("move", SHARES[usize::from(changes_members)]) {
        return;
    }
    let window = frame.until_ms - frame.from_ms;
    let step = |trigger: Table, label: &str, node: &str, to: &str, choices: &mut Choices| {
        let kind = choices.weighted(&format!("{label}/kind"), &[("kill", 3.0), ("clean", 2.0), ("power_loss", 1.0)]);
        let step = trigger.text("do", "move").text("node", node).text("to", to).text("kind", kind);
        step.with("stagger", ms(choices.log(&format!("{label}/stagger"), 1.0, window / 8.0)))
    };
    let mut steps = Vec::new();
    // Membership changes should mostly happen while the members run etcd.
    let (back, spread) = if changes_members { (0.7, 0.1) } else { (0.5, 0.3) };
    for (label, to, earliest) in [("move/there", "etcd", 0.0), ("move/back", "evenkeel", back)] {
        let at = frame.from_ms + window * (earliest + spread * choices.unit(&format!("{label}/at")));
        steps.push(step(Table::new().with("at", ms(at)), label, "all", to, choices));
    }
    for number in 0..choices.range("move/count", 0, SINGLE_MOVES_MAX) {
        let label = format!("move/{number}");
        let node = choices.pick(&format!("{label}/node"), &["leader", "random(1)"]);
        let to = choices.pick(&format!("{label}/to"), &["etcd", "evenkeel"]);
        steps.push(step(moment(frame, &label, choices), &label, node, to, choices));
    }
    // Members move at the moment at which they would apply a change.
    for nth in PENDING_CHANGES.into_iter().filter(|_| changes_members) {
        let trigger = Table::new().text("when", "fp(apply.before_config)").with("nth", nth);
        steps.push(step(trigger, &format!("move/pending{nth}"), "self", "evenkeel", choices));
    }
    draft.steps.splice(0..0, steps);
    draft.mention("moves");
}

/// Keeps the moves possible, also in a draft that was mutated.
pub(super) fn keep_possible(cluster: &mut Table, steps: &mut Vec<Table>) {
    let is_move = |step: &Table| step.get_text("do") == Some("move");
    // These steps replace or corrupt disks behind the back of a move, or need a release that has no import.
    let conflicts = |step: &Table| {
        ["restore", "roll", "corrupt", "downgrade"].contains(&step.get_text("do").unwrap_or_default())
            || ["rot", "copied", "put_back", super::corruption::KEY].iter().any(|key| step.get(key).is_some())
    };
    if steps.iter().any(conflicts) {
        steps.retain(|step| !is_move(step));
    }
    if steps.iter().any(|step| step.get_text("do") == Some("users")) {
        steps.iter_mut().filter(|step| is_move(step)).for_each(|step| step.set("rewrite_entries", false));
    } else if steps.iter().any(is_move) {
        // An import drops etcd's lease checkpoints.
        cluster.set("lease_checkpoint", "\"0s\"");
    }
}

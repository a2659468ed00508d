//! Members that move to etcd and back, in generated runs.

use evenkeel_scenario::Selector::{self, All, Leader, Random, SelfNode};

use super::choice::Choices;
use super::draft::{Draft, Table, table};
use super::knobs::Frame;
use super::operations::moment;
use super::value::ms;
use super::verb::Verb;

/// The fractions of runs with moves, without and with membership changes. Some are dropped by `exclusions`.
const SHARES: [f64; 2] = [0.16, 0.4];
const SINGLE_MOVES_MAX: u64 = 3;
/// The applications of a membership change, counted over all members, that trigger a move.
const PENDING_CHANGES: [u64; 3] = [2, 5, 8];

/// Moves all members to etcd and later back in some runs, and single members in either direction in between.
pub(super) fn add(draft: &mut Draft, frame: &Frame, choices: &mut Choices) {
    let changes_members = draft.steps.iter().any(|step| step.does(Verb::Member));
    if frame.has_lasting_faults() || !choices.chance("move", SHARES[usize::from(changes_members)]) {
        return;
    }
    let window = frame.until_ms - frame.from_ms;
    let step = |trigger: Table, label: &str, node: Selector, to: &str, choices: &mut Choices| {
        let kind = choices.weighted(&format!("{label}/kind"), &[("kill", 3.0), ("clean", 2.0), ("power_loss", 1.0)]);
        let step = trigger.with("do", Verb::Move).with("node", node).with("to", to).with("kind", kind);
        step.with("stagger", ms(choices.log(&format!("{label}/stagger"), 1.0, window / 8.0)))
    };
    let mut steps = Vec::new();
    // Membership changes should mostly happen while the members run etcd.
    let (back, spread) = if changes_members { (0.7, 0.1) } else { (0.5, 0.3) };
    for (label, to, earliest) in [("move/there", "etcd", 0.0), ("move/back", "evenkeel", back)] {
        let at = frame.from_ms + window * (earliest + spread * choices.unit(&format!("{label}/at")));
        steps.push(step(table! { at = ms(at) }, label, All, to, choices));
    }
    for number in 0..choices.range("move/count", 0, SINGLE_MOVES_MAX) {
        let label = format!("move/{number}");
        let node = choices.pick(&format!("{label}/node"), &[Leader, Random(1)]);
        let to = choices.pick(&format!("{label}/to"), &["etcd", "evenkeel"]);
        steps.push(step(moment(frame, &label, choices), &label, node, to, choices));
    }
    // Members move at the moment at which they would apply a change.
    for nth in PENDING_CHANGES.into_iter().filter(|_| changes_members) {
        let trigger = table! { when = "fp(apply.before_config)", nth = nth };
        steps.push(step(trigger, &format!("move/pending{nth}"), SelfNode, "evenkeel", choices));
    }
    draft.steps.splice(0..0, steps);
    draft.mention("moves");
}

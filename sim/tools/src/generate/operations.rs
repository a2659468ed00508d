//! Generates administrative steps, within limits that keep a run recoverable. At most one voter per run loses its disk,
//! by being replaced (possibly more than once). That happens only if the other voters form a quorum without it, and
//! never in a run that also removes members.

use super::choice::{Choices, ms, ms_range};
use super::draft::Table;
use super::faults::amid_change;
use super::knobs::Frame;
use super::profile::Family;

/// Members are added only to clusters smaller than this.
const GROWS_BELOW: u64 = 7;
/// The maximum number of leadership transfers, and of maintenance steps.
const REPEATS_MAX: u64 = 6;
/// The maximum number of faults that are injected during membership changes.
const AMID_MAX: u64 = 2;
/// The fraction of runs with restarts in which one member is also shut down until all faults end.
const STOPS: f64 = 0.05;

/// Returns the steps of the enabled administrative families.
pub(super) fn steps(frame: &Frame, choices: &mut Choices) -> Vec<Table> {
    let mut steps = Vec::new();
    if frame.has(Family::Membership) {
        membership(frame, choices, &mut steps);
        for number in 0..choices.range("amid/count", 0, AMID_MAX) {
            steps.push(amid_change(frame, number, choices));
        }
    }
    if frame.has(Family::Transfer) {
        for number in 0..choices.range("transfer/count", 1, REPEATS_MAX) {
            let step = moment(frame, &format!("transfer/{number}"), choices).text("do", "transfer");
            steps.push(if choices.chance("transfer/follower", 0.7) { step } else { step.text("to", "random(1)") });
        }
    }
    if frame.has(Family::Maintenance) {
        for number in 0..choices.range("maintenance/count", 1, REPEATS_MAX) {
            let label = format!("maintenance/{number}");
            let step = moment(frame, &label, choices);
            steps.push(if choices.chance(&format!("{label}/defrag"), 0.25) {
                step.text("do", "defrag").text("node", choices.pick(&format!("{label}/node"), &["all", "random(1)"]))
            } else {
                let keep = choices.weighted(&format!("{label}/keep"), &[(0, 3.0), (1, 1.0), (5, 1.0), (30, 1.0)]);
                step.text("do", "compact")
                    .with("keep", keep)
                    .with("physical", choices.chance(&format!("{label}/physical"), 0.2))
            });
        }
    }
    // A rolling upgrade would wait for the stopped member, and `quiesce` waits for the upgrade.
    if frame.has(Family::Crash) && !frame.has(Family::Releases) && choices.chance("stop", STOPS) {
        let at = frame.moment("stop/at", choices);
        steps.push(Table::new().text("id", "chosen").with("at", ms(at)).text("do", "bind").text("victim", "random(1)"));
        steps.push(Table::new().text("id", "doomed").text("after", "chosen").text("do", "mark").text("name", "doomed"));
        steps.push(Table::new().text("after", "doomed").text("do", "stop").text("node", "victim"));
    }
    if frame.has(Family::Releases) {
        releases(frame, choices, &mut steps);
    }
    steps
}

pub(super) fn moment(frame: &Frame, label: &str, choices: &mut Choices) -> Table {
    Table::new().with("at", ms(frame.moment(&format!("{label}/at"), choices)))
}

fn member(frame: &Frame, label: &str, change: &str, choices: &mut Choices) -> Table {
    moment(frame, label, choices).text("do", "member").text("change", change)
}

fn membership(frame: &Frame, choices: &mut Choices, steps: &mut Vec<Table>) {
    let first = steps.len();
    // A joining member needs the addresses of all members, but is configured with the initial ones. A run therefore
    // either changes an address or adds members.
    let moves = choices.chance("member/update", 0.2);
    if moves {
        let who = choices.pick("member/update/node", &["random(1)", "leader"]);
        steps.push(member(frame, "member/update", "update", choices).text("node", who));
    }
    let grows = frame.nodes < GROWS_BELOW && !moves;
    if grows && choices.chance("member/learner", 0.6) {
        let learner = member(frame, "member/learner", "add-learner", choices).text("id", "learns");
        steps.push(learner);
        if choices.chance("member/promote", 0.6) {
            let delay = choices.log("member/promote/delay", 20.0, 3_000.0);
            let step = Table::new().text("after", "learns").with("delay", ms_range(delay / 2.0, delay));
            let step = step.text("do", "member").text("change", "promote");
            steps.push(step.text("node", format!("n{}", frame.nodes + 1)));
        } else if choices.chance("member/learner/replace", 0.6) {
            // This often happens before the learner's name is committed.
            replace_after("learns", "member/learner/replace", &format!("n{}", frame.nodes + 1), choices, steps);
        }
    }
    if grows && choices.chance("member/add", 0.4) {
        steps.push(member(frame, "member/add", "add", choices));
    }
    // Removing members and losing a disk in the same run could leave no quorum that has all acknowledged data.
    let leaves = frame.nodes >= 3 && choices.chance("member/leaves", 0.5);
    if leaves {
        for number in 0..choices.range("member/remove/count", 1, (frame.nodes - 1) / 2) {
            let label = format!("member/remove/{number}");
            let who = choices.pick(&format!("{label}/node"), &["random(1)", "leader"]);
            let step = member(frame, &label, "remove", choices).text("node", who);
            if number == 0 && grows && choices.chance("member/return", 0.5) {
                // Add a new member as a replacement.
                let delay = choices.log("member/return/delay", 20.0, 3_000.0);
                let back = Table::new().text("after", "leaves").with("delay", ms_range(delay / 2.0, delay));
                steps.extend([step.text("id", "leaves"), back.text("do", "member").text("change", "add")]);
            } else {
                steps.push(step);
            }
        }
    } else if frame.nodes >= 3 && !moves && choices.chance("member/replace", 0.6) {
        let who = choices.pick("member/replace/node", &["random(1)", "leader", "random(follower)"]);
        let step = member(frame, "member/replace", "replace", choices);
        if choices.chance("member/replace/again", 0.3) {
            let node = format!("n{}", choices.range("member/replace/which", 1, frame.nodes));
            steps.push(step.text("id", "replaced").text("node", &node));
            replace_after("replaced", "member/replace/again", &node, choices, steps);
        } else {
            steps.push(step.text("node", who));
        }
    }
    if steps.len() == first {
        steps.push(moment(frame, "member/transfer", choices).text("do", "transfer"));
    }
}

/// Replaces `node`, which wipes its disk, soon after the step `after`, and sometimes a second time.
fn replace_after(after: &str, label: &str, node: &str, choices: &mut Choices, steps: &mut Vec<Table>) {
    let mut after = after.to_owned();
    for number in 0..choices.range(&format!("{label}/count"), 1, 2) {
        let id = format!("{after}_again");
        let delay = choices.log(&format!("{label}/{number}/delay"), 10.0, 2_000.0);
        let step = Table::new().text("id", &id).text("after", &after).with("delay", ms(delay));
        steps.push(step.text("do", "member").text("change", "replace").text("node", node));
        after = id;
    }
}

/// Adds a rolling upgrade, and sometimes a downgrade that is enabled and possibly cancelled. The duration of the
/// upgrade is not known in advance, so `quiesce` waits for it.
fn releases(frame: &Frame, choices: &mut Choices, steps: &mut Vec<Table>) {
    let order = choices.pick("roll/order", &["followers-then-leader", "leader-first", "by-number", "random"]);
    let wait = choices.weighted("roll/wait", &[("healthy", 2.0), ("none", 1.0)]);
    let up = Table::new().text("id", "up").with("at", ms(frame.moment("roll/at", choices) / 2.0));
    steps.push(up.text("do", "roll").text("to", "3.7").text("order", order).text("wait", wait));
    if choices.chance("roll/down", 0.4) {
        let delay = choices.log("roll/down/delay", 100.0, 4_000.0);
        let begins = Table::new().text("id", "down").text("after", "up").with("delay", ms(delay));
        steps.push(begins.text("do", "downgrade").text("action", "enable").text("to", "3.6"));
        if choices.chance("roll/cancel", 0.7) {
            let cancel = Table::new().text("after", "down").with("delay", ms_range(10.0, delay));
            steps.push(cancel.text("do", "downgrade").text("action", "cancel"));
        }
    }
}

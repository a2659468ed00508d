//! Generates administrative steps, within limits that keep a run recoverable. At most one voter per run loses its disk,
//! by being replaced (possibly more than once). That happens only if the other voters form a quorum without it, and
//! never in a run that also removes members.

use evenkeel_scenario::Selector::{self, All, Leader, Node, Random, RandomFollower};

use super::choice::Choices;
use super::draft::{Table, table};
use super::faults::during_membership_change;
use super::knobs::Frame;
use super::profile::Family;
use super::value::{bound, ms, ms_range};
use super::verb::Verb;

/// Members are added only to clusters smaller than this.
const GROWS_BELOW: u64 = 7;
/// The maximum number of leadership transfers, and of maintenance steps.
const REPEATS_MAX: u64 = 6;
/// The maximum number of faults that are injected during membership changes.
const CHANGE_FAULTS_MAX: u64 = 2;
/// The fraction of runs with restarts in which one member is also shut down until all faults end.
const STOPS: f64 = 0.05;

/// Returns the steps of the enabled administrative families.
pub(super) fn steps(frame: &Frame, choices: &mut Choices) -> Vec<Table> {
    let mut steps = Vec::new();
    if frame.has(Family::Membership) {
        membership(frame, choices, &mut steps);
        for number in 0..choices.range("amid/count", 0, CHANGE_FAULTS_MAX) {
            steps.push(during_membership_change(frame, number, choices));
        }
    }
    if frame.has(Family::Transfer) {
        for number in 0..choices.range("transfer/count", 1, REPEATS_MAX) {
            let step = moment(frame, &format!("transfer/{number}"), choices).with("do", Verb::Transfer);
            steps.push(if choices.chance("transfer/follower", 0.7) { step } else { step.with("to", Random(1)) });
        }
    }
    if frame.has(Family::Maintenance) {
        for number in 0..choices.range("maintenance/count", 1, REPEATS_MAX) {
            let label = format!("maintenance/{number}");
            let step = moment(frame, &label, choices);
            steps.push(if choices.chance(&format!("{label}/defrag"), 0.25) {
                step.with("do", Verb::Defrag).with("node", choices.pick(&format!("{label}/node"), &[All, Random(1)]))
            } else {
                let keep = choices.weighted(&format!("{label}/keep"), &[(0, 3.0), (1, 1.0), (5, 1.0), (30, 1.0)]);
                step.with("do", Verb::Compact)
                    .with("keep", keep)
                    .with("physical", choices.chance(&format!("{label}/physical"), 0.2))
            });
        }
    }
    // A rolling upgrade would wait for the stopped member, and `quiesce` waits for the upgrade.
    if frame.has(Family::Crash) && !frame.has(Family::Releases) && choices.chance("stop", STOPS) {
        let at = frame.moment("stop/at", choices);
        steps.push(table! { id = "chosen", at = ms(at), do = Verb::Bind, victim = Random(1) });
        steps.push(table! { id = "doomed", after = "chosen", do = Verb::Mark, name = "doomed" });
        steps.push(table! { after = "doomed", do = Verb::Stop, node = bound("victim") });
    }
    if frame.has(Family::Releases) {
        releases(frame, choices, &mut steps);
    }
    steps
}

pub(super) fn moment(frame: &Frame, label: &str, choices: &mut Choices) -> Table {
    table! { at = ms(frame.moment(&format!("{label}/at"), choices)) }
}

fn member(frame: &Frame, label: &str, change: &str, choices: &mut Choices) -> Table {
    moment(frame, label, choices).with("do", Verb::Member).with("change", change)
}

fn membership(frame: &Frame, choices: &mut Choices, steps: &mut Vec<Table>) {
    let first = steps.len();
    // A joining member needs the addresses of all members, but is configured with the initial ones. A run therefore
    // either changes an address or adds members.
    let moves = choices.chance("member/update", 0.2);
    if moves {
        let target = choices.pick("member/update/node", &[Random(1), Leader]);
        steps.push(member(frame, "member/update", "update", choices).with("node", target));
    }
    let grows = frame.nodes < GROWS_BELOW && !moves;
    if grows && choices.chance("member/learner", 0.6) {
        let learner = member(frame, "member/learner", "add-learner", choices).with("id", "learns");
        steps.push(learner);
        if choices.chance("member/promote", 0.6) {
            let delay = choices.log("member/promote/delay", 20.0, 3_000.0);
            let step = table! { after = "learns", delay = ms_range(delay / 2.0, delay) };
            let step = step.with("do", Verb::Member).with("change", "promote");
            steps.push(step.with("node", Node(frame.nodes + 1)));
        } else if choices.chance("member/learner/replace", 0.6) {
            // This often happens before the learner's name is committed.
            replace_after("learns", "member/learner/replace", Node(frame.nodes + 1), choices, steps);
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
            let target = choices.pick(&format!("{label}/node"), &[Random(1), Leader]);
            let step = member(frame, &label, "remove", choices).with("node", target);
            if number == 0 && grows && choices.chance("member/return", 0.5) {
                // Add a new member as a replacement.
                let delay = choices.log("member/return/delay", 20.0, 3_000.0);
                let back = table! { after = "leaves", delay = ms_range(delay / 2.0, delay) };
                steps.extend([step.with("id", "leaves"), back.with("do", Verb::Member).with("change", "add")]);
            } else {
                steps.push(step);
            }
        }
    } else if frame.nodes >= 3 && !moves && choices.chance("member/replace", 0.6) {
        let target = choices.pick("member/replace/node", &[Random(1), Leader, RandomFollower]);
        let step = member(frame, "member/replace", "replace", choices);
        if choices.chance("member/replace/again", 0.3) {
            let node = Node(choices.range("member/replace/which", 1, frame.nodes));
            steps.push(step.with("id", "replaced").with("node", node.clone()));
            replace_after("replaced", "member/replace/again", node, choices, steps);
        } else {
            steps.push(step.with("node", target));
        }
    }
    if steps.len() == first {
        steps.push(moment(frame, "member/transfer", choices).with("do", Verb::Transfer));
    }
}

/// Replaces `node`, which wipes its disk, soon after the step `after`, and sometimes a second time.
fn replace_after(after: &str, label: &str, node: Selector, choices: &mut Choices, steps: &mut Vec<Table>) {
    let mut after = after.to_owned();
    for number in 0..choices.range(&format!("{label}/count"), 1, 2) {
        let id = format!("{after}_again");
        let delay = choices.log(&format!("{label}/{number}/delay"), 10.0, 2_000.0);
        let step = table! { id = id.clone(), after = after, delay = ms(delay) };
        steps.push(step.with("do", Verb::Member).with("change", "replace").with("node", node.clone()));
        after = id;
    }
}

/// Adds a rolling upgrade, and sometimes a downgrade that is enabled and possibly cancelled. The duration of the
/// upgrade is not known in advance, so `quiesce` waits for it.
fn releases(frame: &Frame, choices: &mut Choices, steps: &mut Vec<Table>) {
    let order = choices.pick("roll/order", &["followers-then-leader", "leader-first", "by-number", "random"]);
    let wait = choices.weighted("roll/wait", &[("healthy", 2.0), ("none", 1.0)]);
    let up = table! { id = "up", at = ms(frame.moment("roll/at", choices) / 2.0) };
    steps.push(up.with("do", Verb::Roll).with("to", "3.7").with("order", order).with("wait", wait));
    if choices.chance("roll/down", 0.4) {
        let delay = choices.log("roll/down/delay", 100.0, 4_000.0);
        let begins = table! { id = "down", after = "up", delay = ms(delay) };
        steps.push(begins.with("do", Verb::Downgrade).with("action", "enable").with("to", "3.6"));
        if choices.chance("roll/cancel", 0.7) {
            let cancel = table! { after = "down", delay = ms_range(10.0, delay) };
            steps.push(cancel.with("do", Verb::Downgrade).with("action", "cancel"));
        }
    }
}

//! Adds faults that follow a particular event to the runs with random faults.
//!
//! A wrong checkpoint or a segment that was freed too early has no effect until the member restarts, and the next checkpoint
//! removes the evidence. A small run has too few independent faults for one of them to fall into such a window.

use evenkeel_scenario::Selector::{Node, Others, SelfNode};

use super::choice::Choices;
use super::draft::{Draft, Table, table};
use super::knobs::Frame;
use super::profile::Family;
use super::value::{list, ms, ms_range, request, two_way};
use super::verb::Verb;

/// The probability, for each kind of change to the files from which a member starts, that a restart follows it.
const RESTARTS: f64 = 0.5;
/// The fraction of the runs with cuts in which a member with open watches falls behind the leader's log.
const LAGS: f64 = 0.4;
/// The fraction of the runs with disk errors in which one is aimed at a WAL write.
const WRITE_FAILS: f64 = 0.5;
/// The fraction of the small runs with compactions in which a few writes are enough to start garbage collection.
const COLLECTS: f64 = 0.25;
/// The fraction of the runs with cuts in which several leaders in a row are isolated.
const DEPOSES: f64 = 0.25;

/// Adds the sequences that the run's fault families allow.
pub(super) fn add(draft: &mut Draft, frame: &Frame, choices: &mut Choices) {
    if frame.has(Family::Crash) || frame.has(Family::Power) {
        restart_after_file_changes(draft, frame, choices);
    }
    if frame.has(Family::Maintenance) && !frame.is_large && choices.chance("garbage", COLLECTS) {
        collect_garbage_early(draft, choices);
    }
    if frame.has(Family::BadDisk) && choices.chance("sequence/write", WRITE_FAILS) {
        fail_wal_write(draft, choices);
    }
    if 3 <= frame.nodes && frame.has(Family::Cuts) && choices.chance("lag", LAGS) {
        fall_behind_with_watches(draft, frame, choices);
    }
}

/// Isolates each of several consecutive leaders soon after its election. Logs diverge only if a leader has entries that it cannot
/// commit, and independent faults rarely strike again before the next leader has repaired that.
pub(super) fn depose_leaders(draft: &mut Draft, frame: &Frame, choices: &mut Choices) {
    if frame.nodes < 3 || !frame.has(Family::Cuts) || !choices.chance("depose", DEPOSES) {
        return;
    }
    for nth in 1..=choices.range("depose/leaders", 2, 6) {
        let delay = choices.log(&format!("depose/{nth}/delay"), 1.0, frame.election_ms);
        let lasts = frame.election_ms * choices.log(&format!("depose/{nth}/for"), 1.0, 4.0);
        let step = table! { when = "elected", nth = nth, delay = ms(delay) }.with("do", Verb::Cut);
        draft.steps.insert(0, step.with("link", two_way(SelfNode, Others)).with("for", ms(lasts)));
    }
}

/// Begins a step for the member that reaches a failpoint for the `nth` time in the cluster.
fn at_failpoint(condition: &str, nth: (u64, u64), choices: &mut Choices) -> Table {
    let nth = choices.log_int("sequence/nth", nth.0, nth.1);
    table! { when = condition, nth = nth, node = SelfNode }
}

fn restart_after_file_changes(draft: &mut Draft, frame: &Frame, choices: &mut Choices) {
    let mut triggers = Vec::new();
    // The bootstrap writes one checkpoint on each member.
    let checkpoint = ("fp(checkpoint.written)", frame.nodes + 1);
    for (condition, first) in [checkpoint, ("fp(gc.index_updated)", 1), ("fp(wal.released)", 1)] {
        if choices.chance("sequence/restart", RESTARTS) {
            let delay = ms(choices.log("sequence/delay", 2.0, 100.0));
            triggers.push(at_failpoint(condition, (first, first + 2), choices).with("delay", delay));
        }
    }
    // The leader has synced entries that it has not committed yet.
    if choices.chance("sequence/uncommitted", RESTARTS) {
        triggers.push(at_failpoint("fp(wal.synced) on leader", (5, 40), choices));
    }
    if frame.has(Family::Maintenance) && choices.chance("sequence/defrag", RESTARTS) {
        let node = Node(choices.range("sequence/defrag/node", 1, frame.nodes));
        let defrag = table! { when = format!("fp(apply.notified) on {node}"), node = node.clone() };
        let defrag = defrag.with("nth", choices.log_int("sequence/defrag/nth", 8, 40));
        draft.steps.insert(0, defrag.with("id", "defragmented").with("do", Verb::Defrag));
        triggers.push(table! { after = "defragmented", node = node });
    }
    let kinds = [("kill", Family::Crash), ("power_loss", Family::Power)];
    let kinds = kinds.map(|(kind, family)| (kind, f64::from(frame.has(family))));
    for trigger in triggers {
        let step = trigger.with("do", Verb::Restart).with("kind", choices.weighted("sequence/kind", &kinds));
        draft.steps.insert(0, step.with("down", ms_range(5.0, 100.0)));
    }
}

/// Lets one of the calls of a WAL write fail, while a retry of it may succeed.
fn fail_wal_write(draft: &mut Draft, choices: &mut Choices) {
    let step = at_failpoint("fp(wal.before_write)", (10, 150), choices).with("do", Verb::Disk).with("error", "eio");
    draft.steps.insert(0, step.with("share", 0.3).with("for", ms(200.0)));
}

/// Isolates a member until the faults end, so that it catches up from a Raft snapshot while its clients are still watching.
fn fall_behind_with_watches(draft: &mut Draft, frame: &Frame, choices: &mut Choices) {
    let lasts = choices.log("lag/for", 500.0, 1_500.0);
    let at = frame.until_ms - lasts;
    let node = Node(choices.range("lag/node", 1, frame.nodes));
    let cut = Table::step(at, Verb::Cut).with("link", two_way(node.clone(), Others));
    draft.steps.insert(0, cut.with("for", ms(lasts)));
    draft.cluster.set("snapshot_count", choices.log_int("lag/snapshot_count", 2, 8));
    draft.cluster.set("snapshot_catchup", choices.range("lag/snapshot_catchup", 0, 2));
    let watches = [(500.0, 1), (250.0, 1), (100.0, 30)]
        .map(|(before, ahead)| request(at - before, format!("watch .. ahead={ahead} for=3s")));
    draft.clients.push(table! { id = "lagging", on = node, ops = list(watches) });
}

fn collect_garbage_early(draft: &mut Draft, choices: &mut Choices) {
    draft.cluster.set("segment_bytes", 4_096);
    draft.cluster.set("snapshot_count", choices.log_int("garbage/snapshot_count", 4, 12));
    draft.set_limit("collect_slack", 0);
    draft.set_limit("collect_look", 50);
}

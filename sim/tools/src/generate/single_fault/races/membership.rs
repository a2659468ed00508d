//! Races between a membership change and a change of leader or the loss of a disk.

use super::{LAST_STEP, Run, START, when};
use crate::generate::choice::Choices;
use crate::generate::draft::{Draft, Table};

const JOINT: &str = "fp(membership.joint.appended) on leader";

/// Returns a membership change, and lets the leader accept it soon after the bootstrap.
pub(super) fn change(run: &mut Run, after: f64, change: &str) -> Table {
    Draft::set_limit(&mut run.draft.cluster, "healthy_for", 1);
    run.step(START + after, "member").text("change", change)
}

/// The followers have the joint configuration, but the leader cannot commit it. Its successor must complete the change.
pub(super) fn joint_change_loses_leader(run: &mut Run, _: &mut Choices) {
    run.draft.cluster.set("nodes", 5);
    let replace = change(run, 0.0, "replace").text("id", "replaced").text("node", "n5");
    run.add(replace.text("wait", "healthy"));
    run.add(when(JOINT, "cut").text("delay", "1ms").text("link", "others -> n1").text("for", "3s..5s"));
    let next = Table::new().text("after", "replaced").text("do", "member").text("change", "add-learner");
    run.end_with(next.text("wait", "healthy"));
    run.expect_at_end("the next change succeeds", format!("count({LAST_STEP}.done) == 1"));
}

/// The leader starts from a checkpoint that holds the joint configuration.
pub(super) fn leader_restarts_during_joint_change(run: &mut Run, choices: &mut Choices) {
    run.draft.cluster.set("nodes", 5);
    run.draft.cluster.set("snapshot_count", 1);
    let slow = run.step(START, "slow").text("link", "n1 -> others").text("match", "raft.append");
    run.add(slow.text("add", "200ms..300ms").text("for", "4s"));
    let replace = change(run, 0.0, "replace").text("node", "n5");
    run.end_with(replace);
    let restart = when(JOINT, "restart").text("delay", "400ms..500ms").text("node", "n1").text("down", "100ms");
    run.add(restart.text("kind", choices.pick("race/joint/kind", &["kill", "power_loss"])));
}

/// A member starts with an ID from an entry that only the leader has, and that the next leader discards.
pub(super) fn addition_is_dropped(run: &mut Run, _: &mut Choices) {
    run.period.1 = START + 21.0;
    run.add(run.step(START, "cut").text("link", "n1 -> others").text("match", "raft.append").text("for", "9s"));
    run.add(run.step(START, "cut").text("link", "all -/- all").text("match", "raft.vote").text("for", "8500ms"));
    let add = change(run, 0.05, "add-learner");
    run.add(add.text("wait", "healthy"));
    run.add(run.step(START + 8.0, "restart").text("node", "n1").text("kind", "kill").text("down", "4s"));
}

/// The operator's connection breaks, so the new member starts early. The leader loses the entry, and forwards the request to its successor.
pub(super) fn addition_is_retried(run: &mut Run, _: &mut Choices) {
    run.period.1 = START + 12.0;
    run.add(run.step(START, "cut_clients").text("node", "n1").text("for", "200ms"));
    let add = change(run, 0.05, "add");
    run.add(add);
    run.add(run.step(START + 0.1, "reset_clients").text("node", "n1"));
    for (link, messages, time) in [
        ("n1 -/- others", "raft.append, raft.heartbeat, raft.vote, raft.snapshot", "3s..4s"),
        ("all -/- all", "raft.vote", "1500ms..2500ms"),
    ] {
        run.add(run.step(START + 0.25, "cut").text("link", link).text("match", messages).text("for", time));
    }
}

/// Four of five voters have been connected for long enough, although their leader is new.
pub(super) fn addition_follows_election(run: &mut Run, _: &mut Choices) {
    run.period.1 = START + 8.0;
    run.draft.cluster.set("nodes", 5);
    run.add(run.step(START + 3.0, "restart").text("node", "n1").text("kind", "kill").text("down", "5s"));
    run.add(run.step(START + 5.5, "member").text("change", "add"));
}

/// A learner acknowledges entries, and loses its disk before its name has reached the Raft log.
pub(super) fn new_learner_is_replaced(run: &mut Run, _: &mut Choices) {
    run.period.1 = START + 9.0;
    let steps = [change(run, 0.0, "add-learner"), change(run, 2.0, "replace").text("node", "n4")];
    run.draft.steps.extend(steps);
    run.add(run.step(START, "cut").text("link", "n4 -> n1, n2, n3").text("match", "raft.propose").text("for", "5s"));
}

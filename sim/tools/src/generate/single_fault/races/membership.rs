//! Races between a membership change and a change of leader or the loss of a disk.

use evenkeel_scenario::Selector::{All, Node, Others};

use super::{LAST_STEP, Run, START, when};
use crate::generate::choice::Choices;
use crate::generate::draft::{Table, table};
use crate::generate::value::{ms, ms_range, numbered, one_way, secs, two_way};
use crate::generate::verb::Verb;

const JOINT: &str = "fp(membership.joint.appended) on leader";

/// Returns a membership change, and lets the leader accept it soon after the bootstrap.
pub(super) fn change(run: &mut Run, after: f64, change: &str) -> Table {
    run.draft.set_limit("healthy_for", 1);
    run.step(START + after, Verb::Member).with("change", change)
}

/// The followers have the joint configuration, but the leader cannot commit it. Its successor must complete the change.
pub(super) fn joint_change_loses_leader(run: &mut Run, _: &mut Choices) {
    run.draft.cluster.set("nodes", 5);
    let replace = change(run, 0.0, "replace").with("id", "replaced").with("node", Node(5));
    run.add(replace.with("wait", "healthy"));
    run.add(
        when(JOINT, Verb::Cut)
            .with("delay", ms(1.0))
            .with("link", one_way(Others, Node(1)))
            .with("for", secs(3.0)..secs(5.0)),
    );
    let next = table! { after = "replaced", do = Verb::Member, change = "add-learner" };
    run.end_with(next.with("wait", "healthy"));
    run.expect_at_end("the next change succeeds", format!("count({LAST_STEP}.done) == 1"));
}

/// The leader starts from a checkpoint that holds the joint configuration.
pub(super) fn leader_restarts_during_joint_change(run: &mut Run, choices: &mut Choices) {
    run.draft.cluster.set("nodes", 5);
    run.draft.cluster.set("snapshot_count", 1);
    let slow = run.step(START, Verb::Slow).with("link", one_way(Node(1), Others)).with("match", "raft.append");
    run.add(slow.with("add", ms_range(200.0, 300.0)).with("for", secs(4.0)));
    let replace = change(run, 0.0, "replace").with("node", Node(5));
    run.end_with(replace);
    let restart =
        when(JOINT, Verb::Restart).with("delay", ms_range(400.0, 500.0)).with("node", Node(1)).with("down", ms(100.0));
    run.add(restart.with("kind", choices.pick("race/joint/kind", &["kill", "power_loss"])));
}

/// A member starts with an ID from an entry that only the leader has, and that the next leader discards.
pub(super) fn addition_is_dropped(run: &mut Run, _: &mut Choices) {
    run.period.1 = START + 21.0;
    run.add(
        run.step(START, Verb::Cut)
            .with("link", one_way(Node(1), Others))
            .with("match", "raft.append")
            .with("for", secs(9.0)),
    );
    run.add(
        run.step(START, Verb::Cut).with("link", two_way(All, All)).with("match", "raft.vote").with("for", ms(8_500.0)),
    );
    let add = change(run, 0.05, "add-learner");
    run.add(add.with("wait", "healthy"));
    run.add(run.step(START + 8.0, Verb::Restart).with("node", Node(1)).with("kind", "kill").with("down", secs(4.0)));
}

/// The operator's connection breaks, so the new member starts early. The leader loses the entry, and forwards the request to its successor.
pub(super) fn addition_is_retried(run: &mut Run, _: &mut Choices) {
    run.period.1 = START + 12.0;
    run.add(run.step(START, Verb::CutClients).with("node", Node(1)).with("for", ms(200.0)));
    let add = change(run, 0.05, "add");
    run.add(add);
    run.add(run.step(START + 0.1, Verb::ResetClients).with("node", Node(1)));
    for (link, messages, time) in [
        (two_way(Node(1), Others), "raft.append, raft.heartbeat, raft.vote, raft.snapshot", secs(3.0)..secs(4.0)),
        (two_way(All, All), "raft.vote", ms(1_500.0)..ms(2_500.0)),
    ] {
        run.add(run.step(START + 0.25, Verb::Cut).with("link", link).with("match", messages).with("for", time));
    }
}

/// Four of five voters have been connected for long enough, although their leader is new.
pub(super) fn addition_follows_election(run: &mut Run, _: &mut Choices) {
    run.period.1 = START + 8.0;
    run.draft.cluster.set("nodes", 5);
    run.add(run.step(START + 3.0, Verb::Restart).with("node", Node(1)).with("kind", "kill").with("down", secs(5.0)));
    run.add(run.step(START + 5.5, Verb::Member).with("change", "add"));
}

/// A learner acknowledges entries, and loses its disk before its name has reached the Raft log.
pub(super) fn new_learner_is_replaced(run: &mut Run, _: &mut Choices) {
    run.period.1 = START + 9.0;
    let steps = [change(run, 0.0, "add-learner"), change(run, 2.0, "replace").with("node", Node(4))];
    run.draft.steps.extend(steps);
    run.add(
        run.step(START, Verb::Cut)
            .with("link", one_way(Node(4), numbered(&[1, 2, 3])))
            .with("match", "raft.propose")
            .with("for", secs(5.0)),
    );
}

//! Races between the import of etcd's data directory and entries that are not committed yet.

use super::{Fault, Run, START};
use crate::generate::choice::Choices;
use crate::generate::draft::Table;

/// When the leader stops receiving acknowledgments. All members run etcd by then.
const STALLED: f64 = START + 3.5;

/// The situations in the order of their turns.
pub(in crate::generate::single_fault) const SITUATIONS: [(&str, Fault); 2] = [
    ("the power fails after an import", power_fails_after_import),
    ("an import finds a pending membership change", membership_change_is_pending),
];

fn import(run: &Run, at: f64) -> Table {
    run.step(at, "move").text("to", "evenkeel")
}

/// Moves all members to etcd, and lets them append entries that their leader cannot commit.
fn leave_entries_uncommitted(run: &mut Run) {
    run.period.1 = STALLED + 4.5;
    run.load("any", 10, "{ put = 3, get = 1, lease = 1 }");
    // An import drops etcd's lease checkpoints.
    run.draft.cluster.set("lease_checkpoint", "\"0s\"");
    run.add(run.step(START, "move").text("to", "etcd").text("kind", "clean"));
    run.add(run.step(STALLED - 0.6, "transfer").text("to", "n1"));
    run.add(run.step(STALLED, "cut").text("link", "others -> n1").text("match", "raft.append").text("for", "600ms"));
}

/// The members must keep the entries without applying them, and must not return to etcd's files after the power loss.
fn power_fails_after_import(run: &mut Run, _: &mut Choices) {
    leave_entries_uncommitted(run);
    run.add(import(run, STALLED + 0.5));
    run.add(run.step(STALLED + 3.5, "restart").text("node", "all").text("kind", "power_loss").text("down", "100ms"));
}

/// The import must be declined until etcd has applied the change.
fn membership_change_is_pending(run: &mut Run, choices: &mut Choices) {
    leave_entries_uncommitted(run);
    let add = super::membership::change(run, STALLED + 0.05 - START, "add-learner");
    run.add(add);
    run.add(import(run, STALLED + 0.5).text("node", choices.pick("race/imported", &["n1", "n2"])));
    run.add(import(run, STALLED + 2.5));
}

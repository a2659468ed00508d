//! Races between the import of etcd's data directory and entries that are not committed yet.

use evenkeel_scenario::Selector::{All, Any, Node, Others};

use super::{Fault, Run, START};
use crate::generate::choice::Choices;
use crate::generate::draft::{Table, table};
use crate::generate::value::{ms, one_way, secs};
use crate::generate::verb::Verb;

/// When the leader stops receiving acknowledgments. All members run etcd by then.
const STALLED: f64 = START + 3.5;

/// The situations in the order of their turns.
pub(in crate::generate::single_fault) const SITUATIONS: [(&str, Fault); 2] = [
    ("the power fails after an import", power_fails_after_import),
    ("an import finds a pending membership change", membership_change_is_pending),
];

fn import(run: &Run, at: f64) -> Table {
    run.step(at, Verb::Move).with("to", "evenkeel")
}

/// Moves all members to etcd, and lets them append entries that their leader cannot commit.
fn leave_entries_uncommitted(run: &mut Run) {
    run.period.1 = STALLED + 4.5;
    run.load(Any, 10, table! { put = 3, get = 1, lease = 1 });
    // An import drops etcd's lease checkpoints.
    run.draft.cluster.set("lease_checkpoint", secs(0.0));
    run.add(run.step(START, Verb::Move).with("to", "etcd").with("kind", "clean"));
    run.add(run.step(STALLED - 0.6, Verb::Transfer).with("to", Node(1)));
    run.add(
        run.step(STALLED, Verb::Cut)
            .with("link", one_way(Others, Node(1)))
            .with("match", "raft.append")
            .with("for", ms(600.0)),
    );
}

/// The members must keep the entries without applying them, and must not return to etcd's files after the power loss.
fn power_fails_after_import(run: &mut Run, _: &mut Choices) {
    leave_entries_uncommitted(run);
    run.add(import(run, STALLED + 0.5));
    run.add(
        run.step(STALLED + 3.5, Verb::Restart).with("node", All).with("kind", "power_loss").with("down", ms(100.0)),
    );
}

/// The import must be declined until etcd has applied the change.
fn membership_change_is_pending(run: &mut Run, choices: &mut Choices) {
    leave_entries_uncommitted(run);
    let add = super::change(run, STALLED + 0.05 - START, "add-learner");
    run.add(add);
    run.add(import(run, STALLED + 0.5).with("node", choices.pick("race/imported", &[Node(1), Node(2)])));
    run.add(import(run, STALLED + 2.5));
}

//! Races that need several events in a certain order, which random faults rarely produce.
//!
//! Each race begins with n1 as the leader. The election timeout is one second, so times are also in seconds. The built-in checks
//! judge the outcome. Some runs add a restart and stalled tasks, to vary the order of the events.

pub(super) mod imports;

use evenkeel_scenario::Selector::{self, All, Node, Others, Random, RandomFollower};

use super::{Fault, Run, START};
use crate::generate::choice::Choices;
use crate::generate::draft::{Table, table};
use crate::generate::value::{Value, fraction, list, ms, ms_range, one_way, request, secs, two_way};
use crate::generate::verb::Verb;

/// The fraction of the races that have further faults.
const DISTURBED: f64 = 0.3;

/// The situations in the order of their turns.
pub(super) const SITUATIONS: [(&str, Fault); 5] = [
    ("the leader restarts during a joint change", leader_restarts_during_joint_change),
    ("a snapshot changes what a member's clients may see", snapshot_arrives_under_clients),
    ("a lease expires during a leadership transfer", lease_expires_during_transfer),
    ("entries are replaced before their fsync ends", unsynced_entries_are_replaced),
    ("a snapshot and a new term arrive together", snapshot_meets_new_term),
];

/// Adds a race to the run, with the settings that all races share.
pub(super) fn stage(race: Fault, run: &mut Run, choices: &mut Choices) {
    run.election_ms = 1_000.0;
    run.period.1 = START + 5.0;
    run.draft.cluster.set("tick", ms(100.0));
    run.draft.cluster.set("nodes", 3);
    run.draft.clients[0].set("rate", 3);
    run.draft.clients[0].remove("start");
    run.draft.clients[0].set("timeout", secs(1.0));
    run.add(run.step(START - 1.0, Verb::Transfer).with("to", Node(1)));
    race(run, choices);
    if choices.chance("race/disturbed", DISTURBED) {
        for failpoint in ["wal.*", "apply.*", "snapshot.*", "membership.*", "checkpoint.*"] {
            let stall = run.step(START, Verb::Stall).with("failpoint", failpoint).with("node", Random(1));
            run.add(stall.with("fraction", 0.1).with("by", ms_range(1.0, 200.0)));
        }
        let restart = run.step(START + 3.0 * choices.unit("race/restart"), Verb::Restart).with("node", Random(1));
        let kind = choices.pick("race/kind", &["kill", "power_loss", "clean"]);
        run.add(restart.with("kind", kind).with("down", ms(10.0)..secs(1.0)));
    }
}

fn when(condition: &str, verb: Verb) -> Table {
    table! { when = condition, do = verb }
}

impl Run {
    /// Adds a client group that sends each operation to the member `on`, at the given time after [`START`].
    fn script(&mut self, on: Selector, timeout: Value, operations: impl IntoIterator<Item = (f64, impl Into<String>)>) {
        let ops = operations.into_iter().map(|(after, what)| request(self.millis(START + after), what));
        let group = table! { id = "scripted", on = on, timeout = timeout, ops = list(ops) };
        self.draft.clients.push(group);
    }

    /// Sets the workload of the main client group.
    fn load(&mut self, on: Selector, rate: u32, mix: Table) {
        let group = &mut self.draft.clients[0];
        group.set("on", on);
        group.set("rate", rate);
        group.set("mix", mix);
    }

    /// Ends the faults with a membership change that reaches a new leader before it has committed an entry of its own term.
    fn change_members_in_new_term(&mut self) {
        let at = self.period.1;
        self.period.1 += 1.0;
        self.add(self.step(at, Verb::Disk).with("node", All).with("fsync", ms_range(100.0, 150.0)));
        self.add(self.step(at + 0.1, Verb::Transfer).with("id", "elect"));
        let update = table! { after = "elect", do = Verb::Member, change = "update" };
        self.add(update.with("node", RandomFollower));
    }

    /// Partitions n2 until the leader no longer has the entries that n2 lacks.
    fn make_n2_need_snapshot(&mut self, seconds: f64) {
        self.draft.cluster.set("snapshot_count", 20);
        self.draft.cluster.set("snapshot_catchup", 5);
        self.add(self.step(START, Verb::Cut).with("link", two_way(Node(2), Others)).with("for", self.time(seconds)));
    }
}

/// The leader has decided to revoke a lease. The new leader renews that lease before the old one learns of the election.
fn lease_expires_during_transfer(run: &mut Run, _: &mut Choices) {
    const EXPIRED: &str = "fp(lease.before_revoke) on n1";
    let renewals = (0..12).map(|number| (2.1 + 0.2 * f64::from(number), "keep_alive l"));
    run.script(Node(2), ms(300.0), [(-0.5, "grant l ttl=2"), (-0.3, "put leased lease=l")].into_iter().chain(renewals));
    let stall = run.step(START, Verb::Stall).with("failpoint", "lease.before_revoke").with("node", Node(1));
    run.add(stall.with("by", ms_range(100.0, 150.0)));
    // The transfer begins only after a quorum has confirmed the leader.
    let cut = when("fp(transfer.begun) on n1", Verb::Cut).with("link", one_way(Others, Node(1))).with("for", ms(700.0));
    run.add(cut.with("match", "raft.vote, raft.append, raft.heartbeat"));
    run.add(when(EXPIRED, Verb::Transfer).with("to", Node(2)));
}

/// A partitioned leader appends many entries. A shorter log replaces them while its disk is still writing them.
fn unsynced_entries_are_replaced(run: &mut Run, _: &mut Choices) {
    run.script(Node(1), ms(500.0), (10..50).map(|number| (f64::from(number) / 100.0, "put burst")));
    run.add(
        run.step(START, Verb::Disk).with("node", Node(1)).with("fsync", ms(1_500.0)..secs(2.0)).with("for", secs(3.0)),
    );
    run.add(run.step(START, Verb::Cut).with("link", two_way(Node(1), Others)).with("for", secs(2.0)));
    run.change_members_in_new_term();
}

/// A member learns of a revoked permission only from a Raft snapshot. Its watches start before, within and after the skipped revisions.
fn snapshot_arrives_under_clients(run: &mut Run, _: &mut Choices) {
    run.load(Node(1), 25, table! { put = 6, delete = 1, lease = 1 });
    let readers = table! { id = "u", user = "app", permissions = list(["read"]), on = Node(2) };
    let readers = readers.with("mix", table! { get = 3, range = 1, watch = 1 }).with("serializable", fraction(1.0));
    run.draft.clients.push(readers.with("rate", 10).with("timeout", ms(500.0)));
    run.script(Node(2), secs(5.0), [1, 30, 75, 500].map(|ahead| (-0.2, format!("watch .. ahead={ahead} for=5s"))));
    run.add(run.step(START - 2.0, Verb::Users));
    run.make_n2_need_snapshot(3.0);
    run.add(run.step(START + 0.5, Verb::Permit).with("user", "app").with("permissions", list(["read 0..4"])));
}

/// The member's Raft task stalls, so it passes a snapshot and a new term to the disk together. The power fails when only the
/// term is durable.
fn snapshot_meets_new_term(run: &mut Run, _: &mut Choices) {
    run.load(Node(1), 20, table! { put = 1 });
    run.make_n2_need_snapshot(2.0);
    run.add(
        run.step(START, Verb::Stall).with("failpoint", "snapshot.staged").with("node", Node(2)).with("by", ms(120.0)),
    );
    let stall = when("fp(snapshot.before_send)", Verb::Stall).with("failpoint", "node.sent").with("node", Node(2));
    run.add(stall.with("by", ms_range(300.0, 400.0)).with("for", secs(1.0)));
    run.add(when("fp(snapshot.staged) on n2", Verb::Transfer).with("delay", ms(125.0)).with("to", Node(3)));
    let restart =
        when("fp(snapshot.term_written) on n2", Verb::Restart).with("node", Node(2)).with("kind", "power_loss");
    run.add(restart.with("down", ms(100.0)));
    run.change_members_in_new_term();
}

/// Returns a membership change, and lets the leader accept it soon after the bootstrap.
fn change(run: &mut Run, after: f64, change: &str) -> Table {
    run.draft.set_limit("healthy_for", 1);
    run.step(START + after, Verb::Member).with("change", change)
}

/// The leader starts from a checkpoint that holds the joint configuration.
fn leader_restarts_during_joint_change(run: &mut Run, choices: &mut Choices) {
    run.draft.cluster.set("nodes", 5);
    run.draft.cluster.set("snapshot_count", 1);
    let slow = run.step(START, Verb::Slow).with("link", one_way(Node(1), Others)).with("match", "raft.append");
    run.add(slow.with("add", ms_range(200.0, 300.0)).with("for", secs(4.0)));
    let replace = change(run, 0.0, "replace").with("node", Node(5));
    run.end_with(replace);
    let restart = when("fp(membership.joint.appended) on leader", Verb::Restart)
        .with("delay", ms_range(400.0, 500.0))
        .with("node", Node(1))
        .with("down", ms(100.0));
    run.add(restart.with("kind", choices.pick("race/joint/kind", &["kill", "power_loss"])));
}

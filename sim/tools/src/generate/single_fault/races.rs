//! Races that need several events in a certain order, which random faults rarely produce.
//!
//! Each race begins with n1 as the leader. The election timeout is one second, so times are also in seconds. The built-in checks
//! judge the outcome. Some runs add a restart and stalled tasks, to vary the order of the events.

pub(super) mod imports;
mod membership;

use evenkeel_scenario::Selector::{self, All, Node, Others, Random, RandomFollower};

use super::{Fault, LAST_STEP, Run, START, strict};
use crate::generate::choice::Choices;
use crate::generate::draft::{Table, table};
use crate::generate::misbehavior::BUDGET_BYTES;
use crate::generate::value::{Unit, Value, fraction, list, ms, ms_range, numbered, one_way, request, secs, two_way};
use crate::generate::verb::Verb;

/// The fraction of the races that have further faults.
const DISTURBED: f64 = 0.3;

/// The situations in the order of their turns.
pub(super) const SITUATIONS: [(&str, Fault); 15] = [
    ("the leader misses an election", leader_misses_election),
    ("a joint change loses its leader", membership::joint_change_loses_leader),
    ("a lease expires during a leadership transfer", lease_expires_during_transfer),
    ("the addition of a running member is dropped", membership::addition_is_dropped),
    ("entries are replaced before their fsync ends", unsynced_entries_are_replaced),
    ("a new learner is replaced", membership::new_learner_is_replaced),
    ("a snapshot changes what a member's clients may see", snapshot_arrives_under_clients),
    ("an addition follows an election", membership::addition_follows_election),
    ("compactions overtake a snapshot and a backup", compactions_overtake_copies),
    ("the leader is paused past the deadlines of its leases", leader_is_paused_past_deadlines),
    ("the leader restarts during a joint change", membership::leader_restarts_during_joint_change),
    ("the last old member is down during an upgrade", old_member_is_down),
    ("a former leader retries an addition", membership::addition_is_retried),
    ("stalled requests hold the memory that others need", stalled_requests_hold_memory),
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
        // Only invariants hold under further faults.
        run.draft.expects.retain(|expect| expect.has("always"));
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

/// The leader's clock almost stops, so it does not step down. It gets its next reads only after another leader has committed writes.
fn leader_misses_election(run: &mut Run, _: &mut Choices) {
    run.load(numbered(&[2, 3]), 10, table! { put = 1 });
    run.draft.clients[0].set("keys", 2);
    run.add(run.step(START, Verb::Clock).with("node", Node(1)).with("drift", -0.999));
    run.add(run.step(START + 0.2, Verb::Cut).with("link", two_way(Node(1), Others)));
    run.script(Node(1), secs(1.0), ["get k/0000", "range ..", "txn get k/0000 ; get k/0001"].map(|read| (4.0, read)));
}

/// When the leader continues, it finds expired leases that its successor has renewed. A jump of the wall clocks must not end them either.
fn leader_is_paused_past_deadlines(run: &mut Run, _: &mut Choices) {
    run.period.1 = START + 6.0;
    let holders = table! { id = "holders", on = numbered(&[2, 3]), timeout = secs(1.0) };
    let holders =
        holders.with("mix", table! { lease = 1, put = 1 }).with("rate", 12).with("count", 6).with("leases", 4);
    let holders = holders.with("lease_ttl", secs(2.0)..secs(3.0)).with("lease_keep_alives", 10..20);
    run.draft.clients.push(holders.with("lease_keep_alive_at", 0.2..0.4));
    run.add(run.step(START - 0.5, Verb::Clock).with("node", All).with("offset", Unit::Hours.of(1.0)));
    run.add(run.step(START, Verb::Pause).with("node", Node(1)).with("for", secs(4.0)..secs(5.0)));
    run.change_members_in_new_term();
}

/// The leader has decided to revoke a lease. The new leader renews that lease before the old one learns of the election.
fn lease_expires_during_transfer(run: &mut Run, _: &mut Choices) {
    const EXPIRED: &str = "fp(lease.before_revoke) on n1";
    let renewals = (0..12).map(|number| (2.1 + 0.2 * f64::from(number), "keep_alive l"));
    run.script(Node(2), ms(300.0), [(-0.5, "grant l ttl=2"), (-0.3, "put leased lease=l")].into_iter().chain(renewals));
    let stall = run.step(START, Verb::Stall).with("failpoint", "lease.before_revoke").with("node", Node(1));
    run.add(stall.with("by", ms_range(100.0, 150.0)));
    let cut = when(EXPIRED, Verb::Cut).with("link", one_way(Others, Node(1))).with("for", ms(700.0));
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

/// The values that a slow Raft snapshot and a slow backup have yet to read are overwritten and compacted.
fn compactions_overtake_copies(run: &mut Run, _: &mut Choices) {
    run.period.1 = START + 7.0;
    run.load(Node(1), 30, table! { put = 8, compact = 1 });
    run.draft.clients[0].set("keys", 32);
    run.draft.clients[0].set("value_size", 2000..4500);
    run.draft.cluster.set("segment_bytes", 16 << 10);
    run.draft.cluster.set("snapshot_piece", 2 << 10);
    run.make_n2_need_snapshot(1.5);
    let stall = run.step(START, Verb::Stall).with("failpoint", "snapshot.before_chunk").with("node", Node(1));
    run.add(stall.with("by", ms_range(50.0, 150.0)));
    run.add(run.step(START, Verb::Disk).with("node", Node(3)).with("read", ms_range(50.0, 150.0)));
    run.repeat(run.step(START + 1.0, Verb::Backup).with("node", Node(3)), 2.0, 2);
}

/// All members that the leader can reach run the new release, but the cluster version must wait for the last one. When that
/// member returns, it needs a Raft snapshot that its release can read.
fn old_member_is_down(run: &mut Run, _: &mut Choices) {
    let (from, to) = run.variant(&[("3.6", "3.7"), ("3.5", "3.6")]);
    run.draft.cluster.set("release", from);
    run.draft.cluster.set("snapshot_count", 5);
    run.draft.cluster.set("snapshot_catchup", 2);
    run.end_with(run.step(START, Verb::Roll).with("to", to).with("order", "by-number"));
    let restart = when(&format!("{LAST_STEP}.swapped(1)"), Verb::Restart).with("node", Node(3)).with("kind", "kill");
    run.add(restart.with("down", secs(8.0)..secs(10.0)));
    run.draft
        .expects
        .push(strict("the version waits for all members").with("always", "all(release >= cluster_version)"));
}

/// The step requires that another client's large request is served.
fn stalled_requests_hold_memory(run: &mut Run, _: &mut Choices) {
    run.draft.cluster.set("nodes", 1);
    run.draft.set_limit("bytes_in_flight", BUDGET_BYTES);
    run.end_with(run.step(START, Verb::Misbehave).with("how", "stall"));
}

//! Races that need several events in a certain order, which random faults rarely produce.
//!
//! Each race begins with n1 as the leader. The election timeout is one second, so times are also in seconds. The built-in checks
//! judge the outcome. Some runs add a restart and stalled tasks, to vary the order of the events.

pub(super) mod imports;
mod membership;

use super::{Fault, LAST_STEP, Run, START, strict};
use crate::generate::choice::Choices;
use crate::generate::draft::{Draft, Table};
use crate::generate::misbehavior::BUDGET_BYTES;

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
    run.draft.cluster.set("tick", "\"100ms\"");
    run.draft.cluster.set("nodes", 3);
    run.draft.clients[0].set("rate", 3);
    run.draft.clients[0].remove("start");
    run.draft.clients[0].set("timeout", "\"1s\"");
    run.add(run.step(START - 1.0, "transfer").text("to", "n1"));
    race(run, choices);
    if choices.chance("race/disturbed", DISTURBED) {
        // Only invariants hold under further faults.
        run.draft.expects.retain(|expect| expect.get("always").is_some());
        for failpoint in ["wal.*", "apply.*", "snapshot.*", "membership.*", "checkpoint.*"] {
            let stall = run.step(START, "stall").text("failpoint", failpoint).text("node", "random(1)");
            run.add(stall.with("fraction", 0.1).text("by", "1ms..200ms"));
        }
        let restart = run.step(START + 3.0 * choices.unit("race/restart"), "restart").text("node", "random(1)");
        let kind = choices.pick("race/kind", &["kill", "power_loss", "clean"]);
        run.add(restart.text("kind", kind).text("down", "10ms..1s"));
    }
}

fn when(condition: &str, verb: &str) -> Table {
    Table::new().text("when", condition).text("do", verb)
}

impl Run {
    /// Adds a client group that sends each operation to the member `on`, at the given time after [`START`].
    fn script(&mut self, on: &str, timeout: &str, operations: impl IntoIterator<Item = (f64, impl AsRef<str>)>) {
        let ops = operations.into_iter().map(|(after, what)| format!("{} {}", self.time(START + after), what.as_ref()));
        let group = Table::new().text("id", "scripted").text("on", on).text("timeout", timeout);
        let group = group.with("ops", format!("{:?}", Vec::from_iter(ops)));
        self.draft.clients.push(group);
    }

    /// Sets the workload of the main client group.
    fn load(&mut self, on: &str, rate: u32, mix: &str) {
        let group = &mut self.draft.clients[0];
        group.set("on", format!("{on:?}"));
        group.set("rate", rate);
        group.set("mix", mix);
    }

    /// Ends the faults with a membership change that reaches a new leader before it has committed an entry of its own term.
    fn change_members_in_new_term(&mut self) {
        let at = self.period.1;
        self.period.1 += 1.0;
        self.add(self.step(at, "disk").text("node", "all").text("fsync", "100ms..150ms"));
        self.add(self.step(at + 0.1, "transfer").text("id", "elect"));
        let update = Table::new().text("after", "elect").text("do", "member").text("change", "update");
        self.add(update.text("node", "random(follower)"));
    }

    /// Partitions n2 until the leader no longer has the entries that n2 lacks.
    fn make_n2_need_snapshot(&mut self, seconds: f64) {
        self.draft.cluster.set("snapshot_count", 20);
        self.draft.cluster.set("snapshot_catchup", 5);
        self.add(self.step(START, "cut").text("link", "n2 -/- others").text("for", self.time(seconds)));
    }
}

/// The leader's clock almost stops, so it does not step down. It gets its next reads only after another leader has committed writes.
fn leader_misses_election(run: &mut Run, _: &mut Choices) {
    run.load("n2, n3", 10, "{ put = 1 }");
    run.draft.clients[0].set("keys", 2);
    run.add(run.step(START, "clock").text("node", "n1").with("drift", -0.999));
    run.add(run.step(START + 0.2, "cut").text("link", "n1 -/- others"));
    run.script("n1", "1s", ["get k/0000", "range ..", "txn get k/0000 ; get k/0001"].map(|read| (4.0, read)));
}

/// When the leader continues, it finds expired leases that its successor has renewed. A jump of the wall clocks must not end them either.
fn leader_is_paused_past_deadlines(run: &mut Run, _: &mut Choices) {
    run.period.1 = START + 6.0;
    let holders = Table::new().text("id", "holders").text("on", "n2, n3").text("timeout", "1s");
    let holders = holders.with("mix", "{ lease = 1, put = 1 }").with("rate", 12).with("count", 6).with("leases", 4);
    let holders = holders.text("lease_ttl", "2s..3s").text("lease_keep_alives", "10..20");
    run.draft.clients.push(holders.text("lease_keep_alive_at", "0.2..0.4"));
    run.add(run.step(START - 0.5, "clock").text("node", "all").text("offset", "1h"));
    run.add(run.step(START, "pause").text("node", "n1").text("for", "4s..5s"));
    run.change_members_in_new_term();
}

/// The leader has decided to revoke a lease. The new leader renews that lease before the old one learns of the election.
fn lease_expires_during_transfer(run: &mut Run, _: &mut Choices) {
    const EXPIRED: &str = "fp(lease.before_revoke) on n1";
    let renewals = (0..12).map(|number| (2.1 + 0.2 * f64::from(number), "keep_alive l"));
    run.script("n2", "300ms", [(-0.5, "grant l ttl=2"), (-0.3, "put leased lease=l")].into_iter().chain(renewals));
    let stall = run.step(START, "stall").text("failpoint", "lease.before_revoke").text("node", "n1");
    run.add(stall.text("by", "100ms..150ms"));
    let cut = when(EXPIRED, "cut").text("link", "others -> n1").text("for", "700ms");
    run.add(cut.text("match", "raft.vote, raft.append, raft.heartbeat"));
    run.add(when(EXPIRED, "transfer").text("to", "n2"));
}

/// A partitioned leader appends many entries. A shorter log replaces them while its disk is still writing them.
fn unsynced_entries_are_replaced(run: &mut Run, _: &mut Choices) {
    run.script("n1", "500ms", (10..50).map(|number| (f64::from(number) / 100.0, "put burst")));
    run.add(run.step(START, "disk").text("node", "n1").text("fsync", "1500ms..2s").text("for", "3s"));
    run.add(run.step(START, "cut").text("link", "n1 -/- others").text("for", "2s"));
    run.change_members_in_new_term();
}

/// A member learns of a revoked permission only from a Raft snapshot. Its watches start before, within and after the skipped revisions.
fn snapshot_arrives_under_clients(run: &mut Run, _: &mut Choices) {
    run.load("n1", 25, "{ put = 6, delete = 1, lease = 1 }");
    let readers = Table::new().text("id", "u").text("user", "app").with("permissions", "[\"read\"]").text("on", "n2");
    let readers = readers.with("mix", "{ get = 3, range = 1, watch = 1 }").with("serializable", "1.0");
    run.draft.clients.push(readers.with("rate", 10).text("timeout", "500ms"));
    run.script("n2", "5s", [1, 30, 75, 500].map(|ahead| (-0.2, format!("watch .. ahead={ahead} for=5s"))));
    run.add(run.step(START - 2.0, "users"));
    run.make_n2_need_snapshot(3.0);
    run.add(run.step(START + 0.5, "permit").text("user", "app").with("permissions", "[\"read 0..4\"]"));
}

/// The member's Raft task stalls, so it passes a snapshot and a new term to the disk together. The power fails when only the
/// term is durable.
fn snapshot_meets_new_term(run: &mut Run, _: &mut Choices) {
    run.load("n1", 20, "{ put = 1 }");
    run.make_n2_need_snapshot(2.0);
    run.add(run.step(START, "stall").text("failpoint", "snapshot.staged").text("node", "n2").text("by", "120ms"));
    let stall = when("fp(snapshot.before_send)", "stall").text("failpoint", "node.sent").text("node", "n2");
    run.add(stall.text("by", "300ms..400ms").text("for", "1s"));
    run.add(when("fp(snapshot.staged) on n2", "transfer").text("delay", "125ms").text("to", "n3"));
    let restart = when("fp(snapshot.term_written) on n2", "restart").text("node", "n2").text("kind", "power_loss");
    run.add(restart.text("down", "100ms"));
    run.change_members_in_new_term();
}

/// The values that a slow Raft snapshot and a slow backup have yet to read are overwritten and compacted.
fn compactions_overtake_copies(run: &mut Run, _: &mut Choices) {
    run.period.1 = START + 7.0;
    run.load("n1", 30, "{ put = 8, compact = 1 }");
    run.draft.clients[0].set("keys", 32);
    run.draft.clients[0].set("value_size", "\"2000..4500\"");
    run.draft.cluster.set("segment_bytes", 16 << 10);
    run.draft.cluster.set("snapshot_piece", 2 << 10);
    run.make_n2_need_snapshot(1.5);
    let stall = run.step(START, "stall").text("failpoint", "snapshot.before_chunk").text("node", "n1");
    run.add(stall.text("by", "50ms..150ms"));
    run.add(run.step(START, "disk").text("node", "n3").text("read", "50ms..150ms"));
    run.repeat(run.step(START + 1.0, "backup").text("node", "n3"), 2.0, 2);
}

/// All members that the leader can reach run the new release, but the cluster version must wait for the last one. When that
/// member returns, it needs a Raft snapshot that its release can read.
fn old_member_is_down(run: &mut Run, _: &mut Choices) {
    let (from, to) = run.variant(&[("3.6", "3.7"), ("3.5", "3.6")]);
    run.draft.cluster.set("release", format!("{from:?}"));
    run.draft.cluster.set("snapshot_count", 5);
    run.draft.cluster.set("snapshot_catchup", 2);
    run.end_with(run.step(START, "roll").text("to", to).text("order", "by-number"));
    let restart = when(&format!("{LAST_STEP}.swapped(1)"), "restart").text("node", "n3").text("kind", "kill");
    run.add(restart.text("down", "8s..10s"));
    run.draft
        .expects
        .push(strict("the version waits for all members").text("always", "all(release >= cluster_version)"));
}

/// The step requires that another client's large request is served.
fn stalled_requests_hold_memory(run: &mut Run, _: &mut Choices) {
    run.draft.cluster.set("nodes", 1);
    Draft::set_limit(&mut run.draft.cluster, "bytes_in_flight", BUDGET_BYTES);
    run.end_with(run.step(START, "misbehave").text("how", "stall"));
}

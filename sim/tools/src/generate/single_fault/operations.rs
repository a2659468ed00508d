//! Situations that test what operators and applications rely on: failover in the client library, corruption checks, and drills.

use evenkeel_scenario::Selector::{self, All, Follower, Leader, Others};
use evenkeel_scenario::Word;
use evenkeel_scenario::verb::{Drill, Incident};

use super::{BRIEF_REQUEST, Fault, Run, START, rare};
use crate::generate::choice::Choices;
use crate::generate::draft::table;
use crate::generate::value::{bound, list, ms, ms_range, one_way, request, secs, sized_put, two_way};
use crate::generate::verb::Verb;

const DRILLS: &str = "an operator handles several incidents";
/// The number of runs among which the drills are divided.
const DRILL_TURNS: usize = 3;

/// The situations in the order of their turns.
pub(super) const SITUATIONS: [(&str, Fault); 10] = [
    (DRILLS, |run, _| incidents_are_handled(run, 0)),
    ("the holders of locks are paused", lock_holders_are_paused),
    ("a value that nobody reads is corrupt", |run, choices| {
        data_is_corrupt(run, "value", choices.pick("operations/node", &[Leader, Follower]))
    }),
    (DRILLS, |run, _| incidents_are_handled(run, 1)),
    ("a connection breaks under a large value", large_value_is_interrupted),
    ("clients leave a member that cannot serve", clients_fail_over),
    (DRILLS, |run, _| incidents_are_handled(run, 2)),
    ("the leader's state diverges", |run, _| data_is_corrupt(run, run.variant(&["write", "key"]), Leader)),
    ("appends are duplicated and reordered", appends_are_reordered),
    ("a cluster with users and leases is restored", secured_cluster_is_restored),
];

/// Runs a share of the drills that have no turn among the [`rare`] situations, so a new drill needs no change here.
fn incidents_are_handled(run: &mut Run, turn: usize) {
    run.draft.cluster.set("nodes", 1);
    run.draft.clients[0].set("rate", 1);
    run.draft.clients[0].set("count", 1);
    // The drills wait for each other, in the order in which they start.
    let mut incidents = Incident::ALL.iter().skip(rare::DRILLS + turn).step_by(DRILL_TURNS).zip(0..).peekable();
    while let Some(((incident, _), index)) = incidents.next() {
        run.last_step_ms += Drill::TIMEOUT.to_std().as_millis() as f64;
        let step = run.step(START + f64::from(index) / 100.0, Verb::Drill).with("incident", *incident);
        match incidents.peek() {
            Some(_) => run.add(step.with("id", incident.replace('-', "_"))),
            None => run.end_with(step),
        }
    }
}

/// Each pause outlasts the sessions, which must know that as soon as their process continues.
fn lock_holders_are_paused(run: &mut Run, _: &mut Choices) {
    const PAUSES: u32 = 3;
    let every = 5_000.0 / run.election_ms;
    run.period.1 = START + f64::from(PAUSES) * every;
    run.draft.cluster.set("nodes", 1);
    run.draft.clients[0].set("rate", 4);
    for (id, count) in [("steady", 1), ("paused", 6)] {
        let group = table! { id = id, mix = table! { lock = 2, election = 1 }, balanced = true };
        run.draft.clients.push(group.with("lease_ttl", secs(2.0)).with("rate", 4 * count).with("count", count));
    }
    run.repeat(run.step(START, Verb::PauseClients).with("client", "paused").with("for", secs(4.0)), every, PAUSES);
}

/// No client reads, so only the member's own checks can find the corruption. The step checks the detection and the repair.
fn data_is_corrupt(run: &mut Run, what: &str, node: Selector) {
    run.draft.cluster.set("nodes", 3);
    run.draft.cluster.set("corrupt_check", ms(500.0));
    run.draft.clients[0].remove("start");
    run.draft.clients[0].set("mix", table! { put = 1 });
    run.draft.clients[0].set("rate", 10);
    run.end_with(run.step(START, Verb::Corrupt).with("node", node).with("what", what).with("restart", true));
}

/// The value needs three election timeouts to cross a link. It must be sent only once more, and must not delay heartbeats.
fn large_value_is_interrupted(run: &mut Run, choices: &mut Choices) {
    const TRANSFER: f64 = 3.0;
    let size = choices.log_int("operations/size", 1 << 20, 1_400_000);
    run.period.1 = START + 3.0 * TRANSFER;
    run.draft.cluster.set("nodes", 3);
    run.draft.clients[0].set("rate", 10);
    let put = list([sized_put(run.millis(START + 0.1), "large", size)]);
    run.draft.clients.push(table! { id = "large", on = Leader, ops = put });
    let bandwidth = size as f64 * 1_000.0 / (TRANSFER * run.election_ms);
    run.add(run.step(START, Verb::Slow).with("link", one_way(All, All)).with("bandwidth", bandwidth as u64));
    run.add(
        run.step(START + 0.5 + choices.unit("operations/reset"), Verb::Reset).with("link", one_way(Leader, Others)),
    );
    run.expect_leader_stays();
    run.expect_at_end(
        "the link drains",
        format!("writes(w) in {} >= 1", run.range(START + 2.5 * TRANSFER, run.period.1)),
    );
}

/// The client library moves its calls and watches away from a member that has no leader, or that does not respond.
fn clients_fail_over(run: &mut Run, choices: &mut Choices) {
    let second = 1_000.0 / run.election_ms;
    let noticed = START + 5.0 + 5.0 * second;
    run.period = (noticed, noticed + 5.0 * second);
    run.draft.cluster.set("nodes", 3);
    run.choose_follower();
    let clients = table! { id = "w", mix = table! { put = 1, get = 1 }, balanced = true };
    run.draft.clients[0] = clients.with("rate", 18).with("count", 6).with("timeout", secs(3.0));
    let watches = vec![request(run.millis(START - 1.0), format!("watch .. for={}", run.time(run.period.1 - START))); 8];
    run.draft.clients.push(table! { id = "watchers", balanced = true, ops = list(watches) });
    if run.variant(&[true, false]) {
        run.add(run.step(START, Verb::Cut).with("link", two_way(bound("F"), Others)));
    } else {
        let direction = choices.pick("operations/direction", &["both", "requests", "responses"]);
        run.add(run.step(START, Verb::CutClients).with("node", bound("F")).with("direction", direction));
    }
    run.expect_at_end("watches move", format!("watch_stall(watchers) < {}", run.time(noticed - START)));
    run.expect("calls move", "errors(w)", "subset ['invalid']");
    run.expect("no request is slow", "latency(w, max)", &format!("< {}", run.time(BRIEF_REQUEST)));
}

/// The leader gets outdated rejections. It must not mistake them for lost entries, or fall back to a Raft snapshot.
fn appends_are_reordered(run: &mut Run, _: &mut Choices) {
    run.period.1 = START + 4.0;
    run.draft.cluster.set("nodes", 3);
    run.draft.cluster.set("net", table! { latency = ms_range(1.0, 2.0) });
    run.draft.cluster.set("disk", table! { fsync = ms_range(1.0, 2.0) });
    run.draft.clients[0].set("mix", table! { put = 1 });
    run.draft.clients[0].set("rate", 100);
    let fault = |run: &Run, verb| run.step(START, verb).with("link", one_way(All, All)).with("match", "raft.append");
    run.add(fault(run, Verb::Dup).with("fraction", 0.3));
    run.add(fault(run, Verb::Reorder).with("fraction", 0.3).with("by", ms_range(1.0, 15.0)));
    run.expect("no member logs a warning", "count(log.warning)", "== 0");
    run.expect("no snapshot is sent", "count(snapshot_begin)", "== 0");
    run.expect_leader_stays();
}

/// The step compares all of the restored state with its source, so the source has every kind of state.
fn secured_cluster_is_restored(run: &mut Run, _: &mut Choices) {
    run.draft.cluster.set("nodes", 3);
    run.draft.clients[0].set("mix", table! { put = 3, get = 1, delete = 1, lease = 1, compact = 0.2 });
    run.draft.clients[0].set("rate", 15);
    run.draft.clients[0].remove("start");
    run.draft.clients.push(table! { id = "u", user = "app", rate = 5 });
    run.add(run.step(START - 1.0, Verb::Users).with("id", "secured"));
    let restore = table! { after = "secured", delay = secs(1.0), do = Verb::Restore, age = ms_range(1.0, 500.0) };
    run.end_with(restore.with("bump_revision", run.variant(&[0, 1_000_000])));
}

//! Situations that random faults almost never produce, because they need much data, much time or an operator.

use evenkeel_scenario::Selector::{Followers, Leader, Others};
use evenkeel_scenario::Word;
use evenkeel_scenario::verb::Incident;

use super::{BRIEF_REQUEST, Fault, Run, START, strict};
use crate::generate::choice::Choices;
use crate::generate::draft::table;
use crate::generate::misbehavior::BUDGET_BYTES;
use crate::generate::value::{bound, list, ms, one_way, request, secs, sized_put, two_way};
use crate::generate::verb::Verb;

const UNREAD: (&str, Fault) = ("large responses are not read", |run, choices| {
    run.draft.set_limit("bytes_in_flight", BUDGET_BYTES);
    responses_are_not_read(run, choices);
});
const INCIDENT: &str = "an operator handles an incident";

/// The situations in the order of their turns. The one with the most variants has several turns.
pub(super) const SITUATIONS: [(&str, Fault); 15] = [
    UNREAD,
    (INCIDENT, |run, _| incident_is_handled(run, 0)),
    ("the leader loses its quorum", leader_loses_quorum),
    (INCIDENT, |run, _| incident_is_handled(run, 1)),
    ("the cluster is downgraded", cluster_is_downgraded),
    UNREAD,
    (INCIDENT, |run, _| incident_is_handled(run, 2)),
    ("the followers' disks are full", follower_disks_are_full),
    (INCIDENT, |run, _| incident_is_handled(run, 3)),
    ("many leases expire at once", many_leases_expire),
    UNREAD,
    (INCIDENT, |run, _| incident_is_handled(run, 4)),
    ("the store has many keys and watchers", store_is_large),
    ("a backup is taken during an alarm", backup_has_alarm),
    ("large responses are read late, with enough memory", responses_are_not_read),
];

/// The number of drills that have a turn above.
pub(super) const DRILLS: usize = 5;

/// Small requests are not affected while large responses wait for memory.
fn responses_are_not_read(run: &mut Run, choices: &mut Choices) {
    run.draft.cluster.set("nodes", 1);
    if choices.chance("rare/in-parts", 0.5) {
        run.draft.set_limit("whole_list_bytes", choices.log_int("rare/part", 64 << 10, 1 << 20));
    }
    run.draft.clients[0].set("mix", table! { put = 1, get = 1 });
    let values = choices.log_int("rare/values", 3, 30);
    let bytes = choices.log_int("rare/bytes", 800_000, 2_400_000) / values;
    let puts = (0..values).map(|number| sized_put(run.millis(START - 2.0), &format!("large/{number}"), bytes));
    run.draft.clients.push(table! { id = "large", ops = list(puts) });
    run.end_with(run.step(START, Verb::Misbehave).with("how", "unread"));
    run.expect_served_within(BRIEF_REQUEST);
}

/// The step has its own cluster and its own checks.
fn incident_is_handled(run: &mut Run, incident: usize) {
    run.draft.cluster.set("nodes", 1);
    run.draft.clients[0].set("rate", 4);
    run.end_with(run.step(START, Verb::Drill).with("incident", Incident::ALL[incident].0));
}

/// The leader steps down after one or two election timeouts. It then waits for at least three more before it campaigns, so that
/// the others can elect a leader even without pre-vote.
fn leader_loses_quorum(run: &mut Run, _: &mut Choices) {
    run.halve_load();
    run.period.1 = START + 3.7;
    run.draft.cluster.set("pre_vote", false);
    run.add(run.step(START - 0.5, Verb::Bind).with("L", Leader));
    run.add(run.step(START, Verb::Cut).with("id", "deaf").with("link", one_way(Others, bound("L"))));
    run.expect_at_end(
        "the leader steps down",
        format!("count(step_down(L)) in {} == 1", run.range(START, START + 2.2)),
    );
    run.draft.expects.push(strict("the former leader backs off").with("always", "role(L) != 'candidate' while deaf"));
}

/// The leader ends the downgrade once every member runs the older release.
fn cluster_is_downgraded(run: &mut Run, choices: &mut Choices) {
    let (from, to) = choices.pick("rare/releases", &[("3.7", "3.6"), ("3.6", "3.5")]);
    run.draft.cluster.set("release", from);
    run.draft.clients[0].set("mix", table! { put = 3, get = 1, lease = 0.2, watch = 0.2 });
    run.draft.clients[0].set("rate", 10);
    run.add(run.step(START, Verb::Downgrade).with("to", to));
    let roll = table! { after = "downgrade.enabled", do = Verb::Roll, to = to, wait = "healthy" };
    run.end_with(roll.with("order", choices.pick("rare/order", &["followers-then-leader", "leader-first", "random"])));
    let complete = format!("all(storage_version == '{to}') && cluster_version == '{to}' && !downgrade.enabled");
    let expect = strict("the downgrade completes").with("after", "quiesce").with("within", secs(10.0));
    run.draft.expects.push(expect.with("that", complete));
}

/// The leader has space, so it must ask its followers why nothing is committed, and then tell its clients.
fn follower_disks_are_full(run: &mut Run, _: &mut Choices) {
    // It asks after the request timeout, which is 5 s plus two election timeouts.
    run.period.1 = START + 6.0 + 6_000.0 / run.election_ms;
    run.draft.cluster.set("nodes", 3);
    run.draft.cluster.set("segment_bytes", 4_096);
    run.draft.clients[0].set("on", Leader);
    run.draft.clients[0].set("value_size", 500..1500);
    run.draft.clients[0].set("timeout", ms(500.0));
    run.add(run.step(START, Verb::Disk).with("node", Followers).with("error", "enospc"));
    run.expect_at_end("writes are rejected for lack of space", "any(errors(w) == 'no_space')".into());
    run.expect_leader_stays();
}

/// A new leader gives all leases the same deadline. It must revoke them at the configured rate, neither faster nor much slower.
fn many_leases_expire(run: &mut Run, choices: &mut Choices) {
    /// The number of leases that each scan may revoke. There are two scans per second.
    const PER_SCAN: u64 = 100;
    const TTL_SECONDS: u64 = 3;
    run.halve_load();
    let (leases, second) = (choices.range("rare/leases", 3 * PER_SCAN, 4 * PER_SCAN), 1_000.0 / run.election_ms);
    run.draft.cluster.set("nodes", 3);
    run.draft.set_limit("revoked_per_look", PER_SCAN);
    let granted = |number| run.millis(START + second * number as f64 / leases as f64);
    let grants = list((0..leases).map(|number| request(granted(number), format!("grant l{number} ttl={TTL_SECONDS}"))));
    run.draft.clients.push(table! { id = "holders", ops = grants });
    let transferred = START + 1.5 * second;
    run.add(run.step(transferred, Verb::Transfer));
    // The new leader adds one election timeout to each TTL.
    let due = transferred + 1.0 + TTL_SECONDS as f64 * second;
    run.period.1 = due + 4.5 * second;
    let early = format!("count(lease_expired) in {} <= {}", run.range(START, due + 0.95 * second), 2 * PER_SCAN);
    run.expect_at_end("revocations are spread", early);
    run.expect("all leases expire", "count(lease_expired)", &format!(">= {leases}"));
    run.expect_served_within(BRIEF_REQUEST);
}

/// The trees that index keys and watchers grow by several levels, are sent in a Raft snapshot, and shrink again. The sweep
/// after a compaction needs so many steps that it pauses.
fn store_is_large(run: &mut Run, choices: &mut Choices) {
    const KEYS_PER_TXN: u64 = 100;
    let txns = choices.range("rare/txns", 11, 20);
    let keys = txns * KEYS_PER_TXN;
    run.period.1 = START + 4.0;
    run.draft.cluster.set("nodes", 3);
    run.draft.cluster.set("snapshot_count", 20);
    run.draft.cluster.set("snapshot_catchup", 5);
    run.draft.set_limit("swept_versions", choices.log_int("rare/swept", 16, 64));
    run.choose_follower();
    run.add(run.step(START, Verb::Cut).with("link", two_way(bound("F"), Others)).with("for", run.time(1.5)));
    let mut span = |longest| {
        let first = choices.range("rare/first", 0, keys - longest);
        format!("m/{first:04}..m/{:04}", first + choices.range("rare/length", longest / 2, longest))
    };
    let mut ops = Vec::new();
    let mut add = |after, operation: String| ops.push(request(run.millis(START + after), operation));
    (0..60)
        .for_each(|number| add(-0.4, format!("watch {} for={}", span(20), run.time(2.0 + f64::from(number) / 20.0))));
    for txn in 0..txns {
        let puts = (0..KEYS_PER_TXN).map(|number| format!("put m/{:04}", number * txns + txn));
        add(txn as f64 / txns as f64, format!("txn {}", Vec::from_iter(puts).join(" ; ")));
    }
    add(1.2, "range ..".into());
    for after in [2.0, 2.6, 3.2] {
        add(after, format!("delete {}", span(keys * 3 / 4)));
        add(after + 0.2, "compact back=0".into());
        add(after + 0.4, format!("range {} descending limit=50", span(keys)));
    }
    run.draft.clients.push(table! { id = "many", on = Leader, ops = list(ops) });
    run.expect("the snapshot arrives", "count(snapshot(F))", ">= 1");
    run.expect_served_within(BRIEF_REQUEST);
}

/// An operator saves the store before clearing a NOSPACE alarm.
fn backup_has_alarm(run: &mut Run, _: &mut Choices) {
    run.period.1 = START + 2.0;
    run.draft.cluster.set("nodes", 3);
    run.draft.cluster.set("quota", 64 << 10);
    run.draft.clients[0].set("keys", 4);
    run.draft.clients[0].set("rate", 10);
    let puts = [0.0, 0.2, 0.4, 0.6].map(|after| sized_put(run.millis(START + after), "large", 20_000));
    run.draft.clients.push(table! { id = "large", ops = list(puts) });
    run.add(run.step(START + 1.0, Verb::Backup));
    run.add(run.step(START + 1.9, Verb::Disarm).with("compact", true));
    run.expect("the alarm is raised", "count(alarm)", ">= 1");
}

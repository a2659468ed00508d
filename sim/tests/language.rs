//! Tests the keywords of the scenario language. Each small scenario has expectations that hold only if the keyword
//! behaves as the reference describes.
#![allow(clippy::disallowed_methods, reason = "scenarios are files")]
#![cfg(madsim)]

#[path = "language/users.rs"]
mod users;

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use serde_json::Value;

const HEAD: &str = "scn = 1\nname = \"words\"\nabout = \"A story of a few words.\"\n";

/// Exit code and text of a run.
fn played(scenario: &str, options: &[&str]) -> (i32, String) {
    let file = tempfile::NamedTempFile::with_suffix(".toml").expect("a temporary file");
    std::fs::write(file.path(), format!("{HEAD}{scenario}")).expect("a file");
    let output = Command::new(env!("CARGO_BIN_EXE_sim"))
        .args(["run", file.path().to_str().expect("a plain path")])
        .args(options)
        .output()
        .expect("the simulator runs");
    let text = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    (output.status.code().expect("it ends by itself"), text)
}

/// Every claim holds, and each was put to the test.
fn holds(scenario: &str) {
    let (code, text) = played(scenario, &["--seeds", "0..3", "--strict"]);
    assert_eq!(code, 0, "{scenario}\n{text}");
}

#[test]
fn a_learner_may_refuse_the_calls_of_a_slow_reader() {
    holds(
        r#"
cluster = { nodes = 1, limits = { bytes_in_flight = 8388608 } }
run = { for = "4s" }
step = [
    { at = "50ms", do = "member", change = "add-learner", start = true, wait = "none" },
    { at = "1s", do = "misbehave", node = "n2", how = "unread" },
]
"#,
    );
}

/// Groups of clients with an `on` each, and a member that leaves the lead on the way.
#[test]
fn clients_talk_to_whom_they_are_meant_to() {
    let groups = ["F", "followers", "follower", "random(1)", "n1, n3", "leader"];
    let mut scenario = String::from(
        r#"
[run]
for = "8s"
[[step]]
at = "2s"
do = "bind"
F = "random(follower)"
"#,
    );
    for (place, on) in groups.iter().enumerate() {
        scenario +=
            &format!("[[client]]\nid = \"c{place}\"\nrate = 30\ncount = 1\non = \"{on}\"\nmix = {{ put = 1 }}\n");
    }
    let trace = tempfile::NamedTempFile::new().expect("a temporary file");
    let to = trace.path().to_str().expect("a plain path");
    let (code, text) = played(&scenario, &["--seed", "1", "--trace", to]);
    assert_eq!(code, 0, "{text}");
    let lines = std::fs::read_to_string(to).expect("the trace");
    let events: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    let number = |event: &Value, name: &str| event[name].as_u64().unwrap_or(0);
    let leader = events.iter().rev().find(|event| event["event"] == "standing" && event["role"] == "leader");
    let leader = number(leader.expect("somebody leads"), "node");
    let bound = events.iter().find(|event| event["aside"] == "bound").expect("the name is bound");
    let follower = bound["detail"]["node"].as_u64().or(bound["node"].as_u64()).expect("a member");
    let mut asked: BTreeMap<u64, BTreeSet<u64>> = BTreeMap::new();
    // By then there has been a leader for long.
    for call in events.iter().filter(|event| event["event"] == "call" && 2_500_000_000 < number(event, "at_ns")) {
        let group = call["detail"]["group"].as_u64().or(call["group"].as_u64()).expect("a group");
        asked.entry(group).or_default().insert(number(call, "node"));
    }
    let others: BTreeSet<u64> = (1..=3).filter(|member| *member != leader).collect();
    assert_eq!(asked[&0], [follower].into(), "a bound name");
    assert_eq!(asked[&1], others, "followers");
    assert_eq!(asked[&2], others.iter().copied().take(1).collect(), "the first follower");
    assert_eq!(asked[&3].len(), 1, "one that was drawn: {:?}", asked[&3]);
    assert_eq!(asked[&4], [1, 3].into(), "two that are named");
    assert_eq!(asked[&5], [leader].into(), "the leader");
}

#[test]
fn what_operators_do_ends_with_an_event() {
    holds(
        r#"
[cluster]
release = "3.6"
[run]
for = "60s"
[[client]]
id = "w"
rate = 20
[[step]]
id = "up"
at = "3s"
do = "roll"
to = "3.7"
[[step]]
id = "bye"
after = "up.done"
do = "member"
wait = "healthy"
change = "remove"
node = "follower"
[[step]]
at = "50s"
do = "quiesce"
[[expect]]
id = "the roll is done"
at_end = "count(up.done) == 1"
[[expect]]
id = "who was removed ends, and without an error"
at_end = "count(exit) == 1 && count(exit(code: 0)) == 1"
"#,
    );
}

#[test]
fn branches_and_cancelled_watches_are_events() {
    holds(
        r#"
[run]
for = "6s"
[[client]]
id = "lock"
ops = [
    "1500ms put lock",
    "2000ms txn if lock created = 0 ; put lock ; else ; get lock",
    "2200ms txn if other created = 0 ; put other ; else ; get other",
    "2300ms put a", "2400ms put a", "2500ms put a", "2600ms put a",
    "3000ms compact rev=5",
    "3500ms watch a rev=2",
]
[[expect]]
id = "one of each"
at_end = "count(txn(then)) == 1 && count(txn(else)) == 1"
[[expect]]
id = "its history is gone"
at_end = "count(watch_cancelled) == 1"
[[expect]]
id = "what took the other branch wrote nothing"
at_end = "writes(lock) == 6"
"#,
    );
}

/// Without its lease a lock would stay for ever: such a put is not sent.
#[test]
fn nothing_is_attached_to_a_lease_that_is_not_there() {
    holds(
        r#"
[run]
for = "5s"
[[client]]
id = "w"
ops = [
    "1500ms grant a ttl=60 id=7",
    "2500ms put lock lease=b",
    "2600ms txn if lock created = 0 ; put lock lease=b ; else ; get lock",
    "3000ms put free lease=a",
    "4000ms grant b ttl=60",
]
[[expect]]
id = "one write"
at_end = "writes(w) == 1 && acks(w) == 3"
"#,
    );
}

/// The old copy lacks votes and entries, so only what clients see is judged, and the member has to be replaced.
#[test]
fn a_disk_is_put_back_to_its_copy() {
    holds(
        r#"
opt_out = ["white_box"]
[run]
for = "20s"
[[client]]
id = "w"
rate = 20
timeout = "1s"
[[step]]
at = "2.9s"
do = "bind"
F = "random(follower)"
[[step]]
id = "saved"
at = "3s"
do = "disk"
node = "F"
copied = true
[[step]]
id = "back"
at = "6s"
do = "disk"
node = "F"
put_back = true
[[step]]
id = "replaced"
at = "8s"
do = "member"
change = "replace"
node = "F"
wait = "healthy"
[[step]]
at = "15s"
do = "quiesce"
[[expect]]
id = "it starts with the copy, and once more without it"
at_end = "count(boot on F) == 3"
"#,
    );
}

#[test]
fn a_member_that_was_announced_comes_when_all_faults_end() {
    holds(
        r#"
[run]
for = "25s"
[[client]]
id = "w"
rate = 40
count = 4
timeout = "1s"
[[step]]
id = "announced"
at = "8s"
do = "member"
change = "add"
start = false
[[step]]
id = "meanwhile"
at = "9s"
do = "mark"
name = "meanwhile"
for = "6s"
[[step]]
at = "16s"
do = "quiesce"
[[expect]]
id = "nobody comes before"
at_end = "count(boot on n4) in 0s..15s == 0 && count(boot on n4) == 1"
[[expect]]
id = "three of four are enough"
at_end = "max_unavail(w) < 500ms && writes(w) >= 50 during meanwhile"
"#,
    );
}

#[test]
fn a_fault_that_hits_nobody_is_named_and_fails_when_strict() {
    let scenario = r#"
[run]
for = "5s"
[[client]]
id = "w"
rate = 20
[[step]]
at = "4s"
do = "bind"
L = "leader"
[[step]]
id = "cable"
at = "2s"
do = "cut"
link = "L -> others"
for = "1s"
[[expect]]
id = "nobody notices"
within = "1s"
after = "cable"
that = "progress(w)"
"#;
    for (options, expected) in [(&["--seeds", "0..2"][..], 0), (&["--seeds", "0..2", "--strict"], 1)] {
        let (code, text) = played(scenario, options);
        assert_eq!(code, expected, "{text}");
        assert!(text.contains("NEVER TESTED step cable: in 2 of 2 runs it affected no member"), "{text}");
        assert!(text.contains("NEVER TESTED nobody notices"), "{text}");
        assert!(text.contains("ok, 1 expectation never tested, 1 step never tested"), "{text}");
    }
}

#[test]
fn a_run_that_broke_off_says_nothing_of_what_was_to_come() {
    let (code, text) = played(
        r#"
[run]
for = "20s"
[[client]]
id = "w"
rate = 20
[[step]]
at = "3s"
do = "restart"
node = "n1"
[[expect]]
id = "nobody restarts"
never = "restart"
[[expect]]
id = "later"
at_end = "writes(w) in 10s..20s >= 1"
"#,
        &["--seeds", "0..2"],
    );
    assert_eq!(code, 1, "{text}");
    assert!(text.contains("FAILS nobody restarts") && !text.contains("FAILS later"), "{text}");
}

#[test]
fn fsyncs_and_sent_snapshots_are_counted_within_their_window() {
    holds(
        r#"
[cluster]
snapshot_count = 50
snapshot_catchup = 10
[run]
for = "16s"
[[client]]
id = "w"
rate = 100
count = 4
timeout = "500ms"
mix = { put = 1 }
[[step]]
at = "2.9s"
do = "bind"
F = "random(follower)"
[[step]]
at = "3s"
do = "cut"
link = "F -/- others"
for = "6s"
[[expect]]
id = "the snapshot is sent after the partition"
at_end = "snapshots_sent in 0s..500ms == 0 && snapshots_sent in 9s..16s >= 1"
[[expect]]
id = "a partitioned member has little to sync"
at_end = "fsyncs(F) in 5s..8s < fsyncs(F) in 13s..16s"
"#,
    );
}

#[test]
fn a_new_learner_has_its_own_role_and_its_first_boot_is_no_restart() {
    holds(
        r#"
[run]
for = "25s"
[[client]]
id = "w"
rate = 20
[[step]]
at = "3s"
do = "restart"
node = "n1"
down = "200ms"
[[step]]
at = "14s"
do = "member"
change = "add-learner"
wait = "healthy"
[[expect]]
id = "one restart"
at_end = "restarts == 1 && restarts in 2s..13s == 1 && restarts in 13s..25s == 0"
[[expect]]
id = "one learner"
at_end = "role(n4) == 'learner' && role(n1) != 'learner'"
"#,
    );
}

/// The member that serves the watches is partitioned from 3 s to 9 s, and the only key that changes does so at 7 s.
#[test]
fn a_watch_stalls_only_while_an_event_is_due_to_it() {
    holds(
        r#"
[run]
for = "16s"
[[client]]
id = "w"
ops = ["1800ms n2 put quiet", "7s n2 put busy"]
[[client]]
id = "quiet"
ops = ["2500ms n1 watch quiet for=13s", "2500ms n1 watch busy rev=100 for=13s"]
[[client]]
id = "busy"
ops = ["2500ms n1 watch busy for=13s"]
[[client]]
id = "nearby"
ops = ["2500ms n2 watch busy for=13s"]
[[step]]
at = "3s"
do = "cut"
link = "n1 <-> others"
for = "6s"
[[expect]]
id = "stalls"
at_end = "watch_stall(quiet) == 0s && watch_stall(busy) > 1900ms && watch_stall(busy) < 4s"
[[expect]]
id = "a connected member delivers at once"
at_end = "watch_stall(nearby) * 10 < watch_stall(busy)"
"#,
    );
}

/// The stream breaks at 3 s, and its member is down until 6.5 s.
#[test]
fn a_watch_stalls_while_it_is_being_resumed() {
    holds(
        r#"
[run]
for = "12s"
[[client]]
id = "w"
ops = ["5500ms n2 put k"]
[[client]]
id = "watcher"
on = "n1"
ops = ["2500ms n1 watch k for=9s"]
[[step]]
at = "3s"
do = "restart"
node = "n1"
down = "3500ms"
[[expect]]
id = "it waits from the put until the member is back"
at_end = "watch_stall(watcher) > 900ms && watch_stall(watcher) < 3s"
"#,
    );
}

/// The links are too thin for the writes, which is an outage without a fault.
#[test]
fn a_migration_excuses_an_outage_only_while_the_members_run_different_programs() {
    let to_etcd = "{ at = '3s', do = 'move', node = 'n3', to = 'etcd' }";
    let back = "{ at = '8s', do = 'move', node = 'n3', to = 'evenkeel' }";
    for (steps, is_reported) in [(&[][..], true), (&[to_etcd, back], true), (&[to_etcd], false)] {
        let scenario = format!(
            "run = {{ for = '40s' }}
            cluster = {{ nodes = 3, net = {{ bandwidth = 30000 }} }}
            client = [{{ id = 'w', start = '7s', mix = {{ put = 1 }}, rate = 2, value_size = 100000, timeout = '1s' }}]
            step = [{}]",
            steps.join(", ")
        );
        let (_, text) = played(&scenario, &["--seed", "0"]);
        let failure = text.split_once("\n  availability at ").and_then(|(_, rest)| rest.split_once('s'));
        let seconds = failure.map(|(seconds, _)| seconds.parse::<f64>().expect("a time"));
        assert!(text.contains("verdict"), "{text}");
        assert_eq!(seconds.is_some_and(|seconds| seconds < 40.0), is_reported, "{scenario}\n{text}");
    }
}

#[test]
fn a_check_is_disabled_by_the_name_that_its_failure_prints() {
    let scenario = "[run]\nfor = '4s'\n[[client]]\nid = 'w'\n";
    let options = ["--seed", "0", "--mutant", "ack-before-fsync"];
    let (code, text) = played(scenario, &options);
    assert!(code == 1 && text.contains("\n  ledger at "), "{text}");
    assert_eq!(played(&format!("opt_out = ['ledger']\n{scenario}"), &options).0, 0);
    for name in evenkeel_check::suite::NAMES {
        let (code, text) = played(&format!("opt_out = ['{name}']\n{scenario}"), &["--seed", "0"]);
        assert_eq!(code, 0, "{name}: {text}");
    }
    for (file, mutant, check) in [
        ("watch-survives-leader-change", "watch-from-now", "watch"),
        ("users-among-faults", "auth-not-at-apply", "access"),
    ] {
        let path = format!("{}/../scenarios/{file}.toml", env!("CARGO_MANIFEST_DIR"));
        let source = std::fs::read_to_string(path).expect("a scenario");
        let sections = &source[source.find("\n[").expect("it has sections")..];
        let fails = |head: &str| {
            let (_, text) = played(&format!("{head}{sections}"), &["--seeds", "2", "--mutant", mutant]);
            assert!(text.contains("verdict"), "{text}");
            text.contains(&format!("\n  {check} at "))
        };
        assert!(fails("") && !fails(&format!("opt_out = ['{check}']")), "{check}");
    }
}

#[test]
fn a_member_that_only_another_cell_adds_is_untested() {
    let scenario = r#"
[matrix]
grows = [true, false]
[run]
for = "3s"
[[step]]
only = "grows"
at = "2s"
do = "member"
change = "add"
[[expect]]
id = "n4 does not lead"
never = "leader == 'n4' || role(n4) == 'leader'"
"#;
    let (code, text) = played(scenario, &["--seed", "0", "--cell", "grows=false", "--strict"]);
    assert!(code == 1 && text.contains("NEVER TESTED n4 does not lead") && text.contains("n4 never started"), "{text}");
}

#[test]
fn a_run_waits_for_its_drill() {
    let drill = r#"{ id = "d", at = "1s", do = "drill", incident = "unread-responses" }"#;
    let cluster = "cluster = { nodes = 1 }\nclient = [{ id = \"w\", rate = 2 }]";
    holds(&format!("{cluster}\nstep = [{drill}, {{ after = \"d\", do = \"quiesce\" }}]"));
    for (more, fails) in [("", true), ("run = { for = \"2s\" }", true), ("opt_out = [\"recovery\"]", false)] {
        let scenario = format!("{cluster}\nstep = [{drill}]\n{more}");
        let (code, text) = played(&scenario, &["--seed", "0", "--mutant", "response-not-pinned"]);
        assert_eq!((code, text.contains("in the drill")), (i32::from(fails), fails), "{more}\n{text}");
    }
}

#[test]
fn a_drill_detects_the_mutants_of_its_subject() {
    for (incident, mutant, told) in [
        ("contended-lock", "lock-skips-recheck", "a request for a held lock must wait"),
        ("contended-lock", "repeated-lock-rewrites-key", "the version of the holder's key"),
        ("namespaced-proxy", "proxy-clients-share-quota", "no memory for another client"),
        ("dead-connection", "client-keeps-black-hole", "a stream on a dead connection"),
        ("rolled-back-follower", "lost-entries-ignored", "is sent them again"),
        ("last-copy", "votes-after-loss", "leader_changes_seen_total"),
        ("idle-watches", "no-periodic-progress", "a progress notification"),
        ("canceled-downgrade", "downgrade-unchecked", "a downgrade to 3.5"),
        ("expired-tokens", "token-outlives-password", "a token for the old password"),
    ] {
        let scenario =
            format!("cluster = {{ nodes = 1 }}\nstep = [{{ at = '1s', do = 'drill', incident = '{incident}' }}]");
        holds(&scenario);
        let (code, text) = played(&scenario, &["--seed", "0", "--mutant", mutant]);
        assert!(code == 1 && text.contains(told), "{mutant}\n{text}");
    }
}

#[test]
fn an_event_that_no_client_can_cause_is_untested() {
    for (event, why) in
        [("denied", "a `user`"), ("session_lost", "`lock` or `election`"), ("watch_cancelled", "`watch`")]
    {
        let scenario =
            format!("run.for = '2s'\nclient = [{{ id = 'w' }}]\nexpect = [{{ id = 'it', never = '{event}' }}]");
        let (code, text) = played(&scenario, &["--seeds", "3", "--strict"]);
        assert!(code == 1 && text.contains(&format!("cannot occur, because no client group has {why}")), "{text}");
    }
}

#[test]
fn a_store_without_writes_can_be_watched() {
    holds(r#"client = [{ id = "w", mix = { watch = 1, get = 1 } }]"#);
}

#[test]
fn a_workload_begins_at_its_start_or_when_the_faults_end() {
    let scenario = |start: &str, begins: u32| {
        format!(
            r#"
run = {{ for = "20s" }}
client = [{{ id = "w", start = "{start}" }}]
step = [{{ at = "6s", do = "quiesce" }}]
expect = [{{ id = "it", at_end = "acks(w) in 0s..{begins}s == 0 && acks(w) in {begins}s..{}s >= 5" }}]
"#,
            begins + 1
        )
    };
    holds(&scenario("3s", 3));
    let (code, text) = played(&scenario("60s", 6), &["--seeds", "2"]);
    assert!(code == 0 && text.contains("NEVER TESTED client w") && text.contains("all faults had ended"), "{text}");
}

#[test]
fn a_fault_of_clients_that_ends_before_their_start_is_untested() {
    for fault in ["do = 'pause_clients', client = 'w'", "do = 'cut_clients', node = 'all'"] {
        for (length, is_untested) in [("1s", true), ("3s", false)] {
            let scenario = format!(
                "run.for = '8s'\nclient = [{{ id = 'w', start = '4s' }}]\nstep = [{{ at = '2s', {fault}, for = '{length}' }}]"
            );
            let (_, text) = played(&scenario, &["--seeds", "2"]);
            assert_eq!(text.contains("it ended before the `start` of its clients"), is_untested, "{fault}: {text}");
        }
    }
}

#[test]
fn a_run_or_a_period_that_ends_before_the_start_of_its_clients_is_untested() {
    let cut = "client = [{ id = 'w', start = '5s' }]\n\
               step = [{ id = 'cable', at = '2s', do = 'cut', link = 'all <-> all', for = '2s' }]";
    let (code, text) = played(&format!("run.for = '4500ms'\n{cut}"), &["--seeds", "2", "--strict"]);
    assert!(code == 1 && text.contains("the workload ended before its `start`"), "{text}");
    for claim in ["writes(w) == 0 during cable", "writes(w) <= 3 during cable", "acks(w) in 1s..3s == 0"] {
        let scenario = format!("run.for = '8s'\n{cut}\nexpect = [{{ id = 'it', at_end = '{claim}' }}]");
        let (code, text) = played(&scenario, &["--seeds", "2", "--strict"]);
        assert!(code == 1 && text.contains("the period ends before the `start` of these clients"), "{claim}: {text}");
    }
    holds(&format!(
        "run.for = '8s'\n{cut}\nexpect = [{{ id = 'it', at_end = 'acks(w) in 1s..3s < acks(w) in 5s..8s' }}]"
    ));
}

#[test]
fn clients_slow_down_only_while_nothing_is_awaited() {
    holds(
        r#"
run = { for = "20s" }
client = [{ id = "w", rate = 20, recovered_rate = 1 }, { id = "stops", recovered_rate = 1e-30 }]
step = [{ at = "3s", do = "quiesce" }]
expect = [
    { id = "awaited", after = "quiesce", within = "9s", that = "acks(w) >= 100" },
    { id = "slow", at_end = "acks(w) in 10s..20s >= 6 && acks(w) in 10s..20s <= 14" },
]
"#,
    );
}

#[test]
fn a_short_fault_does_not_end_a_longer_one_of_the_same_kind() {
    for (long, short, claim) in [
        ("do = 'pause', node = 'all'", "do = 'pause', node = 'all'", "acks(w) in 5s..7s == 0"),
        ("do = 'pause_clients', client = 'w'", "do = 'pause_clients', client = 'w'", "acks(w) in 5s..7s == 0"),
        (
            "do = 'disk', node = 'all', fsync = '200ms'",
            "do = 'disk', node = 'all', read = '1ms'",
            "latency(w, max) in 6s..8s > 200ms",
        ),
        // Members whose clocks stand still do not notice that they have lost their leader.
        (
            "do = 'clock', node = 'all', drift = -0.999 }, { at = '4500ms', for = '3s', do = 'cut', link = 'leader <-> others'",
            "do = 'clock', node = 'all', drift = 0.01",
            "count(elected) in 4s..8s == 0",
        ),
    ] {
        holds(&format!(
            "run.for = '11s'\nclient = [{{ id = 'w' }}]\n\
             step = [{{ at = '2s', for = '6s', {long} }}, {{ at = '3s', for = '1s', {short} }}]\n\
             expect = [{{ id = 'it', at_end = '{claim}' }}, {{ id = 'ends', at_end = 'acks(w) in 9s..11s > 0' }}]"
        ));
    }
}

#[test]
fn a_pause_that_a_restart_has_ended_does_not_extend_a_later_one() {
    holds(
        r#"
client = [{ id = "w" }]
step = [
    { at = "2s", do = "pause", node = "all", for = "8s" },
    { at = "3s", do = "restart", node = "all", kind = "kill", down = "100ms" },
    { at = "6s", do = "pause", node = "all", for = "100ms" },
]
expect = [{ id = "it", at_end = "acks(w) in 7s..9s > 0" }]
"#,
    );
}

#[test]
fn a_skipped_restore_and_claims_that_cannot_fail_are_untested() {
    for (keys, why) in [
        ("step = [{ at = '3s', do = 'restore', age = '3s' }, { at = '4s', do = 'quiesce' }]", "it was skipped"),
        ("expect = [{ id = 'it', at_end = 'writes(r) <= 3' }]", "no write in their mix"),
        ("expect = [{ id = 'it', never = 'rolled_back' }]", "no step restored the cluster"),
    ] {
        let scenario = format!("client = [{{ id = 'w' }}, {{ id = 'r', mix = {{ get = 1 }} }}]\n{keys}");
        let (code, text) = played(&scenario, &["--seeds", "2", "--strict"]);
        assert!(code == 1 && text.contains(why), "{keys}: {text}");
    }
}

#[test]
fn the_revision_does_not_fall_in_a_restore_that_bumps_it() {
    holds(
        "client = [{ id = 'w' }]\nstep = [{ at = '3s', do = 'restore', age = '1s', bump_revision = 1000 }]\n\
         expect = [{ id = 'it', always = 'monotone(revision(n1))' }]",
    );
}

#[test]
fn an_empty_list_of_errors_is_tested_only_if_a_request_succeeded() {
    for (window, expected) in [("2s..4s", 0), ("5s..6s", 1)] {
        let scenario = format!(
            "run.for = '7s'\nclient = [{{ id = 'w', ops = ['3s put a'] }}]\n\
             expect = [{{ id = 'it', at_end = \"(errors(w) in {window}) subset ['timeout']\" }}]"
        );
        let (code, text) = played(&scenario, &["--seed", "0", "--strict"]);
        assert!(code == expected && text.contains("FAILED: --strict") == (code == 1), "{window}: {text}");
    }
}

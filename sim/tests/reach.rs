//! Tests that generated scenarios use the whole API, and that no feature or check all but disappears from them.
#![cfg(madsim)]
#![allow(clippy::disallowed_methods, reason = "starts a process")]

use std::process::Command;
use std::sync::OnceLock;

use evenkeel_check::rejections::ErrorKind;
use evenkeel_types::error::RequestError;
use serde_json::Value;

/// The fewest of the 200 runs that must have each of [`FEATURES`].
const FEATURE_RUNS_MIN: usize = 2;
const FEATURES: &str = "a fault of 10 s, a fault of 60 s, a hung disk, a link that stays slow, a small quota, backup, \
    balanced clients, continuous backup, corruption, gateway, hung connections, lasting faults, locks, loss of a minority, \
    lossy network, membership changes, misbehaving clients, moves to etcd, offline recovery, only small messages, \
    operator mistakes, peer proxies, peer transport, proxy, restore, slow readers, upgrades, users";

/// The fewest observations that the rules must judge in those runs. The usual numbers are at least five times as high.
const JUDGED_MIN: [(u64, &str); 5] = [
    (
        2_000,
        "access, access: current permissions, availability: recovery, headers, lease, ledger, linearizable, \
         locks, raft, read-quorum, rejections: accepted write, responses, state-hash, watch",
    ),
    (
        200,
        "access: rejected token, access: token expiry, lease: early expiry, lease: late expiry, lease: requested, locks: writes, \
         rejections: cause of an error, rejections: no outage",
    ),
    (40, "hash-kv, liveness: balanced client, liveness: member, resources: disk matches memory, watch: final delivery"),
    (12, "liveness: lasting faults"),
    (2, "backup: agent catches up, backup: archive, backup: no losses, backup: restored state"),
];

struct Search {
    output: String,
    runs: Vec<Value>,
}

/// Returns the results of one search, which all tests share.
fn search() -> &'static Search {
    static SEARCH: OnceLock<Search> = OnceLock::new();
    SEARCH.get_or_init(|| {
        let folder = tempfile::tempdir().expect("a folder");
        let mut fuzz = Command::new(env!("CARGO_BIN_EXE_sim"));
        fuzz.args(["fuzz", "--seeds", "200", "--shrink-seconds", "0", "--out"]).arg(folder.path());
        let ended = fuzz.output().expect("the simulator runs");
        let output = String::from_utf8_lossy(&ended.stdout).into_owned();
        assert!(ended.status.success() && output.contains("RPCs and request fields"), "{output}");
        let results = std::fs::read_to_string(folder.path().join("results.ndjson")).expect("the results");
        Search { output, runs: results.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect() }
    })
}

#[test]
fn the_default_profile_sends_every_rpc_and_sets_every_request_field() {
    let unreached = search().output.lines().filter_map(|line| line.trim().strip_prefix("not reached: "));
    let unused: Vec<&str> = unreached.filter(|name| name.starts_with("rpc ") || name.starts_with("field ")).collect();
    assert!(unused.is_empty(), "extend the generator in sim/tools/src/generate, or the workload, to use {unused:?}");
}

#[test]
fn no_feature_all_but_disappears() {
    for feature in FEATURES.split(", ") {
        let counter = Value::from(format!("feature {feature}"));
        let seen = search().runs.iter().filter_map(|run| run["seen"].as_array());
        let runs = seen.filter(|seen| seen.contains(&counter)).count();
        assert!(FEATURE_RUNS_MIN <= runs, "only {runs} runs have {feature}:\n{}", search().output);
    }
}

#[test]
fn no_check_all_but_disappears() {
    for (least, rules) in JUDGED_MIN {
        for rule in rules.split(", ") {
            let judged: u64 = search().runs.iter().filter_map(|run| run["rules"][rule].as_u64()).sum();
            assert!(least <= judged, "`{rule}` has judged only {judged} observations:\n{}", search().output);
        }
    }
}

/// The checker cannot depend on the server's table of errors, so a new text could hide an error from it.
#[test]
fn the_check_of_errors_recognizes_the_errors_of_the_server() {
    use RequestError::*;
    let judged = [
        (ErrorKind::NoSpace, &[NoSpace][..]),
        (ErrorKind::TooManyRequests, &[TooManyRequests]),
        (ErrorKind::TooManyLeases, &[TooManyLeases]),
        (ErrorKind::TooManyWatchStreams, &[TooManyWatchStreams]),
        (ErrorKind::NoMemory, &[ExceedsMemoryBudget, NoMemoryForResponse]),
        (ErrorKind::NoLeader, &[NoLeader]),
        (ErrorKind::Stopped, &[Stopped]),
        (ErrorKind::Learner, &[NotSupportedForLearner]),
        (ErrorKind::Corrupt, &[Corrupt, MemberDamaged]),
        (ErrorKind::LeaseNotFound, &[LeaseNotFound]),
        (ErrorKind::Unhealthy, &[Unhealthy]),
        (ErrorKind::LeaderChanged, &[LeaderChanged]),
        (ErrorKind::ConnectionFailed, &[TimeoutConnectionLost]),
        (ErrorKind::Timeout, &[Timeout, TimeoutLeaderFail, TimeoutLeaderTransfer, TimeoutWaitAppliedIndex]),
    ];
    for error in RequestError::ALL {
        let expected = judged.iter().find(|(_, errors)| errors.contains(error)).map(|(kind, _)| *kind);
        assert_eq!(ErrorKind::of(error.text()), expected, "{error}");
    }
}

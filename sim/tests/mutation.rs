//! Mutation tests for scenarios: each scenario listed here must fail for some seed when a mutant is enabled, or when
//! the mechanism that it tests is turned off.
//!
//! This file does not check that the same seeds pass with the unchanged scenario.
#![allow(clippy::disallowed_methods, reason = "scenarios are files")]
#![cfg(madsim)]

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::atomic::{AtomicUsize, Ordering};

/// A scenario, a change to it, and the first seed that detects the change.
struct MutationCase {
    scenario: &'static str,
    /// A mutant to enable, or text replacements in the scenario file.
    change: Change,
    /// The seed to try first. A code change may require another seed, and an expectation over many runs requires many.
    /// The test then searches further seeds and prints the ones that detected the change.
    first: u64,
}

/// The maximum number of seeds to search.
const SEEDS_MAX: u64 = 150;
/// The number of seeds in each batch.
const SEEDS_STEP: u64 = 10;

enum Change {
    Mutant(&'static str),
    Replace(&'static [(&'static str, &'static str)]),
}

use Change::{Mutant, Replace};

const CASES: &[MutationCase] = &[
    MutationCase { scenario: "damage-is-repaired", change: Replace(&[("corrupt_check = \"1s\"", "")]), first: 0 },
    MutationCase { scenario: "users-among-faults", change: Mutant("auth-not-at-apply"), first: 0 },
    MutationCase { scenario: "users-among-faults", change: Mutant("watch-outlives-right"), first: 0 },
    MutationCase { scenario: "backup-among-faults", change: Mutant("backup-passed-by-compaction"), first: 0 },
    MutationCase { scenario: "backup-among-faults", change: Mutant("backup-without-deletions"), first: 0 },
    MutationCase {
        scenario: "isolated-member-returns",
        change: Replace(&[
            ("[cluster]\n", "[cluster]\npre_vote = false\n"),
            ("pre_vote = [true, false]", "said = [true]"),
            ("only = \"pre_vote\"", "only = \"said\""),
            ("only = \"!pre_vote\"", "only = \"!said\""),
        ]),
        first: 0,
    },
    MutationCase {
        scenario: "asymmetric-cuts",
        change: Replace(&[("[cluster]\n", "[cluster]\ncheck_quorum = false\n")]),
        first: 0,
    },
    MutationCase {
        scenario: "asym-cut-prevote",
        change: Replace(&[
            ("election_ticks = 10\n", "election_ticks = 10\npre_vote = false\n"),
            ("pre_vote     = [true, false]", "said         = [true, false]"),
            ("\"pre_vote && check_quorum", "\"said && check_quorum"),
            ("\"!pre_vote && check_quorum", "\"!said && check_quorum"),
            ("\"pre_vote && !check_quorum", "\"said && !check_quorum"),
            ("across = \"pre_vote\"", "across = \"said\""),
        ]),
        first: 0,
    },
    MutationCase {
        scenario: "restart-tick-advance",
        change: Replace(&[
            ("check_quorum = true\n", "check_quorum = true\ntick_advance = false\n"),
            ("tick_advance = [true, false]", "said = [true, false]"),
            ("'slow-link' && tick_advance", "'slow-link' && said"),
            ("'slow-link' && !tick_advance", "'slow-link' && !said"),
            ("across = \"tick_advance\"", "across = \"said\""),
        ]),
        first: 0,
    },
    MutationCase {
        scenario: "tick-advance-by-size",
        change: Replace(&[
            ("election_ticks = 10\n", "election_ticks = 10\ntick_advance = false\n"),
            ("tick_advance = [true, false]", "said = [true, false]"),
            ("\"tick_advance && nodes", "\"said && nodes"),
            ("2 && !tick_advance", "2 && !said"),
            ("across = \"tick_advance\"\nwhere = \"nodes != 2\"", "across = \"said\"\nwhere = \"nodes != 2\""),
            ("across = \"tick_advance\"\nwhere = \"nodes == 2\"", "across = \"said\"\nwhere = \"nodes == 2\""),
        ]),
        first: 0,
    },
    MutationCase { scenario: "corrupt-tail-on-single-member", change: Mutant("tail-corruption-as-torn"), first: 0 },
    MutationCase { scenario: "corrupt-tail-on-bare-majority", change: Mutant("votes-after-loss"), first: 0 },
    MutationCase { scenario: "follower-disk-rolled-back", change: Mutant("lost-entries-ignored"), first: 0 },
    MutationCase { scenario: "full-disk-misses-auth-enable", change: Mutant("stale-auth-serves"), first: 0 },
    MutationCase { scenario: "power-loss-at-points", change: Mutant("ack-before-fsync"), first: 0 },
    MutationCase { scenario: "leader-loses-unsynced-tail", change: Mutant("ack-before-fsync"), first: 0 },
    MutationCase { scenario: "power-loss-of-all", change: Mutant("ack-before-fsync"), first: 0 },
    MutationCase { scenario: "slow-disk-on-leader", change: Mutant("sync-in-driver"), first: 0 },
    MutationCase { scenario: "lagging-member-snapshot", change: Mutant("no-snapshots"), first: 0 },
    MutationCase { scenario: "snapshot-over-flapping-link", change: Mutant("snapshot-restart"), first: 0 },
    MutationCase { scenario: "snapshot-outlives-its-leader", change: Mutant("snapshot-no-takeover"), first: 0 },
    MutationCase { scenario: "snapshot-under-compaction", change: Mutant("snapshot-no-hold"), first: 0 },
    MutationCase { scenario: "snapshot-under-compaction", change: Mutant("snapshot-no-retention"), first: 0 },
    MutationCase { scenario: "half-snapshots-are-stored-once", change: Mutant("snapshot-stored-anew"), first: 0 },
    MutationCase { scenario: "half-dead-segments", change: Mutant("no-collection"), first: 0 },
    MutationCase { scenario: "half-dead-segments", change: Mutant("collect-without-checkpoint"), first: 37 },
    MutationCase { scenario: "reads-write-nothing", change: Mutant("read-through-log"), first: 0 },
    MutationCase { scenario: "watch-survives-leader-change", change: Mutant("watch-from-now"), first: 0 },
    MutationCase { scenario: "quiet-watches-are-told", change: Mutant("no-periodic-progress"), first: 0 },
    MutationCase { scenario: "lease-over-leader-change", change: Mutant("lease-no-grace"), first: 0 },
    MutationCase { scenario: "clock-drift-and-jumps", change: Mutant("lease-by-wall-clock"), first: 0 },
    MutationCase {
        scenario: "lease-time-survives-leaders",
        change: Replace(&[("lease_checkpoint = \"1s\"", "lease_checkpoint = \"0s\"")]),
        first: 0,
    },
    MutationCase { scenario: "lease-storm", change: Mutant("lease-no-grace"), first: 0 },
    MutationCase { scenario: "old-leader-wakes", change: Mutant("old-leader-revokes"), first: 0 },
    MutationCase { scenario: "revocation-waits-for-transfer", change: Mutant("parked-forgets-term"), first: 22 },
    MutationCase { scenario: "keep-alive-against-expiry", change: Mutant("renew-after-revoke"), first: 0 },
    MutationCase { scenario: "watchers-behind-a-snapshot", change: Mutant("watch-time-travel"), first: 0 },
    MutationCase { scenario: "watchers-behind-a-snapshot", change: Mutant("future-watch"), first: 0 },
    MutationCase { scenario: "stale-leader-reads", change: Mutant("read-without-confirm"), first: 0 },
    MutationCase { scenario: "clean-restart-hands-over", change: Mutant("no-handover"), first: 0 },
    MutationCase { scenario: "rolling-restart", change: Mutant("no-handover"), first: 0 },
    MutationCase { scenario: "killed-leader-loses-no-request", change: Mutant("retry-in-doubt"), first: 0 },
    MutationCase { scenario: "everything-at-once", change: Mutant("readindex-no-term-commit"), first: 2 },
    MutationCase { scenario: "everything-at-once", change: Mutant("trunc-on-stale-append"), first: 0 },
    MutationCase { scenario: "everything-at-once", change: Mutant("async-append-aba"), first: 3 },
    MutationCase { scenario: "everything-at-once", change: Mutant("prevote-term-echo"), first: 0 },
    MutationCase { scenario: "power-loss-after-failed-sync", change: Mutant("snap-wal-order"), first: 0 },
    MutationCase { scenario: "handovers-among-faults", change: Mutant("fsync-retry"), first: 1 },
    MutationCase { scenario: "leaders-come-and-go", change: Mutant("commit-old-term"), first: 0 },
    MutationCase { scenario: "everything-at-once", change: Mutant("commit-old-term"), first: 6 },
    MutationCase { scenario: "old-rounds-confirm-nothing", change: Mutant("readindex-reuse"), first: 0 },
    MutationCase { scenario: "changes-at-elections", change: Mutant("confchange-unapplied"), first: 0 },
    MutationCase { scenario: "learner-does-not-vote", change: Mutant("learner-counts"), first: 0 },
    MutationCase { scenario: "promoted-too-early", change: Mutant("promote-unready"), first: 0 },
    MutationCase { scenario: "joint-change-interrupted", change: Mutant("leave-not-reproposed"), first: 0 },
    MutationCase { scenario: "replaced-under-load", change: Mutant("no-snapshots"), first: 0 },
    MutationCase { scenario: "downgrade-cancelled", change: Mutant("downgrade-unchecked"), first: 0 },
    MutationCase { scenario: "everything-at-once", change: Mutant("vote-not-durable"), first: 0 },
    MutationCase { scenario: "everything-at-once", change: Mutant("ack-before-fsync"), first: 0 },
    MutationCase { scenario: "everything-at-once", change: Mutant("read-without-confirm"), first: 0 },
    MutationCase { scenario: "lease-storm", change: Mutant("leases-all-at-once"), first: 0 },
    MutationCase { scenario: "killed-leader-is-suspected", change: Mutant("no-suspicion"), first: 0 },
    MutationCase {
        scenario: "resets-and-slow-networks",
        change: Replace(&[("[cluster]\n", "[cluster]\npre_vote = false\n")]),
        first: 2,
    },
    MutationCase {
        scenario: "resets-and-slow-networks",
        change: Replace(&[("[cluster]\n", "[cluster]\ncheck_quorum = false\n")]),
        first: 59,
    },
    MutationCase { scenario: "steady-load", change: Mutant("ack-before-fsync"), first: 0 },
    MutationCase { scenario: "failing-disk", change: Mutant("ack-before-fsync"), first: 0 },
    MutationCase { scenario: "power-loss-in-migration", change: Mutant("gate-by-release"), first: 0 },
    MutationCase { scenario: "rolling-upgrade-downgrade-crash", change: Mutant("snapshot-at-own-level"), first: 1 },
    MutationCase { scenario: "everything-and-membership", change: Mutant("vote-not-durable"), first: 0 },
    MutationCase { scenario: "everything-else", change: Mutant("ack-before-fsync"), first: 0 },
    MutationCase { scenario: "transfer-during-partition", change: Mutant("transfer-for-ever"), first: 0 },
    MutationCase { scenario: "wiped-disk-under-old-id", change: Mutant("wiped-disk-accepted"), first: 0 },
    MutationCase { scenario: "addition-is-dropped", change: Mutant("stays-after-dropped-add"), first: 1 },
    MutationCase { scenario: "disk-lost-before-the-name", change: Mutant("start-not-recorded"), first: 0 },
    MutationCase { scenario: "learner-is-replaced", change: Mutant("replaced-learner-votes"), first: 0 },
    MutationCase { scenario: "added-while-a-voter-is-down", change: Mutant("add-needs-all-voters"), first: 0 },
    MutationCase { scenario: "added-while-a-voter-is-down", change: Mutant("election-resets-contact"), first: 0 },
    MutationCase { scenario: "changes-during-joint", change: Mutant("joint-one-half"), first: 0 },
    MutationCase { scenario: "snapshot-crosses-versions", change: Mutant("snapshot-at-own-level"), first: 0 },
    MutationCase { scenario: "snapshot-crosses-versions", change: Mutant("gate-by-release"), first: 0 },
    MutationCase { scenario: "snapshot-crosses-versions", change: Mutant("version-without-all"), first: 1 },
    MutationCase { scenario: "downgrade-refused", change: Mutant("downgrade-unchecked"), first: 0 },
    MutationCase { scenario: "store-is-full", change: Replace(&[("quota = \"200KiB\"", "quota = \"0B\"")]), first: 0 },
    MutationCase {
        scenario: "leader-out-of-space",
        change: Replace(&[
            ("node = \"leader\"\nerror = \"enospc\"", "node = \"leader\"\nerror = \"eio\""),
            ("node = \"random(follower)\"\nerror = \"enospc\"", "node = \"random(follower)\"\nerror = \"eio\""),
        ]),
        first: 0,
    },
    MutationCase {
        scenario: "majority-out-of-space",
        change: Replace(&[
            ("node = \"random(2)\"\nerror = \"enospc\"", "node = \"random(2)\"\nerror = \"eio\""),
            ("node = \"all\"\nerror = \"enospc\"", "node = \"all\"\nerror = \"eio\""),
        ]),
        first: 0,
    },
    MutationCase {
        scenario: "full-disk-still-votes",
        change: Replace(&[("error = \"enospc\"", "fsync = \"1ms\"")]),
        first: 0,
    },
    MutationCase { scenario: "space-runs-out-among-faults", change: Mutant("fsync-retry"), first: 1 },
    MutationCase {
        scenario: "outages/half-dead-switch",
        change: Replace(&[("[cluster]\n", "[cluster]\npre_vote = false\ncheck_quorum = false\n")]),
        first: 0,
    },
    MutationCase { scenario: "outages/forty-three-seconds", change: Mutant("read-without-confirm"), first: 0 },
    MutationCase { scenario: "outages/wrong-disk-removed", change: Mutant("wiped-disk-accepted"), first: 0 },
    MutationCase { scenario: "outages/power-blip", change: Mutant("ack-before-fsync"), first: 0 },
    MutationCase { scenario: "outages/index-ahead-of-the-data", change: Mutant("ci-ahead"), first: 5 },
    MutationCase { scenario: "outages/leap-second", change: Mutant("lease-by-wall-clock"), first: 0 },
    MutationCase { scenario: "outages/everything-rebooted", change: Mutant("rev-decrease"), first: 1 },
    MutationCase { scenario: "outages/network-gone-everywhere", change: Mutant("lease-no-grace"), first: 0 },
    MutationCase { scenario: "outages/stalled-members", change: Mutant("no-suspicion"), first: 4 },
    MutationCase { scenario: "outages/coordinator-overrun", change: Mutant("leases-all-at-once"), first: 0 },
    MutationCase {
        scenario: "outages/poison-packets",
        change: Replace(&[("[cluster]\n", "[cluster]\nlimits = { following_patience = 600000 }\n")]),
        first: 0,
    },
    MutationCase {
        scenario: "outages/disk-jitter",
        change: Replace(&[("lease_ttl = \"3s\"", "lease_ttl = \"3s\"\nlease_renew_at = 1.1")]),
        first: 0,
    },
];

fn scenarios() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios")
}

fn sim(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_sim")).args(arguments).output().expect("the simulator runs")
}

/// What comes of `run` with this scenario.
fn played(scenario: &str, options: &[&str]) -> Output {
    let file = tempfile::NamedTempFile::with_suffix(".toml").expect("a temporary file");
    std::fs::write(file.path(), scenario).expect("a file");
    sim(&[&["run", file.path().to_str().expect("a plain path")], options].concat())
}

#[test]
fn every_scenario_fails_when_its_mechanism_is_off() {
    let next = AtomicUsize::new(0);
    // Most cases need only one run, so several cases execute in parallel.
    let look = || {
        while let Some(case) = CASES.get(next.fetch_add(1, Ordering::Relaxed)) {
            let seeds = detecting_seeds(case);
            println!("{} noticed in seeds {seeds:?}, expected in {}", case.scenario, case.first);
        }
    };
    std::thread::scope(|threads| {
        let all = std::thread::available_parallelism().map_or(1, usize::from);
        (0..all).for_each(|_| _ = threads.spawn(look));
    });
}

/// Returns a range of seeds that detects the change.
fn detecting_seeds(case: &MutationCase) -> Range<u64> {
    let source = std::fs::read_to_string(scenarios().join(format!("{}.toml", case.scenario))).expect("a scenario");
    let plant = match case.change {
        Mutant(name) => vec![("[cluster]\n", format!("[cluster]\nmutants = [\"{name}\"]\n"))],
        Replace(edits) => edits.iter().map(|(from, to)| (*from, (*to).to_owned())).collect(),
    };
    let mut changed = source;
    for (from, to) in plant {
        assert_eq!(changed.matches(from).count(), 1, "{}: {from:?} stands there once", case.scenario);
        changed = changed.replace(from, &to);
    }
    let steps = (0..SEEDS_MAX).step_by(SEEDS_STEP as usize).map(|from| from..from + SEEDS_STEP);
    let found = std::iter::once(case.first..case.first + 1).chain(steps).find(|seeds| {
        let output = played(&changed, &["--seeds", &format!("{}..{}", seeds.start, seeds.end)]);
        let code = output.status.code();
        let text = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
        assert!(code == Some(0) || code == Some(1), "{}: exit {code:?}\n{text}", case.scenario);
        code == Some(1) && text.contains("FAILED")
    });
    found.unwrap_or_else(|| panic!("{} did not notice in {SEEDS_MAX} seeds", case.scenario))
}

/// The sender of a snapshot whose segments are gone says so in its own log alone; the file only tells that none arrived.
#[test]
fn a_doubt_without_a_reason_is_the_failure() {
    let source = std::fs::read_to_string(scenarios().join("snapshot-under-compaction.toml")).expect("a scenario");
    let planted = source.replacen("[cluster]\n", "[cluster]\nmutants = [\"snapshot-no-hold\"]\n", 1);
    let output = played(&planted, &["--seeds", "0..12"]);
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("trust at ") && text.contains("its disk never failed"), "{text}");
}

/// A run that ended too soon to show what its file claims is no pass, and says what was left open.
#[test]
fn what_was_not_shown_does_not_pass() {
    const SHORT: &str = r#"
scn = 1
name = "short"
about = "It ends after six seconds."
[run]
for = "6s"
[[client]]
id = "w"
mix = { put = 1 }
rate = 20
[[step]]
at = "5s"
do = "restart"
node = "n1"
"#;
    let never = "after = \"restart\"\nthat = \"term(n1) >= 90\"\n";
    let within = |time: &str| format!("[[expect]]\nid = \"late\"\nwithin = \"{time}\"\n{never}");
    for (rest, told) in [
        (
            "[[step]]\nwhen = \"term(n1) >= 90\"\ndo = \"quiesce\"\n".to_owned(),
            "the run ended before step quiesce1 started",
        ),
        (within("1m"), "late: the run ended too soon after restart (at 5.000s) for: term(n1) >= 90"),
        // Within what follows the load: nobody asks for anything any more.
        (within("1050ms"), "1050ms after restart (at 5.000s) this is still not so: term(n1) >= 90"),
    ] {
        let output = played(&format!("{SHORT}{rest}"), &["--seeds", "0..3"]);
        let text = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.code(), Some(1), "{text}");
        let undecided = text.lines().filter(|line| line.starts_with("  undecided at 6.") && line.ends_with(told));
        assert_eq!(undecided.count(), 3, "{told}: {text}");
    }
}

/// A fault that is over leaves the cluster as its file has it, and not without any trouble.
#[test]
fn a_clock_goes_on_as_it_went_before_a_fault() {
    const DRIFTING: &str = r#"
scn = 1
name = "drifting"
about = "A clock that is fast is slow for a second."
[cluster]
clock = { drift = 0.01 }
[run]
for = "4s"
[[step]]
at = "2s"
do = "clock"
node = "n1"
drift = -0.01
for = "1s"
"#;
    let trace = tempfile::NamedTempFile::new().expect("a temporary file");
    let to = trace.path().to_str().expect("a plain path");
    let output = played(DRIFTING, &["--seed", "0", "--trace", to]);
    assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stdout));
    let events = std::fs::read_to_string(to).expect("the trace");
    let drifts: Vec<&str> = events.lines().filter(|line| line.contains("\"aside\":\"clock\"")).collect();
    assert!(matches!(drifts[..], [slow, fast] if slow.contains("-0.01") && fast.contains(":0.01")), "{drifts:?}");
}

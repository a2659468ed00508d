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
struct Tooth {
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
    Plant(&'static str),
    Replace(&'static [(&'static str, &'static str)]),
}

use Change::{Plant, Replace};

const TEETH: &[Tooth] = &[
    Tooth { scenario: "damage-is-repaired", change: Replace(&[("corrupt_check = \"1s\"", "")]), first: 0 },
    Tooth { scenario: "users-among-faults", change: Plant("auth-not-at-apply"), first: 0 },
    Tooth { scenario: "users-among-faults", change: Plant("watch-outlives-right"), first: 0 },
    Tooth { scenario: "backup-among-faults", change: Plant("backup-passed-by-compaction"), first: 0 },
    Tooth { scenario: "backup-among-faults", change: Plant("backup-without-deletions"), first: 0 },
    Tooth {
        scenario: "isolated-member-returns",
        change: Replace(&[
            ("[cluster]\n", "[cluster]\npre_vote = false\n"),
            ("pre_vote = [true, false]", "said = [true]"),
            ("only = \"pre_vote\"", "only = \"said\""),
            ("only = \"!pre_vote\"", "only = \"!said\""),
        ]),
        first: 0,
    },
    Tooth {
        scenario: "asymmetric-cuts",
        change: Replace(&[("[cluster]\n", "[cluster]\ncheck_quorum = false\n")]),
        first: 0,
    },
    Tooth {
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
    Tooth {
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
    Tooth {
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
    Tooth { scenario: "corrupt-tail-on-single-member", change: Plant("tail-corruption-as-torn"), first: 0 },
    Tooth { scenario: "corrupt-tail-on-bare-majority", change: Plant("votes-after-loss"), first: 0 },
    Tooth { scenario: "follower-disk-rolled-back", change: Plant("lost-entries-ignored"), first: 0 },
    Tooth { scenario: "full-disk-misses-auth-enable", change: Plant("stale-auth-serves"), first: 0 },
    Tooth { scenario: "power-loss-at-points", change: Plant("ack-before-fsync"), first: 0 },
    Tooth { scenario: "leader-loses-unsynced-tail", change: Plant("ack-before-fsync"), first: 0 },
    Tooth { scenario: "power-loss-of-all", change: Plant("ack-before-fsync"), first: 0 },
    Tooth { scenario: "slow-disk-on-leader", change: Plant("sync-in-driver"), first: 0 },
    Tooth { scenario: "lagging-member-snapshot", change: Plant("no-snapshots"), first: 0 },
    Tooth { scenario: "snapshot-over-flapping-link", change: Plant("snapshot-restart"), first: 0 },
    Tooth { scenario: "snapshot-outlives-its-leader", change: Plant("snapshot-no-takeover"), first: 0 },
    Tooth { scenario: "snapshot-under-compaction", change: Plant("snapshot-no-hold"), first: 0 },
    Tooth { scenario: "snapshot-under-compaction", change: Plant("snapshot-no-retention"), first: 0 },
    Tooth { scenario: "half-snapshots-are-stored-once", change: Plant("snapshot-stored-anew"), first: 0 },
    Tooth { scenario: "half-dead-segments", change: Plant("no-collection"), first: 0 },
    Tooth { scenario: "half-dead-segments", change: Plant("collect-without-checkpoint"), first: 37 },
    Tooth { scenario: "reads-write-nothing", change: Plant("read-through-log"), first: 0 },
    Tooth { scenario: "watch-survives-leader-change", change: Plant("watch-from-now"), first: 0 },
    Tooth { scenario: "quiet-watches-are-told", change: Plant("no-periodic-progress"), first: 0 },
    Tooth { scenario: "lease-over-leader-change", change: Plant("lease-no-grace"), first: 0 },
    Tooth { scenario: "clock-drift-and-jumps", change: Plant("lease-by-wall-clock"), first: 0 },
    Tooth {
        scenario: "lease-time-survives-leaders",
        change: Replace(&[("lease_checkpoint = \"1s\"", "lease_checkpoint = \"0s\"")]),
        first: 0,
    },
    Tooth { scenario: "lease-storm", change: Plant("lease-no-grace"), first: 0 },
    Tooth { scenario: "old-leader-wakes", change: Plant("old-leader-revokes"), first: 0 },
    Tooth { scenario: "revocation-waits-for-transfer", change: Plant("parked-forgets-term"), first: 22 },
    Tooth { scenario: "keep-alive-against-expiry", change: Plant("renew-after-revoke"), first: 0 },
    Tooth { scenario: "watchers-behind-a-snapshot", change: Plant("watch-time-travel"), first: 0 },
    Tooth { scenario: "watchers-behind-a-snapshot", change: Plant("future-watch"), first: 0 },
    Tooth { scenario: "stale-leader-reads", change: Plant("read-without-confirm"), first: 0 },
    Tooth { scenario: "clean-restart-hands-over", change: Plant("no-handover"), first: 0 },
    Tooth { scenario: "rolling-restart", change: Plant("no-handover"), first: 0 },
    Tooth { scenario: "killed-leader-loses-no-request", change: Plant("retry-in-doubt"), first: 0 },
    Tooth { scenario: "everything-at-once", change: Plant("readindex-no-term-commit"), first: 2 },
    Tooth { scenario: "everything-at-once", change: Plant("trunc-on-stale-append"), first: 0 },
    Tooth { scenario: "everything-at-once", change: Plant("async-append-aba"), first: 3 },
    Tooth { scenario: "everything-at-once", change: Plant("prevote-term-echo"), first: 0 },
    Tooth { scenario: "power-loss-after-failed-sync", change: Plant("snap-wal-order"), first: 0 },
    Tooth { scenario: "handovers-among-faults", change: Plant("fsync-retry"), first: 1 },
    Tooth { scenario: "leaders-come-and-go", change: Plant("commit-old-term"), first: 0 },
    Tooth { scenario: "everything-at-once", change: Plant("commit-old-term"), first: 6 },
    Tooth { scenario: "old-rounds-confirm-nothing", change: Plant("readindex-reuse"), first: 0 },
    Tooth { scenario: "changes-at-elections", change: Plant("confchange-unapplied"), first: 0 },
    Tooth { scenario: "learner-does-not-vote", change: Plant("learner-counts"), first: 0 },
    Tooth { scenario: "promoted-too-early", change: Plant("promote-unready"), first: 0 },
    Tooth { scenario: "joint-change-interrupted", change: Plant("leave-not-reproposed"), first: 0 },
    Tooth { scenario: "replaced-under-load", change: Plant("no-snapshots"), first: 0 },
    Tooth { scenario: "downgrade-cancelled", change: Plant("downgrade-unchecked"), first: 0 },
    Tooth { scenario: "everything-at-once", change: Plant("vote-not-durable"), first: 0 },
    Tooth { scenario: "everything-at-once", change: Plant("ack-before-fsync"), first: 0 },
    Tooth { scenario: "everything-at-once", change: Plant("read-without-confirm"), first: 0 },
    Tooth { scenario: "lease-storm", change: Plant("leases-all-at-once"), first: 0 },
    Tooth { scenario: "killed-leader-is-suspected", change: Plant("no-suspicion"), first: 0 },
    Tooth {
        scenario: "resets-and-slow-networks",
        change: Replace(&[("[cluster]\n", "[cluster]\npre_vote = false\n")]),
        first: 2,
    },
    Tooth {
        scenario: "resets-and-slow-networks",
        change: Replace(&[("[cluster]\n", "[cluster]\ncheck_quorum = false\n")]),
        first: 59,
    },
    Tooth { scenario: "steady-load", change: Plant("ack-before-fsync"), first: 0 },
    Tooth { scenario: "failing-disk", change: Plant("ack-before-fsync"), first: 0 },
    Tooth { scenario: "power-loss-in-migration", change: Plant("gate-by-release"), first: 0 },
    Tooth { scenario: "rolling-upgrade-downgrade-crash", change: Plant("snapshot-at-own-level"), first: 1 },
    Tooth { scenario: "everything-and-membership", change: Plant("vote-not-durable"), first: 0 },
    Tooth { scenario: "everything-else", change: Plant("ack-before-fsync"), first: 0 },
    Tooth { scenario: "transfer-during-partition", change: Plant("transfer-for-ever"), first: 0 },
    Tooth { scenario: "wiped-disk-under-old-id", change: Plant("wiped-disk-accepted"), first: 0 },
    Tooth { scenario: "addition-is-dropped", change: Plant("stays-after-dropped-add"), first: 1 },
    Tooth { scenario: "disk-lost-before-the-name", change: Plant("start-not-recorded"), first: 0 },
    Tooth { scenario: "learner-is-replaced", change: Plant("replaced-learner-votes"), first: 0 },
    Tooth { scenario: "added-while-a-voter-is-down", change: Plant("add-needs-all-voters"), first: 0 },
    Tooth { scenario: "added-while-a-voter-is-down", change: Plant("election-resets-contact"), first: 0 },
    Tooth { scenario: "changes-during-joint", change: Plant("joint-one-half"), first: 0 },
    Tooth { scenario: "snapshot-crosses-versions", change: Plant("snapshot-at-own-level"), first: 0 },
    Tooth { scenario: "snapshot-crosses-versions", change: Plant("gate-by-release"), first: 0 },
    Tooth { scenario: "snapshot-crosses-versions", change: Plant("version-without-all"), first: 1 },
    Tooth { scenario: "downgrade-refused", change: Plant("downgrade-unchecked"), first: 0 },
    Tooth { scenario: "store-is-full", change: Replace(&[("quota = \"200KiB\"", "quota = \"0B\"")]), first: 0 },
    Tooth {
        scenario: "leader-out-of-space",
        change: Replace(&[
            ("node = \"leader\"\nerror = \"enospc\"", "node = \"leader\"\nerror = \"eio\""),
            ("node = \"random(follower)\"\nerror = \"enospc\"", "node = \"random(follower)\"\nerror = \"eio\""),
        ]),
        first: 0,
    },
    Tooth {
        scenario: "majority-out-of-space",
        change: Replace(&[
            ("node = \"random(2)\"\nerror = \"enospc\"", "node = \"random(2)\"\nerror = \"eio\""),
            ("node = \"all\"\nerror = \"enospc\"", "node = \"all\"\nerror = \"eio\""),
        ]),
        first: 0,
    },
    Tooth {
        scenario: "full-disk-still-votes",
        change: Replace(&[("error = \"enospc\"", "fsync = \"1ms\"")]),
        first: 0,
    },
    Tooth { scenario: "space-runs-out-among-faults", change: Plant("fsync-retry"), first: 1 },
    Tooth {
        scenario: "outages/half-dead-switch",
        change: Replace(&[("[cluster]\n", "[cluster]\npre_vote = false\ncheck_quorum = false\n")]),
        first: 0,
    },
    Tooth { scenario: "outages/forty-three-seconds", change: Plant("read-without-confirm"), first: 0 },
    Tooth { scenario: "outages/wrong-disk-removed", change: Plant("wiped-disk-accepted"), first: 0 },
    Tooth { scenario: "outages/power-blip", change: Plant("ack-before-fsync"), first: 0 },
    Tooth { scenario: "outages/index-ahead-of-the-data", change: Plant("ci-ahead"), first: 5 },
    Tooth { scenario: "outages/leap-second", change: Plant("lease-by-wall-clock"), first: 0 },
    Tooth { scenario: "outages/everything-rebooted", change: Plant("rev-decrease"), first: 1 },
    Tooth { scenario: "outages/network-gone-everywhere", change: Plant("lease-no-grace"), first: 0 },
    Tooth { scenario: "outages/stalled-members", change: Plant("no-suspicion"), first: 4 },
    Tooth { scenario: "outages/coordinator-overrun", change: Plant("leases-all-at-once"), first: 0 },
    Tooth {
        scenario: "outages/poison-packets",
        change: Replace(&[("[cluster]\n", "[cluster]\nlimits = { following_patience = 600000 }\n")]),
        first: 0,
    },
    Tooth {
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
        while let Some(tooth) = TEETH.get(next.fetch_add(1, Ordering::Relaxed)) {
            let seeds = bites(tooth);
            println!("{} noticed in seeds {seeds:?}, expected in {}", tooth.scenario, tooth.first);
        }
    };
    std::thread::scope(|threads| {
        let all = std::thread::available_parallelism().map_or(1, usize::from);
        (0..all).for_each(|_| _ = threads.spawn(look));
    });
}

/// Returns a range of seeds that detects the change.
fn bites(tooth: &Tooth) -> Range<u64> {
    let source = std::fs::read_to_string(scenarios().join(format!("{}.toml", tooth.scenario))).expect("a scenario");
    let plant = match tooth.change {
        Plant(name) => vec![("[cluster]\n", format!("[cluster]\nmutants = [\"{name}\"]\n"))],
        Replace(edits) => edits.iter().map(|(from, to)| (*from, (*to).to_owned())).collect(),
    };
    let mut changed = source;
    for (from, to) in plant {
        assert_eq!(changed.matches(from).count(), 1, "{}: {from:?} stands there once", tooth.scenario);
        changed = changed.replace(from, &to);
    }
    let steps = (0..SEEDS_MAX).step_by(SEEDS_STEP as usize).map(|from| from..from + SEEDS_STEP);
    let found = std::iter::once(tooth.first..tooth.first + 1).chain(steps).find(|seeds| {
        let output = played(&changed, &["--seeds", &format!("{}..{}", seeds.start, seeds.end)]);
        let code = output.status.code();
        let text = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
        assert!(code == Some(0) || code == Some(1), "{}: exit {code:?}\n{text}", tooth.scenario);
        code == Some(1) && text.contains("FAILED")
    });
    found.unwrap_or_else(|| panic!("{} did not notice in {SEEDS_MAX} seeds", tooth.scenario))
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

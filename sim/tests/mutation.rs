//! Mutation tests for scenarios: when a mutant is enabled, or the mechanism that a scenario tests is turned off, the
//! expected check must fail, and the same runs of the unchanged scenario must pass.
#![allow(clippy::disallowed_methods, reason = "scenarios are files")]
#![cfg(madsim)]

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use evenkeel_sim::catalog::mutants::{CATALOG, ScenarioTest};
use evenkeel_sim::os::rotation::is_due;
use serde_json::Value;

/// A scenario, a change to it, and the check that detects the change.
struct MutationCase {
    scenario: &'static str,
    /// A mutant to enable, or text replacements in the scenario file.
    change: Change,
    /// The checker or expectation that must fail, or `panic`.
    check: &'static str,
    /// The seeds to try first. A code change may require others. The test then searches further seeds and prints the
    /// ones that detected the change. Only an expectation over many runs needs more than one seed.
    seeds: Range<u64>,
    /// Further seeds that must pass without the change.
    controls: Option<Range<u64>>,
    /// The matrix cells to run, in the syntax of `--cell`. `None` runs all of them.
    cell: Option<&'static str>,
}

const fn case(scenario: &'static str, change: Change, check: &'static str) -> MutationCase {
    MutationCase { scenario, change, check, seeds: 0..1, controls: None, cell: None }
}

impl MutationCase {
    const fn seeds(self, seeds: Range<u64>) -> MutationCase {
        MutationCase { seeds, ..self }
    }

    const fn controls(self, seeds: Range<u64>) -> MutationCase {
        MutationCase { controls: Some(seeds), ..self }
    }

    const fn cell(self, cell: &'static str) -> MutationCase {
        MutationCase { cell: Some(cell), ..self }
    }
}

/// The maximum number of seeds to search.
const SEEDS_MAX: u64 = 150;

enum Change {
    Mutant(&'static str),
    Replace(&'static [(&'static str, &'static str)]),
}

use Change::{Mutant, Replace};

/// The cases that change a setting. Those that enable a mutant are in `server/mutants/src/table.rs`.
const CASES: &[MutationCase] = &[
    case("damage-is-repaired", Replace(&[("corrupt_check = \"1s\"", "")]), "availability"),
    case(
        "isolated-member-returns",
        Replace(&[
            ("[cluster]\n", "[cluster]\npre_vote = false\n"),
            ("pre_vote = [true, false]", "said = [true]"),
            ("only = \"pre_vote\"", "only = \"said\""),
            ("only = \"!pre_vote\"", "only = \"!said\""),
        ]),
        "pre-vote keeps the leader",
    ),
    case(
        "asymmetric-cuts",
        Replace(&[("[cluster]\n", "[cluster]\ncheck_quorum = false\n")]),
        "check-quorum removes a deaf leader",
    )
    .cell("dir=deaf-leader"),
    case(
        "asym-cut-prevote",
        Replace(&[
            ("election_ticks = 10\n", "election_ticks = 10\npre_vote = false\n"),
            ("pre_vote     = [true, false]", "said         = [true, false]"),
            ("\"pre_vote && check_quorum", "\"said && check_quorum"),
            ("\"!pre_vote && check_quorum", "\"!said && check_quorum"),
            ("\"pre_vote && !check_quorum", "\"said && !check_quorum"),
            ("across = \"pre_vote\"", "across = \"said\""),
        ]),
        "pre-vote keeps the leader",
    )
    .cell("check_quorum=true,dir=deaf-follower"),
    case(
        "restart-tick-advance",
        Replace(&[
            ("check_quorum = true\n", "check_quorum = true\ntick_advance = false\n"),
            ("tick_advance = [true, false]", "said = [true, false]"),
            ("'slow-link' && tick_advance", "'slow-link' && said"),
            ("'slow-link' && !tick_advance", "'slow-link' && !said"),
            ("across = \"tick_advance\"", "across = \"said\""),
        ]),
        "advance + no pre-vote disrupts",
    )
    .seeds(0..10)
    .cell("pre_vote=false,case=slow-link"),
    case(
        "tick-advance-by-size",
        Replace(&[
            ("election_ticks = 10\n", "election_ticks = 10\ntick_advance = false\n"),
            ("tick_advance = [true, false]", "said = [true, false]"),
            ("\"tick_advance && nodes", "\"said && nodes"),
            ("2 && !tick_advance", "2 && !said"),
            ("across = \"tick_advance\"\nwhere = \"nodes != 2\"", "across = \"said\"\nwhere = \"nodes != 2\""),
            ("across = \"tick_advance\"\nwhere = \"nodes == 2\"", "across = \"said\"\nwhere = \"nodes == 2\""),
        ]),
        "a shortened time-out deposes the leader",
    )
    .seeds(0..10)
    .cell("nodes=3"),
    case(
        "healthy-cluster-is-quiet",
        Replace(&[("at = \"14s\"", "at = \"9s\""), ("at = \"15s\"", "at = \"10s\"")]),
        "a healthy cluster is quiet",
    ),
    case(
        "lease-time-survives-leaders",
        Replace(&[("lease_checkpoint = \"1s\"", "lease_checkpoint = \"0s\"")]),
        "forgotten leases end although leaders change",
    ),
    case("snapshot-over-thin-link", Replace(&[("\"256KiB\"", "\"100KiB\"")]), "the snapshot arrives"),
    case(
        "clients-behind-a-partition",
        Replace(&[("location = \"n1\"\nbalanced", "balanced")]),
        "the minority site cannot write",
    ),
    case(
        "resets-and-slow-networks",
        Replace(&[("[cluster]\n", "[cluster]\npre_vote = false\n")]),
        "nobody else is elected",
    )
    .seeds(2..3)
    .cell("seems=mended"),
    case(
        "resets-and-slow-networks",
        Replace(&[("[cluster]\n", "[cluster]\ncheck_quorum = false\n")]),
        "nobody else is elected",
    )
    .seeds(7..8)
    .controls(30..40)
    .cell("seems=gone"),
    case("store-is-full", Replace(&[("quota = \"200KiB\"", "quota = \"0B\"")]), "undecided"),
    case(
        "leader-out-of-space",
        Replace(&[
            ("node = \"leader\"\nerror = \"enospc\"", "node = \"leader\"\nerror = \"eio\""),
            ("node = \"random(follower)\"\nerror = \"enospc\"", "node = \"random(follower)\"\nerror = \"eio\""),
        ]),
        "a full disk ends nobody",
    )
    .cell("full=leader"),
    case(
        "majority-out-of-space",
        Replace(&[
            ("node = \"random(2)\"\nerror = \"enospc\"", "node = \"random(2)\"\nerror = \"eio\""),
            ("node = \"all\"\nerror = \"enospc\"", "node = \"all\"\nerror = \"eio\""),
        ]),
        "a full disk ends nobody",
    )
    .cell("full=two"),
    case("full-disk-still-votes", Replace(&[("error = \"enospc\"", "fsync = \"1ms\"")]), "one member with room is not"),
    case(
        "outages/half-dead-switch",
        Replace(&[("[cluster]\n", "[cluster]\npre_vote = false\ncheck_quorum = false\nindirect_paths = false\n")]),
        "the leader stays",
    ),
    case(
        "one-way-cuts-of-five",
        Replace(&[("[cluster]\n", "[cluster]\nindirect_paths = false\n")]),
        "n1 serves its clients",
    ),
    case(
        "outages/stalled-members",
        // The probes of the restarted leader would also show that it no longer leads.
        Replace(&[("[cluster]\n", "[cluster]\nswitches = [\"no-fast-failover\"]\nindirect_paths = false\n")]),
        "there is a leader soon",
    )
    .seeds(4..5),
    case(
        "outages/poison-packets",
        Replace(&[("[cluster]\n", "[cluster]\nlimits = { following_patience = 600000 }\n")]),
        "writing goes on",
    ),
    case(
        "outages/disk-jitter",
        Replace(&[("lease_ttl = \"3s\"", "lease_ttl = \"3s\"\nlease_renew_at = 1.1")]),
        "no lease is lost",
    ),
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

/// Returns a case for each scenario in the table of mutants that is due. A mutant that `sim mutants --gate` does not
/// test always keeps its first case.
fn mutant_cases() -> Vec<MutationCase> {
    let mut cases = Vec::new();
    for (row, info) in (0..).zip(CATALOG) {
        for (number, test) in (0..).zip(info.scenarios) {
            if is_due(row + number) || number == 0 && info.gate.is_none() {
                let ScenarioTest { scenario, check, seed, controls, cell, .. } = test.clone();
                let change = Mutant(info.name);
                let seeds = seed..seed + 1;
                cases.push(MutationCase { scenario, change, check, seeds, controls, cell });
            }
        }
    }
    cases
}

#[test]
fn every_scenario_fails_when_its_mechanism_is_off() {
    let mutant_cases = mutant_cases();
    let due = (0..).zip(CASES).filter_map(|(number, case)| is_due(number).then_some(case));
    let cases: Vec<&MutationCase> = due.chain(&mutant_cases).collect();
    let next = AtomicUsize::new(0);
    let controls = Mutex::new(BTreeSet::new());
    // Most cases need only one run, so several cases execute in parallel.
    let work = || {
        while let Some(case) = cases.get(next.fetch_add(1, Ordering::Relaxed)) {
            let path = scenarios().join(format!("{}.toml", case.scenario));
            let source = std::fs::read_to_string(path).expect("a scenario");
            let seeds = detecting_seeds(case, &source);
            println!("{} detected the change in seeds {seeds:?}, expected in {:?}", case.scenario, case.seeds);
            // Cases with the same runs share one control.
            for seeds in std::iter::once(seeds).chain(case.controls.clone()) {
                if controls.lock().unwrap().insert((case.scenario, case.cell, seeds.start, seeds.end)) {
                    let failed = failed_checks(case, &source, &seeds);
                    assert!(
                        failed.is_empty(),
                        "{} fails without the change in seeds {seeds:?}: {failed:?}",
                        case.scenario
                    );
                }
            }
        }
    };
    std::thread::scope(|threads| {
        let all = std::thread::available_parallelism().map_or(1, usize::from);
        (0..all).for_each(|_| _ = threads.spawn(work));
    });
}

/// Returns a range of seeds in which the expected check detects the change.
fn detecting_seeds(case: &MutationCase, source: &str) -> Range<u64> {
    let edits = match case.change {
        Mutant(name) => vec![("[cluster]\n", format!("[cluster]\nmutants = [\"{name}\"]\n"))],
        Replace(edits) => edits.iter().map(|(from, to)| (*from, (*to).to_owned())).collect(),
    };
    let mut changed = source.to_owned();
    for (from, to) in edits {
        assert_eq!(changed.matches(from).count(), 1, "{}: {from:?} must occur once", case.scenario);
        changed = changed.replace(from, &to);
    }
    let step = case.seeds.end - case.seeds.start;
    let batches = (0..SEEDS_MAX).step_by(step as usize).map(|from| from..from + step);
    let mut failed = BTreeSet::new();
    for seeds in std::iter::once(case.seeds.clone()).chain(batches) {
        failed.extend(failed_checks(case, &changed, &seeds));
        if failed.contains(case.check) {
            return seeds;
        }
    }
    panic!("{}: {:?} did not fail in {SEEDS_MAX} seeds; the failed checks are {failed:?}", case.scenario, case.check)
}

/// Runs a scenario in the case's cells, and returns the checkers and expectations that failed.
fn failed_checks(case: &MutationCase, scenario: &str, seeds: &Range<u64>) -> BTreeSet<String> {
    let seeds = format!("{}..{}", seeds.start, seeds.end);
    let mut options = vec!["--format", "json", "--seeds", &seeds];
    options.extend(case.cell.into_iter().flat_map(|cell| ["--cell", cell]));
    let output = played(scenario, &options);
    let mut failed = BTreeSet::new();
    for line in String::from_utf8_lossy(&output.stdout).lines() {
        let record: Value = serde_json::from_str(line).expect("a line of JSON");
        let verdict = &record["verdict"];
        if let Some(kind) = verdict["kind"].as_str().filter(|kind| *kind != "pass") {
            failed.insert(verdict["what"].as_str().unwrap_or(kind).to_owned());
        }
        // An expectation over many runs fails only in the summary.
        for expect in record["scenarios"][0]["expects"].as_array().into_iter().flatten() {
            if expect["holds"] == false {
                failed.insert(expect["expect"].as_str().expect("the name of an expectation").to_owned());
            }
        }
    }
    let code = output.status.code();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(code, Some(i32::from(!failed.is_empty())), "{}: {failed:?}\n{errors}", case.scenario);
    failed
}

#[test]
fn a_scenario_can_use_the_old_name_of_a_mutant() {
    let source = std::fs::read_to_string(scenarios().join("users-among-faults.toml")).expect("a scenario");
    let hash = |name: &str| {
        let changed = source.replacen("[cluster]\n", &format!("[cluster]\nmutants = [\"{name}\"]\n"), 1);
        let output = played(&changed, &["--seed", "0", "--format", "json"]);
        assert_eq!(output.status.code(), Some(1), "{}", String::from_utf8_lossy(&output.stderr));
        let text = String::from_utf8_lossy(&output.stdout);
        let run: Value = serde_json::from_str(text.lines().next().expect("a run")).expect("a line of JSON");
        run["hash"].as_str().expect("the hash of the run").to_owned()
    };
    assert_eq!(hash("watch-outlives-right"), hash("watch-outlives-permission"));
}

/// The sender of a snapshot whose segments are gone says so in its own log alone; the file only tells that none arrived.
#[test]
fn a_doubt_without_a_reason_is_the_failure() {
    let source = std::fs::read_to_string(scenarios().join("snapshot-under-compaction.toml")).expect("a scenario");
    let changed = source.replacen("[cluster]\n", "[cluster]\nmutants = [\"snapshot-no-hold\"]\n", 1);
    let output = played(&changed, &["--seeds", "0..12"]);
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

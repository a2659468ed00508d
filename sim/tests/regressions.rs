//! Tests repro files: saved regressions have their expected outcome, and a new failure shrinks to a small repro file.

#![allow(clippy::disallowed_methods, reason = "real files and real processes, outside every run")]
#![cfg(madsim)]

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use evenkeel_scenario::Scenario;
use evenkeel_sim::catalog::mutants::{CATALOG, Origin};
use evenkeel_sim::runner::repro_file::{Repro, Today};

fn scenarios() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios")
}

fn sim(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_sim")).args(arguments).output().expect("the simulator runs")
}

fn told(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

/// As generated scenarios have it where members may join: longer than the default expectation of the same name.
const EXPECT_CONVERGENCE: &str =
    "\n[[expect]]\nid = \"converged\"\nafter = \"quiesce\"\nwithin = \"20s\"\nthat = \"converged\"\n";

/// everything-at-once with this line more in its `[cluster]`.
fn changed(folder: &Path, line: &str) -> String {
    let text = std::fs::read_to_string(scenarios().join("everything-at-once.toml")).expect("the scenario");
    let scenario = folder.join("changed.toml");
    let text = text.replacen("[cluster]\n", &format!("[cluster]\n{line}\n"), 1) + EXPECT_CONVERGENCE;
    std::fs::write(&scenario, text).expect("a file");
    scenario.to_str().expect("a plain path").to_owned()
}

/// Returns the shrunk repro file of a mutant that everything-at-once detects.
fn shrunk(folder: &Path, bug: &str) -> PathBuf {
    let from = changed(folder, &format!("mutants = [\"{bug}\"]"));
    let repro = folder.join("repro.toml");
    let to = repro.to_str().expect("a plain path");
    // Shrinking normally takes a few seconds. The limit must not cut it short on a busy machine.
    let output = sim(&["shrink", &from, "--seed", "1", "--out", to, "--seconds", "600"]);
    assert_eq!(output.status.code(), Some(0), "{}", told(&output));
    repro
}

/// `scripts/check` replays all files, and requires that each has the outcome that it records.
#[test]
fn a_regression_without_a_mutant_records_a_bug_that_is_fixed() {
    for (name, repro) in saved_repros() {
        let has_mutant = !mutants(&repro).is_empty();
        assert!(has_mutant || repro.today == Today::Passes, "{name} records a bug that is not fixed");
    }
}

/// Returns the saved repro files with their names.
fn saved_repros() -> Vec<(String, Repro)> {
    let entries = std::fs::read_dir(scenarios().join("regressions")).expect("the folder");
    let paths = entries.map(|entry| entry.expect("an entry").path());
    let read = |path: PathBuf| {
        let repro = Repro::parse(&std::fs::read_to_string(&path).expect("the repro")).expect("a repro");
        (path.file_stem().expect("a name").to_string_lossy().into_owned(), repro)
    };
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "toml")).map(read).collect()
}

/// Returns the names of the mutants that a repro file enables.
fn mutants(repro: &Repro) -> Vec<String> {
    let scenario = Scenario::parse(&repro.run.scenario, "repro").expect("a valid scenario");
    scenario.cluster.mutants.0.into_iter().map(|mutant| mutant.name).collect()
}

#[test]
fn every_kept_repro_is_listed_and_each_bug_of_ours_explained() {
    let readme = std::fs::read_to_string(scenarios().join("regressions/README.md")).expect("the page");
    for (name, repro) in saved_repros() {
        assert!(readme.contains(&format!("]({name}.toml) |")), "{name} has no row");
        // A file that is named after its mutant is described by the table of mutants.
        let text = std::fs::read_to_string(scenarios().join(format!("regressions/{name}.toml"))).expect("the repro");
        assert!(mutants(&repro) == [name.as_str()] || text.starts_with("# "), "{name} does not begin with a comment");
    }
}

#[test]
fn a_mutant_without_a_gate_or_a_scenario_has_a_repro_file() {
    let failing = saved_repros().into_iter().filter(|(_, repro)| repro.today == Today::Fails);
    let reproduced: Vec<_> = failing.map(|(_, repro)| mutants(&repro)).collect();
    for info in CATALOG.iter().filter(|info| matches!(info.origin, Origin::Own)) {
        let has_repro = reproduced.iter().any(|mutants| *mutants == [info.name]);
        let is_tested = info.gate.is_some()
            || info.model.is_some()
            || info.test.is_some()
            || !info.scenarios.is_empty()
            || has_repro;
        assert!(is_tested, "add `gate` or `scenario` to the row of {}, or add a repro file", info.name);
    }
}

/// Runs a repro file, and returns its result.
fn result_of(path: &Path) -> serde_json::Value {
    let output = sim(&["run", path.to_str().expect("a plain path"), "--format", "json"]);
    let first = String::from_utf8_lossy(&output.stdout).lines().next().map(serde_json::from_str);
    first.and_then(Result::ok).unwrap_or_else(|| panic!("no result in:\n{}", told(&output)))
}

const SMALL_SEGMENTS: &str = "rule recovery: deadlines excused by small segments";

#[test]
fn a_repro_file_of_an_excuse_still_needs_that_excuse() {
    for (name, counter) in [
        ("leader-behind-a-degraded-link", "rule liveness: member excused by selective loss"),
        ("leader-with-a-slow-clock", "rule liveness: member excused by clock drift"),
        ("relaying-awaits-a-mute-member", "rule liveness: member excused by no relay"),
        ("lock-waits-for-a-lost-proposal", "rule locks: waiter's proposals excused by snapshot"),
        ("missed-entries-need-many-segments", SMALL_SEGMENTS),
        ("missed-snapshot-needs-many-segments", SMALL_SEGMENTS),
    ] {
        let result = result_of(&scenarios().join(format!("regressions/{name}.toml")));
        assert!(result["counters"][counter].as_u64() >= Some(1), "{name} has no `{counter}`; record another seed");
    }
}

#[test]
fn small_segments_excuse_only_a_member_that_makes_progress() {
    let result = |mutants: &str| {
        let text = format!(
            "scn = 2
            name = 'slow-catch-up'
            seeds = {{ count = 1 }}
            run = {{ for = '50s', settle = '1s' }}
            client = [{{ id = 'w', mix = {{ put = 1.0, get = 0.3 }}, value_size = 3000, rate = 4, count = 4 }}]
            step = [{{ at = '1s', do = 'cut', link = 'follower -/- others' }}, {{ at = '40s', do = 'quiesce' }}]
            [cluster]
            election_ticks = 5
            segment_bytes = 4096
            snapshot_count = 10
            snapshot_catchup = 0
            limits = {{ wal_batch_bytes = 4096 }}
            disk = {{ fsync = '30ms' }}
            mutants = [{mutants}]"
        );
        let file = tempfile::NamedTempFile::with_suffix(".toml").expect("a temporary file");
        std::fs::write(&file, text).expect("a file");
        result_of(file.path())
    };
    let slow = result("");
    assert_eq!((&slow["verdict"]["kind"], &slow["counters"][SMALL_SEGMENTS]), (&"pass".into(), &1.into()));
    let stuck = result("'no-snapshots'")["verdict"].to_string();
    assert!(stuck.contains("7500ms after quiesce"), "{stuck}");
}

#[test]
fn a_disk_error_excuses_only_the_exit_of_the_process_that_had_it() {
    // Two processes of a member exit after disk errors, and a later one because of the mutant.
    let path = scenarios().join("regressions/a-checkpoint-whose-name-was-not-durable.toml");
    let text = std::fs::read_to_string(path).expect("the repro");
    let keys = "opt_out = ['trust']\nexpect = [{ id = 'exits', never = 'unexplained_exit' }]";
    let file = tempfile::NamedTempFile::with_suffix(".toml").expect("a temporary file");
    std::fs::write(&file, text.replacen("\n[cluster]\n", &format!("\n{keys}\n[cluster]\n"), 1)).expect("a file");
    let result = result_of(file.path());
    assert!(result["verdict"].to_string().contains("`unexplained_exit` is true"), "{}", result["verdict"]);
    assert_eq!(result["counters"]["rule ends: exit excused by disk error"], 2);
    assert_eq!(result["counters"]["rule ends: exit"], 1);
}

#[test]
fn an_unrelated_failure_is_not_attributed_to_the_mutant() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let path = changed(folder.path(), "mutants = [\"watch-from-now\"]");
    let mut text = std::fs::read_to_string(&path).expect("the scenario");
    text.push_str("\n[[expect]]\nid = \"nobody leads\"\nnever = \"count(elected) >= 1\"\n");
    std::fs::write(&path, text).expect("a file");
    let output = sim(&["shrink", &path, "--seed", "1"]);
    assert_eq!(output.status.code(), Some(1), "{}", told(&output));
    assert!(told(&output).contains("also fails without the mutant (nobody leads)"), "{}", told(&output));
}

#[test]
fn a_shrunk_failure_is_small_the_same_and_replays_to_the_last_event() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let repro = shrunk(folder.path(), "ack-before-fsync");
    let path = repro.to_str().expect("a plain path");
    let file = Repro::parse(&std::fs::read_to_string(&repro).expect("the repro")).expect("a repro");
    let sizes = file.shrunk.expect("it was shrunk");
    assert_eq!(file.signature.as_str(), "ledger");
    assert!(sizes.to.events() <= 8, "{sizes:?}");
    assert!(file.run.scenario.contains("mutants = [\"ack-before-fsync\"]"), "{}", file.run.scenario);
    assert!((5..=15).contains(&file.story.len()), "{:?}", file.story);

    let output = sim(&["replay", path]);
    assert_eq!(output.status.code(), Some(0), "{}", told(&output));
    assert!(told(&output).contains("identical to the recording"), "{}", told(&output));
    assert!(told(&output).contains("passes without the mutant"), "{}", told(&output));
    let output = sim(&["explain", path]);
    assert_eq!(String::from_utf8_lossy(&output.stdout).lines().collect::<Vec<_>>(), file.story);
}

#[test]
fn the_page_of_a_repro_has_its_nearest_passing_run_and_how_likely_the_failure_was() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let repro = scenarios().join("regressions/watch-time-travel.toml");
    let page = folder.path().join("page.html");
    let repro = repro.to_str().expect("a plain path");
    let to = page.to_str().expect("a plain path");
    let output = sim(&["replay", repro, "--report", to, "--report-seconds", "10"]);
    assert_eq!(output.status.code(), Some(0), "{}", told(&output));

    let html = std::fs::read_to_string(&page).expect("the page");
    let (_, rest) = html.split_once("<script type=\"application/json\" id=\"data\">").expect("the page holds data");
    let (data, _) = rest.split_once("</script>").expect("the data ends");
    let data: serde_json::Value = serde_json::from_str(data).expect("the data is JSON");
    assert_eq!(data["command"], format!("cargo sim replay {repro}"));
    assert_eq!(data["twin"]["found"], true, "{}", data["twin"]);
    assert_eq!(data["twin"]["change"], "The mutant (watch-time-travel) is disabled");
    let points = data["curve"]["points"].as_array().expect("a curve");
    assert!(points.len() >= 2 && points.iter().all(|point| point[2].as_u64() >= Some(10)), "{}", data["curve"]);
}

#[test]
fn another_run_is_told_with_the_place_where_it_parts() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let repro = shrunk(folder.path(), "vote-not-durable");
    let text = std::fs::read_to_string(&repro).expect("the repro");
    let mut file = Repro::parse(&text).expect("a repro");
    // The same bug, in a run whose members start differently.
    file.run.scenario = file.run.scenario.replacen("tick = \"100ms\"", "tick = \"90ms\"", 1);
    std::fs::write(&repro, file.to_toml()).expect("a file");
    let output = sim(&["replay", repro.to_str().expect("a plain path")]);
    assert!(told(&output).contains("diverges from the recording within events "), "{}", told(&output));
    assert_eq!(output.status.code(), Some(0), "the same failure all the same: {}", told(&output));
    assert!(!told(&output).contains("cargo install"), "it is of this build: {}", told(&output));
    file.build.commit = "db28b96".into();

    file.run.scenario = file.run.scenario.replacen("mutants = [\"vote-not-durable\"]\n", "", 1);
    std::fs::write(&repro, file.to_toml()).expect("a file");
    let output = sim(&["replay", repro.to_str().expect("a plain path")]);
    assert_eq!(output.status.code(), Some(1), "{}", told(&output));
    assert!(told(&output).contains("does not fail as recorded (ledger)"), "{}", told(&output));
    assert!(told(&output).contains("cargo install --locked --git URL --rev db28b96 "), "{}", told(&output));
}

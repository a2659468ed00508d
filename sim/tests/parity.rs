//! Checks that scenarios which pass in the simulator also pass against real server processes on loopback.
//!
//! The steps and expectations that are skipped against real servers must be exactly those listed here.
#![cfg(not(madsim))]
#![allow(clippy::disallowed_methods, reason = "starts real processes")]

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

/// A scenario, and the conditions that its run must meet in addition to passing.
struct Story {
    name: &'static str,
    /// The minimum number of acknowledged operations.
    operations: u64,
    /// The minimum number of elections.
    elections: u64,
    /// Steps that are left out.
    left_out: &'static [&'static str],
    /// Expectations of the file that are not checked.
    unjudged: &'static [&'static str],
    /// Timing expectations that may be skipped, because a busy machine did not execute the whole scenario.
    in_haste: &'static [&'static str],
}

const fn story(name: &'static str, operations: u64, elections: u64) -> Story {
    Story { name, operations, elections, left_out: &[], unjudged: &[], in_haste: &[] }
}

const STORIES: &[Story] = &[
    story("steady-load", 1000, 1),
    Story { in_haste: &["reads are answered throughout"], ..story("rolling-restart", 1000, 2) },
    story("clean-restart-hands-over", 1500, 6),
    story("killed-leader-loses-no-request", 1500, 6),
    story("watch-survives-leader-change", 300, 2),
    story("downgrade-cancelled", 800, 2),
    story("reads-write-nothing", 500, 1),
    story("replaced-under-load", 1500, 1),
    Story { left_out: &["disk1"], ..story("keep-alive-against-expiry", 300, 2) },
    Story {
        left_out: &["restart1"],
        unjudged: &["we did test what we think we tested"],
        ..story("rolling-upgrade-downgrade-crash", 1000, 2)
    },
];

/// Checks of every scenario that cannot be evaluated against real servers.
const UNSEEN: [&str; 3] = ["log_match", "committed_never_lost", "ledger"];

/// The number of parallel runs. Each has three servers that are mostly idle.
const JOBS: &str = "4";

/// Returns a server without mutants: the one that `EVENKEEL_TEST_SERVER` names, or else a build in this test's profile.
fn server() -> PathBuf {
    if let Some(server) = std::env::var_os("EVENKEEL_TEST_SERVER") {
        return server.into();
    }
    let directory = Path::new(env!("CARGO_BIN_EXE_sim")).parent().expect("a program is in a directory");
    let mut cargo = Command::new(env!("CARGO"));
    // This is the README's build, which `scripts/check-quick` has already made.
    cargo.args(["build", "--quiet", "--package", "evenkeel"]);
    if directory.ends_with("release") {
        cargo.arg("--release");
    }
    assert!(cargo.status().expect("cargo runs").success(), "the server builds");
    directory.join("evenkeel")
}

fn names<'a>(skipped: &'a [Value], kind: &str) -> Vec<&'a str> {
    skipped.iter().filter_map(|entry| entry["what"].as_str()?.strip_prefix(kind)).collect()
}

/// Runs the scenarios and returns their results in order.
fn play(server: &Path, stories: &[&Story], jobs: &str) -> Vec<Value> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the simulator is in the repository");
    let output = Command::new(env!("CARGO_BIN_EXE_sim"))
        .current_dir(root)
        .args(["run", "--format", "json", "--jobs", jobs, "--real"])
        .arg(server)
        .args(stories.iter().map(|story| format!("scenarios/{}.toml", story.name)))
        .stderr(Stdio::inherit())
        .output()
        .expect("the player runs");
    let text = String::from_utf8(output.stdout).expect("JSON is text");
    let mut told: Vec<Value> =
        text.lines().map(|line| serde_json::from_str(line).expect("one object per line")).collect();
    let table = told.pop().expect("the table comes last");
    assert_eq!((&table["type"], told.len()), (&"parity".into(), stories.len()), "something comes of every story");
    for (row, pair) in table["rows"].as_array().expect("rows").iter().zip(&told) {
        let report = &pair["real"]["report"];
        let figures = (&row["scenario"], &row["real"]["operations"]);
        assert_eq!(figures, (&report["file"], &report["counters"]["operations"]));
    }
    told
}

/// What is wrong with it.
fn wrong(story: &Story, pair: &Value) -> Vec<String> {
    let report = &pair["real"]["report"];
    let skipped = pair["real"]["skipped"].as_array().expect("a list");
    let mut wrong = Vec::new();
    let mut claim = |holds: bool, what: String| wrong.extend((!holds).then(|| format!("{}: {what}", story.name)));
    claim(report["verdict"]["kind"] == "pass", format!("{:#}", report["verdict"]));
    claim(names(skipped, "step ") == story.left_out, format!("left out {skipped:#?}"));
    let mut own = names(skipped, "expectation ");
    own.retain(|id| !UNSEEN.contains(id) && !id.ends_with(", in part") && !story.in_haste.contains(id));
    claim(own == story.unjudged, format!("not judged: {own:?}"));
    for (name, least) in [("operations", story.operations), ("figure elections", story.elections)] {
        let count = report["counters"][name].as_u64().unwrap_or(0);
        claim(least <= count, format!("{name}: {count} of {least}"));
    }
    wrong
}

#[test]
fn scenarios_hold_with_real_servers() {
    let server = server();
    let stories: Vec<&Story> = STORIES.iter().collect();
    let told = play(&server, &stories, JOBS);
    // Other tests' load can break timing expectations, so failed scenarios are retried one at a time.
    let again: Vec<&Story> =
        stories.iter().zip(&told).filter(|(story, pair)| !wrong(story, pair).is_empty()).map(|(s, _)| *s).collect();
    if again.is_empty() {
        return;
    }
    let told = play(&server, &again, "1");
    let wrong: Vec<String> = again.iter().zip(&told).flat_map(|(story, pair)| wrong(story, pair)).collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Returns whether a program contains `text`. The unoptimized code of a test would search far more slowly than `grep`.
fn contains(program: &Path, text: &str) -> bool {
    let status = Command::new("grep").env("LC_ALL", "C").args(["-qaF", text]).arg(program).status().expect("grep runs");
    assert!(matches!(status.code(), Some(0 | 1)), "grep cannot read {}", program.display());
    status.success()
}

#[test]
fn the_points_of_the_code_are_compiled_to_nothing_in_the_server() {
    let server = server();
    let simulator = Path::new(env!("CARGO_BIN_EXE_sim"));
    for (name, _) in evenkeel::member::failpoints::POINTS {
        assert!(contains(simulator, name), "{name} would not be found in a program that has it");
        assert!(
            !contains(&server, name),
            "the server stands at {name}: the feature `mutants` is on, or `point!` is not nothing"
        );
    }
}

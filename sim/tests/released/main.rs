//! Checks that the scenario files and command lines of earlier releases are still accepted.
//!
//! Each directory beside this file belongs to one release and never changes. It contains the release's `scenarios/`
//! (from `git archive`), and command lines that use every command and option that the release added.
#![cfg(madsim)]
#![allow(clippy::disallowed_methods, reason = "scenarios are files")]

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use evenkeel_sim::os::rotation::is_due;

const RELEASES: [&str; 4] = ["db28b96", "f348a43", "aabe6eb", "ccd8270"];

/// Release 0.2.0 has the language version of 0.1.0, whose files all run. Its own files are all read, but only these run.
const SAMPLE_OF_0_2: [&str; 2] = ["scenarios/rolling-restart.toml", "scenarios/state-is-replaced.toml"];

fn kept(release: &str, file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released").join(release).join(file)
}

fn succeeds(command: &mut Command) -> Vec<u8> {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    output.stdout
}

/// Returns the lines of a scenario file that affect its runs, or none if the file does not exist.
fn significant_lines(path: &Path) -> Vec<String> {
    let is_prose = |line: &str| line.is_empty() || line.starts_with('#') || line.starts_with("about");
    let text = fs::read_to_string(path).unwrap_or_default();
    text.lines().filter(|line| !is_prose(line.trim())).map(str::to_owned).collect()
}

#[test]
fn its_command_lines_are_read() {
    for release in RELEASES {
        for line in fs::read_to_string(kept(release, "commands.txt")).unwrap().lines() {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            evenkeel_sim::cli::args::parse(&words).unwrap_or_else(|error| panic!("{release}: {line}: {error}"));
        }
    }
}

#[test]
fn its_scenarios_and_repro_files_are_read_and_no_claim_is_broken() {
    let mut already_run = BTreeSet::new();
    for release in RELEASES {
        let folder = tempfile::tempdir().unwrap();
        succeeds(Command::new("tar").current_dir(&folder).arg("-xzf").arg(kept(release, "scenarios.tar.gz")));
        let sim = |words: &[&str]| {
            let mut command = Command::new(env!("CARGO_BIN_EXE_sim"));
            command.current_dir(&folder).args(words);
            command
        };
        succeeds(&mut sim(&["lint", "scenarios/regressions"]));
        let listed = String::from_utf8(succeeds(&mut sim(&["list"]))).unwrap();
        let files: Vec<&str> = listed.lines().skip(1).filter_map(|line| line.split(' ').next()).collect();
        assert!(60 < files.len(), "{listed}");
        let files = if release == "f348a43" { SAMPLE_OF_0_2.to_vec() } else { files };
        // Unchanged files are already run with the current scenarios, or for an earlier release.
        let today = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let is_changed = |file: &&str| {
            let lines = significant_lines(&folder.path().join(file));
            lines != significant_lines(&today.join(file)) && already_run.insert(lines)
        };
        let changed = files.into_iter().filter(is_changed).zip(0..);
        let changed = Vec::from_iter(changed.filter_map(|(file, number)| is_due(number).then_some(file)));
        if changed.is_empty() {
            continue;
        }
        let output = sim(&["run", "--seed", "0", "--format", "json"]).args(&changed).output().unwrap();
        let lines = serde_json::Deserializer::from_slice(&output.stdout).into_iter().map(Result::unwrap);
        let runs: Vec<serde_json::Value> = lines.filter(|line: &serde_json::Value| line["type"] == "run").collect();
        for file in changed {
            assert!(runs.iter().any(|run| run["file"] == file), "{file}: {output:?}");
        }
        for (file, verdict) in runs.iter().map(|run| (&run["file"], &run["verdict"])) {
            // A seed produces a different run in another build, which may end before every expectation is decided.
            assert!(verdict["kind"] == "pass" || verdict["what"] == "undecided", "{file}: {verdict}");
        }
    }
}

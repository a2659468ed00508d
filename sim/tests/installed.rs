//! Tests an installed `sim`: the binary is copied outside the checkout and started without cargo.
#![cfg(madsim)]
#![allow(clippy::disallowed_methods, reason = "starts the program among real files")]

use std::fs;
use std::process::Command;

use evenkeel_sim::os::rotation::is_rotating;

/// This is a single test, because a binary that is being copied cannot be executed if another thread forks meanwhile.
#[test]
fn an_installed_simulator_has_its_scenarios_inside() {
    let home = tempfile::tempdir().unwrap();
    let at = |name: &str| home.path().join(name);
    fs::copy(env!("CARGO_BIN_EXE_sim"), at("sim")).unwrap();
    let sim = |line: &str, code: i32| {
        let output = Command::new(at("sim")).env_clear().current_dir(&home).args(line.split(' ')).output().unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "sim {line}\n{said}");
        said
    };
    let says = |line: &str, code: i32, text: &str| {
        let said = sim(line, code);
        assert!(said.contains(text), "sim {line}: no {text:?} in\n{said}");
    };

    says("list", 0, "scenarios/outages/leap-second.toml");
    says("run steady-load --seed 1", 0, "steady-load");
    says("run scenarios/outages/leap-second.toml --seed 1", 0, "leap-second");
    says("check-determinism steady-load --seed 1", 0, "same");
    says("replay scenarios/regressions/ack-before-fsync.toml", 0, "passes without the mutant");
    // In CI, `scripts/check` replays the same files from the checkout.
    if !is_rotating() {
        says("replay scenarios/regressions", 0, "have the expected outcome");
    }
    says("run stedy-load", 2, "did you mean scenarios/steady-load.toml?");
    says("run steady-load.toml", 2, "cannot read steady-load.toml");
    says("run steady-load --real sim", 2, "clone the repository");

    // The commands that a failure prints work when pasted.
    let failure = sim("run ci-ahead", 1);
    let explain = failure.lines().find_map(|line| line.strip_prefix("  explain: sim ")).expect(&failure);
    says(explain, 0, " check fails. It requires that ");

    // Local files take precedence, and a missing local file is not replaced by a bundled one.
    fs::create_dir(at("scenarios")).unwrap();
    fs::write(at("scenarios/steady-load.toml"), "").unwrap(); // As a shell's `>` does.
    let own = sim("show steady-load", 0).replace("name = \"steady-load\"", "name = \"my-own\"");
    fs::write(at("scenarios/steady-load.toml"), own).unwrap();
    says("run steady-load --seed 1", 0, "my-own");
    says("list --bundled", 0, "leap-second");
    says("run leap-secnd", 2, "did you mean leap-second?");
    says("lint", 0, "1 file, no problems");
    says("lint leap-second", 0, "1 file, no problems");
    says("lint scenarios/outages/leap-second.toml", 2, "cannot read");
}

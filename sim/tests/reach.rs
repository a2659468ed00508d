//! Tests that generated scenarios use the whole API, so that a new RPC or request field cannot be left out.
#![cfg(madsim)]
#![allow(clippy::disallowed_methods, reason = "starts a process")]

use std::process::Command;

#[test]
fn the_default_profile_sends_every_rpc_and_sets_every_request_field() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut fuzz = Command::new(env!("CARGO_BIN_EXE_sim"));
    fuzz.args(["fuzz", "--seeds", "200", "--shrink-seconds", "0", "--out"]).arg(folder.path());
    let output = fuzz.output().expect("the simulator runs");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("RPCs and request fields"), "{text}");
    let unreached = text.lines().filter_map(|line| line.trim().strip_prefix("not reached: "));
    let unused: Vec<&str> = unreached.filter(|name| name.starts_with("rpc ") || name.starts_with("field ")).collect();
    assert!(unused.is_empty(), "extend the generator in sim/tools/src/generate, or the workload, to use {unused:?}");
}

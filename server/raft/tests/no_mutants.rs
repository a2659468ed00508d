//! Checks that a build without the `mutants` feature has no way to enable a mutant.
#![cfg(not(feature = "mutants"))]
#![allow(clippy::disallowed_methods, reason = "reads manifests")]

use evenkeel_raft::{Mutant, Mutants};

#[test]
fn without_the_feature_no_bug_can_be_switched_on() {
    assert_eq!(size_of::<Mutants>(), 0);
    assert!(!Mutants::NONE.has(Mutant::Canary) && !Mutants::NONE.on(Mutant::Canary));
    assert!(!Mutants::NONE.bites(Mutant::Canary, || unreachable!("what a bug would do is not even looked at")));
}

#[test]
fn a_release_does_not_ask_for_the_feature() {
    let manifest = |path: &str| std::fs::read_to_string(path).expect("a manifest");
    for path in
        ["Cargo.toml", "../mvcc/Cargo.toml", "../storage/Cargo.toml", "../Cargo.toml", "../../client/Cargo.toml"]
    {
        let path = format!("{}/{path}", env!("CARGO_MANIFEST_DIR"));
        let asks = manifest(&path).split("\n[").any(|table| {
            // The client's tests plant the client's bugs. That one line is in no release.
            let is_for_tests = table.lines().next().is_some_and(|name| name.ends_with("dev-dependencies]"));
            let mut lines = table.lines().filter(|line| !(is_for_tests && line.starts_with("evenkeel-client ")));
            lines.any(|line| line.contains("default =") || line.contains("features = [\"mutants\"]"))
        });
        assert!(!asks, "{path} switches planted bugs on");
    }
}

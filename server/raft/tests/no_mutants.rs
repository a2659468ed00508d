//! Checks that a build without the `mutants` feature has no way to enable a mutant.
#![cfg(not(feature = "mutants"))]
#![allow(clippy::disallowed_methods, reason = "reads manifests")]

use evenkeel_raft::{Mutant, Mutants};

#[test]
fn no_mutant_can_be_enabled_without_the_feature() {
    assert_eq!(size_of::<Mutants>(), 0);
    assert!(!Mutants::NONE.has(Mutant::Canary) && !Mutants::NONE.on(Mutant::Canary));
    assert!(!Mutants::NONE.bites(Mutant::Canary, || unreachable!("the condition of a disabled mutant was evaluated")));
}

#[test]
fn release_build_does_not_enable_the_feature() {
    let manifest = |path: &str| std::fs::read_to_string(path).expect("a manifest");
    for path in
        ["Cargo.toml", "../mvcc/Cargo.toml", "../storage/Cargo.toml", "../Cargo.toml", "../../client/Cargo.toml"]
    {
        let path = format!("{}/{path}", env!("CARGO_MANIFEST_DIR"));
        let enables = manifest(&path).split("\n[").any(|table| {
            // The client's tests enable its mutants through a dev-dependency, which no release includes.
            let is_for_tests = table.lines().next().is_some_and(|name| name.ends_with("dev-dependencies]"));
            let mut lines = table.lines().filter(|line| !(is_for_tests && line.starts_with("evenkeel-client ")));
            lines.any(|line| line.contains("default =") || line.contains("features = [\"mutants\"]"))
        });
        assert!(!enables, "{path} enables mutants");
    }
}

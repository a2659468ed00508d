//! The part of model checking that a debug build can do in seconds: correct code has no violations, and mutants are
//! detected. For the full check, run `cargo run --release -p evenkeel-raft-model -- --check`.

use evenkeel_raft_model::explore::{EVERYTHING, Limits, explore};
use evenkeel_raft_model::scopes::{self, MUTANT_CASES};

#[test]
fn invariants_hold_in_a_shallow_search() {
    for scope in scopes::all() {
        let report = explore(&scope, Limits { states: 4000, ..EVERYTHING });
        let violation = report.violation.map(|violation| (violation.claim, violation.trace.join("\n")));
        assert_eq!(violation, None, "in {}", scope.name);
        assert!(1000 < report.states, "{} holds next to nothing: {} states", scope.name, report.states);
    }
}

#[test]
fn mutants_are_detected() {
    // The one that is left out takes half a minute of a release build.
    for case in MUTANT_CASES.iter().filter(|case| case.name != "commit-old-term") {
        let report = explore(&case.scope(), Limits { states: 40_000, ..EVERYTHING });
        let found = report.violation.unwrap_or_else(|| panic!("{} survives {} states", case.name, report.states));
        assert!(!found.trace.is_empty(), "{}: {} without a trace", case.name, found.claim);
    }
}

#[test]
fn exploration_is_deterministic() {
    for scope in scopes::all().iter().take(3) {
        let count = || {
            let report = explore(scope, Limits { states: 2000, ..EVERYTHING });
            (report.states, report.transitions, report.depth)
        };
        assert_eq!(count(), count());
    }
}

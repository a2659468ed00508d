//! The properties hold in the small scopes, and fail there without any one of the rules.

use evenkeel_history_model::{SMALL, Scope, explore};
use evenkeel_mutants::CATALOG;
use evenkeel_raft::Mutants;
use evenkeel_raft_model::explore::EVERYTHING;

#[test]
fn the_properties_hold() {
    for scope in SMALL {
        let report = explore(&scope, EVERYTHING);
        if let Some(violation) = report.violation {
            panic!("{}: {}\n{}", scope.name, violation.claim, violation.trace.join("\n"));
        }
        assert!(report.is_complete && 100 < report.states, "{}: {report:?}", scope.name);
    }
}

#[test]
fn each_rule_is_needed() {
    for info in CATALOG {
        let Some((name, property)) = info.model else { continue };
        let scope = SMALL.into_iter().find(|scope| scope.name == name).expect("a small scope");
        let report = explore(&Scope { mutants: Mutants::NONE.with(info.mutant), ..scope }, EVERYTHING);
        let violation = report.violation.unwrap_or_else(|| panic!("{} is not detected in {name}", info.name));
        assert!(violation.claim.starts_with(property), "{}: {}", info.name, violation.claim);
    }
}

//! Explores the scopes that the arguments name, or all of them, and prints a table.

use std::process::ExitCode;

use evenkeel_history_model::{LARGE, SMALL, explore};
use evenkeel_raft_model::explore::{EVERYTHING, Limits};

/// The search is breadth first, so a scope that reaches this limit has been explored up to some depth. It takes about 6 GiB.
const LIMITS: Limits = Limits { states: 5_000_000, ..EVERYTHING };

fn main() -> ExitCode {
    let names = Vec::from_iter(std::env::args().skip(1));
    let scopes = [&SMALL[..], &LARGE].concat();
    let known = Vec::from_iter(scopes.iter().map(|scope| scope.name));
    if let Some(name) = names.iter().find(|name| !known.contains(&name.as_str())) {
        eprintln!("there is no scope {name}; use one of {}", known.join(", "));
        return ExitCode::from(2);
    }
    let mut code = ExitCode::SUCCESS;
    println!("{:<24}{:>8}{:>12}{:>14}{:>10}  extent", "scope", "actions", "states", "transitions", "seconds");
    for scope in scopes.iter().filter(|scope| names.is_empty() || names.iter().any(|name| name == scope.name)) {
        let report = explore(scope, LIMITS);
        let states = report.states;
        let transitions = report.transitions;
        let seconds = report.time.as_secs_f64();
        let extent = if report.is_complete { "complete".into() } else { format!("{} steps", report.depth) };
        println!("{:<24}{:>8}{states:>12}{transitions:>14}{seconds:>10.1}  {extent}", scope.name, scope.operations);
        if let Some(violation) = report.violation {
            println!("violation: {}\n{}", violation.claim, violation.trace.join("\n"));
            code = ExitCode::FAILURE;
        }
    }
    code
}

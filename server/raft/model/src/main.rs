//! The command line of the Raft model checker.
//!
//! ```text
//! cargo run --release -p evenkeel-raft-model -- --check                   all scopes and all mutants (minutes)
//! cargo run --release -p evenkeel-raft-model -- --config votes            one scope, completely
//! cargo run --release -p evenkeel-raft-model -- --config reads --allow campaign=2 --allow crash=1 --seconds 3600
//! cargo run --release -p evenkeel-raft-model -- --config commit-old-term  a mutant, with its shortest trace
//! ```
//!
//! The exit code is 1 if a property is violated, in which case the shortest trace is printed, or if `--check` does not
//! detect a mutant. It is 2 for an invalid command line.
#![allow(clippy::print_stdout, clippy::print_stderr, clippy::disallowed_methods, reason = "a command")]

use std::process::ExitCode;
use std::sync::Mutex;
use std::time::Duration;

use evenkeel_raft_model::explore::{EVERYTHING, Limits, Report, explore};
use evenkeel_raft_model::scope::{EventKind, Scope};
use evenkeel_raft_model::scopes::{self, MUTANT_CASES, MutantCase};

/// The number of scopes that `--check` explores in parallel.
const THREADS: usize = 2;
/// If CI sets `EVENKEEL_TURN`, `--check` explores only one in this many scopes.
const PARTS: usize = 4;

fn main() -> ExitCode {
    // A failed assertion is reported as a violation with its trace, so suppress the default panic message.
    std::panic::set_hook(Box::new(|_| {}));
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if arguments == ["--check"] {
        return check();
    }
    let Some((scopes, limits)) = parse(&arguments).filter(|(scopes, _)| !scopes.is_empty()) else { return usage() };
    let reports = scopes.iter().map(|scope| {
        let report = explore(scope, limits);
        println!("{}", line(scope.name, &report));
        if let Some(violation) = &report.violation {
            println!("{}\n=> {}", violation.trace.join("\n"), violation.claim);
        }
        report
    });
    let holds = reports.fold(true, |holds, report| holds & report.violation.is_none());
    ExitCode::from(u8::from(!holds))
}

fn parse(arguments: &[String]) -> Option<(Vec<Scope>, Limits)> {
    let mut limits = EVERYTHING;
    let mut scopes = Vec::new();
    let mut allowed = Vec::new();
    for pair in arguments.chunks(2) {
        let [option, value] = pair else { return None };
        match option.as_str() {
            "--config" => {
                scopes.extend(scopes::all().into_iter().filter(|scope| value == "all" || scope.name == value));
                scopes.extend(MUTANT_CASES.iter().filter(|case| case.name == value).map(MutantCase::scope));
            }
            "--allow" => allowed.push(parse_budget(value)?),
            "--depth" => limits.depth = value.parse().ok()?,
            "--states" => limits.states = value.parse().ok()?,
            "--seconds" => limits.time = Duration::from_secs(value.parse().ok()?),
            _ => return None,
        }
    }
    for scope in &mut scopes {
        scope.budget = allowed.iter().fold(scope.budget, |budget, &(kind, count)| budget.with(kind, count));
    }
    Some((scopes, limits))
}

/// Parses an `--allow` value such as `campaign=3`.
fn parse_budget(text: &str) -> Option<(EventKind, u8)> {
    let (name, count) = text.split_once('=')?;
    let (_, kind) = EventKind::NAMES.iter().find(|(other, _)| *other == name)?;
    Some((*kind, count.parse().ok()?))
}

fn usage() -> ExitCode {
    eprintln!(
        "usage: evenkeel-raft-model --check\n       evenkeel-raft-model --config NAME|all [--allow KIND=N]… [--depth N] \
         [--seconds N] [--states N]"
    );
    for scope in scopes::all() {
        eprintln!("  {:<16} {}", scope.name, scope.about);
    }
    let names = |names: Vec<&str>| names.join(" ");
    eprintln!("kinds: {}", names(EventKind::NAMES.iter().map(|(name, _)| *name).collect()));
    eprintln!("mutants: {}", names(MUTANT_CASES.iter().map(|case| case.name).collect()));
    ExitCode::from(2)
}

/// Checks that every scope is fully explored without a violation, and that every mutant is detected.
fn check() -> ExitCode {
    let turn = std::env::var("EVENKEEL_TURN").ok().and_then(|turn| turn.parse::<usize>().ok());
    let (first, step) = turn.map_or((0, 1), |turn| (turn % PARTS, PARTS));
    let scopes = scopes::all().into_iter().skip(first).step_by(step).map(Job::Holds);
    let jobs = Mutex::new(scopes.chain(MUTANT_CASES.iter().map(Job::Finds)).collect::<Vec<_>>().into_iter());
    let failures = Mutex::new(0_u32);
    let next = || jobs.lock().expect("no thread panics").next();
    std::thread::scope(|threads| {
        for _ in 0..THREADS {
            threads.spawn(|| {
                while let Some(job) = next() {
                    *failures.lock().expect("no thread panics") += u32::from(!job.run());
                }
            });
        }
    });
    ExitCode::from(u8::from(failures.into_inner().expect("all threads are done") > 0))
}

enum Job {
    Holds(Scope),
    Finds(&'static MutantCase),
}

impl Job {
    /// Runs the job, and returns whether it had the expected result.
    fn run(&self) -> bool {
        match self {
            Job::Holds(scope) => {
                let report = explore(scope, EVERYTHING);
                let violation = report.violation.as_ref();
                let text = violation.map(|violation| format!("{}\n=> {}", violation.trace.join("\n"), violation.claim));
                println!("{} {}", line(scope.name, &report), text.unwrap_or_default());
                report.is_complete
            }
            Job::Finds(case) => {
                let report = explore(&case.scope(), EVERYTHING);
                let found = report.violation.as_ref().map_or("NOT FOUND", |violation| &violation.claim);
                println!("{} => {found}", line(case.name, &report));
                report.violation.is_some()
            }
        }
    }
}

fn line(name: &str, report: &Report) -> String {
    let Report { states, transitions, depth, recoveries, time, is_complete, ref violation } = *report;
    let extent = match violation {
        Some(_) => "",
        None if is_complete => ", complete",
        None => ", not complete",
    };
    format!(
        "{name:<24} {states:>8} states {transitions:>9} steps, depth {depth:>2}, {recoveries} recoveries, {:.1} s{extent}",
        time.as_secs_f64()
    )
}

//! Connects the runner, which knows nothing about clusters, to the simulated cluster, which knows nothing about
//! processes.

use std::sync::Mutex;
use std::time::Duration;

use evenkeel_sim_base::catalog::{limits, mutants};
use evenkeel_sim_base::record::{DRILL_ACTION, RunEnd, RunInput, Verdict, World};

use super::lifecycle;
use crate::cluster::simulated::builds;
use crate::env::runtime::{self, RuntimeOptions};
use crate::nemesis::steps::Drills;
use crate::program::Spec;

/// Returns the simulated cluster. `run` must call [`run`] with the drills.
pub const fn world(run: fn(RunInput) -> RunEnd) -> World {
    World {
        run,
        mutants: mutants::names,
        switches: mutants::names,
        limits: limits::all,
        points: evenkeel_types::failpoints::POINTS,
        api: crate::observe::api::all,
        test_programs,
        run_real: None,
    }
}

/// A run that exceeds its scenario's length by this much simulated time is considered endless.
const OVERTIME_MAX: Duration = Duration::from_secs(24 * 3600);

/// The number of recent events that are reported with a violation.
const EVENTS_SHOWN: usize = 20;

/// Frequent message kinds that rarely explain a failure, and are omitted from those events.
const CHATTER: [&str; 3] = [" kind=raft.heartbeat", " kind=raft.read", " kind=peer.ask"];

/// The programs under test. They are not part of a scenario, so the child process of each run inherits them here.
static PROGRAMS: Mutex<Option<Spec>> = Mutex::new(None);

/// Makes all later runs of this process test these programs, in place of the scenarios' clients.
pub fn test_programs(spec: Spec) {
    *PROGRAMS.lock().expect("one thread") = Some(spec);
}

fn relevant(line: &str) -> bool {
    !CHATTER.iter().any(|chatter| line.contains(chatter))
}

/// Executes one simulated run.
pub fn run(input: RunInput, drills: Drills) -> RunEnd {
    let RunInput { resolved, metrics, decisions, recorder, time_limit, inspection } = input;
    if let Some(message) = builds::unsupported(&resolved) {
        let (simulated, outcomes, metrics, terms, counters, coverage) = Default::default();
        return RunEnd { verdict: Verdict::Error { message }, simulated, outcomes, metrics, terms, counters, coverage };
    }
    let limit = time_limit.unwrap_or(resolved.run.at_most().saturating_add(OVERTIME_MAX));
    let options = RuntimeOptions { seed: resolved.seed, limit };
    let log = recorder.clone();
    let programs = PROGRAMS.lock().expect("one thread").clone();
    let ended = match programs {
        None => runtime::run(options, move || {
            lifecycle::run(resolved, metrics, decisions, recorder, (), Some(drills), inspection)
        }),
        Some(spec) => runtime::run(options, move || {
            lifecycle::run_programs(resolved, spec, decisions, recorder, (), Some(drills))
        }),
    };
    let verdict = match ended.broken {
        None => Verdict::Pass,
        Some(broken) => {
            // The events of the scenario's own cluster say nothing about a drill.
            let is_drill = ended.failed_in_drill;
            let is_shown = |line: &str| {
                if is_drill { line.split_whitespace().nth(1) == Some(DRILL_ACTION) } else { relevant(line) }
            };
            let events =
                log.lock().expect("the world has ended without a panic").last_lines(EVENTS_SHOWN, broken.at, is_shown);
            Verdict::Violation {
                what: broken.what,
                at_ns: broken.at.as_nanos() as u64,
                message: broken.message,
                events,
            }
        }
    };
    RunEnd {
        verdict,
        simulated: ended.simulated,
        outcomes: ended.outcomes,
        metrics: ended.metrics,
        terms: ended.terms,
        counters: ended.counters,
        coverage: ended.coverage,
    }
}

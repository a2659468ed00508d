//! Runs a resolved scenario against real server processes.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use evenkeel_scenario::{Action, ExpectKind, Outcome, Value};
use evenkeel_sim_base::catalog::{limits, mutants};
use evenkeel_sim_base::record::real_outcome::{Part, Skipped};
use evenkeel_sim_base::record::{RunEnd, RunInput, Verdict, World};

use super::lifecycle;
use super::real_support::{Fit, fit};
use crate::cluster::process::members::ProcessEnv;
use crate::cluster::process::store::Store;
use crate::program::Spec;

/// The world against which scenario files are validated in this build. It cannot execute simulated runs.
pub const WORLD: World = World {
    run: refuse,
    mutants: mutants::names,
    switches: mutants::names,
    limits: limits::all,
    points: evenkeel_types::failpoints::POINTS,
    api: crate::observe::api::all,
    test_programs: drop,
    run_real: Some(run),
};

/// The number of recent events that are reported with a violation.
const EVENTS_SHOWN: usize = 20;

fn refuse(_: RunInput) -> RunEnd {
    let message =
        "this build cannot run simulations: install it with RUSTFLAGS=\"--cfg madsim\", use `cargo sim` in a \
         checkout with RUSTFLAGS unset, or run against real servers with --real SERVER"
            .to_owned();
    RunEnd {
        verdict: Verdict::Error { message },
        simulated: Duration::ZERO,
        outcomes: Vec::new(),
        metrics: BTreeMap::new(),
        terms: BTreeMap::new(),
        counters: BTreeMap::new(),
        coverage: Vec::new(),
    }
}

/// Executes one run in real time. Also returns the parts of the scenario that were skipped.
///
/// # Panics
/// If the process cannot create a runtime or directories, or cannot allocate ports.
pub fn run(input: RunInput, server: PathBuf) -> (RunEnd, Vec<Skipped>) {
    run_in(input, ProcessEnv::of(Store::evenkeel(&server)), None)
}

/// Like [`run`], but on any store, and with `programs` in place of the scenario's clients if they are given.
pub fn run_in(input: RunInput, mut env: ProcessEnv, programs: Option<Spec>) -> (RunEnd, Vec<Skipped>) {
    let RunInput { resolved, mut metrics, decisions, recorder, .. } = input;
    let Fit { resolved, doubtful, mut skipped } = fit(resolved, &env, programs.as_ref());
    let mut rolls =
        resolved.steps.iter().filter_map(|step| if let Action::Roll(roll) = &step.action { Some(roll) } else { None });
    env.starts_old = env.old.is_some() && rolls.next().is_some_and(|roll| resolved.cluster.release <= roll.to);
    env.has_program = programs.is_some();
    let of_doubt = |id: &str| format!("at the end: {id}");
    for expect in &doubtful {
        if let ExpectKind::AtEnd(condition) = &expect.kind {
            metrics.push((of_doubt(&expect.id), condition.clone()));
        }
    }
    let log = recorder.clone();
    // A single thread ensures that events are recorded in the order in which they happen.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime can be built");
    let mut ended = match programs {
        None => runtime.block_on(lifecycle::run(resolved, metrics, decisions, recorder, env, None, None)),
        Some(spec) => runtime.block_on(lifecycle::run_programs(resolved, spec, decisions, recorder, env, None)),
    };
    drop(runtime);
    for expect in doubtful {
        if ended.metrics.remove(&of_doubt(&expect.id)) == Some(Value::Bool(true)) {
            ended.outcomes.push((expect.id, Outcome::Held));
        } else {
            let why = "it does not hold, but parts of the scenario were skipped".to_owned();
            skipped.push(Skipped::new(Part::Expectation(expect.id), why));
        }
    }
    let verdict = match ended.broken {
        None => Verdict::Pass,
        Some(broken) => Verdict::Violation {
            what: broken.what,
            at_ns: broken.at.as_nanos() as u64,
            message: broken.message,
            events: log.lock().expect("the run has ended without a panic").last_lines(
                EVENTS_SHOWN,
                broken.at + Duration::from_millis(1),
                |_| true,
            ),
        },
    };
    let end = RunEnd {
        verdict,
        simulated: ended.simulated,
        outcomes: ended.outcomes,
        metrics: ended.metrics,
        terms: ended.terms,
        counters: ended.counters,
        coverage: ended.coverage,
    };
    (end, skipped)
}

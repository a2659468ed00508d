//! Executes runs in forked child processes: the code that runs in each child, and the parent's process pool.
#![allow(clippy::disallowed_methods, reason = "uses real files, outside every simulated run")]

use std::fs::File;
use std::io::BufWriter;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use evenkeel_scenario::{Cell, Decisions, Scenario};
use evenkeel_sim_base::catalog::mutants;
use evenkeel_sim_base::os::fork::{Death, Finished, Limits, run_all};
use evenkeel_sim_base::os::panics;
use evenkeel_sim_base::record::trace::{ChainSummary, Recorder, RecorderOptions, Window};
use evenkeel_sim_base::record::{PANIC, RunEnd, RunInput, RunReport, Verdict, World, wire};

use super::attempt::Attempt;
use super::plan::{Job, PlannedFile, cell_key, check, render_problems};
use crate::generate;

/// The wall-clock timeout of a run. A run that exceeds it is considered hung.
pub const WALL_LIMIT: Duration = Duration::from_secs(300);

/// The wall-clock timeout of a generated run, which is expected to be short.
pub const MADE_WALL_LIMIT: Duration = Duration::from_secs(60);

/// The number of recent events that are reported with a panic.
const PANIC_EVENTS: usize = 20;

/// The output to keep from each run in addition to its report.
#[derive(Clone, Debug, Default)]
pub struct Extras {
    /// The file to which the trace is written.
    pub trace: Option<std::path::PathBuf>,
    /// The range of events to include in the report as text.
    pub window: Option<Window>,
}

/// Runs each job in its own process, `parallel` at a time, and calls `done` as the runs finish.
pub fn run_jobs(
    files: &[PlannedFile],
    jobs: impl IntoIterator<Item = Job>,
    parallel: usize,
    extras: &Extras,
    world: &World,
    mut done: impl FnMut(Job, RunReport),
) {
    let work = |job: &Job| {
        let file = &files[job.file];
        run_here(&file.scenario, &file.cells[job.cell], file.decisions(job.seed), extras, world)
    };
    run_all(jobs, Limits { jobs: parallel, wall: WALL_LIMIT }, work, |job, finished| {
        let file = &files[job.file];
        done(job, complete(finished, &file.path, &file.cells[job.cell], job.seed));
    });
}

/// A generated single-run scenario and its seed.
pub struct Generated {
    /// The scenario, with the name that its file would have.
    pub scenario: Scenario,
    /// The seed.
    pub seed: u64,
}

/// Works like [`run_jobs`], for scenarios that `make` generates in the child process. `name` returns the file name and
/// seed to report if that process dies.
pub fn run_generated<J>(
    jobs: impl IntoIterator<Item = J>,
    parallel: usize,
    make: impl Fn(&J) -> Generated,
    name: impl Fn(&J) -> (String, u64),
    world: &World,
    mut done: impl FnMut(J, RunReport),
) {
    let whole = Cell::default();
    let work = |job: &J| {
        let Generated { scenario, seed } = make(job);
        run_here(&scenario, &whole, Decisions::new(seed), &Extras::default(), world)
    };
    run_all(jobs, Limits { jobs: parallel, wall: MADE_WALL_LIMIT }, work, |job, finished| {
        let (file, seed) = name(&job);
        done(job, complete(finished, &file, &whole, seed));
    });
}

/// Runs each attempt in its own process, which also parses and validates its scenario. `done` receives each report with
/// the tag of its attempt.
pub fn run_attempts<T>(
    attempts: impl IntoIterator<Item = (T, Attempt)>,
    parallel: usize,
    wall: Duration,
    extras: &Extras,
    world: &World,
    done: impl FnMut(T, RunReport),
) {
    run_changed(attempts, &|_| {}, parallel, wall, extras, world, done);
}

/// Like [`run_attempts`], but applies `change` to the input of each run.
pub fn run_changed<T>(
    attempts: impl IntoIterator<Item = (T, Attempt)>,
    change: &dyn Fn(&mut RunInput),
    parallel: usize,
    wall: Duration,
    extras: &Extras,
    world: &World,
    mut done: impl FnMut(T, RunReport),
) {
    let work = |(_, attempt): &(T, Attempt)| match check(&attempt.text, &attempt.file, world) {
        Ok(scenario) => run_decided(&scenario, &scenario.cells()[0], attempt.decisions.clone(), extras, |mut input| {
            change(&mut input);
            (world.run)(input)
        }),
        Err(found) => unfinished(&attempt.file, &Cell::default(), attempt.decisions.seed(), render_problems(&found)),
    };
    run_all(attempts, Limits { jobs: parallel, wall }, work, |(name, attempt), finished| {
        let report = complete(finished, &attempt.file, &Cell::default(), attempt.decisions.seed());
        done(name, report);
    });
}

/// The default number of parallel child processes: one per core.
pub fn default_parallel() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// Executes a run in this process. A panic in the world is caught and becomes the verdict.
fn run_here(scenario: &Scenario, cell: &Cell, decisions: Decisions, extras: &Extras, world: &World) -> RunReport {
    run_decided(scenario, cell, decisions, extras, world.run)
}

/// Executes the run of one seed in this process, using `run` instead of a [`World`].
pub fn run_with(
    scenario: &Scenario,
    cell: &Cell,
    seed: u64,
    extras: &Extras,
    run: impl FnOnce(RunInput) -> RunEnd,
) -> RunReport {
    run_decided(scenario, cell, Decisions::new(seed), extras, run)
}

/// Executes a run in this process, with these random choices.
pub fn run_decided(
    scenario: &Scenario,
    cell: &Cell,
    mut decisions: Decisions,
    extras: &Extras,
    run: impl FnOnce(RunInput) -> RunEnd,
) -> RunReport {
    let seed = decisions.seed();
    let trace = extras.trace.as_deref().map(open_trace);
    let trace = match trace.transpose() {
        Ok(trace) => trace,
        Err(message) => return unfinished(scenario.file(), cell, seed, message),
    };
    let options = RecorderOptions { trace, window: extras.window.clone(), ..RecorderOptions::default() };
    let recorder = Arc::new(Mutex::new(Recorder::new(options)));
    let resolved = generate::resolve(scenario, cell, &mut decisions);
    let input = RunInput {
        metrics: scenario.metrics(&resolved),
        resolved,
        decisions,
        recorder: recorder.clone(),
        time_limit: None,
        inspection: None,
    };
    let end = catch_unwind(AssertUnwindSafe(|| run(input)));

    // The world may have panicked while it held the lock. The event log is still complete up to that point.
    let mut recorder = recorder.lock().unwrap_or_else(PoisonError::into_inner);
    let end = end.unwrap_or_else(|_| panicked(&mut recorder));
    let (chain, verdict) = match recorder.finish() {
        Ok(chain) => (chain, end.verdict),
        Err(error) => (recorder.summary(), Verdict::Error { message: format!("cannot write the trace: {error}") }),
    };
    RunReport {
        file: scenario.file().to_owned(),
        cell: cell_key(cell),
        seed,
        verdict,
        simulated_ns: nanos(end.simulated),
        cpu_ns: 0,
        memory_bytes: 0,
        chain,
        outcomes: end.outcomes.into_iter().map(|(id, outcome)| (id, wire::Outcome::from(outcome))).collect(),
        metrics: end.metrics.into_iter().map(|(name, value)| (name, wire::Value::from(value))).collect(),
        terms: end.terms,
        counters: end.counters.into_iter().chain(mutants::counters()).collect(),
        coverage: end.coverage,
        window: recorder.take_window(),
    }
}

fn open_trace(path: &Path) -> Result<Box<dyn std::io::Write + Send>, String> {
    match File::create(path) {
        Ok(file) => Ok(Box::new(BufWriter::new(file))),
        Err(error) => Err(format!("cannot write the trace {}: {error}", path.display())),
    }
}

fn panicked(recorder: &mut Recorder) -> RunEnd {
    let message = panics::take_first().unwrap_or_else(|| "a panic that left no message".to_owned());
    let events = recorder.last_lines(PANIC_EVENTS, Duration::MAX, |_| true);
    let at = recorder.last_at();
    recorder.aside(at, PANIC, || serde_json::json!({"frames": panics::take_callers()}));
    RunEnd {
        verdict: Verdict::Panic { message, at_ns: nanos(at), events },
        simulated: at,
        outcomes: Vec::new(),
        metrics: Default::default(),
        terms: Default::default(),
        counters: Default::default(),
        coverage: Vec::new(),
    }
}

/// Completes a report with what only the parent process knows: resource usage, and the cause if the child died.
pub fn complete(finished: Finished<RunReport>, path: &str, cell: &Cell, seed: u64) -> RunReport {
    let mut report = finished.result.unwrap_or_else(|(death, output)| {
        let hint = match death {
            Death::Timeout(_) => ": simulated time may have stopped advancing; use --trace FILE to see where",
            _ => "",
        };
        let output = if output.is_empty() { String::new() } else { format!("\n{output}") };
        unfinished(path, cell, seed, format!("the run's process {death}{hint}{output}"))
    });
    report.cpu_ns = nanos(finished.cpu);
    report.memory_bytes = finished.memory_bytes;
    report
}

/// Returns the report of a run that did not finish.
pub fn unfinished(path: &str, cell: &Cell, seed: u64, message: String) -> RunReport {
    RunReport {
        file: path.to_owned(),
        cell: cell_key(cell),
        seed,
        verdict: Verdict::Error { message },
        simulated_ns: 0,
        cpu_ns: 0,
        memory_bytes: 0,
        chain: ChainSummary::default(),
        outcomes: Vec::new(),
        metrics: Default::default(),
        terms: Default::default(),
        counters: Default::default(),
        coverage: Vec::new(),
        window: Vec::new(),
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_that_never_ends_is_an_error_of_its_seed() {
        let death = Death::Timeout(WALL_LIMIT);
        let result = Err((death, "last words".to_owned()));
        let finished = Finished { result, cpu: WALL_LIMIT, memory_bytes: 1, wall: WALL_LIMIT };
        let report = complete(finished, "a.toml", &Cell::default(), 7);
        assert_eq!((report.file.as_str(), report.seed), ("a.toml", 7));
        let Verdict::Error { message } = report.verdict else { panic!("{:?}", report.verdict) };
        assert!(
            message.contains("was killed after 300 s without a result: simulated time may have stopped"),
            "{message}"
        );
        assert!(message.ends_with("\nlast words"), "{message}");
    }
}

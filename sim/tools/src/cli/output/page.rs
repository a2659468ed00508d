//! `--report`: repeats a run with tracing, analyzes the cause of its failure, and writes an HTML report.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use evenkeel_scenario::{Cell, Decisions, Scenario};
use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::output::{note, unwritable};
use evenkeel_sim_base::record::signature::Signature;
use evenkeel_sim_base::record::{RunReport, Verdict, World, trace_reader};
use serde_json::Value;

use super::text::replay_command;
use crate::generate;
use crate::report::html::comparison::Comparison;
use crate::report::html::{Source, render};
use crate::runner::attempt::Attempt;
use crate::runner::plan::{Job, Plan};
use crate::runner::pool::{Extras, default_parallel, run_jobs};
use crate::runner::repro_file::Build;
use crate::triage::draws;
use crate::triage::explain::tested_setup;
use crate::triage::failure_curve::likelihood;
use crate::triage::nearest_pass::find_nearest_pass;
use crate::triage::variants::FailingRun;

/// Options of the HTML report.
#[derive(clap::Args, Clone, Debug)]
pub struct PageArgs {
    /// Write an HTML report to this file: of the run or the first failing run, and for several runs of one scenario with charts
    /// of their latency and failed calls
    #[arg(long, value_name = "FILE")]
    pub report: Option<PathBuf>,
    /// Time limit in seconds for each of the report's two searches: for the nearest passing run, and for the time at
    /// which the failure became likely
    #[arg(long, value_name = "N", default_value_t = 15, requires = "report", value_parser = crate::cli::args::seconds)]
    pub report_seconds: u64,
}

/// Writes the page of one run of a plan, of a comparison of its cells, or of both.
pub fn write(
    plan: &Plan,
    job: Option<Job>,
    comparison: Option<Comparison>,
    path: &Path,
    seconds: u64,
    world: &World,
) -> Result<(), Error> {
    let Some(job) = job else {
        let Some(comparison) = comparison else {
            note(format_args!("no report written: all runs passed; select a single scenario to get its report"));
            return Ok(());
        };
        return fs::write(path, comparison.page()).map_err(|error| unwritable(path, &error));
    };
    let scratch = tempfile::tempdir()?;
    let traced = scratch.path().join("trace.ndjson");
    let extras = Extras { trace: Some(traced.clone()), ..Extras::default() };
    let mut played = None;
    run_jobs(&plan.files, [job], 1, &extras, world, |_, report| played = Some(report));
    let report = played.expect("one job gives one report");
    let file = &plan.files[job.file];
    let shown = Shown {
        scenario: &file.scenario,
        cell: &file.cells[job.cell],
        decisions: file.decisions(job.seed),
        report: &report,
        traced: &traced,
        command: replay_command(&report, &plan.changes),
        seconds,
        comparison: &comparison.map(|it| it.section()).unwrap_or_default(),
    };
    write_page(&shown, path, world)
}

/// Writes the page of a traced run.
pub fn write_page(shown: &Shown<'_>, path: &Path, world: &World) -> Result<(), Error> {
    let page = page(shown, world)?;
    fs::write(path, page).map_err(|error| unwritable(path, &error))
}

/// A run that was executed with tracing.
pub struct Shown<'a> {
    /// The scenario.
    pub scenario: &'a Scenario,
    /// The cell.
    pub cell: &'a Cell,
    /// The run's source of random choices, in its initial state.
    pub decisions: Decisions,
    /// The run's report.
    pub report: &'a RunReport,
    /// Its trace.
    pub traced: &'a Path,
    /// The command that replays the run.
    pub command: String,
    /// The time limit of each search; see [`PageArgs`].
    pub seconds: u64,
    /// The section that compares the cells of the scenario, if any.
    pub comparison: &'a str,
}

/// The page of a run.
fn page(shown: &Shown<'_>, world: &World) -> Result<String, Error> {
    let Shown { scenario, cell, report, traced, .. } = *shown;
    let lines = trace_reader::read(traced)?;
    let resolved = generate::resolve(scenario, cell, &mut shown.decisions.clone());
    let mut nearest_pass = Value::Null;
    let mut curve = Value::Null;
    if let (Some(signature), Some(at)) = (Signature::of(&report.verdict), failed_at(&report.verdict)) {
        let decisions = shown.decisions.clone();
        let failing = FailingRun { scenario, cell, decisions, signature, at, world, jobs: default_parallel() };
        let drawn = draws::drawn(&lines);
        let begun = Instant::now();
        let timeout = Duration::from_secs(shown.seconds);
        nearest_pass = find_nearest_pass(&failing, &resolved, &lines, &drawn, begun + timeout)?;
        // The curve also gets any time that the search for a passing run did not use.
        curve = likelihood(&failing, &drawn, begun + 2 * timeout);
    }
    let attempt =
        Attempt { text: resolved.to_toml(), file: scenario.file().to_owned(), decisions: shown.decisions.clone() };
    let build = Build::current();
    Ok(render(&Source {
        report,
        trace: &lines,
        scenario: &attempt.text,
        about: (&resolved.name, &resolved.about),
        command: &shown.command,
        setup: &tested_setup(&attempt, &resolved, &lines, report, world),
        latency_ns: resolved.cluster.net.latency.high.0.unsigned_abs(),
        build: &[("commit", build.commit), ("compiler", build.rustc)],
        nearest_pass,
        curve,
        comparison: shown.comparison,
    }))
}

fn failed_at(verdict: &Verdict) -> Option<Duration> {
    match verdict {
        Verdict::Violation { at_ns, .. } | Verdict::Panic { at_ns, .. } => Some(Duration::from_nanos(*at_ns)),
        Verdict::Pass | Verdict::Error { .. } => None,
    }
}

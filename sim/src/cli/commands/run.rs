//! `sim run`: runs scenarios, and evaluates their expectations over all seeds.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use evenkeel_scenario::RunSummary;

use super::real;
use crate::cli::args::{Format, Parallel, Selection};
use crate::cli::output::page::{self, PageArgs};
use crate::cli::output::progress::Progress;
use crate::cli::output::{json, text};
use crate::error::Error;
use crate::os::output::{note, writable};
use crate::record::{RunReport, World};
use crate::runner::aggregate::{Evaluation, Scope, judge_file, means, summary};
use crate::runner::plan::{CellChoice, Job, Plan};
use crate::runner::pool::{Extras, run_jobs};

/// Sums over runs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    /// Runs.
    pub runs: u64,
    /// Runs that did not pass.
    pub failed: u64,
    /// Simulated time.
    pub simulated: Duration,
    /// CPU time.
    pub cpu: Duration,
    /// Events.
    pub events: u64,
}

impl Tally {
    fn add(&mut self, report: &RunReport) {
        self.runs += 1;
        self.failed += u64::from(!report.verdict.passed());
        self.simulated += Duration::from_nanos(report.simulated_ns);
        self.cpu += Duration::from_nanos(report.cpu_ns);
        self.events += report.chain.events;
    }

    /// Adds other runs.
    pub fn merge(&mut self, other: &Tally) {
        self.runs += other.runs;
        self.failed += other.failed;
        self.simulated += other.simulated;
        self.cpu += other.cpu;
        self.events += other.events;
    }
}

/// The results of one scenario file.
#[derive(Default)]
pub struct FileResult {
    /// Over all cells.
    pub total: Tally,
    /// By cell, in the order of [`Plan`]'s chosen cells.
    pub cells: Vec<Tally>,
    /// From the start of its first run to the end of its last.
    pub wall: Duration,
    /// The expectations, evaluated over all of its runs.
    pub told: Vec<Evaluation>,
    /// For each cell, in the order of `cells`: the mean of each metric by which cells are compared.
    pub means: Vec<BTreeMap<String, f64>>,
    summaries: Vec<(Job, RunSummary)>,
    /// The first run that failed, in the plan's order.
    first_failed: Option<Job>,
}

impl FileResult {
    /// The number of expectations that no run exercised.
    pub fn untested(&self) -> usize {
        self.told.iter().filter(|told| told.is_untested()).count()
    }

    /// Whether every run passed and every expectation holds.
    pub fn holds(&self) -> bool {
        self.total.failed == 0 && self.told.iter().all(|told| told.judgement.holds)
    }
}

/// Arguments of `sim run`.
#[derive(clap::Args, Debug)]
pub struct RunArgs {
    /// The scenarios and seeds to run.
    #[command(flatten)]
    pub selection: Selection,
    /// Run only the matrix cells that have these values
    #[arg(long, value_name = "NAME=VALUE,…", value_parser = crate::cli::args::cell)]
    pub cell: Option<CellChoice>,
    /// The number of parallel runs.
    #[command(flatten)]
    pub parallel: Parallel,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    pub format: Format,
    /// Also fail if an expectation was not exercised by any run
    #[arg(long)]
    pub strict: bool,
    /// Write every event to this file, as JSON lines; requires a single run
    #[arg(long, value_name = "FILE")]
    pub trace: Option<PathBuf>,
    /// Options of the HTML report.
    #[command(flatten)]
    pub page: PageArgs,
    /// Also run the scenarios in real time against this server binary, by default with one seed each; requires a
    /// checkout of the repository
    #[arg(long, value_name = "SERVER", conflicts_with = "trace")]
    pub real: Option<PathBuf>,
}

/// Runs the selection and prints the results. Returns true if every run passed and every expectation holds.
pub fn run(args: RunArgs, world: &World, out: &mut dyn Write) -> Result<bool, Error> {
    let RunArgs { selection, cell, parallel, format, strict, trace, page, real } = args;
    let plan = Plan::of_cells(&selection.paths, selection.seeds(), &cell.unwrap_or_default(), world)?;
    if let Some(server) = real {
        if page.report.is_some() {
            let message = "--report works only for simulated runs: omit --real to get a report, or use --real with \
                           --format json to get the full results of the real servers";
            return Err(Error::Usage(message.to_owned()));
        }
        return real::run(plan, selection.seeds(), &server, parallel.jobs(), format, world, out);
    }
    let all = plan.jobs();
    if trace.is_some() && all.len() != 1 {
        let message =
            format!("--trace requires one run, but {} are selected: set --seed and, for a matrix, --cell", all.len());
        return Err(Error::Usage(message));
    }
    trace.iter().chain(&page.report).try_for_each(|path| writable(path))?;
    let start = Instant::now();
    let mut results = execute(&plan, all, parallel.jobs(), trace, format, world, out)?;
    let first = results.iter().filter_map(|result| result.first_failed).min();
    let shown = first.or_else(|| (plan.jobs().len() == 1).then(|| plan.jobs()[0]));
    for (file, result) in plan.files.iter().zip(&mut results) {
        result.summaries.sort_by_key(|(job, _)| *job);
        let runs: Vec<RunSummary> = std::mem::take(&mut result.summaries).into_iter().map(|(_, run)| run).collect();
        let scope = Scope {
            many_seeds: 1 < file.seeds.end - file.seeds.start,
            all_cells: file.chosen.len() == file.cells.len(),
        };
        result.told = judge_file(file, &runs, scope);
        result.means = file.chosen.iter().map(|cell| means(&runs, &file.cells[*cell])).collect();
    }
    match format {
        Format::Text => text::summary(&plan, &results, start.elapsed(), out)?,
        Format::Json => json::summary(&plan, &results, out)?,
    }
    match (page.report, shown) {
        (Some(path), Some(job)) => page::write(&plan.files, job, &path, page.report_seconds, world)?,
        (Some(_), None) => {
            note(format_args!("no report written: all runs passed; select a single run to get its report"))
        }
        (None, _) => {}
    }
    Ok(results.iter().all(|result| result.holds() && !(strict && 0 < result.untested())))
}

fn execute(
    plan: &Plan,
    jobs: Vec<Job>,
    parallel: usize,
    trace: Option<PathBuf>,
    format: Format,
    world: &World,
    out: &mut dyn Write,
) -> Result<Vec<FileResult>, Error> {
    let mut results: Vec<FileResult> = plan
        .files
        .iter()
        .map(|file| FileResult { cells: vec![Tally::default(); file.chosen.len()], ..FileResult::default() })
        .collect();
    let mut begun: Vec<Option<Instant>> = vec![None; plan.files.len()];
    let (mut progress, mut failures) = (Progress::new("simulating", jobs.len() as u64), text::Failures::default());
    let mut written = Ok(());
    let counted = jobs.into_iter().inspect(|job| {
        begun[job.file].get_or_insert_with(Instant::now);
    });
    let mut ended: Vec<Option<Instant>> = vec![None; plan.files.len()];
    run_jobs(&plan.files, counted, parallel, &Extras { trace, window: None }, world, |job, report| {
        let (file, result) = (&plan.files[job.file], &mut results[job.file]);
        ended[job.file] = Some(Instant::now());
        result.total.add(&report);
        if !report.verdict.passed() {
            result.first_failed = Some(result.first_failed.map_or(job, |first| first.min(job)));
        }
        let cell = file.chosen.iter().position(|cell| *cell == job.cell).expect("only chosen cells are run");
        result.cells[cell].add(&report);
        progress.step(!report.verdict.passed());
        if written.is_ok() {
            written = match format {
                Format::Json => json::run(&report, out),
                Format::Text if report.verdict.passed() => Ok(()),
                Format::Text => {
                    progress.clear();
                    failures.tell(&report, out)
                }
            };
        }
        result.summaries.push((job, summary(&report, &file.cells[job.cell])));
    });
    progress.clear();
    written?;
    for ((result, begun), ended) in results.iter_mut().zip(begun).zip(ended) {
        result.wall = begun.zip(ended).map_or(Duration::ZERO, |(begun, ended)| ended - begun);
    }
    if format == Format::Text {
        failures.tell_rest(out)?;
    }
    Ok(results)
}

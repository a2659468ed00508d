//! `sim run`: runs scenarios, and evaluates their expectations over all seeds.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use evenkeel_scenario::{RunSummary, Value};
use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::output::{note, writable};
use evenkeel_sim_base::record::{RunReport, World};

use super::real;
use crate::cli::args::{Format, Parallel, Selection};
use crate::cli::output::measurements::Measurements;
use crate::cli::output::page::{self, PageArgs};
use crate::cli::output::progress::Progress;
use crate::cli::output::{comparison, json, text};
use crate::runner::aggregate::{Evaluation, means, summary};
use crate::runner::examples::Examples;
use crate::runner::plan::{CellChoice, Job, Plan, PlannedFile};
use crate::runner::pool::{Extras, run_jobs};
use crate::runner::sampling::{Policy, Sampling};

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
    /// The measurements by cell, in the order of [`Plan`]'s chosen cells.
    pub measured: Vec<Measurements>,
    /// From the start of its first run to the end of its last, summed over the rounds.
    pub wall: Duration,
    /// The expectations, evaluated over all of its runs.
    pub told: Vec<Evaluation>,
    /// For each cell, in the order of `measured`: the mean of each metric by which cells are compared.
    pub means: Vec<BTreeMap<String, Value>>,
    /// The runs so far, ordered by cell and seed after each round.
    summaries: Vec<RunSummary>,
    examples: Examples,
    /// The first run that failed, in the plan's order.
    first_failed: Option<Job>,
}

impl FileResult {
    fn add(&mut self, file: &PlannedFile, job: Job, report: &RunReport) {
        self.total.add(report);
        if !report.verdict.passed() {
            self.first_failed = Some(self.first_failed.map_or(job, |first| first.min(job)));
        }
        let cell = file.chosen.iter().position(|cell| *cell == job.cell).expect("only chosen cells are run");
        self.measured[cell].add(report);
        self.examples.add(report);
        self.summaries.push(summary(report, &file.cells[job.cell]));
    }

    /// If an expectation over many runs has failed, returns a run that contributes to that, and the values of its terms.
    pub fn example(&self, file: &PlannedFile, told: &Evaluation) -> Option<(&RunSummary, &[String])> {
        if told.assessment.verdict.holds {
            return None;
        }
        self.examples.of(&told.assessment, file, &self.summaries)
    }

    /// The number of expectations, steps and client groups that no run exercised.
    pub fn untested(&self) -> usize {
        self.told.iter().filter(|told| told.is_untested()).count()
    }

    /// The number of expectations that need more seeds for a verdict.
    pub fn undecided(&self) -> usize {
        self.told.iter().filter(|told| !told.assessment.decided).count()
    }

    /// Whether every run passed and no expectation fails.
    pub fn holds(&self) -> bool {
        self.total.failed == 0 && self.told.iter().all(|told| told.assessment.verdict.holds)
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
    /// Also fail if an expectation, a step or a client group was not exercised by any run, or if there is a warning
    #[arg(long)]
    pub strict: bool,
    /// If the selected seeds leave an expectation untested, or undecided and not met, add seeds until it has a verdict
    #[arg(long, conflicts_with_all = ["trace", "real"])]
    pub decide: bool,
    /// Write every event to this file, as JSON lines; requires a single run
    #[arg(long, value_name = "FILE")]
    pub trace: Option<PathBuf>,
    /// Options of the HTML report.
    #[command(flatten)]
    pub page: PageArgs,
    /// Also run the scenarios in real time against this server binary, by default with one seed each; requires a
    /// checkout of the repository
    #[arg(long, value_name = "SERVER", conflicts_with_all = ["trace", "mutant"])]
    pub real: Option<PathBuf>,
}

/// Runs the selection and prints the results. Returns true if every run passed and every expectation holds.
pub fn run(args: RunArgs, world: &World, out: &mut dyn Write) -> Result<bool, Error> {
    let RunArgs { selection, cell, parallel, format, strict, decide, trace, page, real } = args;
    let mut plan = selection.plan(&cell.unwrap_or_default(), world)?;
    let has_warnings = plan.warn();
    let meets_strict = || {
        if strict && has_warnings {
            note(format_args!("FAILED: --strict allows no warning; see the start of the output"));
        }
        !(strict && has_warnings)
    };
    if let Some(server) = real {
        if page.report.is_some() {
            let message = "--report works only for simulated runs: omit --real to get a report, or use --real with \
                           --format json to get the full results of the real servers";
            return Err(Error::Usage(message.to_owned()));
        }
        if strict {
            note(format_args!("with --real, --strict rejects only warnings, not untested expectations"));
        }
        let passed = real::run(plan, selection.seeds(), &server, parallel.jobs(), format, world, out)?;
        return Ok(meets_strict() && passed);
    }
    plan.require_no_program()?;
    let runs_of = |file: &PlannedFile| (file.seeds.end - file.seeds.start).saturating_mul(file.chosen.len() as u64);
    let selected = plan.files.iter().map(runs_of).fold(0, u64::saturating_add);
    if trace.is_some() && selected != 1 {
        let message =
            format!("--trace requires one run, but {selected} are selected: set --seed and, for a matrix, --cell");
        return Err(Error::Usage(message));
    }
    trace.iter().chain(&page.report).try_for_each(|path| writable(path))?;
    let policy = match (selection.seeds(), decide) {
        (None, _) => Policy::DecideAll,
        (Some(_), true) => Policy::DecideDoubts,
        (Some(_), false) => Policy::Exact,
    };
    let start = Instant::now();
    let mut samplings: Vec<Sampling> = plan.files.iter().map(|file| Sampling::new(file, policy)).collect();
    let mut results = execute(&plan, &mut samplings, parallel.jobs(), trace, format, world, out)?;
    let first = results.iter().filter_map(|result| result.first_failed).min();
    let shown = first.or_else(|| (selected == 1).then(|| plan.jobs()[0]));
    for ((file, result), sampling) in plan.files.iter_mut().zip(&mut results).zip(&samplings) {
        result.means = file.chosen.iter().map(|cell| means(&result.summaries, &file.cells[*cell])).collect();
        if result.measured.iter().any(|cell| cell.runs() < file.seeds.end - file.seeds.start) {
            note(format_args!(
                "{}: stopped after {} of {} runs, because its expectations are decided; use --seeds {}..{} to run all",
                file.scenario.name,
                result.total.runs,
                runs_of(file),
                file.seeds.start,
                file.seeds.end
            ));
        }
        file.seeds.end = sampling.end();
    }
    match format {
        Format::Text => text::summary(&plan, &results, start.elapsed(), out)?,
        Format::Json => json::summary(&plan, &results, out)?,
    }
    if let Some(path) = &page.report {
        let comparison = comparison::of(&plan, &results, world)?;
        page::write(&plan, shown, comparison, path, page.report_seconds, world)?;
    }
    let fails_strict = strict && results.iter().any(|result| 0 < result.untested());
    if fails_strict {
        note(format_args!(
            "FAILED: --strict requires every expectation, step and client group to be tested; add seeds or change \
             the scenario"
        ));
    }
    Ok(meets_strict() && !fails_strict && results.iter().all(|result| result.holds()))
}

/// Runs one round of all files after another, until no file needs more seeds.
fn execute(
    plan: &Plan,
    samplings: &mut [Sampling],
    parallel: usize,
    trace: Option<PathBuf>,
    format: Format,
    world: &World,
    out: &mut dyn Write,
) -> Result<Vec<FileResult>, Error> {
    let mut results: Vec<FileResult> = plan
        .files
        .iter()
        .map(|file| FileResult { measured: vec![Measurements::default(); file.chosen.len()], ..FileResult::default() })
        .collect();
    let mut progress = Progress::new("simulating", 0);
    let mut failures = text::Failures::default();
    let extras = Extras { trace, window: None };
    while samplings.iter().any(|sampling| 0 < sampling.runs()) {
        samplings.iter().for_each(|sampling| progress.expect(sampling.runs()));
        let mut written = Ok(());
        let mut begun: Vec<Option<Instant>> = vec![None; plan.files.len()];
        let mut ended = begun.clone();
        let jobs = samplings.iter().enumerate().flat_map(|(index, sampling)| sampling.jobs(index, &plan.files[index]));
        let jobs = jobs.inspect(|job| {
            begun[job.file].get_or_insert_with(Instant::now);
        });
        run_jobs(&plan.files, jobs, parallel, &extras, world, |job, report| {
            ended[job.file] = Some(Instant::now());
            results[job.file].add(&plan.files[job.file], job, &report);
            progress.step(!report.verdict.passed());
            if written.is_ok() {
                written = match format {
                    Format::Json => json::run(&report, &plan.changes, out),
                    Format::Text if report.verdict.passed() => Ok(()),
                    Format::Text => {
                        progress.clear();
                        failures.tell(&report, &plan.changes, out)
                    }
                };
            }
        });
        progress.clear();
        written?;
        for (index, (file, result)) in plan.files.iter().zip(&mut results).enumerate() {
            let Some((begun, ended)) = begun[index].zip(ended[index]) else { continue };
            result.wall += ended - begun;
            result.summaries.sort_by_cached_key(|run| (file.cells.iter().position(|cell| *cell == run.cell), run.seed));
            result.told = samplings[index].next_round(file, &result.summaries);
        }
    }
    if format == Format::Text {
        failures.tell_rest(out)?;
    }
    Ok(results)
}

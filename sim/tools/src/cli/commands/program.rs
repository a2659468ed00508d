//! `sim test-program`: tests a Rust program on behalf of the crate `evenkeel-test`.
//!
//! It reads a request from standard input and writes the outcome to standard output, both as JSON. The first failure is
//! repeated to check that it is deterministic, and is then shrunk, explained and saved.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::Write;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use evenkeel_check::program::WARNINGS;
use evenkeel_scenario::Decisions;
use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::output::unwritable;
use evenkeel_sim_base::record::STEP_CLAIM;
use evenkeel_sim_base::record::program::ProgramSummary;
use evenkeel_sim_base::record::spec::Spec;
use evenkeel_sim_base::record::{RunReport, Verdict, World, wire};
use evenkeel_types::release::EVENKEEL;
use serde::{Deserialize, Serialize};

use crate::cli::output::page::{Shown, write_page};
use crate::generate::program::{Window, aimed, clean, random};
use crate::generate::{self, Draft};
use crate::runner::attempt::{Attempt, LOG_EVENTS_MAX};
use crate::runner::plan::{self, checked};
use crate::runner::pool::{Extras, WALL_LIMIT, default_parallel, run_attempts};
use crate::triage::explain::timeline;
use crate::triage::shrink::{Limits, shrink};

/// The time by which a simulated cluster has elected a leader and the program has started.
const START_MS: f64 = 600.0;
/// The length of the run without faults that others are compared with. It outlasts all generated faults.
const BASELINE_MS: f64 = 30_000.0;
/// The maximum number of runs whose attempts and results are held at once.
const BATCH: usize = 256;

#[derive(Deserialize)]
struct Request {
    spec: Spec,
    seeds: Range<u64>,
    /// The scenario to run instead of random faults.
    scenario: Option<String>,
    aims: bool,
    /// The number of runs that are executed twice and compared.
    repeated: usize,
    shrink_seconds: u64,
    /// The path of the files about a failure, without an extension.
    files: PathBuf,
    /// The repro file to run instead of everything else.
    replay: Option<String>,
}

#[derive(Default, Serialize)]
struct Outcome {
    runs: u64,
    /// The first message of each kind of warning.
    warnings: BTreeMap<String, String>,
    sometimes: BTreeMap<String, bool>,
    failure: Option<Failure>,
}

#[derive(Default, Serialize)]
struct Failure {
    check: String,
    message: String,
    /// The scenario and the seed.
    run: String,
    timeline: Vec<String>,
    /// The number of steps after shrinking.
    steps: usize,
    repro: Option<PathBuf>,
    page: Option<PathBuf>,
    output: Option<PathBuf>,
}

/// Executes the request on standard input.
pub fn test(world: &World, out: &mut dyn Write) -> Result<bool, Error> {
    evenkeel_sim_base::os::fork::die_with_parent();
    let request: serde_json::Value = serde_json::from_reader(std::io::stdin().lock()).unwrap_or_default();
    if let Some(version) = request["version"].as_str().filter(|version| *version != EVENKEEL) {
        return Err(Error::Usage(format!(
            "evenkeel-test {version} needs the same version of sim, but this is {EVENKEEL}"
        )));
    }
    let mut request: Request =
        serde_json::from_value(request).map_err(|error| Error::Usage(format!("invalid request: {error}")))?;
    request.spec.validate().map_err(Error::Usage)?;
    if let Some(rule) = request.spec.rules.iter().find(|rule| !WARNINGS.contains(&&*rule.warning)) {
        return Err(Error::Usage(format!(
            "there is no warning {:?}; the warnings are {}",
            rule.warning,
            WARNINGS.join(", ")
        )));
    }
    (world.test_programs)(request.spec.clone());
    let baseline =
        attempt_of(&clean(Window { length_ms: BASELINE_MS, ..Window::default() })).run(&Extras::default(), world);
    request.spec.baseline = ProgramSummary::of(&baseline).filter(|_| baseline.verdict.passed()).map(|it| it.activity);
    (world.test_programs)(request.spec.clone());
    let mut search = Search { request: &request, world, outcome: Outcome::default() };
    search.all()?;
    writeln!(out, "{}", serde_json::to_string(&search.outcome).expect("an outcome can be written as JSON"))?;
    Ok(true)
}

fn attempt_of(draft: &Draft) -> Attempt {
    Attempt { text: draft.text(), file: draft.name.clone(), decisions: Decisions::new(draft.seed) }
}

struct Search<'a> {
    request: &'a Request,
    world: &'a World,
    outcome: Outcome,
}

impl Search<'_> {
    fn all(&mut self) -> Result<(), Error> {
        let request = self.request;
        let window = Window { start_ms: START_MS, ..Window::default() };
        if let Some(file) = &request.replay {
            let (text, decisions) = plan::read(file)?;
            return self
                .run([Attempt { text, file: file.clone(), decisions: decisions.unwrap_or(Decisions::new(0)) }])
                .map(drop);
        }
        let summary = self.run([attempt_of(&clean(window))])?.unwrap_or_default();
        let window = window.fitted(&summary);
        if request.aims {
            self.run(aimed(&summary.groups, window).iter().map(attempt_of))?;
        }
        let Some(file) = &request.scenario else {
            return self.run(request.seeds.clone().map(|seed| attempt_of(&random(seed, window)))).map(drop);
        };
        let scenario = checked(&plan::text_of(file)?, file, self.world)?;
        let cells = scenario.cells();
        let runs = request.seeds.clone().flat_map(|seed| cells.iter().map(move |cell| (cell, Decisions::new(seed))));
        let attempts = runs.map(|(cell, decisions)| Attempt {
            text: generate::resolve(&scenario, cell, &mut decisions.clone()).to_toml(),
            file: file.clone(),
            decisions,
        });
        self.run(attempts).map(drop)
    }

    /// Executes attempts until one fails. Returns the summary of the last one.
    fn run(&mut self, attempts: impl IntoIterator<Item = Attempt>) -> Result<Option<ProgramSummary>, Error> {
        let mut attempts = attempts.into_iter().peekable();
        let mut last = None;
        while self.outcome.failure.is_none() && attempts.peek().is_some() {
            let batch: Vec<Attempt> = attempts.by_ref().take(BATCH).collect();
            let repeated = self.request.repeated.saturating_sub(self.outcome.runs as usize);
            let jobs = (0..batch.len()).flat_map(|index| std::iter::repeat_n(index, 1 + usize::from(index < repeated)));
            let has_failed = Cell::new(false);
            let mut reports = BTreeMap::<usize, Vec<RunReport>>::new();
            let jobs = jobs.take_while(|_| !has_failed.get()).map(|index| (index, batch[index].clone()));
            run_attempts(jobs, default_parallel(), WALL_LIMIT, &Extras::default(), self.world, |index, report| {
                has_failed.set(has_failed.get() || !report.verdict.passed() || self.obstacle(&report).is_some());
                reports.entry(index).or_default().push(report);
            });
            for (index, reports) in reports {
                self.outcome.runs += 1;
                self.outcome.failure = self.failure(&batch[index], &reports)?;
                if self.outcome.failure.is_some() {
                    break;
                }
                let summary = ProgramSummary::of(&reports[0]).unwrap_or_default();
                for (check, message) in &summary.warnings {
                    self.outcome
                        .warnings
                        .entry(check.clone())
                        .or_insert(format!("{message} ({})", name(&batch[index])));
                }
                summary
                    .sometimes
                    .iter()
                    .for_each(|(name, held)| *self.outcome.sometimes.entry(name.clone()).or_default() |= held);
                last = Some(summary);
            }
        }
        Ok(last)
    }

    /// Returns why a run says nothing about the program, if it does not.
    fn obstacle(&self, report: &RunReport) -> Option<String> {
        // A generated step may find nothing to act on, but a step that the user wrote is meant to.
        let unfired = report.outcomes.iter().find_map(|(id, outcome)| match outcome {
            wire::Outcome::Untested(why) if id.starts_with(STEP_CLAIM) => {
                Some(format!("{id} was not carried out: {why}"))
            }
            _ => None,
        });
        match &report.verdict {
            Verdict::Error { message } => Some(message.clone()),
            Verdict::Violation { message, .. } if report.chain.events == 0 => Some(message.clone()),
            Verdict::Pass => ProgramSummary::of(report)?
                .obstacle
                .or(unfired.filter(|_| self.request.scenario.as_ref() == Some(&report.file))),
            _ => None,
        }
    }

    /// Returns the failure of an attempt, given the reports of its runs.
    fn failure(&self, attempt: &Attempt, reports: &[RunReport]) -> Result<Option<Failure>, Error> {
        let failure = |check: &str, message| Failure {
            check: check.to_owned(),
            message,
            run: name(attempt),
            ..Failure::default()
        };
        let report = &reports[0];
        let is_repeatable = reports.iter().all(|it| it.chain == reports[0].chain);
        if let Some(why) = self.obstacle(report) {
            return Ok(Some(failure("incomplete", why)));
        } else if is_repeatable && report.verdict.passed() {
            return Ok(None);
        }
        let extras = Extras { window: Some(0..LOG_EVENTS_MAX), ..Extras::default() };
        let [one, other] = [(); 2].map(|()| attempt.run(&extras, self.world));
        if !is_repeatable || one.chain != report.chain || other.chain != report.chain {
            let first = one.window.iter().zip(&other.window).find(|(one, other)| one != other);
            let first =
                first.map(|(one, other)| format!(" They first differ in `{}` and `{}`.", one.trim(), other.trim()));
            let message = format!(
                "Two runs of the same seed differ.{} The program depends on something outside the simulation, such as a \
                 file, its process ID or a memory address.",
                first.unwrap_or_default()
            );
            return Ok(Some(failure("nondeterminism", message)));
        }
        self.investigate(attempt).map(|found| Some(Failure { run: name(attempt), ..found }))
    }

    /// Shrinks a failing attempt, and writes its repro file, its report page and the program's output.
    fn investigate(&self, attempt: &Attempt) -> Result<Failure, Error> {
        let request = self.request;
        let world = self.world;
        let [repro, page, output] =
            ["repro.toml", "html", "log"].map(|it| PathBuf::from(format!("{}.{it}", request.files.display())));
        let scenario = checked(&attempt.text, &attempt.file, world)?;
        let mut attempt = attempt.clone();
        let mut saved = request.replay.clone().map(PathBuf::from);
        request.files.parent().map(std::fs::create_dir_all).transpose().map_err(|error| unwritable(&repro, &error))?;
        let limits = Limits {
            parallel: default_parallel(),
            time: Duration::from_secs(request.shrink_seconds),
            tell: &mut |_| {},
        };
        if saved.is_none()
            && let Ok(shrunk) = shrink(&scenario, &scenario.cells()[0], &attempt.decisions, world, limits)
        {
            std::fs::write(&repro, shrunk.repro.to_toml()).map_err(|error| unwritable(&repro, &error))?;
            (attempt, saved) = (Attempt::of(&shrunk.repro, &attempt.file).map_err(Error::Usage)?, Some(repro));
        }
        let scenario = checked(&attempt.text, &attempt.file, world)?;
        let cell = &scenario.cells()[0];
        let resolved = generate::resolve(&scenario, cell, &mut attempt.decisions.clone());
        (self.world.test_programs)(Spec { output: Some(output.clone()), ..request.spec.clone() });
        let (_, mut sentences) = timeline(&attempt, &resolved, world)?;
        (self.world.test_programs)(request.spec.clone());
        let trace = tempfile::NamedTempFile::new()?;
        let report = attempt.run(&Extras { trace: Some(trace.path().to_owned()), window: None }, world);
        let command =
            saved.as_ref().map(|it| format!("EVENKEEL_REPLAY={} cargo test", it.display())).unwrap_or_default();
        let decisions = attempt.decisions.clone();
        let traced = trace.path();
        write_page(
            &Shown {
                scenario: &scenario,
                cell,
                decisions,
                report: &report,
                traced,
                command,
                seconds: 0,
                comparison: "",
            },
            &page,
            world,
        )?;
        let (check, message) = match report.verdict {
            Verdict::Violation { what, message, .. } => (what, message),
            Verdict::Panic { message, .. } | Verdict::Error { message } => ("panic".to_owned(), message),
            Verdict::Pass => ("nondeterminism".to_owned(), "The failure did not occur again.".to_owned()),
        };
        sentences.pop_if(|last| *last == message);
        let steps = resolved.steps.len();
        let page = Some(page);
        let output = Some(output);
        Ok(Failure { check, message, run: String::new(), timeline: sentences, steps, repro: saved, page, output })
    }
}

fn name(attempt: &Attempt) -> String {
    // A repro file has its own seed, which shrinking may have changed.
    if attempt.file.ends_with(".repro.toml") {
        attempt.file.clone()
    } else {
        format!("{}, seed {}", attempt.file, attempt.decisions.seed())
    }
}

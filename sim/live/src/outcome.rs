//! The verdict of one run, its explanation, and the files that are kept of it.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use evenkeel_check::program::inert;
use evenkeel_scenario::cluster::Cluster;
use evenkeel_scenario::{Decisions, Resolved};
use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::output::unwritable;
use evenkeel_sim_base::record::program::{Baseline, ProgramSummary, Work};
use evenkeel_sim_base::record::real_outcome::{Part, RealRunResult, Skipped};
use evenkeel_sim_base::record::{RunReport, STEP_MISSED, STEP_NEVER_FIRED, Verdict, trace_reader, wire};
use evenkeel_sim_engine::cluster::process::child::tail;
use evenkeel_sim_engine::run::lifecycle::STEP_CLAIM;
use evenkeel_sim_engine::run::real::WORLD;
use evenkeel_sim_tools::generate;
use evenkeel_sim_tools::report::html::{Source, render};
use evenkeel_sim_tools::runner::plan::checked;
use evenkeel_sim_tools::runner::pool::unfinished;
use evenkeel_sim_tools::triage::explain::{Setup, explain};
use serde::Serialize;
use tempfile::TempDir;

use crate::worker::{Job, Origin, TRACE};

/// The number of lines at the end of a failed program's output that are printed.
const OUTPUT_LINES: usize = 20;
/// A step at this time or later assumes that the cluster has a leader.
const BOOTSTRAP_NS: u64 = 2_000_000_000;
/// The upper bound of normal latency on loopback, for the report.
const LATENCY_NS: u64 = 1_000_000;

/// A verdict. A worse one is greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    #[default]
    Passed,
    Incomplete,
    Failed,
}

impl Status {
    pub fn word(self) -> &'static str {
        match self {
            Status::Passed => "passed",
            Status::Incomplete => "incomplete",
            Status::Failed => "FAILED",
        }
    }
}

/// Returns the run of a job, with all random values resolved.
pub fn resolve(job: &Job) -> Result<Resolved, Error> {
    let scenario = checked(&job.scenario, &job.title, &WORLD)?;
    Ok(generate::resolve(&scenario, &scenario.cells()[job.cell], &mut Decisions::new(job.seed)))
}

/// Returns whether the absence of this part makes a run incomplete. The default checks of the members' internal state
/// never apply to real processes, and a setting that is ignored leaves a valid test with other parameters.
pub fn is_essential(skipped: &Skipped, resolved: &Resolved) -> bool {
    match &skipped.part {
        Part::Expectation(id) => resolved.expects.iter().any(|expect| expect.id == *id),
        Part::Conditions(_) => false,
        Part::Setting(key, _) => key == "mutants" || key == "switches",
        _ => true,
    }
}

/// Returns whether the cluster was still bootstrapping at its first step, although the scenario had allowed time for that.
fn started_late(directory: &Path) -> bool {
    let trace = trace_reader::read(&directory.join(TRACE)).unwrap_or_default();
    let first = trace.iter().find(|line| line.kind() == "acts" || line.text("what") == "elected");
    first.is_some_and(|line| line.kind() == "acts" && BOOTSTRAP_NS <= line.at_ns)
}

/// A run that has ended.
pub struct Outcome {
    pub job: Job,
    pub report: RunReport,
    pub summary: ProgramSummary,
    pub status: Status,
    /// Why the run is incomplete.
    pub gaps: Vec<String>,
    /// The settings and checks that did not apply.
    pub ignored: Vec<Skipped>,
    /// The verbs of the steps that had an effect.
    pub faults: Vec<&'static str>,
    pub took: Duration,
    resolved: Resolved,
    directory: TempDir,
}

impl Outcome {
    pub fn new(
        job: Job,
        result: Result<RealRunResult, String>,
        directory: TempDir,
        took: Duration,
    ) -> Result<Outcome, Error> {
        let resolved = resolve(&job)?;
        let RealRunResult { report, skipped } = result.unwrap_or_else(|why| RealRunResult {
            report: unfinished(&job.title, &resolved.cell, job.seed, why),
            skipped: Vec::new(),
        });
        let summary = ProgramSummary::of(&report).unwrap_or_default();
        let (essential, ignored): (Vec<_>, _) = skipped.into_iter().partition(|it| is_essential(it, &resolved));
        let mut gaps: Vec<String> = essential.iter().map(|it| format!("{} was skipped: {}", it.what, it.why)).collect();
        gaps.extend(summary.obstacle.clone());
        let mut faults = Vec::new();
        for step in &resolved.steps {
            match report.outcomes.iter().find(|(id, _)| id.strip_prefix(STEP_CLAIM) == Some(&step.id)) {
                Some((_, wire::Outcome::Untested(why)))
                    if job.origin == Origin::Written && summary.obstacle.is_none() =>
                {
                    let why = if step.action.instance().is_some() && why == STEP_MISSED {
                        "nothing matched it"
                    } else if summary.exited_after_ms.is_some() && why == STEP_NEVER_FIRED {
                        "the program exited before it"
                    } else {
                        why
                    };
                    gaps.push(format!("step {} was not carried out: {why}", step.id));
                }
                Some((_, wire::Outcome::Held)) => faults.push(step.action.verb()),
                _ => {}
            }
        }
        for (id, outcome) in &report.outcomes {
            if let wire::Outcome::Undecided(why) = outcome {
                gaps.push(format!("expectation {id} is undecided: {why}"));
            }
        }
        let never_ran = job.programs.is_none()
            && !report.counters.contains_key("event elected")
            && report.counters.contains_key("event exit");
        let status = match &report.verdict {
            Verdict::Violation { message, .. } if never_ran || report.chain.events == 0 => {
                gaps.insert(0, format!("the cluster did not start: {message}"));
                Status::Incomplete
            }
            Verdict::Violation { what, message, .. } if what == evenkeel_sim_base::record::INCONCLUSIVE => {
                gaps.insert(0, message.clone());
                Status::Incomplete
            }
            Verdict::Violation { what, .. }
                if resolved.expects.iter().any(|it| it.id == *what) && started_late(directory.path()) =>
            {
                let advice = "use fewer --jobs, or set TMPDIR to a faster disk";
                gaps.insert(
                    0,
                    format!(
                        "expectation {what} does not hold, but the first step came before the first leader; {advice}"
                    ),
                );
                Status::Incomplete
            }
            Verdict::Violation { .. } => Status::Failed,
            Verdict::Panic { message, .. } | Verdict::Error { message } => {
                gaps.insert(0, format!("evenkeel-live itself failed: {message}"));
                Status::Incomplete
            }
            Verdict::Pass if gaps.is_empty() => Status::Passed,
            Verdict::Pass => Status::Incomplete,
        };
        gaps.iter_mut().for_each(|gap| *gap = inert(gap));
        Ok(Outcome { job, report, summary, status, gaps, ignored, faults, took, resolved, directory })
    }

    /// Returns the name and the message of the check that failed.
    pub fn failure(&self) -> Option<(&str, String)> {
        let Verdict::Violation { what, message, .. } = &self.report.verdict else { return None };
        (self.status == Status::Failed).then(|| (what.as_str(), inert(message)))
    }

    /// Whether work has stopped in this run that does not stop in the run without faults.
    pub fn may_hang(&self, baseline: &Baseline) -> bool {
        let continues = |work: &Work| {
            let is_same =
                |own: &&Work| (own.program, &own.action, &own.prefix) == (work.program, &work.action, &work.prefix);
            self.summary
                .activity
                .work
                .iter()
                .filter(is_same)
                .any(|own| work.continues <= own.continues && own.gap_ms <= 3 * work.gap_ms)
        };
        baseline.has_exited || baseline.work.iter().any(|work| work.continues.0 && !continues(work))
    }

    /// Makes the run incomplete, because no run without faults has shown whether its program hangs.
    pub fn undecided(mut self) -> Outcome {
        self.status = Status::Incomplete;
        self.gaps.push(
            "the program may hang: some of its work has stopped, but the runs without faults were too short or too slow \
             to compare; use fewer --jobs, or --allow=stalled"
                .to_owned(),
        );
        self
    }

    /// Returns the scenario without the cluster settings that have their defaults.
    fn scenario(&self) -> String {
        let cluster = Cluster::defaults().expect("every setting has a default");
        let text = self.resolved.to_toml();
        let usual = Resolved { cluster, ..self.resolved.clone() }.to_toml();
        let settings = |text: &str| {
            text.split("\n\n").find_map(|it| it.strip_prefix("[cluster]\n")).unwrap_or_default().to_owned()
        };
        let own = settings(&text);
        let usual = settings(&usual);
        let kept = own.lines().filter(|line| line.starts_with("nodes ") || usual.lines().all(|it| it != *line));
        text.replacen(&own, &Vec::from_iter(kept).join("\n"), 1)
    }

    fn trace(&self) -> Vec<trace_reader::Line> {
        trace_reader::read(&self.directory.path().join(TRACE)).unwrap_or_default()
    }

    /// Returns the timeline of the run.
    pub fn timeline(&self) -> Vec<String> {
        let trace = self.trace();
        explain(&trace, &self.report, &Setup::of(&self.resolved, &trace)).sentences.iter().map(|it| inert(it)).collect()
    }

    /// Returns the end of the output of the instance whose exit has failed the run.
    pub fn last_output(&self) -> Vec<String> {
        let (Some(("exit", _)), Some(name)) = (self.failure(), &self.summary.failed_instance) else {
            return Vec::new();
        };
        let text = tail(&self.directory.path().join(format!("{name}.log"))).unwrap_or_default();
        let lines = text.lines().skip(text.lines().count().saturating_sub(OUTPUT_LINES));
        lines.map(|line| inert(&line.replace('\t', "    "))).collect()
    }

    /// Returns the HTML report. `command` repeats the run.
    pub fn page(&self, command: &str) -> String {
        let trace = self.trace();
        let resolved = &self.resolved;
        let build =
            [("store", self.job.env.store.command[0].clone()), ("evenkeel-live", env!("CARGO_PKG_VERSION").to_owned())];
        render(&Source {
            report: &self.report,
            trace: &trace,
            scenario: &resolved.to_toml(),
            about: (&resolved.name, &resolved.about),
            command,
            setup: &Setup::of(resolved, &trace),
            latency_ns: LATENCY_NS,
            build: &build,
            nearest_pass: serde_json::Value::Null,
            curve: serde_json::Value::Null,
            comparison: "",
        })
    }

    /// Returns the directory below `out` in which the run is kept.
    pub fn place(&self, out: &Path) -> PathBuf {
        let Resolved { name, seed, .. } = &self.resolved;
        let seed = if self.job.origin == Origin::Written { format!("-seed{seed}") } else { String::new() };
        let name = format!("{name}-{}", self.report.cell);
        out.join(
            name.trim_end_matches('-').replace(|c: char| !c.is_ascii_alphanumeric() && !"-=".contains(c), "_") + &seed,
        )
    }

    /// Writes the report, the scenario, the history and the logs to `place`.
    pub fn keep(&self, place: &Path, command: &str) -> Result<(), Error> {
        let write = || {
            fs::create_dir_all(place)?;
            fs::write(place.join("report.html"), self.page(command))?;
            fs::write(place.join("scenario.toml"), self.scenario())?;
            for path in fs::read_dir(self.directory.path())?.flatten().map(|entry| entry.path()) {
                if path
                    .extension()
                    .is_some_and(|it| ["log", "ndjson", "assertions"].map(std::ffi::OsStr::new).contains(&it))
                {
                    fs::copy(&path, place.join(path.file_name().expect("it is in a directory")))?;
                }
            }
            Ok(())
        };
        write().map_err(|error: std::io::Error| unwritable(place, &error))
    }
}

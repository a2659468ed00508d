//! Executes the runs of `evenkeel-live run`, together with the runs without faults that they depend on.
//!
//! Generated faults wait for the time at which the run without faults began its work.

use std::num::NonZeroUsize;
use std::ops::Range;

use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::record::Verdict;
use evenkeel_sim_base::record::program::Baseline;
use evenkeel_sim_engine::cluster::process::members::ProcessEnv;
use evenkeel_sim_engine::program::Spec;
use evenkeel_sim_tools::generate::Draft;
use evenkeel_sim_tools::generate::program::{Window, aimed, clean, random};
use serde_json::json;

use crate::args::RunArgs;
use crate::outcome::{Outcome, Status};
use crate::printer::Printer;
use crate::reduce::reduce;
use crate::supervisor::run_all;
use crate::worker::{Job, Origin};

/// The seeds of the random faults, by default.
const RANDOM_SEEDS: Range<u64> = 0..10;
/// The most runs at a time, by default.
const PARALLEL_MAX: usize = 8;
/// A repetition may need a slightly longer run without faults than the original did.
const BASELINE_MARGIN_MS: u64 = 3_000;
/// The maximum number of runs without faults, each longer than the last, that may decide whether a program hangs.
const BASELINES_MAX: usize = 2;

pub struct Runner<'a> {
    args: &'a RunArgs,
    env: &'a ProcessEnv,
    spec: Option<Spec>,
    pub printer: Printer<'a>,
    parallel: usize,
    baseline: Option<Baseline>,
    /// The first run that failed, and its check.
    failed: Option<(Job, String)>,
}

impl<'a> Runner<'a> {
    pub fn new(args: &'a RunArgs, env: &'a ProcessEnv, spec: Option<Spec>, printer: Printer<'a>) -> Runner<'a> {
        // A program mostly waits, but the scenarios' own clients measure times.
        let usual =
            std::thread::available_parallelism().map_or(1, NonZeroUsize::get) * if spec.is_some() { 2 } else { 1 };
        let parallel = args.jobs.map_or(usual.min(PARALLEL_MAX), NonZeroUsize::get);
        Runner { args, env, spec, printer, parallel, baseline: None, failed: None }
    }

    pub fn has_stopped(&self) -> bool {
        self.failed.is_some() && self.spec.is_some() && !self.args.keep_going
    }

    fn window(&self) -> Window {
        let nodes = self.args.common.members;
        let restores = self.env.store.restore_binary().is_some();
        let usual = Window { nodes, restores, ..Window::default() };
        Window { length_ms: self.args.duration.map_or(usual.length_ms, |seconds| seconds as f64 * 1e3), ..usual }
    }

    /// Returns the function that makes a job of a generated scenario.
    fn jobs(&self, origin: Origin) -> impl Fn(String, &Draft) -> Job + use<> {
        let env = self.env.clone();
        let programs = self.spec.clone();
        move |title, draft| Job {
            title,
            origin,
            scenario: draft.text(),
            cell: 0,
            seed: draft.seed,
            env: env.clone(),
            programs: programs.clone(),
        }
    }

    fn report(&mut self, outcome: &Outcome, position: &str) -> Result<bool, Error> {
        self.printer.run(outcome, position)?;
        self.failed =
            self.failed.take().or(outcome.failure().map(|(check, _)| (outcome.job.clone(), check.to_owned())));
        Ok(!self.has_stopped())
    }

    /// Executes and prints `total` jobs. A run whose program has gone quiet is repeated once it can be judged, and is
    /// incomplete if it never can.
    fn execute(&mut self, jobs: impl IntoIterator<Item = Job>, total: u64) -> Result<(), Error> {
        let mut count = 0;
        let mut position = || {
            count += 1;
            format!("{count}/{total}")
        };
        let mut quiet = self.report_unless_quiet(jobs, &mut position)?;
        for _ in 0..BASELINES_MAX {
            let Some(needed_ms) = quiet.iter().filter_map(|it| it.summary.needs_baseline_ms).max() else { break };
            self.record_baseline(needed_ms + BASELINE_MARGIN_MS)?;
            let (suspects, finished): (Vec<_>, _) =
                quiet.into_iter().partition(|it| self.baseline.as_ref().is_some_and(|baseline| it.may_hang(baseline)));
            finished.iter().try_for_each(|outcome| self.report(outcome, &position()).map(drop))?;
            quiet = self.report_unless_quiet(suspects.into_iter().map(|it| it.job), &mut position)?;
        }
        quiet.into_iter().try_for_each(|outcome| self.report(&outcome.undecided(), &position()).map(drop))
    }

    /// Executes the jobs and prints their runs. Unless the test has stopped, it returns the runs that need a longer baseline.
    fn report_unless_quiet(
        &mut self,
        jobs: impl IntoIterator<Item = Job>,
        position: &mut impl FnMut() -> String,
    ) -> Result<Vec<Outcome>, Error> {
        let mut quiet = Vec::new();
        run_all(with_baseline(jobs, self.baseline.clone()), self.parallel, |outcome| {
            if outcome.status != Status::Passed || outcome.summary.needs_baseline_ms.is_none() {
                return self.report(&outcome, &position());
            }
            quiet.push(outcome);
            Ok(true)
        })?;
        Ok(if self.has_stopped() { Vec::new() } else { quiet })
    }

    /// Replaces the baseline with a run without faults of this length. There is no baseline if that run does not pass.
    fn record_baseline(&mut self, length_ms: u64) -> Result<(), Error> {
        self.printer
            .say("Some of the program's work has stopped. A run without faults will show whether it was finished.")?;
        let outcome = self.without_faults(Window { length_ms: length_ms as f64, ..self.window() }, false, 1)?.remove(0);
        if outcome.status != Status::Passed {
            self.report(&outcome, "")?;
        }
        self.baseline = (outcome.status == Status::Passed).then_some(outcome.summary.activity);
        Ok(())
    }

    fn without_faults(&self, window: Window, explores: bool, copies: usize) -> Result<Vec<Outcome>, Error> {
        let mut job = self.jobs(Origin::Clean)("no faults".to_owned(), &clean(window));
        let mut outcomes = Vec::new();
        job.programs.iter_mut().for_each(|spec| spec.explores = explores);
        run_all(std::iter::repeat_n(job, copies), copies, |outcome| {
            let has_passed = outcome.status == Status::Passed;
            outcomes.insert(0, outcome);
            Ok(has_passed)
        })?;
        Ok(outcomes)
    }

    /// Runs the program without faults. Unless `--jobs` is given, two such runs at once show whether its copies can coexist.
    fn first_run(&mut self) -> Result<Outcome, Error> {
        self.printer.say("Running the program without faults. It has 10 minutes to connect to ETCD_ENDPOINTS.")?;
        let copies = if self.args.jobs.is_none() { 2 } else { 1 };
        let explores = self.args.ready.is_none();
        let is_smooth = |it: &Outcome| it.status == Status::Passed && it.summary.restarts == 0;
        let mut outcomes = self.without_faults(self.window(), explores, copies)?;
        if 1 < copies && outcomes.iter().any(may_be_conflict) {
            outcomes = self.without_faults(self.window(), explores, 1)?;
            if is_smooth(&outcomes[0]) {
                self.parallel = 1;
                self.printer.say("The program failed beside a second run, but passes alone. Using --jobs 1.")?;
            }
        }
        self.baseline = (outcomes[0].status == Status::Passed).then(|| outcomes[0].summary.activity.clone());
        Ok(outcomes.remove(0))
    }

    pub fn written(&mut self, jobs: Vec<Job>) -> Result<(), Error> {
        if self.spec.is_some() && self.args.jobs.is_none() && 1 < jobs.len() {
            self.first_run()?;
        } else if self.args.jobs.is_none() && jobs.len() == 1 && !self.args.aim {
            self.parallel = 1;
        }
        let total = jobs.len() as u64;
        self.execute(jobs, total)
    }

    /// Runs a program without faults, and then under the faults that follow from that run.
    pub fn generated(&mut self, seeds: Option<Range<u64>>) -> Result<(), Error> {
        let first = self.first_run()?;
        self.report(&first, "1/1")?;
        if first.status != Status::Passed {
            return Ok(());
        }
        let window = self.window().fitted(&first.summary);
        if !window.restores {
            self.printer.say(
                "No backup will be restored, because the store's restore command (for etcd, etcdutl) was not found.",
            )?;
        }
        if self.args.aim {
            let drafts = aimed(&first.summary.groups, window);
            let job = self.jobs(Origin::Aimed);
            self.printer.say(&format!("Aiming {} faults at its calls.", drafts.len()))?;
            self.execute(drafts.iter().map(|it| job(it.about.clone(), it)), drafts.len() as u64)?;
            if drafts.is_empty() {
                self.printer.note_gap("The program made no call that a fault can be aimed at.");
            }
        }
        if let Some(seeds) = seeds.or((!self.args.aim).then_some(RANDOM_SEEDS)).filter(|_| !self.has_stopped()) {
            self.printer.say("Running the program under random faults.")?;
            let job = self.jobs(Origin::Random);
            self.execute(
                seeds.clone().map(|seed| job(format!("seed {seed}"), &random(seed, window))),
                seeds.end - seeds.start,
            )?;
        }
        Ok(())
    }

    /// Reduces the first failure, and repeats it, because a seed fixes the faults but not the timing of real processes.
    pub fn investigate(&mut self) -> Result<(), Error> {
        let (Some((mut job, check)), times) = (self.failed.take(), self.args.repeat) else { return Ok(()) };
        if self.spec.is_some()
            && !self.args.no_reduce
            && let Some(outcome) = reduce(&job, &check, self.parallel, &mut self.printer)?
        {
            self.printer.reduced(&outcome)?;
            job = outcome.job;
        }
        if times == 0 {
            return Ok(());
        }
        self.printer.say(&format!("Repeating that run {times} times, because its timing varies."))?;
        let mut count = 0;
        let mut again = 0;
        run_all(std::iter::repeat_n(job, times), self.parallel, |outcome| {
            count += 1;
            again += usize::from(outcome.failure().is_some_and(|(other, _)| other == check));
            self.printer.say(&format!("{:>7}  {}", format!("{count}/{times}"), outcome.status.word())).map(|()| true)
        })?;
        self.printer.json(&json!({"type": "repeats", "runs": times, "failed": again}))?;
        self.printer.say(&format!("The `{check}` check failed again in {again} of {times} runs."))
    }
}

/// Whether a port or a file that two runs share could explain the outcome. It cannot explain a finding about the store's keys.
fn may_be_conflict(outcome: &Outcome) -> bool {
    match outcome.failure() {
        Some((check, _)) => ["exit", "always"].contains(&check),
        None if matches!(outcome.report.verdict, Verdict::Error { .. }) => false,
        None => outcome.status != Status::Passed || 0 < outcome.summary.restarts,
    }
}

fn with_baseline(jobs: impl IntoIterator<Item = Job>, baseline: Option<Baseline>) -> impl Iterator<Item = Job> {
    jobs.into_iter()
        .map(move |job| Job { programs: job.programs.map(|spec| Spec { baseline: baseline.clone(), ..spec }), ..job })
}

//! Runs generated scenarios with one mutant until a run detects it or the time limit is reached.
//!
//! Runs are counted in seed order, and a trial ends at the first run that detects the mutant. Later runs that were
//! already in progress are ignored.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_scenario::client::Operation;
use evenkeel_scenario::cluster::MutantSelection;
use evenkeel_scenario::{Action, Resolved, Scenario, Selector, WHITE_BOX};
use evenkeel_sim_base::catalog::mutants::{self, MutantInfo, is_in_library};
use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::fork::{Limits, run_all};
use evenkeel_sim_base::record::{INCONCLUSIVE, RunReport, Verdict, World};

use super::mutant_rate::DetectionRate;
use super::unfinished::Unfinished;
use crate::generate::scenario::ENDS;
use crate::runner::order::InOrder;
use crate::runner::pool::{Extras, MADE_WALL_LIMIT, complete, run_with};

/// The distance between the first seeds of consecutive trials, and thus the maximum number of runs in a trial.
pub const TRIAL_SEEDS: u64 = 1_000_000;
/// One in this many seeds enables the mutant in a single member, because mixed clusters fail differently.
const MIXED_EVERY: u64 = 4;
/// That pattern starts over after this many seeds. The number is prime, so a situation that the generator repeats at a fixed
/// interval gets both kinds of clusters.
const MIXED_CYCLE: u64 = 397;
/// If this many initial trials detect nothing, the remaining trials are skipped.
const HOPELESS_TRIALS: usize = 2;

/// The checkers that are enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckerMode {
    /// All checkers, including those that inspect the members' internal state.
    White,
    /// Only the checkers that use what clients observe.
    Black,
}

/// Returns the scenario of a seed.
pub type Source<'a> = &'a dyn Fn(u64) -> Scenario;

/// A run to execute.
#[derive(Clone, Debug)]
pub struct Job {
    number: u64,
    seed: u64,
}

impl Job {
    /// A run outside a trial.
    fn of(seed: u64) -> Job {
        Job { number: 0, seed }
    }

    /// What is run, and the seed it is run with.
    pub fn scenario(&self, source: Source<'_>) -> (Scenario, u64) {
        (source(self.seed), self.seed)
    }
}

/// The budget for one mutant.
#[derive(Clone, Copy, Debug)]
pub struct Effort {
    /// Trials.
    pub trials: u64,
    /// The CPU time after which a trial ends.
    pub budget: Duration,
    /// The number of runs after which a trial ends, at most [`TRIAL_SEEDS`].
    pub runs: u64,
    /// The first seed of the first trial.
    pub first: u64,
    /// The number of parallel runs.
    pub parallel: usize,
}

/// A run that detected the mutant.
#[derive(Clone, Debug)]
pub struct Detection {
    /// Its seed.
    pub seed: u64,
    /// The run.
    pub job: Job,
    /// The checker or expectation that failed, or `panic`.
    pub by: String,
    /// The failure message.
    pub message: String,
}

/// The results of all trials.
#[derive(Clone, Debug, Default)]
pub struct Score {
    /// Runs.
    pub runs: u64,
    /// Runs that reached the mutant's code.
    pub reached: u64,
    /// Runs in which the mutant changed the behavior.
    pub diverged: u64,
    /// For each trial, the CPU time spent and the run that detected the mutant, if any.
    pub trials: Vec<(Duration, Option<Detection>)>,
    /// Runs that detected the mutant.
    pub hits: u64,
    /// The number of detections by each check.
    pub by: BTreeMap<String, u64>,
    /// Runs that the simulator could not finish.
    pub errors: Vec<String>,
    /// Runs that also fail without the mutant, which shows a bug in the server or the simulator.
    pub own: Vec<String>,
}

impl Score {
    /// Trials in which the bug was found.
    pub fn found(&self) -> usize {
        self.trials.iter().filter(|(_, find)| find.is_some()).count()
    }

    /// The detection rate.
    pub fn share(&self) -> DetectionRate {
        DetectionRate { finds: self.hits, runs: self.runs, given_up: self.found() < self.trials.len() }
    }

    /// The first detection.
    pub fn first(&self) -> Option<&Detection> {
        self.trials.iter().find_map(|(_, find)| find.as_ref())
    }

    /// The CPU time of the median trial, or `None` if that trial did not detect the mutant.
    pub fn median(&self) -> Option<Duration> {
        let mut effort: Vec<(bool, Duration)> =
            self.trials.iter().map(|(spent, find)| (find.is_none(), *spent)).collect();
        effort.sort_unstable();
        effort.get(effort.len().checked_sub(1)? / 2).filter(|(missed, _)| !missed).map(|(_, spent)| *spent)
    }

    /// The check that detected the mutant most often.
    pub fn mostly_by(&self) -> Option<&str> {
        self.by.iter().max_by_key(|(_, count)| **count).map(|(by, _)| by.as_str())
    }

    fn add(&mut self, info: &MutantInfo, job: Job, report: &RunReport) -> Option<Detection> {
        self.runs += 1;
        let counted = |counter: String| u64::from(report.counters.get(&counter).is_some_and(|count| 0 < *count));
        self.reached += counted(mutants::reached_counter(info.name));
        self.diverged += counted(mutants::diverged_counter(info.name));
        let message = match &report.verdict {
            Verdict::Pass => return None,
            Verdict::Error { message } => {
                self.errors.push(format!("seed {}: {message}", job.seed));
                return None;
            }
            // An inconclusive check is not a detection.
            Verdict::Violation { what, message, .. } if what == INCONCLUSIVE => {
                self.errors.push(format!("seed {}: {message}", job.seed));
                return None;
            }
            Verdict::Violation { message, .. } | Verdict::Panic { message, .. } => message.clone(),
        };
        let by = broken_by(&report.verdict)?;
        Some(Detection { seed: job.seed, job, by, message })
    }

    /// Counts a detection, unless the run also fails without the mutant.
    fn confirm(&mut self, find: &Detection, without: Option<String>) -> bool {
        if let Some(what) = without {
            self.own.push(format!("seed {}: also fails without the mutant: {what}", find.seed));
            return false;
        }
        self.hits += 1;
        *self.by.entry(find.by.clone()).or_default() += 1;
        true
    }
}

/// The checker or expectation that failed, or else `panic` or `error`.
pub fn broken_by(verdict: &Verdict) -> Option<String> {
    match verdict {
        Verdict::Pass => None,
        Verdict::Violation { what, .. } => Some(what.clone()),
        Verdict::Panic { .. } => Some("panic".to_owned()),
        Verdict::Error { .. } => Some("error".to_owned()),
    }
}

/// Enables the mutant in a run, in all members or in one.
pub fn configure_trial(resolved: &mut Resolved, info: Option<&MutantInfo>, judged: CheckerMode) {
    let turn = resolved.seed % MIXED_CYCLE;
    let nodes = resolved.cluster.nodes;
    let is_in_server = info.is_some_and(|info| !is_in_library(info.mutant));
    let mixed = is_in_server && turn % MIXED_EVERY == MIXED_EVERY - 1 && 1 < nodes;
    let on = if mixed { Selector::Node(1 + turn / MIXED_EVERY % nodes) } else { Selector::All };
    resolved.cluster.mutants.0.extend(info.map(|info| MutantSelection::new(info.name, on)));
    if judged == CheckerMode::Black {
        resolved.opt_out.push(WHITE_BOX.to_owned());
        resolved.expects.retain(|expect| expect.id != ENDS);
        // Locks and elections can be checked only with the white-box checks.
        for step in &mut resolved.steps {
            if let Action::Quiesce(quiesce) = &mut step.action {
                (quiesce.liveness, quiesce.faulty) = (None, None);
            }
        }
        for (operation, _) in resolved.clients.iter_mut().flat_map(|group| &mut group.knobs.mix.0) {
            if matches!(operation, Operation::Lock | Operation::Election) {
                *operation = Operation::Get;
            }
        }
    }
}

/// Runs each job in its own process, with or without a mutant.
fn run_jobs(
    (info, judged): (Option<&MutantInfo>, CheckerMode),
    jobs: impl Iterator<Item = Job>,
    parallel: usize,
    source: Source<'_>,
    world: &World,
    mut done: impl FnMut(Job, RunReport),
) {
    let work = |job: &Job| {
        let (scenario, seed) = job.scenario(source);
        let cell = &scenario.cells()[0];
        run_with(&scenario, cell, seed, &Extras::default(), |mut input| {
            configure_trial(&mut input.resolved, info, judged);
            (world.run)(input)
        })
    };
    run_all(jobs, Limits { jobs: parallel, wall: MADE_WALL_LIMIT }, work, |job, finished| {
        let name = info.map_or("", |info| info.name);
        let report = complete(finished, name, &Default::default(), job.seed);
        done(job, report);
    });
}

/// Runs these seeds.
pub fn run_seeds(
    what: (Option<&MutantInfo>, CheckerMode),
    seeds: impl IntoIterator<Item = u64>,
    parallel: usize,
    source: Source<'_>,
    world: &World,
    mut done: impl FnMut(RunReport),
) {
    run_jobs(what, seeds.into_iter().map(Job::of), parallel, source, world, |_, report| done(report));
}

/// The check that fails when the same run is repeated without the mutant, if any.
fn control(judged: CheckerMode, job: &Job, source: Source<'_>, world: &World) -> Option<String> {
    let mut broken = None;
    let jobs = std::iter::once(job.clone());
    run_jobs((None, judged), jobs, 1, source, world, |_, report| broken = broken_by(&report.verdict));
    broken
}

/// A trial in progress.
struct Trial {
    seeds: std::ops::Range<u64>,
    budget: Duration,
    order: InOrder<(Job, RunReport)>,
    /// The CPU time of all runs, and of the runs that are counted.
    used: Duration,
    spent: Duration,
    /// Whether a run has failed. No new run starts until that failure has been examined.
    stopped: bool,
    unfinished: Unfinished,
}

impl Trial {
    fn is_over(&self) -> bool {
        self.seeds.is_empty() || self.budget <= self.used
    }

    fn next(&mut self) -> Option<Job> {
        if self.stopped || self.is_over() {
            return None;
        }
        Some(Job { seed: self.seeds.next()?, number: self.order.begin() })
    }

    fn ended(&mut self, job: Job, report: RunReport) {
        self.used += Duration::from_nanos(report.cpu_ns);
        self.unfinished.note(job.seed, &report);
        self.stopped |= !report.verdict.passed();
        self.order.put(job.number, (job, report));
    }

    /// The next detection among the finished runs.
    fn find(&mut self, info: &MutantInfo, score: &mut Score) -> Option<Detection> {
        while let Some((job, report)) = self.order.pop() {
            self.spent += Duration::from_nanos(report.cpu_ns);
            let find = score.add(info, job, &report);
            if find.is_some() {
                return find;
            }
        }
        self.stopped = false;
        None
    }
}

/// Runs one trial. Returns the CPU time spent and the detection, if any.
fn trial(
    (info, judged): (&MutantInfo, CheckerMode),
    mut trial: Trial,
    parallel: usize,
    source: Source<'_>,
    world: &World,
    score: &mut Score,
) -> Result<(Duration, Option<Detection>), Error> {
    loop {
        while let Some(find) = trial.find(info, score) {
            if score.confirm(&find, control(judged, &find.job, source, world)) {
                return Ok((trial.spent, Some(find)));
            }
        }
        trial.unfinished.give_up(&format!("mutant {}", info.name))?;
        if trial.is_over() {
            return Ok((trial.spent, None));
        }
        let state = RefCell::new(&mut trial);
        let jobs = std::iter::from_fn(|| state.borrow_mut().next());
        let ended = |job, report| state.borrow_mut().ended(job, report);
        run_jobs((Some(info), judged), jobs, parallel, source, world, ended);
    }
}

/// Runs all trials of one mutant.
pub fn run_trials(
    info: &MutantInfo,
    judged: CheckerMode,
    effort: Effort,
    source: Source<'_>,
    world: &World,
) -> Result<Score, Error> {
    let mut score = Score::default();
    for number in 0..effort.trials {
        let first = effort.first + number * TRIAL_SEEDS;
        if score.trials.len() == HOPELESS_TRIALS && score.found() == 0 {
            break;
        }
        let begun = Trial {
            seeds: first..first + effort.runs.min(TRIAL_SEEDS),
            budget: effort.budget,
            order: InOrder::default(),
            used: Duration::ZERO,
            spent: Duration::ZERO,
            stopped: false,
            unfinished: Unfinished::default(),
        };
        let ended = trial((info, judged), begun, effort.parallel, source, world, &mut score)?;
        score.trials.push(ended);
    }
    Ok(score)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ended(millis: u64, found: bool) -> (Duration, Option<Detection>) {
        let find = || Detection { seed: 0, job: Job::of(0), by: "raft".into(), message: String::new() };
        (Duration::from_millis(millis), found.then(find))
    }

    fn targets(name: &str, seed: u64) -> Selector {
        let scenario = Scenario::parse("scn = 2\nname = 'three'\nrun = { for = '1s' }", "three").unwrap();
        let mut resolved = scenario.resolve(&scenario.cells()[0], &mut evenkeel_scenario::Decisions::new(seed));
        configure_trial(&mut resolved, mutants::find(name), CheckerMode::White);
        resolved.cluster.mutants.0.remove(0).on
    }

    #[test]
    fn a_recurring_situation_gets_both_kinds_of_clusters() {
        for (first, interval) in [(79, 300), (4, 150), (10, 30), (3, 900)] {
            let seeds = (first..).step_by(interval).take(40);
            let mixed = seeds.filter(|seed| targets("ack-before-fsync", *seed) != Selector::All).count();
            assert!((1..20).contains(&mixed), "{mixed} of 40 runs at an interval of {interval}");
        }
    }

    #[test]
    fn only_a_mutant_of_the_server_is_restricted_to_one_member() {
        assert_eq!(targets("ack-before-fsync", 0), Selector::All);
        assert_eq!(targets("ack-before-fsync", MIXED_EVERY - 1), Selector::Node(1));
        assert_eq!(targets("client-watch-hangs", MIXED_EVERY - 1), Selector::All);
    }

    #[test]
    fn a_missed_trial_counts_as_longer_than_any_other() {
        let score = |trials| Score { trials, ..Score::default() };
        assert_eq!(score(vec![]).median(), None);
        assert_eq!(score(vec![ended(9, false)]).median(), None);
        let mixed = vec![ended(5, true), ended(1, false), ended(7, true)];
        assert_eq!(score(mixed).median(), Some(Duration::from_millis(7)));
        assert_eq!(score(vec![ended(5, true), ended(1, false), ended(9, false)]).median(), None);
    }
}

//! Shrinking: minimizes a failing run while it still fails with the same signature and the same mutants.
//!
//! The shrinker first removes `faults`. Next, it makes the run explicit (`explicit`), so that a case is a list of operations
//! and steps from which items can be removed. It then drops everything that happens long before the failure. Each round tries, in this
//! order: an earlier end, fewer members, fewer operations and steps (delta debugging), default settings, lower
//! thresholds, less load, shorter gaps, simpler steps and operations, and rounder times. Finally, it simplifies the
//! `schedule`. Candidates run in parallel, each in its own process, and the first one that still fails becomes the
//! current case.
//!
//! A case must pass once the cause is removed (`control`): the mutants, or else the faults or the settings that an expectation of
//! the scenario needs to fail. The clients that such an expectation measures are part of the question, and stay as they are.
//!
//! If one of the scenario's own expectations failed, the steps that it refers to are preserved (`needed`), unless it
//! also fails without any faults.
//!
//! Removing an item shifts the random choices made during the run, so a candidate can pass by chance. When a round
//! makes no more progress, each candidate is therefore tried with several seeds, and the seed that fails is kept.

#![allow(clippy::disallowed_methods, reason = "uses real time in the parent process, outside every run")]

mod control;
mod explicit;
mod faults;
mod items;
mod needed;
mod passes;
mod schedule;

use std::cell::Cell as Flag;
use std::io;
use std::time::{Duration, Instant};

use evenkeel_scenario::{Decisions, Expect, ExpectKind, Resolved, Scenario};
use evenkeel_sim_base::os::interrupt;
use evenkeel_sim_base::record::events::Event;
use evenkeel_sim_base::record::signature::Signature;
use evenkeel_sim_base::record::{RunInput, RunReport, Verdict, World};

use self::control::Control;
use self::needed::Needed;
use super::explain::timeline;
use super::placeholder::is_placeholder;
use crate::generate;
use crate::runner::attempt::Attempt;
use crate::runner::pool::{Extras, run_changed};
use crate::runner::repro_file::{Build, Chain, Failure, Played, Repro, Shrunk, Size, Today, VERSION};

/// The number of seeds tried for each of the first shortened cases.
const START_TRIES: u64 = 12;
/// The number of seeds per candidate. The shrinker moves to the next value when a round makes no progress.
const TRIES: [u64; 3] = [1, 3, 8];
/// The maximum number of rounds for each value of `TRIES`. A limit is needed because rounding can lengthen times again.
const ROUNDS_MAX: usize = 6;
/// The shares of the remaining time that the first removal of faults, and any later pass, may take.
const FAULTS_SHARE: f64 = 0.6;
const PASS_SHARE: f64 = 0.3;
/// The simulated time that a candidate gets to report its failure, beyond twice what the original run needed for that.
const DETECTION_SLACK_NS: u64 = 500_000_000;
/// The timeout of a candidate is this multiple of the original run's wall-clock time, plus `TIMEOUT_SLACK`.
const TIMEOUT_FACTOR: u32 = 4;
const TIMEOUT_SLACK: Duration = Duration::from_secs(5);
/// The checks that fail when clients get no responses. Without its workload, such a run would fail for another reason.
const ABOUT_LOAD: [&str; 2] = ["heals", "availability"];

/// The first sentence of the timeline if the failure needs no fault.
const FAILS_WITHOUT_FAULTS: &str = "This expectation also fails without any faults.";

/// The resources that shrinking may use, and its progress callback.
pub struct Limits<'l> {
    /// The number of candidates to run in parallel.
    pub parallel: usize,
    /// The time budget. When it is used up, the smallest case so far is returned.
    pub time: Duration,
    /// Receives a progress line after each improvement.
    pub tell: &'l mut dyn FnMut(&str),
}

/// The result of shrinking.
pub struct Outcome {
    /// The minimized run, with its timeline.
    pub repro: Repro,
    /// The number of runs that were tried.
    pub runs: u64,
    /// The elapsed wall-clock time.
    pub took: Duration,
    /// The total CPU time of those runs.
    pub cores: Duration,
}

/// The reason why a run could not be shrunk.
#[derive(Debug)]
pub enum ShrinkError {
    /// The run does not fail.
    Passes,
    /// The run fails with the same signature when its mutants are disabled.
    WithoutMutants(Signature),
    /// The run could not be executed.
    Broken(String),
    /// The trace could not be written or read.
    Trace(io::Error),
}

/// A test case: a resolved scenario and its random choices.
#[derive(Clone, Debug)]
struct Case {
    resolved: Resolved,
    decisions: Decisions,
}

impl Case {
    fn attempt(&self, file: &str, seed: u64) -> Attempt {
        let mut decisions = Decisions::new(seed);
        for (label, occurrence, value) in self.decisions.overrides() {
            decisions.set_override(label, occurrence, value);
        }
        let resolved = Resolved { seed, ..self.resolved.clone() };
        Attempt { text: resolved.to_toml(), file: file.to_owned(), decisions }
    }

    fn under(&self, control: Control) -> Case {
        let mut case = self.clone();
        control.apply(&mut case.resolved);
        case
    }
}

struct Shrinker<'s> {
    world: &'s World,
    file: String,
    signature: Signature,
    /// Whether the workload may be replaced by a list of operations. This is safe if a case cannot fail merely for lack
    /// of load, or if the run without mutants would reveal that.
    explicit: bool,
    /// The change under which every case must pass, if one makes the original run pass.
    control: Option<Control>,
    parallel: usize,
    deadline: Instant,
    began: Instant,
    timeout: Duration,
    tries: u64,
    /// The steps and faults that every case must keep.
    needed: Needed,
    /// Whether the expectation also fails without any faults.
    fails_without_faults: bool,
    /// Whether lowering the snapshot and checkpoint thresholds made the case smaller.
    lowered: bool,
    runs: u64,
    cores_ns: u64,
    best: Case,
    /// The simulated time at which the best case fails.
    at_ns: u64,
    /// How long after the latest acceptable failure a candidate is abandoned.
    detection_ns: u64,
    tell: &'s mut dyn FnMut(&str),
}

/// Shrinks the run of `scenario` in the matrix cell `cell` with the given random choices.
pub fn shrink(
    scenario: &Scenario,
    cell: &evenkeel_scenario::Cell,
    decisions: &Decisions,
    world: &World,
    limits: Limits<'_>,
) -> Result<Outcome, ShrinkError> {
    let resolved = generate::resolve(scenario, cell, &mut decisions.clone());
    shrink_resolved(resolved, decisions, scenario.file(), world, limits)
}

/// Shrinks the run of an already resolved scenario. `file` is the name of the scenario's file.
pub fn shrink_resolved(
    resolved: Resolved,
    decisions: &Decisions,
    file: &str,
    world: &World,
    limits: Limits<'_>,
) -> Result<Outcome, ShrinkError> {
    let began = Instant::now();
    let build = Build::current();
    let case = Case { resolved, decisions: decisions.clone() };
    let file = file.to_owned();
    let (report, events) = case.attempt(&file, decisions.seed()).run_with_events(world).map_err(ShrinkError::Trace)?;
    let first_took = began.elapsed();
    let (signature, at_ns) = match (&report.verdict, Signature::of(&report.verdict)) {
        (Verdict::Error { message }, _) => return Err(ShrinkError::Broken(message.clone())),
        (verdict, Some(signature)) => (signature, failed_at(verdict)),
        (_, None) => return Err(ShrinkError::Passes),
    };
    let from = size(&case.resolved, &events, at_ns);
    let control = (!case.resolved.cluster.mutants.0.is_empty()).then_some(Control::Mutants);
    if let Some(control) = control {
        let report = case.under(control).attempt(&file, decisions.seed()).run(&Extras::default(), world);
        if Signature::of(&report.verdict).as_ref() == Some(&signature) {
            return Err(ShrinkError::WithoutMutants(signature));
        }
    }
    let own_expectation = case.resolved.expects.iter().any(|expect| expect.id == signature.as_str());
    let mut shrinker = Shrinker {
        world,
        file,
        explicit: control.is_some() || !own_expectation && !ABOUT_LOAD.contains(&signature.as_str()),
        control,
        signature,
        parallel: limits.parallel,
        deadline: began + limits.time,
        began,
        timeout: first_took * TIMEOUT_FACTOR + TIMEOUT_SLACK,
        tries: 1,
        needed: Needed::default(),
        fails_without_faults: false,
        lowered: false,
        runs: 1,
        cores_ns: report.cpu_ns,
        best: case,
        at_ns,
        detection_ns: 2 * report.simulated_ns.saturating_sub(at_ns) + DETECTION_SLACK_NS,
        tell: limits.tell,
    };
    if events.iter().any(|event| event.kind == evenkeel_sim_base::record::INSTANCE) {
        shrinker.shrink_program();
        return shrinker.finish(from, &report, build);
    }
    shrinker.try_without_faults();
    shrinker.find_control();
    shrinker.limited(PASS_SHARE, Shrinker::no_load);
    shrinker.tries = START_TRIES;
    shrinker.limited(PASS_SHARE, Shrinker::only_its_expectation);
    shrinker.tries = 1;
    shrinker.keep_what_it_needs();
    shrinker.limited(FAULTS_SHARE, Shrinker::fewer_faults);
    shrinker.tries = START_TRIES;
    shrinker.limited(PASS_SHARE, Shrinker::no_placeholders);
    shrinker.limited(PASS_SHARE, Shrinker::more_explicit);
    shrinker.limited(PASS_SHARE, Shrinker::later_start);
    for tries in TRIES {
        shrinker.tries = tries;
        (0..ROUNDS_MAX).take_while(|_| shrinker.round() && !shrinker.is_late()).for_each(drop);
    }
    shrinker.plain_schedule();
    shrinker.finish(from, &report, build)
}

/// Whether shrinking must stop, because the deadline has passed or the user interrupted it.
fn is_over(deadline: Instant) -> bool {
    deadline <= Instant::now() || interrupt::is_asked()
}

fn failed_at(verdict: &Verdict) -> u64 {
    match verdict {
        Verdict::Violation { at_ns, .. } | Verdict::Panic { at_ns, .. } => *at_ns,
        Verdict::Pass | Verdict::Error { .. } => 0,
    }
}

/// Measures the size of a run up to its failure.
pub fn size(resolved: &Resolved, events: &[Event], at_ns: u64) -> Size {
    let before = events.iter().filter(|event| event.at_ns <= at_ns);
    let mut faults = 0;
    let mut operations = 0;
    for event in before {
        match event.kind.as_str() {
            "down" => faults += 1,
            "acts" if !["restart", "quiesce", "bind", "mark"].contains(&event.text("verb")) => faults += 1,
            "call" if event.number("client") > 0 => operations += 1,
            "watch" if event.number("resumes") == 0 => operations += 1,
            _ => {}
        }
    }
    Size { members: resolved.cluster.nodes, faults, operations, simulated_ms: at_ns / 1_000_000 }
}

impl Shrinker<'_> {
    /// Shrinks a run with a program under test. Its calls cannot be listed, so only the faults and the settings shrink.
    fn shrink_program(&mut self) {
        // Retrying with other seeds pays only for removing steps, because a step often just shifts the program's timing.
        for tries in TRIES {
            self.tries = tries;
            if tries == 1 || 1 < self.best.resolved.steps.len() {
                self.fewer_items();
            }
        }
        self.tries = 1;
        self.plain_settings();
        self.earlier_end();
        self.plain_steps();
        self.round_times();
    }

    /// Checks whether the failed expectation also fails without any faults, in which case no fault has to be preserved.
    fn try_without_faults(&mut self) {
        let resolved = &self.best.resolved;
        let Some(claim) = self.failed_expectation() else { return };
        let needed = Needed::by(claim, resolved);
        if needed == Needed::default() || needed.names_a_fault(resolved) {
            return;
        }
        let mut case = self.best.clone();
        needed::remove_faults(&mut case.resolved);
        let report = case.attempt(&self.file, case.decisions.seed()).run(&Extras::default(), self.world);
        self.runs += 1;
        self.cores_ns += report.cpu_ns;
        self.fails_without_faults = Signature::of(&report.verdict).as_ref() == Some(&self.signature);
        if self.fails_without_faults {
            (self.tell)(FAILS_WITHOUT_FAULTS);
        }
    }

    /// Looks for a change under which an expectation of the scenario holds.
    fn find_control(&mut self) {
        if self.control.is_none() && self.failed_expectation().is_some() {
            let case = self.best.clone();
            let controls = [Control::Faults, Control::FaultsAndSettings];
            self.control =
                controls.into_iter().find(|control| self.passes_under(*control, &case, case.decisions.seed()));
        }
    }

    /// The expectation that has failed, if it is one of the scenario's own.
    fn failed_expectation(&self) -> Option<&Expect> {
        self.best.resolved.expects.iter().find(|expect| expect.id == self.signature.as_str())
    }

    /// Whether a case still asks the same question. Without a control, a shorter run might fail only because it is shorter.
    fn is_comparable(&self, case: &Resolved) -> bool {
        let Some(expect) = self.failed_expectation().filter(|_| !self.explicit) else { return true };
        let mut measured = self.best.resolved.clients.iter().filter(|group| control::measures(expect, &group.id));
        let may_end_earlier = self.control.is_some() || !matches!(expect.kind, ExpectKind::AtEnd(_));
        measured.all(|group| case.clients.contains(group)) && (may_end_earlier || case.run == self.best.resolved.run)
    }

    /// Records the steps and faults that the failed expectation needs, so that later cases keep them.
    fn keep_what_it_needs(&mut self) {
        if let Some(claim) = self.failed_expectation().filter(|_| !self.fails_without_faults) {
            self.needed = Needed::by(claim, &self.best.resolved);
        }
    }

    fn is_late(&self) -> bool {
        is_over(self.deadline)
    }

    /// Runs candidates until one fails with the same signature and passes under the control. That candidate becomes
    /// the best case. Returns whether one was found.
    fn improve(&mut self, what: &str, candidates: Vec<Case>) -> bool {
        self.improve_at(what, candidates).is_some()
    }

    /// Works like `improve`, and returns the index of the candidate.
    fn improve_at(&mut self, what: &str, mut candidates: Vec<Case>) -> Option<usize> {
        let seeds = || candidates.iter().map(|case| case.decisions.seed()).enumerate();
        // Try every candidate once before trying any with a second seed.
        let tries = (0..self.tries).flat_map(|more| seeds().map(move |(place, seed)| (place, seed + more)));
        let is_valid = |case: &Resolved| self.needed.is_in(case) && self.is_comparable(case);
        let mut tries = Vec::from_iter(tries.filter(|(place, _)| is_valid(&candidates[*place].resolved)));
        tries.reverse();
        while !tries.is_empty() && !self.is_late() {
            let (place, seed, at_ns) = self.first_that_fails(&candidates, &mut tries)?;
            if self.control.is_some_and(|control| !self.passes_under(control, &candidates[place], seed)) {
                tries.retain(|(other, _)| *other != place);
                continue;
            }
            let mut best = candidates.swap_remove(place);
            best.resolved.seed = seed;
            let mut decisions = Decisions::new(seed);
            for (label, occurrence, value) in best.decisions.overrides() {
                decisions.set_override(label, occurrence, value);
            }
            best.decisions = decisions;
            (self.best, self.at_ns) = (best, at_ns);
            self.told(what);
            return Some(place);
        }
        None
    }

    /// Pops and runs tries until one fails. Returns the index of its candidate, its seed and the time of the failure.
    fn first_that_fails(&mut self, candidates: &[Case], tries: &mut Vec<(usize, u64)>) -> Option<(usize, u64, u64)> {
        let found = Flag::new(false);
        let deadline = self.deadline;
        let signature = &self.signature;
        let latest = self.latest_failure();
        let jobs = std::iter::from_fn(|| {
            let (place, seed) = if found.get() || is_over(deadline) { None } else { tries.pop() }?;
            Some(((tries.len(), place, seed), candidates[place].attempt(&self.file, seed)))
        });
        let mut first = None;
        let mut runs = 0;
        let mut cores_ns = 0;
        // Most candidates pass, and would spend most of their time in the recovery and the final checks.
        let time_limit = latest.checked_add(self.detection_ns).map(Duration::from_nanos);
        let limit = |input: &mut RunInput| input.time_limit = time_limit;
        let extras = Extras::default();
        run_changed(jobs, &limit, self.parallel, self.timeout, &extras, self.world, |(left, place, seed), report| {
            runs += 1;
            cores_ns += report.cpu_ns;
            let is_it = Signature::of(&report.verdict).as_ref() == Some(signature);
            // Of parallel runs, the earliest try wins, so that the result does not depend on which one ends first.
            if is_it && failed_at(&report.verdict) <= latest {
                found.set(true);
                first = first.max(Some((left, (place, seed, failed_at(&report.verdict)))));
            }
        });
        self.runs += runs;
        self.cores_ns += cores_ns;
        first.map(|(_, found)| found)
    }

    /// The latest acceptable failure time. With a random workload, a case that fails much later is not smaller.
    fn latest_failure(&self) -> u64 {
        let is_random = self.best.resolved.clients.iter().any(|client| client.knobs.ops.0.is_empty());
        if is_random { self.at_ns + self.at_ns / 4 } else { u64::MAX }
    }

    fn passes_under(&mut self, control: Control, case: &Case, seed: u64) -> bool {
        let report = case.under(control).attempt(&self.file, seed).run(&Extras::default(), self.world);
        self.runs += 1;
        self.cores_ns += report.cpu_ns;
        report.verdict.passed()
    }

    fn told(&mut self, what: &str) {
        let resolved = &self.best.resolved;
        let line = format!(
            "{:5.1} s: {} steps, {} operations, {} members, {:.1} s simulated ({what}, {} runs)",
            self.began.elapsed().as_secs_f64(),
            resolved.steps.iter().filter(|step| !is_placeholder(step)).count(),
            resolved.clients.iter().map(|client| client.knobs.ops.0.len()).sum::<usize>(),
            resolved.cluster.nodes,
            self.at_ns as f64 / 1e9,
            self.runs,
        );
        (self.tell)(&line);
    }

    /// Runs one round of all passes, and returns whether any of them improved the case.
    fn round(&mut self) -> bool {
        let passes = [
            Self::only_its_expectation,
            Self::earlier_end,
            Self::fewer_members,
            Self::fewer_faults,
            Self::no_placeholders,
            Self::fewer_items,
            Self::earlier_end,
            Self::plain_settings,
            Self::lower_thresholds,
            Self::less_load,
            Self::more_explicit,
            Self::shorter_gaps,
            Self::plain_steps,
            Self::plain_operations,
            Self::round_times,
        ];
        passes.into_iter().fold(false, |helped, pass| self.limited(PASS_SHARE, pass) | helped)
    }

    /// Gives a pass at most `share` of the remaining time, so that one without success cannot starve the others.
    fn limited<T>(&mut self, share: f64, pass: impl FnOnce(&mut Self) -> T) -> T {
        let deadline = self.deadline;
        let now = Instant::now();
        self.deadline = now + deadline.saturating_duration_since(now).mul_f64(share);
        let result = pass(self);
        self.deadline = deadline;
        result
    }

    fn finish(self, from: Size, first: &RunReport, build: Build) -> Result<Outcome, ShrinkError> {
        (self.tell)("testing the likely cause, which the time limit does not include");
        let seed = self.best.decisions.seed();
        let attempt = self.best.attempt(&self.file, seed);
        let (report, events) = attempt.run_with_events(self.world).map_err(ShrinkError::Trace)?;
        let (at_ns, message) = match &report.verdict {
            Verdict::Violation { at_ns, message, .. } | Verdict::Panic { at_ns, message, .. } => {
                (*at_ns, message.clone())
            }
            Verdict::Pass => return Err(ShrinkError::Passes),
            Verdict::Error { message } => return Err(ShrinkError::Broken(message.clone())),
        };
        let (_, sentences) = timeline(&attempt, &self.best.resolved, self.world).map_err(ShrinkError::Trace)?;
        let overrides = attempt.decisions.overrides();
        let note = self.fails_without_faults.then(|| FAILS_WITHOUT_FAULTS.to_owned());
        let repro = Repro {
            repro: VERSION,
            signature: self.signature,
            today: Today::Fails,
            story: note.into_iter().chain(sentences).collect(),
            failure: Failure { found_in: self.file, cell: first.cell.clone(), at_ns, message },
            shrunk: Some(Shrunk { from, to: size(&self.best.resolved, &events, at_ns) }),
            build,
            chain: Chain::of(&report.chain),
            run: Played {
                seed,
                overrides: overrides
                    .map(|(label, at, value)| (format!("{label}#{at}"), format!("{value:#x}")))
                    .collect(),
                scenario: attempt.text,
            },
        };
        Ok(Outcome { repro, runs: self.runs, took: self.began.elapsed(), cores: Duration::from_nanos(self.cores_ns) })
    }
}

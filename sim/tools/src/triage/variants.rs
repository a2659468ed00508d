//! Repeats a failing run with one thing changed. The report uses these variants to find what the failure depends on.
#![allow(clippy::disallowed_methods, reason = "uses real files and real time, outside every simulated run")]

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use evenkeel_scenario::cluster::MutantList;
use evenkeel_scenario::ops::Op;
use evenkeel_scenario::step::Trigger;
use evenkeel_scenario::verb::{Action, Mark, Name};
use evenkeel_scenario::{Cell, Decisions, Nanos, Resolved, RunLength, Scenario};
use evenkeel_sim_base::os::fork::{Limits, run_all};
use evenkeel_sim_base::os::panics;
use evenkeel_sim_base::record::signature::Signature;
use evenkeel_sim_base::record::trace::{Recorder, RecorderOptions};
use evenkeel_sim_base::record::{RunInput, Verdict, World};

use crate::generate;

/// The wall-clock timeout of a variant. A variant that times out is ignored.
const WALL_LIMIT: Duration = Duration::from_secs(60);
/// The workload of a variant ends this long after the time of the original failure.
const GRACE: Duration = Duration::from_secs(2);

/// A time after the end of any run.
const NEVER: Nanos = Nanos::from_secs(1_000_000);

/// A step or an operation that can be omitted or moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Item {
    /// A step, by its index.
    Step(usize),
    /// A listed operation, by the index of its client group and its index within the group.
    Operation(usize, usize),
}

/// A difference between a variant and the original run.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// Disables all mutants.
    WithoutMutants,
    /// Omits one item.
    Without(Item),
    /// Moves one item by this offset, which is negative for an earlier time.
    Moved(Item, Nanos),
    /// Uses another seed for the whole run.
    Seed(u64),
    /// Overrides one random choice, given as its label, its occurrence and the new value.
    Draw(String, u64, u64),
    /// After the given number of random choices, continues with the given seed.
    Resample(u64, u64),
}

impl Change {
    /// Describes the change as a sentence without a final period.
    pub fn words(&self, resolved: &Resolved) -> String {
        match self {
            Change::WithoutMutants => {
                let names =
                    |list: &MutantList| list.0.iter().map(|selection| selection.name.clone()).collect::<Vec<_>>();
                format!("The mutant ({}) is disabled", names(&resolved.cluster.mutants).join(", "))
            }
            Change::Without(item) => format!("{} is omitted", item.words(resolved)),
            Change::Moved(item, by) => {
                let direction = if by.0 < 0 { "earlier" } else { "later" };
                format!("{} happens {} {direction}", item.words(resolved), Nanos(by.0.abs()))
            }
            Change::Seed(seed) => format!("The run uses seed {seed}"),
            Change::Draw(label, occurrence, value) => draw_words(label, *occurrence, *value),
            Change::Resample(count, seed) => {
                format!("All random choices after the first {count} are resampled with seed {seed}")
            }
        }
    }
}

impl Item {
    fn words(self, resolved: &Resolved) -> String {
        match self {
            Item::Step(place) => {
                let step = &resolved.steps[place];
                format!("Step {} ({} {})", step.id, step.action.verb(), step.action.display_arguments())
            }
            Item::Operation(group, place) => {
                format!("The operation \"{}\"", resolved.clients[group].knobs.ops.0[place])
            }
        }
    }

    /// Returns the start time of the item, if it has a fixed one.
    fn time(self, resolved: &mut Resolved) -> Option<&mut Nanos> {
        match self {
            Item::Step(place) => match &mut resolved.steps[place].trigger {
                Trigger::At(at) => Some(at),
                _ => None,
            },
            Item::Operation(group, place) => Some(&mut resolved.clients[group].knobs.ops.0[place].at),
        }
    }
}

/// Describes an overridden random choice. Its label identifies what the choice decides.
fn draw_words(label: &str, occurrence: u64, value: u64) -> String {
    let size = if value == 0 { "the shortest possible time" } else { "the longest possible time" };
    let parts: Vec<&str> = label.split('/').collect();
    match parts[..] {
        ["net", link, kind] if !kind.contains(".drop") && !kind.contains(".dup") && !kind.contains(".reorder") => {
            let kind = kind.trim_start_matches("raft.");
            format!(
                "One random choice differs: {kind} #{occurrence} from {} takes {size} to arrive",
                link.replace('>', " to ")
            )
        }
        ["net", link, kind] => {
            let (kind, what) = kind.trim_start_matches("raft.").split_once('.').unwrap_or((kind, "delivery"));
            format!(
                "One random choice differs: the `{what}` decision for {kind} #{occurrence} from {}",
                link.replace('>', " to ")
            )
        }
        ["disk", node, "sync"] => format!("One random choice differs: fsync #{occurrence} on {node} takes {size}"),
        ["client", group, place, what] => {
            format!("One random choice differs: `{what}` #{occurrence} of client {group}/{place}")
        }
        _ => format!(
            "The random choice {label}#{occurrence} has its {} value",
            if value == 0 { "lowest" } else { "highest" }
        ),
    }
}

/// A failing run from which variants are derived.
pub struct FailingRun<'a> {
    /// The scenario.
    pub scenario: &'a Scenario,
    /// The matrix cell.
    pub cell: &'a Cell,
    /// The source of random choices, in its initial state.
    pub decisions: Decisions,
    /// The signature of the failure.
    pub signature: Signature,
    /// The simulated time of the failure.
    pub at: Duration,
    /// The world that executes the runs.
    pub world: &'a World,
    /// The number of runs to execute in parallel.
    pub jobs: usize,
}

impl FailingRun<'_> {
    /// Resolves the scenario and applies `changes`. Also returns the source of the remaining random choices.
    fn prepare(&self, changes: &[Change], is_cut: bool) -> (Resolved, Decisions) {
        let mut decisions = self.decisions.clone();
        for change in changes {
            if let Change::Seed(seed) = change {
                decisions = Decisions::new(*seed);
            }
        }
        let mut resolved = generate::resolve(self.scenario, self.cell, &mut decisions);
        for change in changes {
            match change {
                // Replace the step with a no-op. Removing it would remove a task and change the run from its start.
                Change::Without(Item::Step(place)) => {
                    resolved.steps[*place].action = Action::Mark(Mark { name: Name("left out".into()), hold: None })
                }
                Change::Without(Item::Operation(group, place)) => {
                    let ops = &mut resolved.clients[*group].knobs.ops.0;
                    let left_out = ops.remove(*place);
                    // A client with an empty list would generate random operations.
                    if ops.is_empty() {
                        ops.push(Op { at: NEVER, ..left_out });
                    }
                }
                Change::Moved(item, by) => {
                    if let Some(at) = item.time(&mut resolved) {
                        *at = Nanos(at.0.saturating_add(by.0).max(0));
                    }
                }
                Change::WithoutMutants => resolved.cluster.mutants = MutantList::default(),
                Change::Seed(_) => {}
                Change::Draw(label, occurrence, value) => decisions.set_override(label, *occurrence, *value),
                Change::Resample(count, seed) => decisions.reseed_after(*count, *seed),
            }
        }
        let end = Nanos((self.at + GRACE).as_nanos() as i64);
        if let RunLength::For(length) = resolved.run
            && is_cut
            && end < length
        {
            resolved.run = RunLength::For(end);
        }
        (resolved, decisions)
    }

    /// Runs one variant in this process.
    fn play(&self, changes: &[Change], is_cut: bool, trace: Option<&PathBuf>) -> Verdict {
        let (resolved, decisions) = self.prepare(changes, is_cut);
        let trace = trace.and_then(|path| std::fs::File::create(path).ok());
        let trace = trace.map(|file| Box::new(std::io::BufWriter::new(file)) as Box<dyn std::io::Write + Send>);
        let recorder = Arc::new(Mutex::new(Recorder::new(RecorderOptions { trace, ..RecorderOptions::default() })));
        let input = RunInput {
            resolved,
            metrics: Vec::new(),
            decisions,
            recorder: recorder.clone(),
            time_limit: None,
            inspection: None,
        };
        let ended = catch_unwind(AssertUnwindSafe(|| (self.world.run)(input)));
        let written = recorder.lock().unwrap_or_else(PoisonError::into_inner).finish();
        match (ended, written) {
            (Ok(end), Ok(_)) => end.verdict,
            (Err(_), _) => {
                let message = panics::take_first().unwrap_or_default();
                Verdict::Panic { message, at_ns: 0, events: Vec::new() }
            }
            (_, Err(error)) => Verdict::Error { message: error.to_string() },
        }
    }

    /// Runs variants until none is left or the deadline passes. `told` receives the verdict of each variant and whether
    /// it failed like the original run, and returns whether to continue.
    pub fn try_all<J>(
        &self,
        jobs: impl IntoIterator<Item = J>,
        changes: impl Fn(&J) -> Vec<Change>,
        until: Instant,
        mut told: impl FnMut(J, &Verdict, bool) -> bool,
    ) {
        let going = std::cell::Cell::new(true);
        let jobs = jobs.into_iter().take_while(|_| going.get() && Instant::now() < until);
        let limits = Limits { jobs: self.jobs, wall: WALL_LIMIT };
        run_all(
            jobs,
            limits,
            |job| self.play(&changes(job), true, None),
            |job, finished| {
                let Ok(verdict) = finished.result else { return };
                let same = Signature::of(&verdict).as_ref() == Some(&self.signature);
                going.set(told(job, &verdict, same) && going.get());
            },
        );
    }

    /// Whether a variant passes when it runs for the full length of the scenario.
    pub fn passes(&self, change: &Change) -> bool {
        let limits = Limits { jobs: 1, wall: WALL_LIMIT };
        let mut passes = false;
        let play = || self.play(std::slice::from_ref(change), false, None);
        let told = |(), finished: evenkeel_sim_base::os::fork::Finished<Verdict>| {
            passes = finished.result.is_ok_and(|verdict| verdict.passed());
        };
        run_all([()], limits, |()| play(), told);
        passes
    }

    /// Runs one variant and writes its trace to `path`.
    pub fn trace(&self, changes: &[Change], path: &PathBuf) {
        let limits = Limits { jobs: 1, wall: WALL_LIMIT };
        run_all([()], limits, |()| self.play(changes, true, Some(path)), |(), _| {});
    }

    /// Returns the items that start before the failure, latest first, followed by the steps that wait for a trigger.
    pub fn items(&self) -> Vec<Item> {
        let (mut resolved, _) = self.prepare(&[], true);
        let operations = (resolved.clients.iter().enumerate())
            .flat_map(|(group, client)| (0..client.knobs.ops.0.len()).map(move |place| Item::Operation(group, place)));
        let all: Vec<Item> = (0..resolved.steps.len()).map(Item::Step).chain(operations).collect();
        let timed = all.into_iter().map(|item| (item.time(&mut resolved).map(|at| *at), item));
        let failed = Nanos(self.at.as_nanos() as i64);
        let mut timed: Vec<(Option<Nanos>, Item)> = timed.filter(|(at, _)| at.is_none_or(|at| at <= failed)).collect();
        timed.sort_by_key(|(at, _)| std::cmp::Reverse(*at));
        timed.into_iter().map(|(_, item)| item).collect()
    }
}

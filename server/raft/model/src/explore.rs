//! Breadth-first search over all states of a scope, so the first violation found has the shortest trace.
#![allow(clippy::disallowed_methods, reason = "how long an exploration took is reported")]
#![allow(clippy::disallowed_types, reason = "the set of fingerprints is never iterated")]

use std::collections::HashSet;
use std::hash::{BuildHasherDefault, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::recover;
use crate::scope::Scope;
use crate::world::{Action, Outcome, World};

/// The limits of a search.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum number of steps from the initial state.
    pub depth: u32,
    /// The maximum number of distinct states.
    pub states: u64,
    /// The maximum running time.
    pub time: Duration,
}

/// No limits: explores the entire scope.
pub const EVERYTHING: Limits = Limits { depth: u32::MAX, states: u64::MAX, time: Duration::MAX };

/// The result of a search.
#[derive(Debug)]
pub struct Report {
    /// The number of distinct states.
    pub states: u64,
    /// The number of steps executed.
    pub transitions: u64,
    /// The number of steps from the initial state to the deepest states explored.
    pub depth: u32,
    /// The number of states from which recovery was checked.
    pub recoveries: u64,
    /// Time taken.
    pub time: Duration,
    /// The entire scope was explored without a violation.
    pub is_complete: bool,
    /// The first violation found.
    pub violation: Option<Violation>,
}

/// A violated property, with a counterexample.
#[derive(Debug)]
pub struct Violation {
    /// A description of the violation.
    pub claim: String,
    /// The shortest trace that leads to the violation, as text.
    pub trace: Vec<String>,
}

/// A path from the initial state. Paths share their common prefixes.
#[derive(Debug)]
struct Path {
    before: Option<Arc<Path>>,
    action: Action,
}

/// Recovery is checked from one in this many states.
const RECOVERY_SAMPLE: u64 = 256;

/// The maximum number of trace lines shown for a failed recovery.
const RECOVERY_LINES: usize = 40;

/// Explores the states of `scope` until it finds a violation, reaches a limit or has seen them all.
pub fn explore(scope: &Scope, limits: Limits) -> Report {
    let began = Instant::now();
    let mut seen = Seen::default();
    let mut level: Vec<(World, Option<Arc<Path>>)> = Vec::new();
    let mut report = Report {
        states: 1,
        transitions: 0,
        depth: 0,
        recoveries: 0,
        time: Duration::ZERO,
        is_complete: false,
        violation: None,
    };
    match catch_panic(|| Ok(World::new(scope))) {
        Ok(initial) => {
            seen.insert(initial.fingerprint());
            level.push((initial, None));
        }
        Err(claim) => report.violation = Some(Violation { claim, trace: Vec::new() }),
    }
    let mut is_cut = false;
    'levels: while !level.is_empty() && report.depth < limits.depth {
        report.depth += 1;
        let mut next = Vec::new();
        for (world, path) in level.drain(..) {
            if report.states >= limits.states || began.elapsed() >= limits.time {
                is_cut = true;
                break 'levels;
            }
            for action in world.actions(scope) {
                report.transitions += 1;
                let path = || Arc::new(Path { before: path.clone(), action });
                let mut successor = world.clone();
                let violation = step(&mut successor, scope, action);
                if violation.is_none() && world.includes(&successor) {
                    continue; // The step only reduced what can still happen.
                }
                let fingerprint = successor.fingerprint();
                if violation.is_none() && !seen.insert(fingerprint) {
                    continue;
                }
                report.states += 1;
                let violation = violation.or_else(|| {
                    let sampled = scope.recovers && fingerprint.is_multiple_of(RECOVERY_SAMPLE);
                    report.recoveries += u64::from(sampled);
                    sampled
                        .then(|| catch_panic(|| recover::try_from(&successor, scope, &mut Outcome::default())).err())
                        .flatten()
                });
                if let Some(claim) = violation {
                    let trace = format_trace(scope, &path());
                    report.violation = Some(Violation { claim, trace });
                    break 'levels;
                }
                next.push((successor, Some(path())));
            }
        }
        level = next;
    }
    report.is_complete = level.is_empty() && !is_cut && report.violation.is_none();
    report.time = began.elapsed();
    report
}

fn step(world: &mut World, scope: &Scope, action: Action) -> Option<String> {
    catch_panic(|| {
        let mut outcome = Outcome::default();
        world.act(scope, action, &mut outcome);
        outcome.violation.map_or(Ok(()), Err)
    })
    .err()
}

/// Runs `work`, and converts a panic into a violation.
fn catch_panic<T>(work: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| text.to_string()));
        Err(format!("panic: {}", text.unwrap_or_default()))
    })
}

/// Replays a path and returns its trace.
fn format_trace(scope: &Scope, path: &Arc<Path>) -> Vec<String> {
    let mut actions = Vec::new();
    let mut at = Some(path);
    while let Some(path) = at {
        actions.push(path.action);
        at = path.before.as_ref();
    }
    let mut world = World::new(scope);
    let mut trace = Vec::new();
    for (number, &action) in (1..).zip(actions.iter().rev()) {
        let mut outcome = Outcome::told();
        let panicked = catch_panic(|| {
            world.act(scope, action, &mut outcome);
            Ok(())
        });
        let mut story = outcome.story.unwrap_or_default();
        if let Some(title) = story.first_mut() {
            *title = format!("{number}. {title}");
        }
        trace.extend(story);
        if panicked.is_err() {
            break;
        }
    }
    // If recovery fails from the final state, include it in the trace.
    let mut outcome = Outcome::told();
    if catch_panic(|| recover::try_from(&world, scope, &mut outcome)).is_err() {
        trace.push("--- all faults end ---".to_owned());
        let story = outcome.story.unwrap_or_default();
        trace.extend(story.into_iter().take(RECOVERY_LINES));
    }
    trace
}

/// An identity hasher, because fingerprints are already hashes.
#[derive(Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn write(&mut self, _: &[u8]) {
        unreachable!("only fingerprints are kept");
    }
    fn write_u64(&mut self, fingerprint: u64) {
        self.0 = fingerprint;
    }
    fn finish(&self) -> u64 {
        self.0
    }
}

type Seen = HashSet<u64, BuildHasherDefault<IdentityHasher>>;

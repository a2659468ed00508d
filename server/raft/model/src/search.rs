//! Breadth-first search over all states of a model, so the first violation found has the shortest trace.
#![allow(clippy::disallowed_methods, reason = "how long an exploration took is reported")]
#![allow(clippy::disallowed_types, reason = "the set of fingerprints is never iterated")]

use std::collections::HashSet;
use std::hash::{BuildHasherDefault, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::time::{Duration, Instant};

/// A system with finitely many states. An error describes a violated property, and so does a panic.
pub trait Model {
    /// A state of the whole system.
    type State;
    /// A step.
    type Action: Copy;

    /// The initial state.
    fn initial(&self) -> Self::State;
    /// The steps that are possible in a state.
    fn actions(&self, state: &Self::State) -> Vec<Self::Action>;
    /// The next state, or `None` if the step only reduces what can still happen.
    fn step(&self, state: &Self::State, action: Self::Action) -> Result<Option<Self::State>, String>;
    /// A hash that is equal for equivalent states.
    fn fingerprint(&self, state: &Self::State) -> u64;
    /// Checks what happens once all faults end. Returns `None` if this state is not checked.
    fn recover(&self, state: &Self::State, fingerprint: u64) -> Option<Result<(), String>>;
    /// Describes these steps from the initial state.
    fn trace(&self, actions: &[Self::Action]) -> Vec<String>;
}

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
struct Path<A> {
    before: Option<Rc<Path<A>>>,
    action: A,
}

impl<A: Copy> Path<A> {
    fn actions(&self) -> Vec<A> {
        let steps = std::iter::successors(Some(self), |path| path.before.as_deref());
        let mut actions = Vec::from_iter(steps.map(|path| path.action));
        actions.reverse();
        actions
    }
}

/// Explores the states of `model` until it finds a violation, reaches a limit or has seen them all.
pub fn search<M: Model>(model: &M, limits: Limits) -> Report {
    let began = Instant::now();
    let mut seen = Seen::default();
    let mut level = Vec::new();
    let mut report = Report {
        states: 1,
        transitions: 0,
        depth: 0,
        recoveries: 0,
        time: Duration::ZERO,
        is_complete: false,
        violation: None,
    };
    match catch_panic(|| Ok(model.initial())) {
        Ok(initial) => {
            seen.insert(model.fingerprint(&initial));
            level.push((initial, None));
        }
        Err(claim) => report.violation = Some(Violation { claim, trace: Vec::new() }),
    }
    let mut is_cut = false;
    'levels: while !level.is_empty() && report.depth < limits.depth {
        report.depth += 1;
        for (state, before) in std::mem::take(&mut level) {
            if report.states >= limits.states || began.elapsed() >= limits.time {
                is_cut = true;
                break 'levels;
            }
            for action in model.actions(&state) {
                report.transitions += 1;
                let path = || Path { before: before.clone(), action };
                match catch_panic(|| visit(model, &state, action, &mut seen, &mut report)) {
                    Ok(None) => {}
                    Ok(Some(successor)) => level.push((successor, Some(Rc::new(path())))),
                    Err(claim) => {
                        report.violation = Some(Violation { claim, trace: model.trace(&path().actions()) });
                        break 'levels;
                    }
                }
            }
        }
    }
    report.is_complete = level.is_empty() && !is_cut && report.violation.is_none();
    report.time = began.elapsed();
    report
}

/// Takes a step, and returns the next state if it is new.
fn visit<M: Model>(
    model: &M,
    state: &M::State,
    action: M::Action,
    seen: &mut Seen,
    report: &mut Report,
) -> Result<Option<M::State>, String> {
    let Some(successor) = model.step(state, action)? else { return Ok(None) };
    let fingerprint = model.fingerprint(&successor);
    if !seen.insert(fingerprint) {
        return Ok(None);
    }
    report.states += 1;
    let recovery = model.recover(&successor, fingerprint);
    report.recoveries += u64::from(recovery.is_some());
    recovery.transpose().map(|_| Some(successor))
}

/// Runs `work`, and converts a panic into a violation.
pub(crate) fn catch_panic<T>(work: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| text.to_string()));
        Err(format!("panic: {}", text.unwrap_or_default()))
    })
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

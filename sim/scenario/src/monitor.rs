//! Monitors that check expectations during a run, so that a violation is detected when it occurs.
//!
//! The simulator calls `observe` whenever the state may have changed (after each event, or at a fixed interval), and
//! calls `finish` once at the end. A monitor reports at most one violation.

mod terms;
mod vacuity;

use self::terms::Terms;
use self::vacuity::VacuityTracker;
use crate::expect::{Expect, ExpectKind};
use crate::expr::eval::{self, EvalError, Memory, Probes, Quantifier};
use crate::expr::{EventFilter, Expr, ExprNode, Op, Window};
use crate::time::Nanos;
use std::collections::VecDeque;
use std::fmt;

/// A violation of an expectation.
#[derive(Clone, Debug, PartialEq)]
pub struct Violation {
    /// The expectation's name.
    pub expect: String,
    /// The time at which the violation was detected.
    pub at: Nanos,
    /// A description of what was observed.
    pub message: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {:.6}s: {}", self.expect, self.at.as_secs_f64(), self.message)
    }
}

/// The outcome of one expectation in one run.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The expectation held.
    Held,
    /// The event that starts a `within` expectation never occurred.
    Vacuous,
    /// The expectation was not violated, but the run never exercised it or was cut short. The string gives the reason.
    Untested(String),
    /// The expectation was violated.
    Violated(Violation),
    /// The run ended before the expectation could be decided.
    Undecided(String),
    /// For `sometimes`: whether each of its conditions was ever true.
    Seen(Vec<bool>),
    /// For `ratio`: whether the condition was true at the end of this run.
    Counts(bool),
}

/// The maximum number of events that can wait for their `within` condition at once. Later events are dropped, so the
/// older ones decide the outcome.
const WAITING_MAX: usize = 1_000;

#[derive(Debug)]
enum State {
    Always(Expr),
    Never(Expr),
    Within { within: Nanos, after: EventFilter, that: Expr, seen: usize, waiting: VecDeque<Nanos> },
    AtEnd(Expr),
    Sometimes { conditions: Vec<Expr>, seen: Vec<bool> },
    Ratio(Expr),
}

/// Checks one expectation during one run.
#[derive(Debug)]
pub struct Monitor {
    id: String,
    state: State,
    memory: Memory,
    /// For `always`, `never` and `at_end`: tracks whether the run exercised the expectation.
    tested: Option<VacuityTracker>,
    violated: Option<Violation>,
    /// For `within`: the time of the event whose deadline was missed.
    missed: Option<Nanos>,
}

impl Monitor {
    /// Creates a monitor for a resolved expectation.
    pub fn new(expect: &Expect) -> Monitor {
        let state = match expect.kind.clone() {
            ExpectKind::Always(expr) => State::Always(expr),
            ExpectKind::Never(expr) => State::Never(expr),
            ExpectKind::Within { within, after, that } => {
                State::Within { within, after, that, seen: 0, waiting: VecDeque::new() }
            }
            ExpectKind::AtEnd(expr) => State::AtEnd(expr),
            ExpectKind::Sometimes(conditions) => State::Sometimes { seen: vec![false; conditions.len()], conditions },
            ExpectKind::Ratio { of, .. } => State::Ratio(of),
        };
        let tested = match &state {
            State::Always(expr) | State::AtEnd(expr) => Some(VacuityTracker::new(expr, false)),
            State::Never(expr) => Some(VacuityTracker::new(expr, true)),
            State::Within { .. } | State::Sometimes { .. } | State::Ratio(_) => None,
        };
        Monitor { id: expect.id.clone(), state, memory: Memory::default(), tested, violated: None, missed: None }
    }

    /// The expectation's name.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// What the expectation's condition remembers from earlier evaluations.
    pub fn memory(&self) -> &Memory {
        &self.memory
    }

    /// Checks the expectation at the current moment. Returns the violation when it is first detected, and `None`
    /// afterwards.
    pub fn observe(&mut self, probes: &dyn Probes) -> Result<Option<Violation>, EvalError> {
        if self.violated.is_some() {
            return Ok(None);
        }
        // An `at_end` condition is examined only at the end, unless it depends on the periods in which a state was
        // true.
        let looks = if let State::AtEnd(expr) = &self.state { eval::follows_states(expr) } else { true };
        if let Some(tested) = self.tested.as_mut().filter(|_| looks) {
            tested.observe(probes)?;
        }
        let message = match &mut self.state {
            State::Always(expr) => match eval::condition(expr, probes, &mut self.memory, None)? {
                Some(false) => Some(explain(expr, false, probes)),
                _ => None,
            },
            State::Never(expr) => match eval::quantified(expr, probes, &mut self.memory, None, Quantifier::One)? {
                Some(true) => Some(explain(expr, true, probes)),
                _ => None,
            },
            State::Within { within, after, that, seen, waiting } => {
                let events = probes.events(after, Window::ALL);
                waiting.extend(events.iter().skip(*seen).map(|event| event.at));
                waiting.truncate(WAITING_MAX);
                *seen = events.len().max(*seen);
                overdue(probes, &mut self.memory, waiting, *within, that)?.map(|since| {
                    self.missed = Some(since);
                    format!("{within} after {after} (at {}) this is still not so: {that}", since.in_seconds())
                })
            }
            State::Sometimes { conditions, seen } => {
                for (condition, seen) in conditions.iter().zip(seen).filter(|(_, seen)| !**seen) {
                    let truth = eval::quantified(condition, probes, &mut self.memory, None, Quantifier::One)?;
                    *seen = truth == Some(true);
                }
                None
            }
            // The periods in which a state was true are recorded only if the expression is evaluated throughout the
            // run.
            State::AtEnd(expr) | State::Ratio(expr) => {
                if eval::follows_states(expr) {
                    eval::condition(expr, probes, &mut self.memory, None)?;
                }
                None
            }
        };
        self.violated = message.map(|message| Violation { expect: self.id.clone(), at: probes.now(), message });
        Ok(self.violated.clone())
    }

    /// Returns the current value of each term of the condition, as lines such as `disk_bytes(n3) = 2.4 MB`. `groups` are
    /// the IDs of the client groups.
    pub fn terms(&self, probes: &dyn Probes, groups: &[String]) -> Vec<String> {
        let mut terms = Terms { probes, memory: &self.memory, groups, lines: Vec::new() };
        match &self.state {
            State::Always(expr) | State::AtEnd(expr) | State::Ratio(expr) => terms.add(expr, false, None),
            State::Never(expr) => terms.add(expr, true, None),
            State::Within { within, that, waiting, .. } => {
                let since = self.missed.or(waiting.front().copied());
                terms.add(that, false, since.map(|from| Window { from, to: probes.now().min(from + *within) }));
            }
            State::Sometimes { conditions, seen } => {
                let unseen = conditions.iter().zip(seen).filter(|(_, seen)| !**seen);
                unseen.for_each(|(condition, _)| terms.add(condition, false, None));
            }
        }
        terms.lines
    }

    /// Returns whether this is a `within` expectation that is still waiting for its first event or for its condition.
    pub fn waits(&self) -> bool {
        matches!(&self.state, State::Within { seen, waiting, .. } if *seen == 0 || !waiting.is_empty())
    }

    /// Gives a `within` expectation more time. Other expectations are unchanged.
    pub fn extend_deadline(&mut self, more: Nanos) {
        if let State::Within { within, .. } = &mut self.state {
            *within = *within + more;
        }
    }

    /// Returns whether this is a `within` expectation.
    pub fn has_deadline(&self) -> bool {
        matches!(self.state, State::Within { .. })
    }

    /// Returns whether the expectation is decided only at the end of a run, so that a run that ends early says nothing
    /// about it.
    pub fn needs_the_end(&self) -> bool {
        matches!(self.state, State::AtEnd(_) | State::Ratio(_))
    }

    /// Checks the expectation at the last moment of the run and returns its outcome.
    pub fn finish(&mut self, probes: &dyn Probes) -> Result<Outcome, EvalError> {
        self.observe(probes)?;
        if let Some(violation) = &self.violated {
            return Ok(Outcome::Violated(violation.clone()));
        }
        let held = |tested: &Option<VacuityTracker>| {
            let missing = tested.as_ref().and_then(|tested| tested.missing(probes));
            missing.map_or(Outcome::Held, Outcome::Untested)
        };
        Ok(match &self.state {
            State::Always(_) | State::Never(_) => held(&self.tested),
            State::Within { seen: 0, .. } => Outcome::Vacuous,
            State::Within { after, that, waiting, .. } => match waiting.front() {
                Some(since) => {
                    let since = since.in_seconds();
                    Outcome::Undecided(format!("the run ended too soon after {after} (at {since}) for: {that}"))
                }
                None => Outcome::Held,
            },
            State::AtEnd(expr) => match eval::condition(expr, probes, &mut self.memory, None)? {
                None => Outcome::Untested(format!("`{expr}` does not apply at the end")),
                Some(true) => {
                    self.tested.iter_mut().try_for_each(|tested| tested.observe(probes))?;
                    held(&self.tested)
                }
                Some(false) => Outcome::Violated(Violation {
                    expect: self.id.clone(),
                    at: probes.now(),
                    message: explain(expr, false, probes),
                }),
            },
            State::Sometimes { seen, .. } => Outcome::Seen(seen.clone()),
            State::Ratio(expr) => Outcome::Counts(eval::condition(expr, probes, &mut self.memory, None)? == Some(true)),
        })
    }
}

/// Removes the waiting events whose condition has become true, and returns the time of one whose deadline has passed.
/// The condition is evaluated over the time since its event, and must be true at some moment up to the deadline.
fn overdue(
    probes: &dyn Probes,
    memory: &mut Memory,
    waiting: &mut VecDeque<Nanos>,
    within: Nanos,
    that: &Expr,
) -> Result<Option<Nanos>, EvalError> {
    let now = probes.now();
    let mut still = VecDeque::new();
    for since in waiting.drain(..) {
        let deadline = since + within;
        let window = Window { from: since, to: deadline.min(now) };
        let holds = eval::condition(that, probes, memory, Some(window))? == Some(true);
        if now > deadline && !(holds && only_past(that)) {
            return Ok(Some(since));
        }
        if !holds {
            still.push_back(since);
        }
    }
    *waiting = still;
    Ok(None)
}

/// Returns whether the condition uses only events and aggregates over time, so that it can still be decided after its
/// deadline.
fn only_past(expr: &Expr) -> bool {
    let mut past = true;
    expr.walk(&mut |part| {
        if let ExprNode::Probe(call) = &part.node {
            past &= crate::registry::find_probe(call.name).is_some_and(|doc| doc.windowed);
        }
    });
    past
}

/// Explains why a condition has this value, by naming the deciding subexpression and the compared value.
fn explain(expr: &Expr, value: bool, probes: &dyn Probes) -> String {
    let truth = |expr: &Expr| eval::condition(expr, probes, &mut Memory::default(), None).ok().flatten();
    let splits = match &expr.node {
        ExprNode::Binary(Op::And, left, right) if !value => Some((left, right)),
        ExprNode::Binary(Op::Or, left, right) if value => Some((left, right)),
        _ => None,
    };
    if let Some((left, right)) = splits {
        let part = if truth(left) == Some(value) { left } else { right };
        return explain(part, value, probes);
    }
    if let ExprNode::Binary(op, left, _) = &expr.node
        && op.strength() == Op::Eq.strength()
        && let Ok(found) = eval::value(left, probes, &mut Memory::default())
    {
        return format!("`{expr}` is {value}: `{left}` is {}", found.rounded());
    }
    format!("`{expr}` is {value}")
}

/// Evaluates a step's `when` trigger, which fires on the n-th occurrence of a condition or an event.
#[derive(Debug)]
pub struct WhenTrigger {
    condition: Expr,
    left: u64,
    was: bool,
    memory: Memory,
}

#[doc(hidden)]
pub use self::WhenTrigger as Watch;

impl WhenTrigger {
    /// Creates a trigger for the n-th occurrence, counted from 1.
    pub fn new(condition: &Expr, nth: u64) -> WhenTrigger {
        assert!(nth > 0, "nth is counted from 1");
        WhenTrigger { condition: condition.clone(), left: nth, was: false, memory: Memory::default() }
    }

    /// Checks the trigger at the current moment, and returns true at most once. An event counts each time it occurs,
    /// and a condition counts each time it changes from false to true.
    pub fn observe(&mut self, probes: &dyn Probes) -> Result<bool, EvalError> {
        if self.left == 0 {
            return Ok(false);
        }
        let (filter, window) = match &self.condition.node {
            ExprNode::Event(filter) => (Some(filter), Window::ALL),
            ExprNode::Within(inner, window) => match &inner.node {
                ExprNode::Event(filter) => (Some(filter), *window),
                _ => (None, *window),
            },
            _ => (None, Window::ALL),
        };
        if let Some(filter) = filter {
            let fires = probes.events(filter, window).len() as u64 >= self.left;
            if fires {
                self.left = 0;
            }
            return Ok(fires);
        }
        let is = eval::condition(&self.condition, probes, &mut self.memory, None)? == Some(true);
        if is && !self.was {
            self.left -= 1;
        }
        let fires = is && !self.was && self.left == 0;
        self.was = is;
        Ok(fires)
    }
}

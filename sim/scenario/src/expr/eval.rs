//! Evaluates expressions at one moment of a run.
//!
//! A condition is true, false or not applicable (`None`). For example, a state is not applicable outside its window. A
//! condition that is not applicable violates neither `always` nor `never`. `&&`, `||` and `!` use three-valued logic to
//! preserve this.

use super::{Arg, EventFilter, Expr, ExprNode, Op, ProbeCall, Window};
use crate::registry::Function;
use crate::select::Selector;
use crate::stats;
use crate::time::Nanos;
use crate::value::Value;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;

/// The view of a run that expressions are evaluated against. The simulator implements this trait.
pub trait Probes {
    /// Returns the current simulated time.
    fn now(&self) -> Nanos;

    /// Returns the current value of a probe. `call.window` restricts probes that aggregate over time; without it, they
    /// cover the run so far. A plural call (`ProbeCall::is_plural`) returns a `Value::List` that omits members that are
    /// down.
    fn value(&self, call: &ProbeCall) -> Result<Value, EvalError>;

    /// Returns, in chronological order, the events that match `filter` and that started inside `window` and no later
    /// than now.
    fn events(&self, filter: &EventFilter, window: Window) -> Vec<Occurrence>;

    /// Returns the reason if this probe has had nothing to measure so far.
    fn why_unmeasured(&self, _call: &ProbeCall) -> Option<&'static str> {
        None
    }

    /// Returns the reason if the scenario lacks something without which this event cannot occur.
    fn why_impossible(&self, _event: &str) -> Option<&'static str> {
        None
    }
}

/// The time span of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Occurrence {
    /// The start time.
    pub at: Nanos,
    /// The end time, or `None` while the event is in progress.
    pub until: Option<Nanos>,
}

impl Occurrence {
    /// Creates an occurrence without a duration.
    pub fn instant(at: Nanos) -> Occurrence {
        Occurrence { at, until: Some(at) }
    }
}

/// An error in evaluating an expression. It always indicates a problem in the test setup, never in the system under
/// test.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EvalError {
    /// The simulator does not provide this probe.
    Unsupported(String),
    /// A name that was not replaced by its value.
    Unbound(String),
    /// A probe returned a different type than the registry declares.
    WrongKind(String),
    /// A window starts so early that some of its records have already been discarded.
    Forgotten(String),
}

impl fmt::Display for EvalError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            EvalError::Unsupported(what) => write!(f, "the simulator has no probe {what}"),
            EvalError::Unbound(name) => write!(f, "the name {name} has no value here"),
            EvalError::WrongKind(what) => write!(f, "{what} returned a value of an unexpected type"),
            EvalError::Forgotten(what) => {
                write!(
                    f,
                    "{what}: the run has so many responses that the earliest were discarded; use a later window or a \
                     shorter run"
                )
            }
        }
    }
}

impl std::error::Error for EvalError {}

/// The state that one expression keeps between evaluations.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Memory {
    /// The previous value of each `monotone` argument.
    before: BTreeMap<String, Value>,
    /// The observed periods in which each state after a `while` or `during` was true.
    spans: BTreeMap<String, Vec<Window>>,
}

/// The maximum number of periods remembered for a state. The oldest are discarded first.
const SPANS_MAX: usize = 1_000;

/// How a condition is combined over several periods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quantifier {
    /// The condition must be true in every period.
    Each,
    /// The condition must be true in at least one period.
    One,
}

#[doc(hidden)]
pub use self::Quantifier as Quantity;

/// Evaluates the condition `expr` at the current moment. Returns `None` if it is not applicable. `window` restricts the
/// events and aggregates that have no window of their own.
pub fn condition(
    expr: &Expr,
    probes: &dyn Probes,
    memory: &mut Memory,
    window: Option<Window>,
) -> Result<Option<bool>, EvalError> {
    quantified(expr, probes, memory, window, Quantifier::Each)
}

/// Like `condition`, but `quantity` says in how many periods the left operand of a `while` or `during` must be true.
pub fn quantified(
    expr: &Expr,
    probes: &dyn Probes,
    memory: &mut Memory,
    window: Option<Window>,
    quantity: Quantifier,
) -> Result<Option<bool>, EvalError> {
    Eval { probes, memory, window, quantity }.truth(expr)
}

/// Returns the value of the aggregate `expr` for each period in which `what` was true or in progress.
pub fn values_during(
    expr: &Expr,
    what: &Expr,
    probes: &dyn Probes,
    memory: &mut Memory,
) -> Result<Vec<Value>, EvalError> {
    let mut eval = Eval { probes, memory, window: None, quantity: Quantifier::Each };
    let mut values = Vec::new();
    for span in eval.spans(what)? {
        eval.window = Some(span);
        values.push(eval.value(expr)?);
    }
    Ok(values)
}

/// Returns the periods in which `what` was true or in progress. The last period can be open-ended.
pub fn periods(what: &Expr, probes: &dyn Probes, memory: &mut Memory) -> Result<Vec<Window>, EvalError> {
    Eval { probes, memory, window: None, quantity: Quantifier::Each }.spans(what)
}

/// Evaluates `expr` at the current moment.
pub fn value(expr: &Expr, probes: &dyn Probes, memory: &mut Memory) -> Result<Value, EvalError> {
    Eval { probes, memory, window: None, quantity: Quantifier::Each }.value(expr)
}

/// Returns the numbers of the members that a selector matches, as expressions see them.
pub fn members(selector: &Selector, probes: &dyn Probes) -> Vec<u64> {
    let who = ProbeCall { name: "who", args: vec![Arg::Nodes(selector.clone())], tests: Vec::new(), window: None };
    let number = |name: &Value| if let Value::Text(name) = name { name.get(1..)?.parse().ok() } else { None };
    match probes.value(&who) {
        Ok(Value::List(names)) => names.iter().filter_map(number).collect(),
        Ok(name) => number(&name).into_iter().collect(),
        Err(_) => Vec::new(),
    }
}

/// Evaluates a condition that uses only matrix parameters, such as `only`.
pub fn cell_condition(expr: &Expr, values: &BTreeMap<String, Value>) -> bool {
    let nothing = Nothing;
    let result = condition(&expr.substitute(values), &nothing, &mut Memory::default(), None);
    result.expect("a condition on cells has only names of the matrix").expect("a condition on cells has no windows")
}

/// A run without probes.
struct Nothing;

impl Probes for Nothing {
    fn now(&self) -> Nanos {
        Nanos::ZERO
    }
    fn value(&self, call: &ProbeCall) -> Result<Value, EvalError> {
        Err(EvalError::Unsupported(call.to_string()))
    }
    fn events(&self, _: &EventFilter, _: Window) -> Vec<Occurrence> {
        Vec::new()
    }
}

struct Eval<'a> {
    probes: &'a dyn Probes,
    memory: &'a mut Memory,
    window: Option<Window>,
    quantity: Quantifier,
}

impl Eval<'_> {
    fn truth(&mut self, expr: &Expr) -> Result<Option<bool>, EvalError> {
        match &expr.node {
            ExprNode::Binary(Op::And, left, right) => Ok(both(self.truth(left)?, self.truth(right)?)),
            ExprNode::Binary(Op::Or | Op::Unless, left, right) => Ok(either(self.truth(left)?, self.truth(right)?)),
            ExprNode::Binary(Op::While | Op::During, left, right) => self.during(left, right),
            ExprNode::Not(inner) => {
                let other = if self.quantity == Quantifier::Each { Quantifier::One } else { Quantifier::Each };
                let quantity = std::mem::replace(&mut self.quantity, other);
                let truth = self.truth(inner);
                self.quantity = quantity;
                Ok(truth?.map(|value| !value))
            }
            ExprNode::Event(filter) => {
                let window = self.window.unwrap_or(Window::ALL);
                Ok(Some(!self.probes.events(filter, window).is_empty()))
            }
            ExprNode::Within(inner, window) if is_state(inner) => {
                if window.contains(self.probes.now()) {
                    self.truth(inner)
                } else {
                    Ok(None)
                }
            }
            ExprNode::Within(inner, window) => {
                let outer = self.window.replace(*window);
                let result = self.truth(inner);
                self.window = outer;
                result
            }
            _ => Ok(Some(self.value(expr)?.is_true())),
        }
    }

    fn value(&mut self, expr: &Expr) -> Result<Value, EvalError> {
        match &expr.node {
            ExprNode::Literal(value) => Ok(value.clone()),
            ExprNode::List(items) => {
                items.iter().map(|item| self.value(item)).collect::<Result<_, _>>().map(Value::List)
            }
            ExprNode::Name(name) => Err(EvalError::Unbound(name.clone())),
            ExprNode::Probe(call) => self.probe(call),
            ExprNode::Count(filter) => {
                let events = self.probes.events(filter, self.window.unwrap_or(Window::ALL));
                Ok(Value::Number(events.len() as f64))
            }
            ExprNode::TimeTo { to, from } => Ok(self.time_to(to, from.as_ref())),
            ExprNode::Apply { function, of, .. } => self.apply(*function, of),
            ExprNode::Negate(inner) => match self.value(inner)? {
                Value::Number(value) => Ok(Value::Number(-value)),
                Value::Duration(value) => Ok(Value::Duration(Nanos(-value.0))),
                _ => Ok(Value::Missing),
            },
            ExprNode::Not(inner) if !matches!(inner.node, ExprNode::Event(_)) => {
                let value = self.value(inner)?;
                Ok(each(&value, &|item| Value::Bool(!item.is_true())))
            }
            ExprNode::Within(inner, window) if !is_state(inner) && !matches!(inner.node, ExprNode::Event(_)) => {
                let outer = self.window.replace(*window);
                let result = self.value(inner);
                self.window = outer;
                result
            }
            ExprNode::Binary(op, left, right) if op.strength() >= Op::Eq.strength() => {
                let left = self.value(left)?;
                let right = self.value(right)?;
                Ok(binary(*op, &left, &right))
            }
            ExprNode::Binary(..) | ExprNode::Event(_) | ExprNode::Not(_) | ExprNode::Within(..) => {
                Ok(self.truth(expr)?.map_or(Value::Missing, Value::Bool))
            }
        }
    }

    fn probe(&mut self, call: &ProbeCall) -> Result<Value, EvalError> {
        let value = match self.window {
            Some(window) => self.probes.value(&ProbeCall { window: Some(window), ..call.clone() })?,
            None => self.probes.value(call)?,
        };
        if matches!(value, Value::List(_)) != call.is_plural() && value != Value::Missing {
            return Err(EvalError::WrongKind(call.to_string()));
        }
        Ok(value)
    }

    /// Evaluates `left during right`. A state is evaluated at the current moment, and is not applicable unless `right`
    /// is in progress. Events and aggregates are evaluated over the periods of `right`, and are not applicable if there
    /// were none.
    fn during(&mut self, left: &Expr, right: &Expr) -> Result<Option<bool>, EvalError> {
        if is_state(left) {
            return if self.goes_on(right)? { self.truth(left) } else { Ok(None) };
        }
        // Each operand of `&&` and `||` is restricted separately, so that a state combined with an aggregate refers to
        // the same period.
        match &left.node {
            ExprNode::Binary(Op::And, a, b) => return Ok(both(self.during(a, right)?, self.during(b, right)?)),
            ExprNode::Binary(Op::Or, a, b) => return Ok(either(self.during(a, right)?, self.during(b, right)?)),
            _ => {}
        }
        let one = self.quantity == Quantifier::One || matches!(left.node, ExprNode::Event(_));
        let outer = self.window;
        let mut found = None;
        for span in self.spans(right)? {
            let span =
                outer.map_or(span, |outer| Window { from: span.from.max(outer.from), to: span.to.min(outer.to) });
            if span.to < span.from {
                continue;
            }
            self.window = Some(span);
            let truth = self.truth(left);
            self.window = outer;
            if let Some(truth) = truth? {
                found = Some(found.map_or(truth, |before| if one { before || truth } else { before && truth }));
            }
        }
        Ok(found)
    }

    /// Returns whether a state is true now, or whether a step or another event with a duration is in progress.
    fn goes_on(&mut self, what: &Expr) -> Result<bool, EvalError> {
        let now = self.probes.now();
        Ok(match &what.node {
            ExprNode::Event(filter) => {
                let events = self.probes.events(filter, Window::ALL);
                events.iter().any(|event| event.at <= now && event.until.is_none_or(|until| now <= until))
            }
            ExprNode::Not(inner) => !self.goes_on(inner)?,
            ExprNode::Binary(Op::And, left, right) => self.goes_on(left)? & self.goes_on(right)?,
            ExprNode::Binary(Op::Or, left, right) => self.goes_on(left)? | self.goes_on(right)?,
            _ => self.truth(what)? == Some(true),
        })
    }

    /// Returns the periods in which `what` was true or in progress. The last period can be open-ended.
    fn spans(&mut self, what: &Expr) -> Result<Vec<Window>, EvalError> {
        if let ExprNode::Event(filter) = &what.node {
            let events = self.probes.events(filter, Window::ALL);
            let span = |event: &Occurrence| Window { from: event.at, to: event.until.unwrap_or(Nanos::MAX) };
            return Ok(events.iter().map(span).collect());
        }
        let goes_on = self.goes_on(what)?;
        let now = self.probes.now();
        let spans = self.memory.spans.entry(what.to_string()).or_default();
        match spans.last_mut().filter(|last| last.to == Nanos::MAX) {
            Some(open) if !goes_on => open.to = now,
            None if goes_on => spans.push(Window { from: now, to: Nanos::MAX }),
            _ => {}
        }
        if SPANS_MAX < spans.len() {
            spans.remove(0);
        }
        Ok(spans.clone())
    }

    fn time_to(&mut self, to: &EventFilter, from: Option<&EventFilter>) -> Value {
        let window = self.window.unwrap_or(Window::ALL);
        let start = match from {
            Some(from) => self.probes.events(from, window).first().map(|event| event.at),
            None => Some(window.from),
        };
        let Some(start) = start else { return Value::Missing };
        let found = self.probes.events(to, Window { from: start, to: window.to });
        found.first().map_or(Value::Missing, |event| Value::Duration(event.at - start))
    }

    fn apply(&mut self, function: Function, of: &Expr) -> Result<Value, EvalError> {
        let value = self.value(of)?;
        if function == Function::Monotone {
            return Ok(Value::Bool(self.monotone(of, value)));
        }
        let Value::List(items) = value else {
            return if value == Value::Missing {
                Ok(Value::Missing)
            } else {
                Err(EvalError::WrongKind(of.to_string()))
            };
        };
        let trues = items.iter().filter(|item| item.is_true()).count();
        Ok(match function {
            Function::All => Value::Bool(trues == items.len()),
            Function::Any => Value::Bool(trues > 0),
            Function::Count => Value::Number(trues as f64),
            _ => stats::aggregate(function, &items),
        })
    }

    /// Returns whether no element has decreased since the previous evaluation. Because only the previous value is
    /// compared, a decrease that `monotone(x) unless y` excuses is not reported later. Lists are compared element by
    /// element only if their length is unchanged, because members that are down are omitted.
    fn monotone(&mut self, of: &Expr, now: Value) -> bool {
        let key = of.to_string();
        let before = self.memory.before.get(&key);
        let below = |now: &Value, before: &Value| now.order(before) == Some(Ordering::Less);
        let falls = match (before, &now) {
            (Some(Value::List(before)), Value::List(now)) if before.len() == now.len() => {
                now.iter().zip(before).any(|(now, before)| below(now, before))
            }
            (Some(before), now) => below(now, before),
            (None, _) => false,
        };
        if now != Value::Missing {
            self.memory.before.insert(key, now);
        }
        !falls
    }
}

fn both(a: Option<bool>, b: Option<bool>) -> Option<bool> {
    if a == Some(false) || b == Some(false) { Some(false) } else { a.and(b) }
}

fn either(a: Option<bool>, b: Option<bool>) -> Option<bool> {
    if a == Some(true) || b == Some(true) { Some(true) } else { a.and(b) }
}

/// Returns whether the expression depends only on the current state. A window around such an expression determines when
/// it applies, instead of restricting the events and aggregates in it.
pub(crate) fn is_state(expr: &Expr) -> bool {
    let mut state = true;
    expr.walk(&mut |part| match &part.node {
        ExprNode::Event(_) | ExprNode::Count(_) | ExprNode::TimeTo { .. } => state = false,
        ExprNode::Probe(call) => {
            state &= !crate::registry::find_probe(call.name).is_some_and(|doc| doc.windowed);
        }
        _ => {}
    });
    state
}

/// Returns whether the expression uses events or aggregates over the periods in which a state was true. Such an
/// expression must be evaluated from the start of the run, so that the periods are recorded.
pub(crate) fn follows_states(expr: &Expr) -> bool {
    let mut follows = false;
    expr.walk(&mut |part| {
        if let ExprNode::Binary(Op::While | Op::During, left, right) = &part.node {
            follows |= !is_state(left) && !matches!(right.node, ExprNode::Event(_));
        }
    });
    follows
}

fn each(value: &Value, f: &dyn Fn(&Value) -> Value) -> Value {
    match value {
        Value::List(items) => Value::List(items.iter().map(f).collect()),
        single => f(single),
    }
}

/// Compares two scalar values. The result is false if either is missing.
pub(crate) fn compare(op: Op, left: &Value, right: &Value) -> bool {
    let Some(order) = left.order(right) else { return false };
    match op {
        Op::Eq => order == Ordering::Equal,
        Op::Ne => order != Ordering::Equal,
        Op::Lt => order == Ordering::Less,
        Op::Le => order != Ordering::Greater,
        Op::Gt => order == Ordering::Greater,
        Op::Ge => order != Ordering::Less,
        _ => false,
    }
}

/// Applies a binary operator, element by element if an operand is a list. If two lists differ in length, because a
/// member went down between two probes, the extra elements are ignored.
pub(crate) fn binary(op: Op, left: &Value, right: &Value) -> Value {
    match (op, left, right) {
        (Op::Subset, Value::List(left), Value::List(right)) => {
            Value::Bool(left.iter().all(|item| right.iter().any(|other| compare(Op::Eq, item, other))))
        }
        (Op::Subset, ..) => Value::Bool(false),
        (Op::In, _, Value::List(right)) => {
            each(left, &|item| Value::Bool(right.iter().any(|other| compare(Op::Eq, item, other))))
        }
        (_, Value::List(left), Value::List(right)) => {
            Value::List(left.iter().zip(right).map(|(left, right)| binary(op, left, right)).collect())
        }
        (_, Value::List(_), right) => each(left, &|item| binary(op, item, right)),
        (_, left, Value::List(_)) => each(right, &|item| binary(op, left, item)),
        _ => single(op, left, right),
    }
}

fn single(op: Op, left: &Value, right: &Value) -> Value {
    use Value::{Duration, Number};
    match (op, left, right) {
        (Op::Add, Number(a), Number(b)) => Number(a + b),
        (Op::Sub, Number(a), Number(b)) => Number(a - b),
        (Op::Mul, Number(a), Number(b)) => Number(a * b),
        (Op::Div, Number(_), Number(0.0)) | (Op::Div, Duration(_), Number(0.0)) => Value::Missing,
        (Op::Div, Duration(_), Duration(Nanos(0))) => Value::Missing,
        (Op::Div, Number(a), Number(b)) => Number(a / b),
        (Op::Add, Duration(a), Duration(b)) => Duration(*a + *b),
        (Op::Sub, Duration(a), Duration(b)) => Duration(*a - *b),
        (Op::Mul, Duration(a), Number(b)) | (Op::Mul, Number(b), Duration(a)) => Duration(a.times(*b)),
        (Op::Div, Duration(a), Number(b)) => Duration(a.times(1.0 / b)),
        (Op::Div, Duration(a), Duration(b)) => Number(a.0 as f64 / b.0 as f64),
        (Op::Add | Op::Sub | Op::Mul | Op::Div, ..) => Value::Missing,
        _ => Value::Bool(compare(op, left, right)),
    }
}

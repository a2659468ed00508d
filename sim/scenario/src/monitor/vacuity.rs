//! Detects expectations that pass vacuously. A passing expectation proves nothing if its condition never applied, if
//! the list that it examines was always empty, if the number that it bounds stayed far below the bound, or if it is about
//! a member or a time window that the run never had, about an event that its clients cannot cause, or about a period in
//! which its clients had not started.
//!
//! A short time is the very result that an expectation asks for, so any measured duration tests its bound.
//! The same is often true of a low count. A count therefore needs to reach only the whole
//! part of a tenth of its bound, which is 0 for a bound below 10. A bound on the successful requests of clients is also
//! tested if no request succeeded or some failed, and an empty list of errors is tested if a request succeeded.

use std::cell::RefCell;

use crate::expr::eval::{self, EvalError, Memory, Probes};
use crate::expr::{Arg, EventFilter, Expr, ExprNode, Op, ProbeCall, Window};
use crate::registry::Function;
use crate::select::{Selector, node_number};
use crate::value::Value;
use crate::{Nanos, Occurrence};

/// The probes that count the successful requests of clients.
const SUCCESSES: [&str; 3] = ["reads", "writes", "acks"];

/// The event that shows that a member exists.
const BOOT: &str = "boot";

/// The fraction of its bound that a value must reach for the bound to count as tested.
const NEAR: f64 = 0.1;

/// Tracks whether one expectation was tested. The expectation is split into the parts that must all hold.
#[derive(Debug)]
pub struct VacuityTracker {
    parts: Vec<Part>,
}

/// What must happen for a part to count as tested.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "an expectation has few parts")]
enum Needs {
    /// The part must apply at some moment.
    Moment,
    /// The value must come near its bound, while `during` is in progress if that is set. `most` is the largest value so
    /// far, as a fraction of the bound.
    Near { value: Expr, limit: Expr, during: Option<Expr>, most: Option<f64> },
    /// The list must be non-empty at some moment.
    Element(Expr),
}

#[derive(Debug)]
struct Part {
    claim: Expr,
    needs: Needs,
    memory: Memory,
    is_tested: bool,
}

impl VacuityTracker {
    /// Tracks a condition that must always be true or, if `negated`, must never be true.
    pub fn new(claim: &Expr, negated: bool) -> VacuityTracker {
        let mut parts = Vec::new();
        split(claim, if negated { Op::Or } else { Op::And }, &mut |claim| {
            let needs = needs(claim, negated);
            parts.push(Part { claim: claim.clone(), needs, memory: Memory::default(), is_tested: false });
        });
        VacuityTracker { parts }
    }

    /// Examines the current moment. Parts that are already tested are not evaluated again.
    pub fn observe(&mut self, probes: &dyn Probes) -> Result<(), EvalError> {
        for part in self.parts.iter_mut().filter(|part| !part.is_tested) {
            let Part { claim, needs, memory, is_tested } = part;
            *is_tested = match needs {
                Needs::Moment => eval::condition(claim, probes, memory, None)?.is_some(),
                Needs::Near { value, limit, during, most } => {
                    let values = match during {
                        Some(during) => eval::values_during(value, during, probes, memory)?,
                        None => vec![eval::value(value, probes, memory)?],
                    };
                    let limit = eval::value(limit, probes, memory)?;
                    *most = values.iter().filter_map(|value| share(value, &limit)).chain(*most).reduce(f64::max);
                    let enough = match limit {
                        Value::Number(limit) if 0.0 < limit && is_whole(value) => (NEAR * limit).floor() / limit,
                        Value::Duration(_) => 0.0,
                        _ => NEAR,
                    };
                    most.is_some_and(|most| enough <= most)
                }
                Needs::Element(list) => {
                    !matches!(eval::value(list, probes, memory)?, Value::List(items) if items.is_empty())
                }
            };
        }
        Ok(())
    }

    /// At the end of a run, describes the first part that the run did not test, if there is one.
    pub fn missing(&self, probes: &dyn Probes) -> Option<String> {
        self.parts.iter().find_map(|part| {
            let absent = absent_member(&part.claim, probes).or_else(|| absent_window(&part.claim, probes));
            let absent = absent.or_else(|| absent_activity(&part.claim, probes)).or_else(|| absent_load(part, probes));
            absent.map(|why| format!("`{}`: {why}", part.claim)).or_else(|| part.missing(probes))
        })
    }
}

impl Part {
    fn missing(&self, probes: &dyn Probes) -> Option<String> {
        let claim = &self.claim;
        Some(match &self.needs {
            _ if self.is_tested => return None,
            Needs::Near { value, most: Some(most), .. } if clients_were_hindered(value, *most, probes) => return None,
            Needs::Element(list) if clients_had_only_successes(list, probes) => return None,
            Needs::Moment => format!("`{claim}`: the condition never applied"),
            Needs::Near { value, most: None, .. } => format!("`{claim}`: `{value}` never had a value"),
            Needs::Near { value, most: Some(most), .. } => {
                format!("`{claim}`: `{value}` never came near its limit: it reached only {:.1} % of it", most * 100.0)
            }
            Needs::Element(list) => format!("`{claim}`: `{list}` was always empty"),
        })
    }
}

/// Returns whether the empty `list` holds the errors of clients that did get responses.
fn clients_had_only_successes(list: &Expr, probes: &dyn Probes) -> bool {
    client_calls(list, probes).into_iter().filter(|call| call.name == "errors").any(|call| {
        match probes.value(&ProbeCall { name: "progress", ..call }) {
            Ok(Value::List(groups)) => groups.iter().any(Value::is_true),
            group => group.is_ok_and(|group| group.is_true()),
        }
    })
}

/// Returns whether `value` counts successful requests of clients, of which none succeeded or some failed.
fn clients_were_hindered(value: &Expr, most: f64, probes: &dyn Probes) -> bool {
    client_calls(value, probes).into_iter().filter(|call| SUCCESSES.contains(&call.name)).any(|call| {
        let errors = probes.value(&ProbeCall { name: "errors", ..call });
        // Errors are discarded only if there are very many.
        most == 0.0 || errors.map_or_else(|error| matches!(error, EvalError::Forgotten(_)), |kinds| kinds.is_true())
    })
}

/// Returns the probes of clients that `value` evaluates, each with its window.
fn client_calls(value: &Expr, probes: &dyn Probes) -> Vec<ProbeCall> {
    let recorded = ClientProbes { probes, calls: RefCell::default() };
    _ = eval::value(value, &recorded, &mut Memory::default());
    recorded.calls.into_inner()
}

/// Describes a member that `claim` is about and that the run never had.
fn absent_member(claim: &Expr, probes: &dyn Probes) -> Option<String> {
    let mut named = Vec::new();
    claim.walk(&mut |part| match &part.node {
        // An expectation may state that a member never starts.
        ExprNode::Event(event) | ExprNode::Count(event) if event.name != BOOT => named.extend(event.node.clone()),
        ExprNode::Probe(call) => named.extend(call.nodes().cloned()),
        ExprNode::Literal(Value::Text(text)) => named.extend(node_number(text).map(Selector::Node)),
        _ => {}
    });
    let booted = |node| !probes.events(&EventFilter { node, ..EventFilter::named(BOOT) }, Window::ALL).is_empty();
    named.into_iter().find_map(|member| match &member {
        Selector::Node(_) if !booted(Some(member.clone())) && booted(None) => Some(format!("{member} never started")),
        Selector::Bound(bound) => {
            let who =
                ProbeCall { name: "who", args: vec![Arg::Nodes(member.clone())], tests: Vec::new(), window: None };
            let is_unbound = probes.value(&who).is_ok_and(|members| !members.is_true());
            is_unbound.then(|| format!("{} was never bound to a member", bound.name))
        }
        _ => None,
    })
}

/// Describes an event that `claim` is about and that cannot occur in this scenario, or a probe without a measurement.
fn absent_activity(claim: &Expr, probes: &dyn Probes) -> Option<String> {
    let mut found = None;
    claim.walk(&mut |part| {
        if let ExprNode::Event(event) | ExprNode::Count(event) = &part.node
            && let Some(why) = probes.why_impossible(&event.name)
        {
            found.get_or_insert_with(|| format!("`{}` cannot occur, because {why}", event.name));
        } else if let ExprNode::Probe(call) = &part.node
            && let Some(why) = probes.why_unmeasured(call)
        {
            found.get_or_insert_with(|| why.to_owned());
        }
    });
    found
}

/// Records each probe of clients that is evaluated.
struct ClientProbes<'a> {
    probes: &'a dyn Probes,
    calls: RefCell<Vec<ProbeCall>>,
}

impl Probes for ClientProbes<'_> {
    fn now(&self) -> Nanos {
        self.probes.now()
    }

    fn value(&self, call: &ProbeCall) -> Result<Value, EvalError> {
        self.calls.borrow_mut().extend(call.client().map(|_| call.clone()));
        self.probes.value(call)
    }

    fn events(&self, filter: &EventFilter, window: Window) -> Vec<Occurrence> {
        self.probes.events(filter, window)
    }
}

/// Says so if none of the part's probes of clients had anything to measure. Their windows are known only during evaluation.
fn absent_load(part: &Part, probes: &dyn Probes) -> Option<String> {
    let mut is_about_clients = false;
    part.claim.walk(&mut |it| is_about_clients |= matches!(&it.node, ExprNode::Probe(call) if call.client().is_some()));
    if !is_about_clients {
        return None;
    }
    let recorded = ClientProbes { probes, calls: RefCell::default() };
    eval::condition(&part.claim, &recorded, &mut part.memory.clone(), None).ok()?;
    let reasons: Option<Vec<&str>> =
        recorded.calls.into_inner().iter().map(|call| probes.why_unmeasured(call)).collect();
    reasons?.first().map(ToString::to_string)
}

/// Says so if `claim` has time windows and the run ended before the first of them. A window around a state is not
/// counted, because the state simply does not apply outside it.
fn absent_window(claim: &Expr, probes: &dyn Probes) -> Option<String> {
    let mut starts = Vec::new();
    claim.walk(&mut |part| match &part.node {
        ExprNode::Within(inner, window) if !eval::is_state(inner) => starts.push(window.from),
        _ => {}
    });
    let first = starts.into_iter().min().filter(|first| probes.now() < *first)?;
    Some(format!("the run ended before {first}"))
}

/// Returns whether a numeric expression can have only whole values.
fn is_whole(expr: &Expr) -> bool {
    let mut whole = true;
    expr.walk(&mut |part| match &part.node {
        ExprNode::Binary(Op::Div, ..) | ExprNode::Apply { function: Function::Mean, .. } => whole = false,
        ExprNode::Literal(Value::Number(number)) => whole &= number.fract() == 0.0,
        _ => {}
    });
    whole
}

fn split(claim: &Expr, by: Op, part: &mut dyn FnMut(&Expr)) {
    match &claim.node {
        ExprNode::Binary(op, left, right) if *op == by => {
            split(left, by, part);
            split(right, by, part);
        }
        // `(a && b) during c` is `a during c && b during c`.
        ExprNode::Binary(op @ (Op::While | Op::During), joined, meanwhile) => split(joined, by, &mut |one| {
            let node = ExprNode::Binary(*op, Box::new(one.clone()), meanwhile.clone());
            part(&Expr { node, at: claim.at });
        }),
        _ => part(claim),
    }
}

fn needs(claim: &Expr, negated: bool) -> Needs {
    let ExprNode::Binary(op, left, right) = &claim.node else { return Needs::Moment };
    if let Op::While | Op::During = op {
        return match needs(left, negated) {
            Needs::Near { value, limit, most, .. } if !eval::is_state(&value) => {
                Needs::Near { value, limit, during: Some((**right).clone()), most }
            }
            _ => Needs::Moment,
        };
    }
    let near = |value: &Expr, limit: &Expr| match is_fixed(limit) && !is_fixed(value) {
        true => Needs::Near { value: value.clone(), limit: limit.clone(), during: None, most: None },
        false => Needs::Moment,
    };
    match (op, negated) {
        (Op::Lt | Op::Le, false) | (Op::Gt | Op::Ge, true) => near(left, right),
        (Op::Gt | Op::Ge, false) | (Op::Lt | Op::Le, true) => near(right, left),
        (Op::Subset, false) => Needs::Element((**left).clone()),
        _ => Needs::Moment,
    }
}

/// Returns whether the expression consists only of number and duration literals and operators.
fn is_fixed(expr: &Expr) -> bool {
    let mut fixed = true;
    expr.walk(&mut |part| {
        let number = matches!(part.node, ExprNode::Literal(Value::Number(_) | Value::Duration(_)));
        fixed &= number || matches!(part.node, ExprNode::Binary(..) | ExprNode::Negate(_));
    });
    fixed
}

/// Returns `value` as a fraction of `limit`. A limit of zero or less always counts as reached.
fn share(value: &Value, limit: &Value) -> Option<f64> {
    let value = value.as_f64()?;
    let limit = limit.as_f64()?;
    Some(if limit <= 0.0 { 1.0 } else { value / limit })
}

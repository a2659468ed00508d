//! Records in the trace how a run ended, and which members, client groups and period decided its failed expectation.
//!
//! Only the run itself can evaluate every probe, so it records the values, and `sim explain` finds their causes in the
//! rest of the trace. This module works from the structure of the expression and the arguments of its probes, so a new
//! probe needs no code here. It writes only asides, and only if a trace is being written.
//!
//! The values of an expectation's terms, which `sim run` prints, are part of the result of every run.

use evenkeel_scenario::expr::eval::{self, Memory, Quantifier};
use evenkeel_scenario::expr::{Arg, ExprNode, Op};
use evenkeel_scenario::monitor::Outcome;
use evenkeel_scenario::registry::{Function, find_probe};
use evenkeel_scenario::{
    EvalError, EventFilter, ExpectKind, Expr, Nanos, Occurrence, ProbeCall, Probes, Selector, Value, Window,
};
use evenkeel_sim_base::record::Terms;
use serde_json::{Value as Json, json};

use super::{Run, RunFailure, UNDECIDED};
use crate::cluster::Cluster;

/// The probes that count events, each with the event that shows on which member they occurred.
const COUNTED_EVENTS: [(&str, &str); 3] =
    [("snapshots_installed", "snapshot"), ("snapshots_sent", "snapshot_begin"), ("restarts", "boot")];

impl Run {
    /// Writes the asides `ending` and, if an expectation has failed, `evidence`.
    pub(super) fn record_ending(&self, failure: Option<&RunFailure>, outcomes: &[(String, Outcome)]) {
        // Probes may write to the trace, so they must not be evaluated while an aside is being written.
        let mut is_traced = false;
        self.run_log.aside("ending", || {
            is_traced = true;
            let members: Vec<u64> = self.cluster.numbers().collect();
            json!({"load_end_ns": self.loaded.map(|at| at.as_nanos() as u64), "members": members})
        });
        if is_traced && let Some(evidence) = failure.and_then(|failure| self.evidence(failure, outcomes)) {
            self.run_log.aside("evidence", || evidence);
        }
    }

    /// Returns the terms of the expectation that has failed the run, and of those that are decided over all runs.
    pub(super) fn terms(&self, failure: Option<&RunFailure>, outcomes: &[(String, Outcome)]) -> Terms {
        let failed = failure.and_then(|failure| Some((failed_expectation(failure, outcomes)?, &failure.what)));
        let over_runs = outcomes.iter().filter(|(_, outcome)| matches!(outcome, Outcome::Seen(_) | Outcome::Counts(_)));
        let terms_of = |(id, name): (&String, &String)| {
            let monitor = self.monitors.iter().find(|monitor| monitor.id() == id)?;
            // A default invariant, such as that no member exits, is explained better by the last events.
            let is_stated = monitor.has_deadline() || self.resolved.expects.iter().any(|own| own.id == *id);
            let lines = is_stated.then(|| monitor.terms(&*self.view.for_expectation(id), &self.view.groups))?;
            (!lines.is_empty()).then(|| (name.clone(), lines))
        };
        failed.into_iter().chain(over_runs.map(|(id, _)| (id, id))).filter_map(terms_of).collect()
    }

    fn evidence(&self, failure: &RunFailure, outcomes: &[(String, Outcome)]) -> Option<Json> {
        let id = failed_expectation(failure, outcomes)?;
        let defaults = self.resolved.default_expects();
        let expect = defaults.iter().chain(&self.resolved.expects).find(|expect| expect.id == *id)?;
        let memory = self.monitors.iter().find(|monitor| monitor.id() == id)?.memory();
        let probes = self.view.for_expectation(id);
        let mut search = Search { probes: &*probes, memory, groups: &self.view.groups, found: Vec::new() };
        match &expect.kind {
            ExpectKind::Always(expr) | ExpectKind::AtEnd(expr) => search.descend(expr, false, None),
            ExpectKind::Never(expr) => search.descend(expr, true, None),
            ExpectKind::Within { within, after, that } => {
                // The message gives the time of the event whose deadline was missed.
                let starts = self.view.events(after, Window::ALL);
                let is_named = |start: &&Occurrence| failure.message.contains(&format!(" {})", start.at.in_seconds()));
                let from = starts.iter().find(is_named).or(starts.last())?.at;
                search.descend(that, false, Some(Window { from, to: from + *within }));
            }
            ExpectKind::Sometimes(_) | ExpectKind::Ratio { .. } => return None,
        }
        Some(json!({"expectation": id, "readings": search.found}))
    }
}

/// Returns the ID of the expectation that has failed the run, if one has.
fn failed_expectation<'a>(failure: &RunFailure, outcomes: &'a [(String, Outcome)]) -> Option<&'a String> {
    let found = outcomes.iter().find(|(_, outcome)| match outcome {
        // A checker's failure also violates the default expectation that mirrors it, but has its own message.
        Outcome::Violated(violation) => violation.message == failure.message,
        Outcome::Undecided(why) => failure.what == UNDECIDED && failure.message.ends_with(why),
        _ => false,
    });
    found.map(|(id, _)| id)
}

/// Finds the parts of an expression that decided its outcome.
struct Search<'a> {
    probes: &'a dyn Probes,
    memory: &'a Memory,
    groups: &'a [String],
    /// One reading for each event, and for each probe and member or client group.
    found: Vec<Json>,
}

impl Search<'_> {
    fn has_outcome(&self, expr: &Expr, outcome: bool, window: Option<Window>, probes: &dyn Probes) -> bool {
        let periods = if outcome { Quantifier::One } else { Quantifier::Each };
        eval::quantified(expr, probes, &mut self.memory.clone(), window, periods) == Ok(Some(outcome))
    }

    /// Follows the logical operators and the windows down to the conditions that gave `expr` its `outcome`.
    fn descend(&mut self, expr: &Expr, outcome: bool, window: Option<Window>) {
        match &expr.node {
            ExprNode::Not(inner) => self.descend(inner, !outcome, window),
            ExprNode::Within(inner, window) => self.descend(inner, outcome, Some(*window)),
            ExprNode::Binary(Op::Unless, left, _) if !outcome => self.descend(left, outcome, window),
            ExprNode::Binary(Op::And | Op::Or | Op::Unless, ..) => {
                let decides = |part: &&Expr| self.has_outcome(part, outcome, window, self.probes);
                let mut parts: Vec<&Expr> = expr.parts().into_iter().filter(decides).collect();
                if parts.is_empty() {
                    // `monotone` is false only in the first evaluation after a decrease.
                    parts = expr.parts().into_iter().filter(|part| uses_monotone(part)).collect();
                }
                parts.into_iter().for_each(|part| self.descend(part, outcome, window));
            }
            ExprNode::Binary(Op::While | Op::During, left, right) => {
                let outer = window.unwrap_or(Window::ALL);
                let periods = eval::periods(right, self.probes, &mut self.memory.clone()).unwrap_or_default();
                let period = (periods.iter().rev())
                    .map(|period| Window { from: period.from.max(outer.from), to: period.to.min(outer.to) })
                    .filter(|period| period.from <= period.to)
                    .find(|period| self.has_outcome(left, outcome, Some(*period), self.probes));
                self.descend(left, outcome, period.or(window));
            }
            _ => self.read(expr, window, &Condition { expr, outcome, window }),
        }
    }

    /// Reads every probe and event in `part`, which is a subexpression of `condition`.
    fn read(&mut self, part: &Expr, window: Option<Window>, condition: &Condition<'_>) {
        let span = window.unwrap_or(Window::ALL);
        match &part.node {
            ExprNode::Within(inner, window) => self.read(inner, Some(*window), condition),
            ExprNode::Probe(call) => self.read_probe(call, span, condition),
            ExprNode::Event(filter) | ExprNode::Count(filter) => self.read_event(filter, span, false),
            ExprNode::TimeTo { to, from } => {
                let start = from.as_ref().and_then(|from| self.probes.events(from, span).first().copied());
                match (from, start) {
                    (Some(from), None) => self.read_event(from, span, false),
                    _ => self.read_event(to, Window { from: start.map_or(span.from, |it| it.at), ..span }, true),
                }
            }
            _ => part.parts().into_iter().for_each(|part| self.read(part, window, condition)),
        }
    }

    /// Reads an event. If the condition is about the time until the event, the period ends at its first occurrence.
    fn read_event(&mut self, filter: &EventFilter, window: Window, is_awaited: bool) {
        let occurrences = self.probes.events(filter, window);
        let deciding = if is_awaited { occurrences.first() } else { occurrences.last() }.map(|it| it.at);
        let to = deciding.filter(|_| is_awaited).unwrap_or(window.to).min(self.probes.now());
        let selected = filter.node.as_ref().map(|selector| eval::members(selector, self.probes)).unwrap_or_default();
        self.found.push(json!({
            "name": filter.name, "text": filter.to_string(), "is_blamed": true,
            "from_ns": window.from.min(to).0, "to_ns": to.0,
            "node": selected.first().filter(|_| selected.len() == 1),
            "occurrences": {
                "count": occurrences.len(), "at_ns": deciding.map(|at| at.0), "is_awaited": is_awaited,
            },
        }));
    }

    fn read_probe(&mut self, call: &ProbeCall, window: Window, condition: &Condition<'_>) {
        let now = self.probes.now();
        let first = self.found.len();
        let is_over_time = call.client().is_some() || find_probe(call.name).is_some_and(|doc| doc.windowed);
        let to = if is_over_time { window.to.min(now) } else { now };
        let from = if is_over_time { window.from.min(to) } else { now };
        let subjects: Vec<Subject<'_>> = match (call.nodes(), call.client()) {
            (Some(selector), _) => eval::members(selector, self.probes).into_iter().map(Subject::Member).collect(),
            (_, Some(Some(group))) => vec![Subject::Group(group)],
            (_, Some(None)) => self.groups.iter().map(|group| Subject::Group(group)).collect(),
            (None, None) => Vec::new(),
        };
        let subjects = if subjects.is_empty() { vec![Subject::Cluster] } else { subjects };
        for subject in subjects {
            let own = subject.narrow(call);
            let value = self.probes.value(&ProbeCall { window: Some(window), ..own.clone() }).unwrap_or(Value::Missing);
            // A subject is blamed if it gives the condition its outcome on its own. Lists omit members that are down.
            let alone = Alone { probes: self.probes, subject };
            let is_listed = value != Value::Missing || !matches!(subject, Subject::Member(_));
            let is_blamed = is_listed && self.has_outcome(condition.expr, condition.outcome, condition.window, &alone);
            self.found.push(json!({
                "name": call.name, "text": own.to_string(), "word": call.word(), "is_blamed": is_blamed,
                "condition": condition.expr.to_string(), "from_ns": from.0, "to_ns": to.0,
                "value": value.rounded().to_string(), "amount": value.as_f64(),
                "node": if let Subject::Member(number) = subject { Some(number) } else { None },
                "group": if let Subject::Group(group) = subject { Some(group) } else { None },
            }));
        }
        // Some conditions, such as a limit on a sum, fail only because of all subjects together.
        if self.found[first..].iter().all(|reading| reading["is_blamed"] == false) {
            self.found[first..].iter_mut().for_each(|reading| reading["is_blamed"] = true.into());
        }
        if let Some((_, event)) = COUNTED_EVENTS.iter().find(|(probe, _)| *probe == call.name)
            && self.found[first]["amount"] != 0.0
        {
            self.read_event(&EventFilter::named(*event), window, false);
        }
    }
}

fn uses_monotone(expr: &Expr) -> bool {
    let mut found = false;
    expr.walk(&mut |part| found |= matches!(part.node, ExprNode::Apply { function: Function::Monotone, .. }));
    found
}

/// A condition without logical operators, with the outcome that made the expectation fail.
struct Condition<'a> {
    expr: &'a Expr,
    outcome: bool,
    window: Option<Window>,
}

/// What one value of a probe is about.
#[derive(Clone, Copy)]
enum Subject<'a> {
    Member(u64),
    Group(&'a str),
    Cluster,
}

impl Subject<'_> {
    /// Replaces an argument that selects several members or groups with this subject.
    fn narrow(self, call: &ProbeCall) -> ProbeCall {
        let narrow = |arg: &Arg| match (arg, self) {
            (Arg::Nodes(_), Subject::Member(number)) if call.is_plural() => Arg::Nodes(Selector::Node(number)),
            (Arg::Client(None), Subject::Group(group)) => Arg::Client(Some(group.to_owned())),
            _ => arg.clone(),
        };
        ProbeCall { args: call.args.iter().map(narrow).collect(), ..call.clone() }
    }
}

/// A view of the run in which each list of values has only the value of one subject.
struct Alone<'a> {
    probes: &'a dyn Probes,
    subject: Subject<'a>,
}

impl Probes for Alone<'_> {
    fn now(&self) -> Nanos {
        self.probes.now()
    }

    fn value(&self, call: &ProbeCall) -> Result<Value, EvalError> {
        let own = self.subject.narrow(call);
        let value = self.probes.value(&own)?;
        Ok(if call.is_plural() && !own.is_plural() { Value::List(vec![value]) } else { value })
    }

    fn events(&self, filter: &EventFilter, window: Window) -> Vec<Occurrence> {
        self.probes.events(filter, window)
    }
}

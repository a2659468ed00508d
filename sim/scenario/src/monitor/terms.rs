//! Lists the value of each term of a condition: of every probe, event and count in it.
//!
//! A probe of several members or client groups gets one line for each. A term that covers a period names that period.
//! The terms are evaluated when they are listed, so the caller must list them at the moment of the verdict.

use crate::expr::eval::{self, Memory, Probes, is_state};
use crate::expr::{Arg, Expr, ExprNode, Op, ProbeCall, Window};
use crate::select::Selector;
use crate::time::Nanos;
use crate::value::Value;

/// The probes whose value is a number of bytes.
const SIZES: [&str; 2] = ["disk_bytes", "log_bytes"];

/// Collects the lines for one expectation.
pub(super) struct Terms<'a> {
    pub probes: &'a dyn Probes,
    pub memory: &'a Memory,
    /// The IDs of the client groups.
    pub groups: &'a [String],
    pub lines: Vec<String>,
}

impl Terms<'_> {
    /// Adds the terms of `expr`. `outcome` is the value of `expr` that they are to explain.
    pub fn add(&mut self, expr: &Expr, outcome: bool, window: Option<Window>) {
        match &expr.node {
            ExprNode::Not(inner) => self.add(inner, !outcome, window),
            ExprNode::Within(inner, window) => self.add(inner, outcome, Some(*window)),
            ExprNode::Binary(Op::While | Op::During, left, right) => {
                let period = self.deciding_period(left, right, outcome, window);
                self.add(left, outcome, period.or(window));
                self.add(right, true, None);
            }
            ExprNode::Probe(call) => {
                for call in self.each_subject(call) {
                    self.add_term(&Expr { node: ExprNode::Probe(call), at: expr.at }, window);
                }
            }
            ExprNode::Event(_) | ExprNode::Count(_) | ExprNode::TimeTo { .. } => self.add_term(expr, window),
            _ => expr.parts().into_iter().for_each(|part| self.add(part, outcome, window)),
        }
    }

    /// Returns the first period of `right` in which `left` has this outcome, or else the last period.
    fn deciding_period(&self, left: &Expr, right: &Expr, outcome: bool, outer: Option<Window>) -> Option<Window> {
        let outer = outer.unwrap_or(Window::ALL);
        let periods = eval::periods(right, self.probes, &mut self.memory.clone()).ok()?;
        let inside = |period: Window| Window { from: period.from.max(outer.from), to: period.to.min(outer.to) };
        let periods: Vec<Window> = periods.into_iter().map(inside).filter(|it| it.from <= it.to).collect();
        let decides = |period: &&Window| {
            eval::condition(left, self.probes, &mut self.memory.clone(), Some(**period)) == Ok(Some(outcome))
        };
        periods.iter().find(decides).or(periods.last()).copied()
    }

    /// Splits a probe of several members or client groups into one probe for each.
    fn each_subject(&self, call: &ProbeCall) -> Vec<ProbeCall> {
        let subjects: Vec<Arg> = match call.args.first() {
            Some(Arg::Nodes(selector)) if !selector.is_single() => self.members(selector),
            Some(Arg::Client(None)) => self.groups.iter().map(|id| Arg::Client(Some(id.clone()))).collect(),
            _ => Vec::new(),
        };
        let about = |subject: Arg| {
            let mut call = call.clone();
            call.args[0] = subject;
            call
        };
        if subjects.is_empty() { vec![call.clone()] } else { subjects.into_iter().map(about).collect() }
    }

    fn members(&self, selector: &Selector) -> Vec<Arg> {
        let numbers = eval::members(selector, self.probes);
        numbers.into_iter().map(|number| Arg::Nodes(Selector::Node(number))).collect()
    }

    fn add_term(&mut self, term: &Expr, window: Option<Window>) {
        let window = window.filter(|_| !is_state(term));
        let restricted = |window: Option<Window>| match window {
            Some(window) => Expr { node: ExprNode::Within(Box::new(term.clone()), window), at: term.at },
            None => term.clone(),
        };
        let Ok(value) = eval::value(&restricted(window), self.probes, &mut self.memory.clone()) else { return };
        let value = match (&term.node, value) {
            (ExprNode::Probe(call), Value::Number(bytes)) if SIZES.contains(&call.name) => size(bytes),
            (ExprNode::Event(filter), Value::Bool(true)) => {
                let events = self.probes.events(filter, window.unwrap_or(Window::ALL));
                let first = events.first().map(|first| format!(" (first at {})", first.at.in_seconds()));
                format!("true{}", first.unwrap_or_default())
            }
            (_, value) => value.rounded().to_string(),
        };
        let line = format!("{} = {value}", restricted(window.map(rounded)));
        if !self.lines.contains(&line) {
            self.lines.push(line);
        }
    }
}

fn rounded(window: Window) -> Window {
    let to = if window.to == Nanos::MAX { window.to } else { window.to.rounded() };
    Window { from: window.from.rounded(), to }
}

/// `950 B`, `12.3 kB`, `2.4 MB`.
fn size(bytes: f64) -> String {
    match [(1e9, "GB"), (1e6, "MB"), (1e3, "kB")].into_iter().find(|(unit, _)| *unit <= bytes) {
        Some((unit, name)) => format!("{:.1} {name}", bytes / unit),
        None => format!("{bytes} B"),
    }
}

//! The expression language, in which scenarios state conditions on probes and events.
//!
//! The operators, from lowest to highest precedence, are: `unless`, `while` and `during`; `||`; `&&`; comparisons,
//! `in [list]` and `subset`; `+` and `-`; `*` and `/`; `!` and unary minus; and the postfix operators `in A..B` (a time
//! window), `from EVENT` and `on SELECTOR`. Names, arguments and types are checked when the file is loaded. Operators
//! apply to lists (one value per member) element by element, and functions such as `all`, `any` and `min` aggregate
//! them.

pub mod eval;
mod lex;
mod names;
mod parse;
mod print;
mod types;

use crate::registry::Function;
use crate::select::Selector;
use crate::time::Nanos;
use crate::value::Value;
use crate::verb;
use std::collections::BTreeMap;

pub(crate) use parse::{CONSTANTS, Mode, parse_builtin, read, read_event};

/// A byte range in the source text. All positions compare as equal, so they do not affect the equality of expressions.
#[derive(Clone, Copy, Debug, Default)]
pub struct At {
    /// First byte.
    pub start: usize,
    /// One past the last byte.
    pub end: usize,
}

impl PartialEq for At {
    fn eq(&self, _: &At) -> bool {
        true
    }
}

/// A parsed and type-checked expression.
#[derive(Clone, Debug, PartialEq)]
pub struct Expr {
    /// The root node.
    pub node: ExprNode,
    /// The position in the source text.
    pub at: At,
}

/// The kinds of expression.
#[derive(Clone, Debug, PartialEq)]
pub enum ExprNode {
    /// A value.
    Literal(Value),
    /// `[a, b]`
    List(Vec<Expr>),
    /// A matrix parameter or a setting of the cluster; replaced by its value when a run is resolved.
    Name(String),
    /// The value of a probe.
    Probe(ProbeCall),
    /// True if a matching event has occurred.
    Event(EventFilter),
    /// The number of matching events.
    Count(EventFilter),
    /// The time to an event.
    TimeTo {
        /// The event that stops the timer.
        to: EventFilter,
        /// The event that starts the timer. By default, the timer starts with the run.
        from: Option<EventFilter>,
    },
    /// A function applied to a list or, if it has a label, to the runs of a cell.
    Apply {
        /// The function.
        function: Function,
        /// The value of the `across` parameter.
        label: Option<Value>,
        /// Its argument.
        of: Box<Expr>,
    },
    /// `!a`
    Not(Box<Expr>),
    /// `-a`
    Negate(Box<Expr>),
    /// A binary operator and its operands.
    Binary(Op, Box<Expr>, Box<Expr>),
    /// `a in 10s..60s`
    Within(Box<Expr>, Window),
}

/// The binary operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Op {
    /// `a unless b`: equivalent to `a || b`.
    Unless,
    /// `a while b`: evaluates `a` only for the time in which the state `b` is true or the step `b` is in progress.
    While,
    /// `a during b`: a synonym of `while` that reads better with events.
    During,
    /// `||`
    Or,
    /// `&&`
    And,
    /// `==`
    Eq,
    /// `!=`
    Ne,
    /// `<`
    Lt,
    /// `<=`
    Le,
    /// `>`
    Gt,
    /// `>=`
    Ge,
    /// `a in [..]`
    In,
    /// `a subset [..]`
    Subset,
    /// `+`
    Add,
    /// `-`
    Sub,
    /// `*`
    Mul,
    /// `/`
    Div,
}

/// A time window of the run, including both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// First moment.
    pub from: Nanos,
    /// Last moment.
    pub to: Nanos,
}

impl Window {
    /// The whole run.
    pub const ALL: Window = Window { from: Nanos::ZERO, to: Nanos::MAX };

    /// Returns whether `at` is inside the window.
    pub fn contains(self, at: Nanos) -> bool {
        self.from <= at && at <= self.to
    }
}

/// A probe with its arguments.
#[derive(Clone, Debug, PartialEq)]
pub struct ProbeCall {
    /// The probe's name in the registry.
    pub name: &'static str,
    /// The arguments, with defaults filled in.
    pub args: Vec<Arg>,
    /// The property tests, such as `release: '3.6'`.
    pub tests: Vec<Test>,
    /// The window that the probe is restricted to. It is set during evaluation.
    pub window: Option<Window>,
}

impl ProbeCall {
    /// Returns the member selector, if the probe takes one.
    pub fn nodes(&self) -> Option<&Selector> {
        self.args.iter().find_map(|arg| if let Arg::Nodes(selector) = arg { Some(selector) } else { None })
    }

    /// Returns the client group, if the probe takes one. `Some(None)` means all groups.
    pub fn client(&self) -> Option<Option<&str>> {
        self.args.iter().find_map(|arg| if let Arg::Client(client) = arg { Some(client.as_deref()) } else { None })
    }

    /// Returns the keyword argument, if there is one.
    pub fn word(&self) -> Option<&str> {
        self.args.iter().find_map(|arg| if let Arg::Word(word) = arg { Some(word.as_str()) } else { None })
    }

    /// Returns whether the result is a list, with one value per member or client group, instead of a single value.
    pub fn is_plural(&self) -> bool {
        // `errors` returns a list even for a single client group.
        self.name == "errors"
            || self.args.iter().any(|arg| match arg {
                Arg::Nodes(selector) => !selector.is_single(),
                Arg::Client(client) => client.is_none(),
                Arg::Word(_) => false,
            })
    }
}

/// One argument of a probe.
#[derive(Clone, Debug, PartialEq)]
pub enum Arg {
    /// Members.
    Nodes(Selector),
    /// A client by id, or all.
    Client(Option<String>),
    /// A keyword.
    Word(String),
}

/// A test of a property, such as `release: '3.6'` or `code != 0`.
#[derive(Clone, Debug, PartialEq)]
pub struct Test {
    /// The property.
    pub field: &'static str,
    /// The comparison.
    pub op: Op,
    /// The value compared with.
    pub value: Value,
}

impl Test {
    /// Returns whether `value` passes the test.
    pub fn holds(&self, value: &Value) -> bool {
        eval::compare(self.op, value, &self.value)
    }
}

/// A filter that matches events.
#[derive(Clone, Debug, PartialEq)]
pub struct EventFilter {
    /// An event name, an action name, or `step` to match a step by its ID.
    pub name: String,
    /// Only events of the step with this id.
    pub step: Option<String>,
    /// Only events at these members.
    pub node: Option<Selector>,
    /// Only events with these properties.
    pub tests: Vec<Test>,
}

/// The filter name that matches a step by its ID. It matches any event of that step that is named after an action. Such
/// an event occurs when the step fires or, for a long-running step, when it finishes.
pub const STEP_EVENT: &str = "step";

/// An event of a run, as recorded by the simulator.
#[derive(Clone, Debug, PartialEq)]
pub struct Event {
    /// An event name from the registry, or the action name of a step that has fired or, if it is long-running,
    /// finished.
    pub name: String,
    /// The start time.
    pub at: Nanos,
    /// The end time, for events that have a duration.
    pub until: Option<Nanos>,
    /// The member on which the event occurred.
    pub node: Option<u64>,
    /// The ID of the step that caused the event.
    pub step: Option<String>,
    /// The event's properties.
    pub fields: BTreeMap<String, Value>,
}

impl EventFilter {
    /// Creates a filter that matches every event with this name.
    pub fn named(name: impl Into<String>) -> EventFilter {
        EventFilter { name: name.into(), step: None, node: None, tests: Vec::new() }
    }

    /// Returns whether the filter matches `event`. `members` evaluates selectors.
    pub fn matches(&self, event: &Event, members: impl Fn(&Selector) -> Vec<u64>) -> bool {
        let at_node = match &self.node {
            None | Some(Selector::Any | Selector::All) => true,
            Some(selector) => event.node.is_some_and(|node| members(selector).contains(&node)),
        };
        at_node
            && self.step.as_ref().is_none_or(|step| event.step.as_ref() == Some(step))
            && (self.name == event.name || self.name == STEP_EVENT && verb::is_verb(&event.name))
            && self.tests.iter().all(|test| event.fields.get(test.field).is_some_and(|value| test.holds(value)))
    }
}

impl Expr {
    /// Creates a literal expression.
    pub fn literal(value: Value) -> Expr {
        Expr { node: ExprNode::Literal(value), at: At::default() }
    }

    /// Returns whether the expression refers to an event with this name.
    pub fn mentions(&self, event: &str) -> bool {
        let is_it = |filter: &EventFilter| filter.name == event;
        let mut found = false;
        self.walk(&mut |part| {
            found |= match &part.node {
                ExprNode::Event(filter) | ExprNode::Count(filter) => is_it(filter),
                ExprNode::TimeTo { to, from } => is_it(to) || from.as_ref().is_some_and(is_it),
                _ => false,
            };
        });
        found
    }

    /// Returns the direct subexpressions.
    pub fn parts(&self) -> Vec<&Expr> {
        match &self.node {
            ExprNode::Literal(_)
            | ExprNode::Name(_)
            | ExprNode::Probe(_)
            | ExprNode::Event(_)
            | ExprNode::Count(_)
            | ExprNode::TimeTo { .. } => vec![],
            ExprNode::List(items) => items.iter().collect(),
            ExprNode::Apply { of, .. } => vec![of],
            ExprNode::Not(inner) | ExprNode::Negate(inner) | ExprNode::Within(inner, _) => vec![inner],
            ExprNode::Binary(_, left, right) => vec![left, right],
        }
    }

    fn parts_mut(&mut self) -> Vec<&mut Expr> {
        match &mut self.node {
            ExprNode::Literal(_)
            | ExprNode::Name(_)
            | ExprNode::Probe(_)
            | ExprNode::Event(_)
            | ExprNode::Count(_)
            | ExprNode::TimeTo { .. } => vec![],
            ExprNode::List(items) => items.iter_mut().collect(),
            ExprNode::Apply { of, .. } => vec![of],
            ExprNode::Not(inner) | ExprNode::Negate(inner) | ExprNode::Within(inner, _) => vec![inner],
            ExprNode::Binary(_, left, right) => vec![left, right],
        }
    }

    /// Calls `visit` on this expression and on all of its subexpressions.
    pub fn walk(&self, visit: &mut dyn FnMut(&Expr)) {
        visit(self);
        for part in self.parts() {
            part.walk(visit);
        }
    }

    /// Returns a copy in which names are replaced with their values.
    #[must_use]
    pub fn substitute(&self, values: &BTreeMap<String, Value>) -> Expr {
        self.rewrite(&|part| match &part.node {
            ExprNode::Name(name) => {
                values.get(name).map(|value| Expr { node: ExprNode::Literal(value.clone()), at: part.at })
            }
            _ => None,
        })
    }

    /// Returns a copy in which each subexpression is replaced with the result of `replace`, unless that is `None`.
    #[must_use]
    pub fn rewrite(&self, replace: &dyn Fn(&Expr) -> Option<Expr>) -> Expr {
        if let Some(replacement) = replace(self) {
            return replacement;
        }
        let mut expr = self.clone();
        for part in expr.parts_mut() {
            *part = part.rewrite(replace);
        }
        expr
    }

    /// Returns the latest end of the bounded windows in the expression, if there are any.
    pub fn last_moment(&self) -> Option<Nanos> {
        let mut last = None;
        self.walk(&mut |expr| {
            if let ExprNode::Within(_, window) = &expr.node
                && window.to != Nanos::MAX
            {
                last = last.max(Some(window.to));
            }
        });
        last
    }
}

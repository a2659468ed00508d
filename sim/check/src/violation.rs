//! The report that a checker produces when a property is violated.

use std::fmt;

use crate::ids::*;

/// An operation, member or other object that helps to explain a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Related {
    /// A client operation.
    Op(OpId),
    /// A watch.
    Watch(WatchKey),
    /// A member.
    Member(MemberId),
    /// A lease.
    Lease(LeaseId),
    /// A store revision.
    Revision(Revision),
    /// A Raft log index.
    Index(Index),
    /// Another moment of the run.
    Moment(Moment),
}

impl fmt::Display for Related {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Related::Op(id) => id.fmt(f),
            Related::Watch(id) => id.fmt(f),
            Related::Member(id) => id.fmt(f),
            Related::Lease(id) => id.fmt(f),
            Related::Revision(id) => id.fmt(f),
            Related::Index(id) => id.fmt(f),
            Related::Moment(id) => id.fmt(f),
        }
    }
}

/// A violation of a checked property.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The name of the checker that found the violation.
    pub oracle: &'static str,
    /// The earliest moment at which the checker could detect it.
    pub at: Moment,
    /// A one-sentence description. `sim explain` splits a message of the form "X, but Y" into two conflicting facts.
    pub message: String,
    /// The operations, members and revisions that explain it.
    pub related: Vec<Related>,
    /// Whether the checker was unable to decide. This counts as a failure of the test harness, never as a pass.
    pub inconclusive: bool,
}

/// The result of a check. A checker that has returned `Err` is not consulted again.
pub type Verdict<T = ()> = Result<T, Box<Violation>>;

impl Violation {
    /// Creates a violation, boxed for use as the error of a [`Verdict`].
    pub fn new(oracle: &'static str, at: Moment, message: String) -> Box<Violation> {
        Box::new(Violation { oracle, at, message, related: Vec::new(), inconclusive: false })
    }

    /// Adds related objects.
    #[must_use]
    pub fn with(mut self: Box<Self>, related: impl IntoIterator<Item = Related>) -> Box<Self> {
        self.related.extend(related);
        self
    }

    /// Marks the result as inconclusive.
    #[must_use]
    pub fn inconclusive(mut self: Box<Self>) -> Box<Self> {
        self.inconclusive = true;
        self
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}] {}: {}", self.oracle, self.at, self.message)?;
        for (n, related) in self.related.iter().enumerate() {
            write!(f, "{}{related}", if n == 0 { " (see " } else { ", " })?;
        }
        f.write_str(if self.related.is_empty() { "" } else { ")" })
    }
}

/// Formats an optional value for a message, as the value itself or as `none`.
pub(crate) struct OrNone<T>(pub Option<T>);

impl<T: fmt::Display> fmt::Display for OrNone<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Some(value) => value.fmt(f),
            None => f.write_str("none"),
        }
    }
}

impl<T: fmt::Debug> fmt::Debug for OrNone<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Some(value) => value.fmt(f),
            None => f.write_str("none"),
        }
    }
}

//! A general linearizability checker for small histories: Wing and Gong's search, with Lowe's cache of failed states.
//!
//! It does not use revisions to order operations. It tries every order that real time allows, and treats a response's
//! revision as one more field that must match. It is slow but simple, and the tests use it to cross-check
//! [`crate::linearizable`]. It does not support serializable reads, compaction or lease expiry.

use std::collections::BTreeSet;

use crate::history::*;
use crate::ids::*;
use crate::model::Model;

/// The maximum number of operations in a history.
pub const OPERATIONS_MAX: usize = 60;

/// An operation in a history. `answer` is `None` if its outcome is unknown.
#[derive(Clone, Debug)]
pub struct Operation {
    /// When it was called.
    pub called: Moment,
    /// The request.
    pub request: Request,
    /// When the operation returned, and the revision and body of its response.
    pub answer: Option<(Moment, Revision, Body)>,
}

struct Search<'a> {
    history: &'a [Operation],
    /// A bit set of the operations that have a response and must therefore take effect.
    answered: u64,
    model: Model,
    failed: BTreeSet<(u64, Revision, u64)>,
}

/// Returns whether some order of the operations, starting from an empty store, explains all responses.
///
/// # Panics
/// Panics if the history is longer than [`OPERATIONS_MAX`].
pub fn is_linearizable(history: &[Operation]) -> bool {
    assert!(history.len() <= OPERATIONS_MAX, "a history of {} operations exceeds OPERATIONS_MAX", history.len());
    let answered = history.iter().enumerate().filter(|(_, op)| op.answer.is_some()).map(|(n, _)| 1 << n).sum();
    Search { history, answered, model: Model::default(), failed: BTreeSet::new() }.from(0)
}

impl Search<'_> {
    fn from(&mut self, done: u64) -> bool {
        if done & self.answered == self.answered {
            return true;
        }
        if !self.failed.insert((done, self.model.head(), self.model.digest())) {
            return false;
        }
        let history = self.history;
        let todo = || history.iter().enumerate().filter(move |(n, _)| done & (1 << n) == 0);
        let first_return = todo().filter_map(|(_, op)| op.answer.as_ref()).map(|(returned, ..)| *returned).min();
        for (n, op) in todo().filter(|(_, op)| first_return.is_none_or(|first| op.called < first)) {
            let head = self.model.head();
            let like = op.answer.as_ref().map(|(_, _, body)| body);
            let Some(effect) = self.model.evaluate(head, &op.request, like) else { continue };
            let revision = if effect.writes.is_empty() { head } else { head.next() };
            match &op.answer {
                Some((_, answered, body)) if (*answered, body) != (revision, &effect.body) => continue,
                None if effect.writes.is_empty() => continue,
                _ => {}
            }
            let wrote = !effect.writes.is_empty();
            if wrote {
                self.model.commit(effect.writes);
            }
            if self.from(done | (1 << n)) {
                return true;
            }
            if wrote {
                self.model.undo();
            }
        }
        false
    }
}

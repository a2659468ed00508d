//! Watch events: the changes of one revision, captured when they are applied.

use crate::history::{Row, Stored};
use crate::interval::Key;
use crate::revision::{LeaseId, Revision};
use crate::value::ValueRef;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::hint::black_box;

/// What happened to the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// The key was put.
    Put,
    /// The key was deleted.
    Delete,
}

/// One change of one key.
#[derive(Clone, Debug, PartialEq)]
pub struct Event {
    /// What happened.
    pub kind: EventKind,
    /// The key after the change. For a deletion, only `key` and `modified` are set.
    pub row: Row,
    /// The key at the previous revision. `None` if the key was just created or that revision was compacted. It is
    /// captured whether or not a watcher requests it.
    pub prev: Option<Row>,
}

impl Event {
    pub(crate) fn new(key: &Key, stored: &Stored, prev: Option<Row>) -> Event {
        let (kind, row) = match stored.row(key) {
            Some(row) => (EventKind::Put, row),
            None => (EventKind::Delete, deleted(key, stored.at.main)),
        };
        let is_creation = kind == EventKind::Put && row.create == row.modified;
        Event { kind, row, prev: prev.filter(|_| !is_creation) }
    }

    /// Returns the total size of the event's keys and values.
    pub fn size_bytes(&self, with_prev: bool) -> usize {
        let of = |row: &Row| row.key.len() + row.value.len as usize;
        of(&self.row) + self.prev.as_ref().filter(|_| with_prev).map_or(0, of)
    }
}

fn deleted(key: &Key, main: i64) -> Row {
    Row {
        key: Key::clone(key),
        create: Revision(0),
        modified: Revision(main),
        version: 0,
        lease: LeaseId::NONE,
        value: ValueRef::EMPTY,
    }
}

/// All changes of one revision, in the order they happened.
#[derive(Clone, Debug, PartialEq)]
pub struct RevisionEvents {
    /// The revision.
    pub revision: Revision,
    /// The changes. Never empty.
    pub events: Vec<Event>,
}

impl RevisionEvents {
    /// Loads what dropping these revisions touches into the CPU's cache. Each loop overlaps its cache misses.
    #[doc(hidden)]
    pub fn prefetch<'a>(all: impl Iterator<Item = &'a Arc<RevisionEvents>> + Clone) {
        black_box(all.clone().fold(0, |sum, one| sum ^ Arc::strong_count(one) ^ one.events.len()));
        let first_events = all.filter_map(|one| one.events.first());
        black_box(
            first_events.clone().fold(0, |sum, event| sum ^ event.row.key.len() ^ usize::from(event.prev.is_some())),
        );
        black_box(first_events.fold(0, |sum, event| sum ^ Arc::strong_count(&event.row.key)));
    }
}

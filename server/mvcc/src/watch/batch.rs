//! Batches of watch events, and how they are read from the shared ring.

use super::WatchSpec;
use crate::event::{Event, RevisionEvents};
use crate::eventlog::EventLog;
use crate::revision::Revision;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The size limit of one pull. A single revision may exceed it, because revisions are never split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PullLimit {
    /// Events.
    pub events: usize,
    /// Bytes of keys and values.
    pub bytes: usize,
}

/// Events for one watcher.
#[derive(Clone, Debug, PartialEq)]
pub struct Batch {
    /// Revisions with at least one event for the watcher, oldest first.
    pub revisions: Vec<BatchRevision>,
    /// The watcher has now seen everything below this revision.
    pub next: Revision,
    /// The newest published revision.
    pub head: Revision,
}

impl Batch {
    /// Returns whether both batches refer to the same shared events, so that one encoding can serve both.
    pub fn is_shared_with(&self, other: &Batch) -> bool {
        let same = |(a, b): (&BatchRevision, &BatchRevision)| Arc::ptr_eq(&a.source, &b.source) && a.wanted == b.wanted;
        (self.next, self.head, self.revisions.len()) == (other.next, other.head, other.revisions.len())
            && self.revisions.iter().zip(&other.revisions).all(same)
    }

    /// Removes the previous rows that a compaction has made unreadable since the batch was pulled. Returns whether there were any.
    pub fn remove_compacted_prev(&mut self, compacted: Revision) -> bool {
        let mut has_removed = false;
        for one in self.revisions.iter_mut().take_while(|one| one.revision() <= compacted) {
            has_removed |= one.events().any(|event| event.prev.is_some());
            one.source = without_compacted_prev(&one.source, compacted.0);
        }
        has_removed
    }
}

/// The events of one revision that match one watcher.
#[derive(Clone, Debug, PartialEq)]
pub struct BatchRevision {
    /// The whole revision, often shared with other watchers.
    pub source: Arc<RevisionEvents>,
    /// The positions of the matching events in `source`, or `None` if all of them match.
    wanted: Option<Vec<u32>>,
}

impl BatchRevision {
    pub(super) fn whole(source: Arc<RevisionEvents>) -> BatchRevision {
        BatchRevision { source, wanted: None }
    }

    /// The revision.
    pub fn revision(&self) -> Revision {
        self.source.revision
    }

    /// Returns whether every event of the revision matches, so that an encoding of `source` can be reused.
    pub fn is_whole(&self) -> bool {
        self.wanted.is_none()
    }

    /// Returns the matching events in order.
    pub fn events(&self) -> impl Iterator<Item = &Event> {
        self.places().map(|at| &self.source.events[at])
    }

    /// Returns the positions of the matching events in `source`.
    pub fn places(&self) -> impl Iterator<Item = usize> {
        let all = 0..if self.is_whole() { self.source.events.len() } else { 0 };
        all.chain(self.wanted.iter().flatten().map(|at| *at as usize))
    }
}

/// Counts what goes into a batch.
pub(super) struct Meter {
    pub events: usize,
    pub bytes: usize,
    limit: PullLimit,
}

impl Meter {
    pub fn new(limit: PullLimit) -> Meter {
        Meter { events: 0, bytes: 0, limit }
    }

    pub fn is_over(&self) -> bool {
        self.limit.events < self.events || self.limit.bytes < self.bytes
    }
}

/// Collects a watcher's events from the ring, from `cursor` to `last_match`. Returns them with the next cursor.
pub(super) fn from_log(
    log: &EventLog,
    spec: &WatchSpec,
    (cursor, last_match): (i64, i64),
    limit: PullLimit,
    compacted: i64,
) -> (Vec<BatchRevision>, i64) {
    let mut meter = Meter::new(limit);
    let mut batch = Vec::new();
    for source in log.since(cursor).take_while(|source| source.revision.0 <= last_match) {
        let wanted = || log.candidates(source, &spec.interval).filter(|at| spec.wants(&source.events[*at as usize]));
        let before = meter.events;
        for event in wanted().map(|at| &source.events[at as usize]) {
            meter.events += 1;
            meter.bytes = meter.bytes.saturating_add(event.size_bytes(spec.prev_kv));
        }
        if meter.events == before {
            continue;
        }
        if meter.is_over() && !batch.is_empty() {
            return (batch, source.revision.0);
        }
        let mut wanted = (meter.events - before < source.events.len()).then(|| Vec::from_iter(wanted()));
        wanted.iter_mut().for_each(|places| places.sort_unstable());
        batch.push(BatchRevision { source: without_compacted_prev(source, compacted), wanted });
    }
    (batch, log.head().max(cursor - 1) + 1)
}

/// Removes the previous rows from events at or below the compact revision. Those rows are no longer readable, and their
/// values may have been freed. A read from the revision history gives the same result.
pub(super) fn without_compacted_prev(source: &Arc<RevisionEvents>, compacted: i64) -> Arc<RevisionEvents> {
    if compacted < source.revision.0 {
        return Arc::clone(source);
    }
    let events = source.events.iter().map(|event| Event { prev: None, ..event.clone() }).collect();
    Arc::new(RevisionEvents { revision: source.revision, events })
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::{EventKind, Key, LeaseId, Row, ValueRef};

    fn overwrite(number: i64) -> BatchRevision {
        let revision = Revision(number);
        let key = Key::from(vec![b'k']);
        let row =
            Row { key, create: revision, modified: revision, version: 2, lease: LeaseId::NONE, value: ValueRef::EMPTY };
        let events = [Event { kind: EventKind::Put, prev: Some(row.clone()), row }].into_iter().collect();
        BatchRevision::whole(Arc::new(RevisionEvents { revision, events }))
    }

    #[test]
    fn a_compaction_removes_the_previous_rows_up_to_its_revision_once() {
        let mut batch = Batch { revisions: [5, 6, 7].map(overwrite).into(), next: Revision(8), head: Revision(7) };
        assert_eq!([4, 5, 5, 6].map(|at| batch.remove_compacted_prev(Revision(at))), [false, true, false, true]);
        let events = batch.revisions.iter().flat_map(BatchRevision::events);
        assert_eq!(Vec::from_iter(events.map(|event| event.prev.is_some())), [false, false, true]);
    }
}

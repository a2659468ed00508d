//! Catches a watcher up from the revision history when the ring no longer holds its events.
//!
//! The key index is in key order, but a watcher needs revision order. The entire interval is therefore scanned, except
//! for subtrees that have not changed since the cursor. A [`Slice`] does one such scan for many batches. It scans a
//! pinned store, a limited number of keys at a time, so the caller needs no lock and can yield between steps. The store
//! is released when the scan ends, however slowly the events are then consumed. Watchers of the same keys can read
//! one slice, each from its own cursor.

use super::WatchSpec;
use super::batch::{BatchRevision, Meter, PullLimit, without_compacted_prev};
use crate::event::{Event, RevisionEvents};
use crate::interval::Key;
use crate::revision::{At, Revision};
use crate::store::Store;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The oldest matching events at or after a watcher's cursor, collected from the revision history.
pub struct Slice {
    /// The scan in progress, which pins the store.
    scan: Option<Scan>,
    spec: WatchSpec,
    cursor: i64,
    /// All events of the slice are below this revision. It falls during the scan.
    end: i64,
    /// The result of a complete scan, oldest first.
    found: VecDeque<Arc<RevisionEvents>>,
    found_events: usize,
}

struct Scan {
    store: Store,
    kept: Kept,
    /// The scan resumes at the first key at or after this one.
    from: Key,
}

impl Slice {
    /// Prepares to collect events from the revisions `from..=to`, up to `limit`. The first matching revision is always
    /// collected in full.
    pub fn new(store: Store, spec: WatchSpec, from: Revision, to: Revision, limit: PullLimit) -> Slice {
        assert!(store.compacted <= from.0, "the slice starts below the compact revision");
        assert!(to <= store.revision(), "the slice ends after the store's revision");
        let kept = Kept { events: BTreeMap::new(), meter: Meter::new(limit) };
        let scan = Some(Scan { store, kept, from: Key::clone(&spec.interval.start) });
        Slice { scan, spec, cursor: from.0, end: to.0 + 1, found: VecDeque::new(), found_events: 0 }
    }

    /// Returns the revision at which the next [`Slice::take`] starts.
    pub fn cursor(&self) -> Revision {
        Revision(self.cursor)
    }

    /// Scans up to `keys_max` more keys. Returns true when the scan is complete.
    pub fn scan(&mut self, keys_max: usize) -> bool {
        let Some(Scan { store, kept, from }) = &mut self.scan else { return true };
        let mut looked_at = 0;
        let mut last = None;
        let cursor = self.cursor;
        let keys = store.keys.scan(Some(&**from), self.spec.interval.upper(), |keys| cursor <= keys.newest);
        for (key, history) in keys.take(keys_max) {
            (looked_at, last) = (looked_at + 1, Some(key));
            for stored in history.since(At::start_of(cursor)) {
                if self.end <= stored.at.main {
                    break;
                }
                let before = stored.at.main - 1;
                let prev = history.at(before).filter(|_| store.compacted <= before).and_then(|prev| prev.row(key));
                let event = Event::new(key, &stored, prev);
                if self.spec.admits(event.kind) {
                    kept.add(stored.at, event, self.spec.prev_kv, &mut self.end);
                }
            }
        }
        match last {
            Some(key) if looked_at == keys_max => {
                let mut next = key.to_vec();
                next.push(0); // the next possible key
                *from = Key::from(next);
            }
            _ => {
                (self.found_events, self.found) = (kept.events.len(), kept.take_revisions());
                self.scan = None;
            }
        }
        self.scan.is_none()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `scan`")]
    pub fn look(&mut self, keys_max: usize) -> bool {
        self.scan(keys_max)
    }

    /// Removes and returns the oldest revisions up to `limit`, but at least one if any is left, with the next cursor.
    /// The scan must be complete. `compacted` is the current compact revision.
    pub fn take(&mut self, limit: PullLimit, compacted: Revision) -> (Vec<BatchRevision>, Revision) {
        let (revisions, next) = self.batch(self.cursor(), limit, self.spec.prev_kv, compacted);
        self.found_events -= self.found.drain(..revisions.len()).map(|taken| taken.events.len()).sum::<usize>();
        self.cursor = next.0;
        (revisions, next)
    }

    /// Like [`Slice::take`] for a watcher whose cursor the slice [covers](Slice::covers), but removes nothing.
    pub fn batch(
        &self,
        cursor: Revision,
        limit: PullLimit,
        with_prev: bool,
        compacted: Revision,
    ) -> (Vec<BatchRevision>, Revision) {
        assert!(self.scan.is_none(), "the scan must be complete before events are taken");
        assert!((self.cursor..=self.end).contains(&cursor.0), "the cursor is outside the slice");
        let mut meter = Meter::new(limit);
        let mut batch = Vec::new();
        for source in self.found.range(self.found.partition_point(|source| source.revision < cursor)..) {
            meter.events += source.events.len();
            meter.bytes += source.events.iter().map(|event| event.size_bytes(with_prev)).sum::<usize>();
            if meter.is_over() && !batch.is_empty() {
                return (batch, source.revision);
            }
            batch.push(BatchRevision::whole(without_compacted_prev(source, compacted.0)));
        }
        (batch, Revision(self.end))
    }

    /// Returns whether the slice has this revision. That can become false while the scan is incomplete.
    pub fn covers(&self, revision: Revision) -> bool {
        (self.cursor..self.end).contains(&revision.0)
    }

    /// Returns the number of events that are collected and not yet taken.
    pub fn events(&self) -> usize {
        self.scan.as_ref().map_or(self.found_events, |scan| scan.kept.events.len())
    }

    /// True when nothing is left to take.
    pub fn is_taken(&self) -> bool {
        self.scan.is_none() && self.found.is_empty()
    }
}

/// The oldest events found so far.
struct Kept {
    events: BTreeMap<At, Event>,
    meter: Meter,
}

impl Kept {
    fn take_revisions(&mut self) -> VecDeque<Arc<RevisionEvents>> {
        let mut rest = core::mem::take(&mut self.events).into_iter().peekable();
        let mut revisions = VecDeque::new();
        while let Some((at, first)) = rest.next() {
            let mut events = alloc::vec![first];
            events.extend(core::iter::from_fn(|| Some(rest.next_if(|(next, _)| next.main == at.main)?.1)));
            revisions.push_back(Arc::new(RevisionEvents { revision: Revision(at.main), events }));
        }
        revisions
    }

    /// Adds an event. While the limit is exceeded, drops the newest revision and lowers `end` to it.
    fn add(&mut self, at: At, event: Event, with_prev: bool, end: &mut i64) {
        self.meter.events += 1;
        self.meter.bytes += event.size_bytes(with_prev);
        self.events.insert(at, event);
        while self.meter.is_over() {
            let first = self.events.first_key_value().map(|(at, _)| at.main);
            let last = self.events.last_key_value().map(|(at, _)| at.main);
            if first == last {
                return; // A revision is never split.
            }
            *end = last.expect("there are two revisions");
            while let Some(newest) = self.events.last_entry().filter(|newest| *end <= newest.key().main) {
                let event = newest.remove();
                self.meter.events -= 1;
                self.meter.bytes -= event.size_bytes(with_prev);
            }
        }
    }
}

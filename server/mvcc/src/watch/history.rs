//! Catches a watcher up from the revision history when the ring no longer holds its events.
//!
//! The key index is in key order, but a watcher needs revision order. The entire interval is therefore scanned, except
//! for subtrees that have not changed since the cursor. A [`Slice`] does one such scan for many batches. It scans a
//! pinned store, a limited number of keys at a time, so the caller needs no lock and can yield between steps. The store
//! is released when the scan ends, however slowly the events are then consumed.

use super::WatchSpec;
use super::batch::{BatchRevision, Meter, PullLimit, without_compacted_prev};
use crate::event::{Event, RevisionEvents};
use crate::interval::Key;
use crate::revision::{At, Revision};
use crate::store::Store;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The oldest matching events at or after a watcher's cursor, collected from the revision history.
pub struct Slice {
    /// The scan in progress, which pins the store.
    scan: Option<Scan>,
    spec: WatchSpec,
    cursor: i64,
    kept: Kept,
}

struct Scan {
    store: Store,
    /// The scan resumes at the first key at or after this one.
    from: Key,
}

impl Slice {
    /// Prepares to collect events from the revisions `from..=to`, up to `limit`. The first matching revision is always
    /// collected in full.
    pub fn new(store: Store, spec: WatchSpec, from: Revision, to: Revision, limit: PullLimit) -> Slice {
        assert!(store.compacted <= from.0, "the slice starts below the compact revision");
        assert!(to <= store.revision(), "the slice ends after the store's revision");
        let kept = Kept { events: BTreeMap::new(), end: to.0 + 1, meter: Meter::new(limit) };
        let scan = Some(Scan { store, from: Key::clone(&spec.interval.start) });
        Slice { scan, spec, cursor: from.0, kept }
    }

    /// Returns the revision at which the next [`Slice::take`] starts.
    pub fn cursor(&self) -> Revision {
        Revision(self.cursor)
    }

    /// Scans up to `keys_max` more keys. Returns true when the scan is complete.
    pub fn scan(&mut self, keys_max: usize) -> bool {
        let Some(Scan { store, from }) = &mut self.scan else { return true };
        let (mut looked_at, mut last) = (0, None);
        let cursor = self.cursor;
        let keys = store.keys.scan(Some(&**from), self.spec.interval.upper(), |keys| cursor <= keys.newest);
        for (key, history) in keys.take(keys_max) {
            (looked_at, last) = (looked_at + 1, Some(key));
            for stored in history.since(At::start_of(cursor)) {
                if self.kept.end <= stored.at.main {
                    break;
                }
                let before = stored.at.main - 1;
                let prev = history.at(before).filter(|_| store.compacted <= before).and_then(|prev| prev.row(key));
                let event = Event::new(key, &stored, prev);
                if self.spec.admits(event.kind) {
                    self.kept.add(stored.at, event, self.spec.prev_kv);
                }
            }
        }
        match last {
            Some(key) if looked_at == keys_max => {
                let mut next = key.to_vec();
                next.push(0); // the next possible key
                *from = Key::from(next);
            }
            _ => self.scan = None,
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
        assert!(self.scan.is_none(), "the scan must be complete before events are taken");
        let mut meter = Meter::new(limit);
        let mut revisions: Vec<RevisionEvents> = Vec::new();
        while let Some((at, _)) = self.kept.events.first_key_value() {
            let revision = at.main;
            let mut count = 0;
            for (_, event) in self.kept.events.iter().take_while(|(at, _)| at.main == revision) {
                count += 1;
                meter.bytes += event.size_bytes(self.spec.prev_kv);
            }
            meter.events += count;
            if meter.is_over() && !revisions.is_empty() {
                break;
            }
            let events = (0..count).map(|_| self.kept.events.pop_first().expect("it was counted").1).collect();
            revisions.push(RevisionEvents { revision: Revision(revision), events });
        }
        self.cursor = self.kept.events.first_key_value().map_or(self.kept.end, |(at, _)| at.main);
        let revisions = revisions.into_iter().map(Arc::new);
        let whole = revisions.map(|source| BatchRevision::whole(without_compacted_prev(&source, compacted.0)));
        (whole.collect(), Revision(self.cursor))
    }

    /// Returns the number of events that are collected and not yet taken.
    pub fn events(&self) -> usize {
        self.kept.events.len()
    }

    /// True when nothing is left to take.
    pub fn is_taken(&self) -> bool {
        self.scan.is_none() && self.kept.events.is_empty()
    }
}

/// The oldest events found so far. All of them are below revision `end`.
struct Kept {
    events: BTreeMap<At, Event>,
    end: i64,
    meter: Meter,
}

impl Kept {
    /// Adds an event, and drops the newest revisions while the limit is exceeded.
    fn add(&mut self, at: At, event: Event, with_prev: bool) {
        self.meter.events += 1;
        self.meter.bytes += event.size_bytes(with_prev);
        self.events.insert(at, event);
        while self.meter.is_over() {
            let first = self.events.first_key_value().map(|(at, _)| at.main);
            let last = self.events.last_key_value().map(|(at, _)| at.main);
            if first == last {
                return; // A revision is never split.
            }
            self.end = last.expect("there are two revisions");
            while let Some(newest) = self.events.last_entry().filter(|newest| self.end <= newest.key().main) {
                let event = newest.remove();
                self.meter.events -= 1;
                self.meter.bytes -= event.size_bytes(with_prev);
            }
        }
    }
}

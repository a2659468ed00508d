//! A bounded ring buffer with the events of the newest revisions, shared by all watchers.

use crate::event::{Event, RevisionEvents};
use crate::interval::Interval;
use crate::revision::Revision;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use evenkeel_thresholds::TESTED_EVENTS;

/// The maximum key bytes in the ring, beyond which the oldest revisions are evicted. Events hold no values, but keys
/// can be large.
const KEY_BYTES_MAX: usize = 32 << 20;
/// The maximum number of events kept while there are no watchers. They serve watchers that start slightly in the past,
/// such as those that reconnect after their member has failed. Served from the revision history instead, the events
/// would be read and encoded separately for each watcher.
const UNWATCHED_EVENTS_MAX: usize = 4_096;

/// The oldest revisions have left the CPU's cache, so this many are loaded together before they are evicted.
const PREFETCHED_REVISIONS: usize = 16;

/// A ring of the events of the newest revisions, without a gap between them.
pub(crate) struct EventLog {
    ring: VecDeque<Arc<RevisionEvents>>,
    /// For each large revision, the positions of its events in key order.
    by_key: BTreeMap<Revision, Vec<u32>>,
    /// The newest published revision, even if it was evicted from the ring.
    head: i64,
    events: usize,
    events_max: usize,
    key_bytes: usize,
}

impl EventLog {
    /// An empty ring that continues after `head` and holds at most `events_max` events.
    pub fn new(head: Revision, events_max: usize) -> EventLog {
        EventLog { ring: VecDeque::new(), by_key: BTreeMap::new(), head: head.0, events: 0, events_max, key_bytes: 0 }
    }

    pub fn events(&self) -> usize {
        self.events
    }

    pub fn head(&self) -> i64 {
        self.head
    }

    /// Returns the oldest revision in the ring, or the next revision if the ring is empty.
    pub fn first(&self) -> i64 {
        self.ring.front().map_or(self.head + 1, |oldest| oldest.revision.0)
    }

    pub fn append(&mut self, events: Arc<RevisionEvents>, is_watched: bool) {
        let next = self.head + 1;
        assert_eq!(events.revision.0, next, "revisions are published in order, each once");
        self.head = next;
        self.events += events.events.len();
        self.key_bytes += key_bytes(&events);
        self.ring.push_back(events);
        // Even the newest revision is evicted if it is too large by itself. It remains in the revision history.
        let events_max = if is_watched { self.events_max } else { self.events_max.min(UNWATCHED_EVENTS_MAX) };
        if events_max < self.events && self.head % PREFETCHED_REVISIONS as i64 == 0 {
            RevisionEvents::prefetch(self.ring.iter().take(PREFETCHED_REVISIONS));
        }
        while events_max < self.events || KEY_BYTES_MAX < self.key_bytes {
            let oldest = self.ring.pop_front().expect("events are counted while they are in the ring");
            self.events -= oldest.events.len();
            self.key_bytes -= key_bytes(&oldest);
            self.by_key.remove(&oldest.revision);
        }
        if let Some(newest) = self.ring.back().filter(|newest| TESTED_EVENTS.get() < newest.events.len()) {
            let mut places = Vec::from_iter(0..newest.events.len() as u32);
            places.sort_by_key(|at| &*newest.events[*at as usize].row.key);
            self.by_key.insert(newest.revision, places);
        }
    }

    /// Returns the positions of those events of a revision that may be in `interval`, in no particular order.
    pub fn candidates(&self, source: &RevisionEvents, interval: &Interval) -> impl Iterator<Item = u32> + use<'_> {
        let by_key = self.by_key.get(&source.revision).map(|places| {
            let key = |at: &u32| &*source.events[*at as usize].row.key;
            let later = &places[places.partition_point(|at| *key(at) < *interval.start)..];
            &later[..later.partition_point(|at| interval.contains(key(at)))]
        });
        let all = 0..if by_key.is_some() { 0 } else { source.events.len() as u32 };
        all.chain(by_key.into_iter().flatten().copied())
    }

    /// The revisions from `revision` on, which the ring must still hold.
    pub fn since(&self, revision: i64) -> impl Iterator<Item = &Arc<RevisionEvents>> {
        let skip = revision.checked_sub(self.first()).and_then(|skip| usize::try_from(skip).ok());
        self.ring.range(skip.expect("the ring holds the requested revision").min(self.ring.len())..)
    }

    pub fn memory_bytes(&self) -> usize {
        /// The approximate size of a revision's allocation and the header of a key's allocation.
        const OVERHEAD_BYTES: usize = 80;
        self.events * (size_of::<Event>() + OVERHEAD_BYTES) + self.key_bytes
    }

    pub fn clear(&mut self, head: Revision) {
        *self = EventLog::new(head, self.events_max);
    }
}

fn key_bytes(events: &RevisionEvents) -> usize {
    events.events.iter().map(|event| event.row.key.len()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{EventKind, Key, LeaseId, Row, ValueRef};

    fn key(number: u32) -> Key {
        Key::from(number.to_be_bytes().to_vec())
    }

    #[test]
    fn a_watcher_examines_only_its_own_events_of_a_large_revision() {
        for count in [1_000, 10_000] {
            let revision = Revision(2);
            let value = ValueRef::EMPTY;
            let row = |key| Row { key, create: revision, modified: revision, version: 1, lease: LeaseId::NONE, value };
            let event = |number| Event { kind: EventKind::Put, row: row(key(number)), prev: None };
            let source = Arc::new(RevisionEvents { revision, events: (0..count).rev().map(event).collect() });
            let mut log = EventLog::new(Revision(1), count as usize);
            log.append(Arc::clone(&source), true);
            let examined = |end| Vec::from_iter(log.candidates(&source, &Interval { start: key(7), end }));
            assert_eq!(examined(crate::End::Single), [count - 8]);
            assert_eq!(examined(crate::End::Before(key(9))), [count - 8, count - 9]);
            assert!(examined(crate::End::Before(key(3))).is_empty());
            assert_eq!(examined(crate::End::Open).len() as u32, count - 7);

            log.append(Arc::new(RevisionEvents { revision: Revision(3), events: [event(0)].into() }), true);
            assert!(log.by_key.is_empty(), "the order leaves the ring with its revision");
        }
    }
}

//! A bounded ring buffer with the events of the newest revisions, shared by all watchers.

use crate::event::{Event, RevisionEvents};
use crate::revision::Revision;
use alloc::collections::VecDeque;
use alloc::sync::Arc;

/// The maximum key bytes in the ring, beyond which the oldest revisions are evicted. Events hold no values, but keys
/// can be large.
const KEY_BYTES_MAX: usize = 32 << 20;
/// The maximum number of events kept while there are no watchers. They serve watchers that start slightly in the past,
/// such as those that reconnect after their member has failed. Served from the revision history instead, the events
/// would be read and encoded separately for each watcher.
const UNWATCHED_EVENTS_MAX: usize = 4_096;

/// A ring of the events of the newest revisions, without a gap between them.
pub(crate) struct EventLog {
    ring: VecDeque<Arc<RevisionEvents>>,
    /// The newest published revision, even if it was evicted from the ring.
    head: i64,
    events: usize,
    events_max: usize,
    key_bytes: usize,
}

impl EventLog {
    /// An empty ring that continues after `head` and holds at most `events_max` events.
    pub fn new(head: Revision, events_max: usize) -> EventLog {
        EventLog { ring: VecDeque::new(), head: head.0, events: 0, events_max, key_bytes: 0 }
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
        while events_max < self.events || KEY_BYTES_MAX < self.key_bytes {
            let oldest = self.ring.pop_front().expect("events are counted while they are in the ring");
            self.events -= oldest.events.len();
            self.key_bytes -= key_bytes(&oldest);
        }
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

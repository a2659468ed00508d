//! Watchers: cursors into the stream of revisions.
//!
//! A watcher has seen every revision below its *cursor*, and none at or above it. However slow it is, a watcher costs
//! only its cursor and an index entry. Events are stored once, in a ring buffer that all watchers share, and older
//! events are read from the revision history. If a compaction passes a cursor, the watcher gets [`Pull::Compacted`]
//! until it is cancelled. It never skips or repeats an event.
//!
//! A watcher is *synced* when no matching event is waiting for it. The cursor of a synced watcher is not updated for
//! revisions that do not match. The watcher falls behind again when [`Watchers::publish`] finds an event for it. Only
//! [`Watchers::caught_up`], or a [`Watchers::pull`] that finds nothing, makes it synced. A caller that sends pulled
//! events in order may therefore send a progress notification whenever the watcher is synced, and that notification
//! never covers an unsent event.
//!
//! A future start revision is a cursor above the current revision. Nothing wakes the watcher before that revision
//! exists, not even a Raft snapshot.
//!
//! The server handles streams, client-chosen watch IDs, timers, encoding and fragmentation.

use crate::event::{Event, EventKind, RevisionEvents};
use crate::eventlog::EventLog;
use crate::interval::Interval;
use crate::revision::Revision;
use crate::slots::Slots;
use crate::store::Store;
use alloc::sync::Arc;
use alloc::vec::Vec;
use evenkeel_thresholds::{RESUMED_REVISIONS, TESTED_EVENTS};

mod batch;
mod history;
mod index;
mod mutants;

pub use batch::{Batch, BatchRevision, PullLimit};
pub use history::Slice;
use index::Index;

/// Identifies a watcher within this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WatcherId(pub u64);

/// The parameters of a watch.
#[derive(Clone, Debug, PartialEq)]
pub struct WatchSpec {
    /// The keys to watch.
    pub interval: Interval,
    /// The first revision to report. 0 means the next revision.
    pub start_revision: i64,
    /// Omit puts.
    pub no_put: bool,
    /// Omit deletions.
    pub no_delete: bool,
    /// Include the previous row in each event.
    pub prev_kv: bool,
    /// Send periodic progress notifications. This crate only stores the flag.
    pub progress_notify: bool,
    /// Split large responses into fragments. This crate only stores the flag.
    pub fragment: bool,
}

impl WatchSpec {
    /// Returns a watch of all future events in an interval.
    pub fn from_now(interval: Interval) -> WatchSpec {
        WatchSpec {
            interval,
            start_revision: 0,
            no_put: false,
            no_delete: false,
            prev_kv: false,
            progress_notify: false,
            fragment: false,
        }
    }

    /// True when the filters let this kind of event through.
    pub(crate) fn admits(&self, kind: EventKind) -> bool {
        match kind {
            EventKind::Put => !self.no_put,
            EventKind::Delete => !self.no_delete,
        }
    }

    pub(crate) fn wants(&self, event: &Event) -> bool {
        self.admits(event.kind) && self.interval.contains(&event.row.key)
    }
}

struct Watcher<O> {
    owner: O,
    spec: WatchSpec,
    /// The next revision to look at.
    cursor: i64,
    /// No later revision has an event for the watcher.
    last_match: i64,
    /// The revisions up to this one are read from the revision history, even if the ring holds them.
    history_until: i64,
    /// A matching event may be waiting. If this is false, the watcher has seen every published event that matches, even
    /// those at or after its cursor.
    behind: bool,
    /// The watcher has been synced before. It gets later events even if they were compacted, while they are in the
    /// ring.
    live: bool,
}

impl<O> Watcher<O> {
    /// The oldest revision that the watcher reads from the ring.
    fn ring_start(&self, log: &EventLog) -> i64 {
        log.first().max(self.history_until + 1)
    }
}

/// The result of pulling events for a watcher.
#[derive(Clone, Debug, PartialEq)]
pub enum Pull {
    /// New events for the watcher. More may be waiting.
    Batch(Batch),
    /// No events are waiting, so the watcher is synced.
    UpToDate {
        /// The newest published revision.
        revision: Revision,
    },
    /// The watcher's next revision was compacted. Every pull returns this until the watcher is cancelled.
    Compacted {
        /// The oldest revision that can still be watched from.
        compact_revision: Revision,
    },
    /// There is no such watcher.
    Gone,
}

/// Revisions that a watcher needs and does not get from the ring. Read them from the revision history with a [`Slice`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Missed {
    /// The watcher's cursor.
    pub from: Revision,
    /// The last of these revisions.
    pub to: Revision,
}

/// All watchers of one member. Each has an `O`, which holds data for its owner.
pub struct Watchers<O = ()> {
    log: EventLog,
    watchers: Slots<Watcher<O>>,
    index: Index,
    behind: usize,
}

impl Watchers {
    /// Adds a watcher that has no owner.
    pub fn create(&mut self, spec: WatchSpec) -> WatcherId {
        self.create_for(spec, ())
    }
}

impl<O> Watchers<O> {
    /// Creates an empty set whose next published revision is `head + 1`. The ring holds at most `events_max` events.
    pub fn new(head: Revision, events_max: usize) -> Self {
        Watchers {
            log: EventLog::new(head, events_max),
            watchers: Slots::default(),
            index: Index::default(),
            behind: 0,
        }
    }

    /// Adds a watcher. If it starts in the past, it is not synced, and the caller must pull until it is.
    pub fn create_for(&mut self, spec: WatchSpec, owner: O) -> WatcherId {
        let head = self.log.head();
        let cursor = if spec.start_revision == 0 { head + 1 } else { spec.start_revision };
        let behind = cursor <= head;
        let interval = spec.interval.clone();
        let history_until = if self.is_rare_and_far(&spec, cursor) { head } else { 0 };
        let watcher = Watcher { owner, spec, cursor, last_match: head, history_until, behind, live: !behind };
        let id = WatcherId(self.watchers.insert(watcher));
        self.index.insert(&interval, id);
        self.behind += usize::from(behind);
        id
    }

    /// Whether a watcher would search much of the ring for few events. The watchers of busy keys share the ring's encodings instead.
    fn is_rare_and_far(&self, spec: &WatchSpec, cursor: i64) -> bool {
        let recent = self.log.head() + 1 - RESUMED_REVISIONS.get() as i64;
        let matches = |source: &Arc<RevisionEvents>| {
            self.log.candidates(source, &spec.interval).any(|at| spec.wants(&source.events[at as usize]))
        };
        cursor.max(self.log.first()) < recent && !self.log.since(recent).any(matches)
    }

    /// Removes a watcher. False when there is none.
    pub fn cancel(&mut self, id: WatcherId) -> bool {
        let Some(watcher) = self.watchers.remove(id.0) else { return false };
        self.index.remove(&watcher.spec.interval, id);
        self.behind -= usize::from(watcher.behind);
        true
    }

    /// Counts the entries of the index that finds the watchers of a key.
    pub fn index_entries(&self) -> usize {
        self.index.entries()
    }

    /// Returns the number of events in the ring buffer.
    pub fn ring_events(&self) -> usize {
        self.log.events()
    }

    /// Publishes the events of the next revision. Returns the watchers that were synced and now have events to pull.
    pub fn publish(&mut self, events: &Arc<RevisionEvents>) -> Vec<WatcherId> {
        self.log.append(Arc::clone(events), !self.watchers.is_empty());
        let revision = events.revision.0;
        let mut ready = Vec::new();
        for event in &events.events {
            self.index.each(&event.row.key, |id| {
                let watcher = self.watchers.get_mut(id.0).expect("the index names watchers that exist");
                watcher.last_match = revision;
                if !watcher.behind && watcher.cursor <= revision && watcher.spec.admits(event.kind) {
                    watcher.behind = true;
                    watcher.cursor = revision; // No earlier revision matched.
                    ready.push(id);
                }
            });
        }
        self.behind += ready.len();
        ready
    }

    /// Returns the waiting events of a watcher, oldest first. A revision is never split, so the batch exceeds `limit`
    /// only if its first revision does. `store` must be the current store.
    pub fn pull(&mut self, id: WatcherId, store: &Store, limit: PullLimit) -> Pull {
        let head = self.log.head();
        assert!(
            head <= store.revision,
            "published revision {head} is ahead of the store's revision {}",
            store.revision
        );
        loop {
            let Missed { from, to } = match self.pull_recent(id, store.compacted(), limit) {
                Ok(pull) => return pull,
                Err(missed) => missed,
            };
            let spec = self.spec(id).expect("a watcher that missed events exists").clone();
            let mut slice = Slice::new(store.clone(), spec, from, to, limit);
            while !slice.scan(usize::MAX) {}
            let (revisions, next) = slice.take(limit, store.compacted());
            let head = self.advance(id, from, next).expect("the cursor is unchanged during a pull");
            if !revisions.is_empty() {
                return Pull::Batch(Batch { revisions, next, head });
            }
        }
    }

    /// Like [`Watchers::pull`], but reads only from the ring. After [`Missed`], the caller can read the revision
    /// history without holding a lock on the watchers, and then report its progress with [`Watchers::advance`].
    pub fn pull_recent(&mut self, id: WatcherId, compacted: Revision, limit: PullLimit) -> Result<Pull, Missed> {
        let head = self.log.head();
        let Some(watcher) = self.watchers.get_mut(id.0) else { return Ok(Pull::Gone) };
        if watcher.behind {
            let ring_start = watcher.ring_start(&self.log);
            let in_ring = ring_start <= watcher.cursor;
            if watcher.cursor < compacted.0 && !(watcher.live && in_ring) {
                return Ok(Pull::Compacted { compact_revision: compacted });
            }
            if !in_ring {
                return Err(Missed { from: Revision(watcher.cursor), to: Revision(ring_start - 1) });
            }
            let unseen = (watcher.cursor, watcher.last_match);
            let (revisions, next) = batch::from_log(&self.log, &watcher.spec, unseen, limit, compacted.0);
            assert!(watcher.cursor <= next, "a cursor never goes back");
            watcher.cursor = next;
            if !revisions.is_empty() {
                return Ok(Pull::Batch(Batch { revisions, next: Revision(next), head: Revision(head) }));
            }
            assert!(head < next, "an empty batch must reach the end of the ring");
            (watcher.behind, watcher.live) = (false, true);
            self.behind -= 1;
        }
        Ok(Pull::UpToDate { revision: Revision(head) })
    }

    /// Returns the waiting events of a watcher without consuming them, each as its revision and its position in it.
    /// Returns `None` unless all of them are in the ring, above the compact revision, and within the newest `events`
    /// events of small revisions. After sending them all, call [`Watchers::caught_up`].
    pub fn peek(
        &self,
        id: WatcherId,
        compacted: Revision,
        events: usize,
    ) -> Option<impl Iterator<Item = (&Arc<RevisionEvents>, usize)>> {
        let watcher @ Watcher { spec, cursor, .. } = self.watchers.get(id.0).filter(|watcher| watcher.behind)?;
        // A large revision is left to a pull, which searches it by key.
        let few = |left: usize, source: &Arc<RevisionEvents>| {
            left.checked_sub(source.events.len()).filter(|_| source.events.len() <= TESTED_EVENTS.get())
        };
        let is_in_ring = watcher.ring_start(&self.log) <= *cursor && compacted.0 < *cursor;
        let is_near = is_in_ring && self.log.since(*cursor).try_fold(events, few).is_some();
        is_near.then(|| {
            let all = self.log.since(*cursor).flat_map(|source| (0..source.events.len()).map(move |at| (source, at)));
            all.filter(|(source, at)| spec.wants(&source.events[*at]))
        })
    }

    /// Marks a watcher as synced. The caller must have sent all events from [`Watchers::peek`], and nothing may have
    /// been published since.
    pub fn caught_up(&mut self, id: WatcherId) {
        let watcher = self
            .watchers
            .get_mut(id.0)
            .filter(|watcher| watcher.behind)
            .expect("caught_up must follow a successful peek");
        (watcher.cursor, watcher.behind, watcher.live) = (watcher.cursor.max(self.log.head() + 1), false, true);
        self.behind -= 1;
    }

    /// Moves a watcher's cursor from `from` to `next`, after it was served from the revision history. Returns the
    /// newest published revision, or `None` if the watcher no longer exists or is no longer waiting at `from`.
    pub fn advance(&mut self, id: WatcherId, from: Revision, next: Revision) -> Option<Revision> {
        let watcher = self.watchers.get_mut(id.0).filter(|watcher| watcher.behind && watcher.cursor == from.0)?;
        assert!(from <= next, "a cursor never goes back");
        watcher.cursor = next.0;
        Some(Revision(self.log.head()))
    }

    /// Returns the revision for a progress notification. Returns `None` unless the watcher is synced and its start
    /// revision has been reached.
    pub fn progress(&self, id: WatcherId) -> Option<Revision> {
        let watcher = self.watchers.get(id.0)?;
        let head = self.log.head();
        (!watcher.behind && watcher.spec.start_revision <= head).then_some(Revision(head))
    }

    /// Returns whether no matching event is waiting for the watcher.
    pub fn synced(&self, id: WatcherId) -> bool {
        self.watchers.get(id.0).is_some_and(|watcher| !watcher.behind)
    }

    /// Returns the number of revisions from the watcher's next event to the newest revision, or 0 if it is synced.
    pub fn lag(&self, id: WatcherId) -> u64 {
        let behind = self.watchers.get(id.0).filter(|watcher| watcher.behind);
        behind.map_or(0, |watcher| u64::try_from((self.log.head() + 1).saturating_sub(watcher.cursor)).unwrap_or(0))
    }

    /// Continues with a store from a Raft snapshot, whose revisions were never published here. No watcher loses its
    /// position. Returns the watchers that were synced and may now have events to pull.
    pub fn reset(&mut self, store: &Store) -> Vec<WatcherId> {
        let seen = self.log.head();
        self.log.clear(store.revision());
        let mut ready = Vec::new();
        for (id, watcher) in self.watchers.iter_mut() {
            if !watcher.behind {
                // The cursor must not return to its start (etcd issue 15271), and a future start must stay in the
                // future (etcd issue 20221).
                watcher.cursor = watcher.cursor.max(seen + 1);
                watcher.behind = watcher.cursor <= store.revision;
                ready.extend(watcher.behind.then_some(WatcherId(id)));
            }
        }
        self.behind += ready.len();
        ready
    }

    /// Returns the parameters of a watcher.
    pub fn spec(&self, id: WatcherId) -> Option<&WatchSpec> {
        self.watchers.get(id.0).map(|watcher| &watcher.spec)
    }

    /// Returns the owner's data of a watcher.
    pub fn owner(&mut self, id: WatcherId) -> Option<&mut O> {
        self.watchers.get_mut(id.0).map(|watcher| &mut watcher.owner)
    }

    /// Returns the IDs of all watchers.
    pub fn ids(&self) -> impl Iterator<Item = WatcherId> {
        self.watchers.iter().map(|(id, _)| WatcherId(id))
    }

    /// Estimates the memory used by the event ring.
    pub fn ring_bytes(&self) -> usize {
        self.log.memory_bytes()
    }

    /// The newest revision that was published.
    pub fn head(&self) -> Revision {
        Revision(self.log.head())
    }

    /// How many watchers there are.
    pub fn len(&self) -> usize {
        self.watchers.len()
    }

    /// True when there are none.
    pub fn is_empty(&self) -> bool {
        self.watchers.is_empty()
    }

    /// Returns the number of watchers that are not synced.
    pub fn behind(&self) -> usize {
        self.behind
    }
}

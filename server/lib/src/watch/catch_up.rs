//! Finds the events of a slow watcher in the revision history. The search runs on a pinned store, a bounded number of keys at a
//! time and without the hub's lock, so that neither the apply task nor other streams wait for it.
//!
//! The key index is ordered by key, but watchers need events by revision, so a scan costs the same for one batch as for many.
//! A stream therefore keeps a *slice* of events for its next batches, for one of its watchers at a time, and shares it with
//! streams that need the same events (`slices`). The more slices exist, the smaller new ones are; without free memory, a stream
//! scans once for each batch. An index by revision would make each scan cheap, but would take memory for every stored version.
//!
//! Memory is reserved before a scan begins. A revision is never split, so a scan may find more events than were reserved for.
//! It is then abandoned, and repeated once a larger reservation has been granted.

use std::sync::Arc;

use evenkeel_mvcc::{Batch, Missed, PullLimit, Slice, Store, WatchSpec, WatcherId};
use evenkeel_raft::Mutants;

use super::hub::Hub;
use super::slices::{Scan, SharedScan};
use crate::member::budget::{Account, Pool, Reservation};

/// The memory of an event, apart from its key and value, while it is found and encoded.
pub(super) const EVENT_BYTES: usize = 256;
/// A repeated scan reserves this many times the memory that the abandoned one had reached.
const GROWTH_FACTOR: usize = 4;

/// The search of one stream.
pub struct CatchUp {
    account: Arc<Account>,
    mutants: Mutants,
    /// The watcher that is being served. The other watchers of the stream wait for it.
    search: Option<(WatcherId, Search)>,
}

enum Search {
    /// The scan needs this many bytes of [`Pool::Rows`].
    Wanting(usize),
    Granted(Reservation),
    Scanning(Arc<SharedScan>),
}

/// The result of a turn.
pub enum Turn {
    /// Events to send, and the scan whose memory must be kept until they are encoded.
    Found(Batch, Arc<SharedScan>),
    /// There is nothing to send now. The watcher gets another turn.
    Nothing,
    /// There are more keys to scan, but other tasks should run first.
    Pause,
    /// The scan cannot begin before [`CatchUp::reserve`] has finished.
    NeedsMemory,
}

impl CatchUp {
    /// Creates an idle search.
    pub fn new(account: Arc<Account>, mutants: Mutants) -> CatchUp {
        CatchUp { account, mutants, search: None }
    }

    /// Ends the search for a watcher that is gone.
    pub fn forget(&mut self, watcher: WatcherId) {
        self.search.take_if(|(served, _)| *served == watcher);
    }

    /// Waits for the memory that the last turn needed.
    pub async fn reserve(&mut self) {
        if let Some((_, search)) = &mut self.search
            && let Search::Wanting(bytes) = *search
        {
            *search = Search::Granted(self.account.clone().reserve(Pool::Rows, bytes).await);
        }
    }

    /// Continues the search for a watcher whose next events are no longer in the hub's log.
    pub fn turn(
        &mut self,
        hub: &Hub,
        watcher: WatcherId,
        (spec, missed): (WatchSpec, Missed),
        view: impl Fn() -> Store,
    ) -> Turn {
        if self.search.as_ref().is_some_and(|(served, _)| *served != watcher) {
            return Turn::Nothing;
        }
        let limits = hub.limits();
        let largest = self.account.budget().largest();
        let store = view();
        if missed.from < store.compacted() {
            return Turn::Nothing; // A compaction has just passed the watcher, and the hub will report that.
        }
        let search = self.search.take().map(|(_, search)| search);
        let with_prev = spec.prev_kv;
        let shared = match self.scan_for(hub, search, (spec, missed), store) {
            Ok(shared) => shared,
            Err(bytes) => {
                self.search = Some((watcher, Search::Wanting(bytes)));
                return Turn::NeedsMemory;
            }
        };
        let mut guard = shared.lock();
        let Scan { slice, memory } = &mut *guard;
        // The largest reservation is larger than its pool, so it runs alone and may hold any revision.
        let fits = |slice: &Slice| (slice.events() * EVENT_BYTES).min(largest) <= memory.bytes();
        let is_complete = fits(slice) && slice.scan(limits.keys_per_turn);
        let bytes = slice.events() * EVENT_BYTES;
        if !fits(slice) {
            self.search = Some((watcher, Search::Wanting(largest.min(GROWTH_FACTOR * bytes))));
            return Turn::Pause;
        }
        // The scan of another watcher may turn out to end before this one's cursor.
        if !is_complete || !slice.covers(missed.from) {
            self.search = Some((watcher, Search::Scanning(shared.clone())));
            return Turn::Pause;
        }
        memory.resize(bytes);
        let (revisions, next) = slice.batch(missed.from, limits.batch, with_prev, view().compacted());
        self.search = slice.covers(next).then(|| (watcher, Search::Scanning(shared.clone())));
        drop(guard);
        match hub.advance(watcher, missed.from, next) {
            Some(head) if !revisions.is_empty() => Turn::Found(Batch { revisions, next, head }, shared),
            _ => Turn::Nothing,
        }
    }

    /// Returns the scan that the watcher already reads, one of another stream, or a new one. The error is the number of bytes to wait for.
    fn scan_for(
        &self,
        hub: &Hub,
        search: Option<Search>,
        (spec, missed): (WatchSpec, Missed),
        store: Store,
    ) -> Result<Arc<SharedScan>, usize> {
        let batch = hub.limits().batch;
        let slices = &hub.large_slices;
        let reserve = |bytes| self.account.try_reserve(Pool::Rows, bytes).ok_or(bytes);
        let memory = match search {
            Some(Search::Granted(memory)) => memory,
            Some(Search::Wanting(bytes)) => reserve(bytes)?,
            Some(Search::Scanning(scan)) if scan.lock().slice.covers(missed.from) => return Ok(scan),
            passed @ (Some(Search::Scanning(_)) | None) => {
                drop(passed);
                if let Some(scan) = slices.find(&spec, missed.from, self.mutants) {
                    return Ok(scan);
                }
                if let Some(memory) = slices.try_reserve(&self.account, store.usage().versions) {
                    let limit = PullLimit { events: memory.bytes() / EVENT_BYTES, bytes: usize::MAX };
                    let slice = Slice::new(store, spec.clone(), missed.from, missed.to, limit);
                    let scan = SharedScan::new(Scan { slice, memory });
                    slices.offer(spec, &scan);
                    return Ok(scan);
                }
                reserve(batch.events.saturating_mul(EVENT_BYTES).min(self.account.budget().largest()))?
            }
        };
        Ok(SharedScan::new(Scan { slice: Slice::new(store, spec, missed.from, missed.to, batch), memory }))
    }
}

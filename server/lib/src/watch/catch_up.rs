//! Finds the events of a slow watcher in the revision history. The search runs on a pinned store, a bounded number of keys at a
//! time and without the hub's lock, so that neither the apply task nor other streams wait for it.
//!
//! The key index is ordered by key, but watchers need events by revision, so a scan costs the same for one batch as for many.
//! A stream therefore keeps a *slice* of events for its next batches, for one of its watchers at a time. The more streams
//! keep one, the smaller new slices are; without free memory, a stream scans once for each batch. An index by revision would make
//! each scan cheap, but would take memory for every stored version.
//!
//! Memory is reserved before a scan begins. A revision is never split, so a scan may find more events than were reserved for.
//! It is then abandoned, and repeated once a larger reservation has been granted.

use std::sync::Arc;

use evenkeel_mvcc::{Batch, Missed, PullLimit, Slice, Store, WatchSpec, WatcherId};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::hub::Hub;
use crate::config::WatchLimits;
use crate::member::budget::{Account, Pool, Reservation};

/// The memory of an event, apart from its key and value, while it is found and encoded.
pub(super) const EVENT_BYTES: usize = 256;
/// A large slice may take the connection's share of the budget divided by this.
const LARGE_SHARE_DIVISOR: usize = 4;
/// The memory of the largest slice is handed out in this many parts.
pub const PARTS_PER_SLICE: usize = 16;
/// A repeated scan reserves this many times the memory that the abandoned one had reached.
const GROWTH_FACTOR: usize = 4;

/// The search of one stream.
pub struct CatchUp {
    account: Arc<Account>,
    large: Arc<Semaphore>,
    /// The watcher that is being served. The other watchers of the stream wait for it.
    search: Option<(WatcherId, Search)>,
}

enum Search {
    /// The scan needs this many bytes of [`Pool::Rows`].
    Wanting(usize),
    Granted(Reservation),
    Scanning(Box<Scan>),
}

struct Scan {
    slice: Slice,
    memory: Reservation,
    _permit: Option<OwnedSemaphorePermit>,
}

/// The result of a turn.
pub enum Turn {
    /// Events to send, and the memory to keep until they are encoded.
    Found(Batch, Reservation),
    /// There is nothing to send now. The watcher gets another turn.
    Nothing,
    /// There are more keys to scan, but other tasks should run first.
    Pause,
    /// The scan cannot begin before [`CatchUp::reserve`] has finished.
    NeedsMemory,
}

impl CatchUp {
    /// Creates an idle search. `large` has the parts of the large slices on the member.
    pub fn new(large: Arc<Semaphore>, account: Arc<Account>) -> CatchUp {
        CatchUp { account, large, search: None }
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
        let (limits, largest) = (hub.limits(), self.account.budget().largest());
        let mut scan = match self.search.take().map(|(_, search)| search) {
            Some(Search::Scanning(scan)) if scan.slice.cursor() == missed.from => scan,
            search => {
                let (memory, permit) = match self.try_reserve(hub, search) {
                    Ok(reserved) => reserved,
                    Err(bytes) => {
                        self.search = Some((watcher, Search::Wanting(bytes)));
                        return Turn::NeedsMemory;
                    }
                };
                let large = PullLimit { events: memory.bytes() / EVENT_BYTES, bytes: usize::MAX };
                let (limit, store) = (if permit.is_some() { large } else { limits.batch }, view());
                if missed.from < store.compacted() {
                    return Turn::Nothing; // A compaction has just passed the watcher, and the hub will report that.
                }
                let slice = Slice::new(store, spec, missed.from, missed.to, limit);
                Box::new(Scan { slice, memory, _permit: permit })
            }
        };
        let is_complete = scan.slice.scan(limits.keys_per_turn);
        let bytes = scan.slice.events() * EVENT_BYTES;
        // The largest reservation is larger than its pool, so it runs alone and may hold any revision.
        if scan.memory.bytes() < bytes.min(largest) {
            self.search = Some((watcher, Search::Wanting(largest.min(GROWTH_FACTOR * bytes))));
            return Turn::Pause;
        }
        if !is_complete {
            self.search = Some((watcher, Search::Scanning(scan)));
            return Turn::Pause;
        }
        scan.memory.resize(bytes);
        let from = scan.slice.cursor();
        let (revisions, next) = scan.slice.take(limits.batch, view().compacted());
        let memory = if scan.slice.is_taken() {
            scan.memory
        } else {
            self.search = Some((watcher, Search::Scanning(scan)));
            Reservation::default()
        };
        match hub.advance(watcher, from, next) {
            Some(head) if !revisions.is_empty() => Turn::Found(Batch { revisions, next, head }, memory),
            _ => Turn::Nothing,
        }
    }

    /// Takes a share of the free parts, so that some are left for the next streams. Returns `None` if that is less than a batch.
    fn try_large(&self, limits: &WatchLimits) -> Option<(Reservation, OwnedSemaphorePermit)> {
        let parts = self.large.available_permits().div_ceil(limits.large_slices.max(1));
        let affordable = self.account.budget().share() / LARGE_SHARE_DIVISOR / EVENT_BYTES;
        let events = affordable.min(limits.slice_events.saturating_mul(parts) / PARTS_PER_SLICE);
        if events < limits.batch.events.min(limits.slice_events).max(1) {
            return None;
        }
        let permit = self.large.clone().try_acquire_many_owned(parts as u32).ok()?;
        Some((self.account.charge(events * EVENT_BYTES), permit))
    }

    /// The memory for a new scan, with a permit if its slice may be large. The error is the number of bytes to wait for.
    fn try_reserve(
        &self,
        hub: &Hub,
        search: Option<Search>,
    ) -> Result<(Reservation, Option<OwnedSemaphorePermit>), usize> {
        let bytes = match search {
            Some(Search::Granted(memory)) => return Ok((memory, None)),
            Some(Search::Wanting(bytes)) => bytes,
            Some(Search::Scanning(_)) | None => {
                if let Some((memory, permit)) = self.try_large(hub.limits()) {
                    return Ok((memory, Some(permit)));
                }
                hub.limits().batch.events.saturating_mul(EVENT_BYTES).min(self.account.budget().largest())
            }
        };
        self.account.try_reserve(Pool::Rows, bytes).map(|memory| (memory, None)).ok_or(bytes)
    }
}

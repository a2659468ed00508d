//! The large slices of the revision history on one member.
//!
//! After an outage, many clients resume the same watch at similar revisions. They share a slice, so that the history is scanned
//! once for all of them. A slice lives as long as a stream reads it, and the memory of all large slices is limited.

use std::sync::{Arc, Mutex, MutexGuard, Weak};

use evenkeel_mvcc::{Revision, Slice, WatchSpec};
use evenkeel_raft::{Mutants, mutant};
use tokio::sync::Semaphore;

use super::catch_up::EVENT_BYTES;
use crate::config::WatchLimits;
use crate::member::budget::{Account, Reservation};
use crate::member::resources::Usage;

/// A large slice may take the connection's share of the budget divided by this.
const LARGE_SHARE_DIVISOR: usize = 4;
/// The memory of the largest slice is handed out in this many parts.
const PARTS_PER_SLICE: usize = 16;
/// Slices grow with the store, so that this many of the largest hold all of its versions.
const SCANS_MAX: u64 = 16;

/// A slice with its memory.
pub struct Scan {
    pub slice: Slice,
    pub memory: Reservation,
}

/// A scan that any of its readers can continue.
pub struct SharedScan(Mutex<Scan>);

impl SharedScan {
    pub fn new(scan: Scan) -> Arc<SharedScan> {
        Arc::new(SharedScan(Mutex::new(scan)))
    }

    pub fn lock(&self) -> MutexGuard<'_, Scan> {
        self.0.lock().expect("not poisoned")
    }
}

/// The registry of large slices.
pub struct LargeSlices {
    limits: WatchLimits,
    parts: Arc<Semaphore>,
    /// Each slice that is alive holds a part, which bounds their number.
    offered: Mutex<Vec<(WatchSpec, Weak<SharedScan>)>>,
}

impl LargeSlices {
    pub fn new(limits: WatchLimits) -> LargeSlices {
        let parts = limits.large_slices.saturating_mul(PARTS_PER_SLICE).min(Semaphore::MAX_PERMITS);
        LargeSlices { limits, parts: Arc::new(Semaphore::new(parts)), offered: Mutex::default() }
    }

    fn offered(&self) -> MutexGuard<'_, Vec<(WatchSpec, Weak<SharedScan>)>> {
        self.offered.lock().expect("not poisoned")
    }

    /// Takes a share of the free parts, so that some are left for the next streams. Returns `None` if that is less than a batch.
    pub fn try_reserve(&self, account: &Arc<Account>, store_versions: u64) -> Option<Reservation> {
        let limits = &self.limits;
        let parts = self.parts.available_permits().div_ceil(limits.large_slices.max(1));
        let largest = limits.slice_events.max((store_versions / SCANS_MAX) as usize);
        let affordable = account.budget().share() / LARGE_SHARE_DIVISOR / EVENT_BYTES;
        let events = affordable.min(largest.saturating_mul(parts) / PARTS_PER_SLICE);
        if events < limits.batch.events.min(limits.slice_events).max(1) {
            return None;
        }
        let permit = self.parts.clone().try_acquire_many_owned(parts as u32).ok()?;
        Some(account.charge(events * EVENT_BYTES).with(permit))
    }

    /// Lets other streams find a scan whose memory comes from [`LargeSlices::try_reserve`].
    pub fn offer(&self, spec: WatchSpec, scan: &Arc<SharedScan>) {
        let mut offered = self.offered();
        offered.retain(|(_, scan)| 0 < scan.strong_count());
        offered.push((spec, Arc::downgrade(scan)));
    }

    /// Returns a scan that has the events of this watcher at `cursor`, or may still find them.
    pub fn find(&self, spec: &WatchSpec, cursor: Revision, mutants: Mutants) -> Option<Arc<SharedScan>> {
        let has_same_events = |other: &WatchSpec| {
            let has_same_filter = (other.no_put, other.no_delete) == (spec.no_put, spec.no_delete);
            mutant!(mutants, SharedSliceIgnoresFilter,
                when !has_same_filter && other.interval == spec.interval => let has_same_filter = true);
            has_same_filter && other.interval == spec.interval
        };
        let alike = Vec::from_iter(
            self.offered().iter().filter(|(other, _)| has_same_events(other)).filter_map(|(_, scan)| scan.upgrade()),
        );
        alike.into_iter().find(|scan| scan.lock().slice.covers(cursor))
    }

    /// Offers none of the existing scans any more, because the store that they have read was replaced.
    pub fn clear(&self) {
        self.offered().clear();
    }

    pub fn usage(&self) -> Usage {
        let all = self.limits.large_slices;
        Usage::of("watch_slices", all - self.parts.available_permits() / PARTS_PER_SLICE).at_most(all)
    }

    #[cfg(test)]
    pub fn used_parts(&self) -> usize {
        self.limits.large_slices * PARTS_PER_SLICE - self.parts.available_permits()
    }
}

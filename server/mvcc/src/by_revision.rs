//! Iterates over all versions in revision order, in small steps and with bounded memory.
//!
//! The key index is ordered by key. It is therefore scanned once for each slice of the history, and each scan collects
//! the oldest versions that have not been returned yet.

use alloc::vec::Vec;
use core::ops::Bound;

use crate::dump::VersionRow;
use crate::interval::Key;
use crate::revision::{At, Revision};
use crate::store::Store;

/// A cursor over all versions in revision order. It does not borrow the store, so each step may use a newer store as
/// long as the compact revision is the same.
pub struct ByRevision {
    /// The start of the current slice, inclusive.
    from: At,
    /// The end of the current slice, exclusive.
    below: At,
    end: At,
    /// The key at which the scan resumes.
    resume: Option<Key>,
    /// Unordered during the scan, and then sorted with the oldest version last.
    slice: Vec<VersionRow>,
    slice_max: usize,
    is_sorted: bool,
}

fn at(row: &VersionRow) -> At {
    At { main: row.main.0, sub: row.sub }
}

impl ByRevision {
    /// Creates a cursor up to and including `revision` that keeps at most `slice_max` versions in memory.
    pub fn new(revision: Revision, slice_max: usize) -> ByRevision {
        assert!(2 <= slice_max, "slice_max must be at least 2");
        let end = At::start_of(revision.0 + 1);
        ByRevision {
            from: At::start_of(0),
            below: end,
            end,
            resume: None,
            slice: Vec::new(),
            slice_max,
            is_sorted: false,
        }
    }

    /// Returns whether all versions have been taken.
    pub fn is_done(&self) -> bool {
        self.from == self.end && self.slice.is_empty()
    }

    /// Returns the next version, or `None` if the cursor is done or [`scan`](Self::scan) must be called first.
    pub fn take(&mut self) -> Option<VersionRow> {
        self.is_sorted.then(|| self.slice.pop())?
    }

    /// Scans up to `keys` more keys. Does nothing while versions are ready to be taken.
    pub fn scan(&mut self, store: &Store, keys: usize) {
        self.scan_where(store, keys, |_, _| true)
    }

    /// Like [`scan`](Self::scan), but skips the versions that `is_wanted` rejects. Its second argument computes whether a
    /// version's revision is the key's mod revision at the cursor's last revision.
    pub fn scan_where(
        &mut self,
        store: &Store,
        keys: usize,
        is_wanted: impl Fn(&VersionRow<&Key>, &dyn Fn() -> bool) -> bool,
    ) {
        self.is_sorted &= !self.slice.is_empty();
        if self.is_sorted || self.is_done() {
            return;
        }
        // Reserve all memory at once, because a growing vector leaves its old buffers with the allocator.
        self.slice.reserve_exact(self.slice_max.min(store.version_count() as usize).saturating_sub(self.slice.len()));
        let from = self.from;
        let resume = self.resume.take();
        let walk = store.keys.scan::<[u8], _>(resume.as_deref(), Bound::Unbounded, |keys| from.main <= keys.newest);
        let mut walk = walk.prefetching(|_, history| history.latest().at.main);
        let last = self.end.main - 1;
        for (key, history) in walk.by_ref().take(keys) {
            for stored in history.kept(from, store.compacted) {
                if self.below <= stored.at {
                    break;
                }
                let is_current =
                    || history.at(last).is_some_and(|now| now.version.is_live() && now.at.main == stored.at.main);
                let row = VersionRow::with(key, stored);
                if is_wanted(&row, &is_current) {
                    self.keep(row.owned());
                }
            }
        }
        self.resume = walk.next().map(|(key, _)| Key::clone(key));
        if self.resume.is_none() {
            self.close_slice();
        }
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `scan`")]
    pub fn look(&mut self, store: &Store, keys: usize) {
        self.scan(store, keys)
    }

    fn keep(&mut self, row: VersionRow) {
        self.slice.push(row);
        if self.slice.len() == self.slice_max {
            let kept = self.slice_max - self.slice_max.div_ceil(4);
            self.below = at(self.slice.select_nth_unstable_by_key(kept, at).1);
            self.slice.truncate(kept);
        }
    }

    fn close_slice(&mut self) {
        self.slice.sort_unstable_by_key(|row| core::cmp::Reverse(at(row)));
        self.is_sorted = true;
        // Assume that the next slice spans as many revisions, so that few versions are collected and then discarded.
        let guess = At::start_of(self.below.main.saturating_add(self.below.main - self.from.main).saturating_add(1));
        let was_full = self.slice_max / 2 <= self.slice.len();
        (self.from, self.below) = (self.below, if was_full { guess.min(self.end) } else { self.end });
    }
}

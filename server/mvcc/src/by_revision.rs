//! All versions in the order in which they were made, in small steps and with bounded memory.
//!
//! The index is by key. So it is walked once for each slice of the history, and the oldest versions not given yet are kept.

use alloc::vec::Vec;
use core::ops::Bound;

use crate::dump::VersionRow;
use crate::interval::Key;
use crate::revision::{At, Revision};
use crate::store::Store;

/// A place in that order. It borrows nothing: each step may be given a newer store, as long as its floor is the same.
pub struct ByRevision {
    /// The slice has the versions from here
    from: At,
    /// to before here.
    below: At,
    end: At,
    /// The walk goes on with this key.
    resume: Option<Key>,
    /// While the walk lasts in any order; then the oldest last.
    slice: Vec<VersionRow>,
    slice_max: usize,
    is_sorted: bool,
}

fn at(row: &VersionRow) -> At {
    At { main: row.main.0, sub: row.sub }
}

impl ByRevision {
    /// Up to and with `revision`; so many versions are in memory at most.
    pub fn new(revision: Revision, slice_max: usize) -> ByRevision {
        assert!(2 <= slice_max, "a full slice can be cut");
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

    /// All versions were taken.
    pub fn is_done(&self) -> bool {
        self.from == self.end && self.slice.is_empty()
    }

    /// The next version, unless it has still to be [looked](Self::look) for.
    pub fn take(&mut self) -> Option<VersionRow> {
        self.is_sorted.then(|| self.slice.pop())?
    }

    /// Looks at so many keys, unless versions wait to be taken.
    pub fn look(&mut self, store: &Store, keys: usize) {
        self.is_sorted &= !self.slice.is_empty();
        if self.is_sorted || self.is_done() {
            return;
        }
        // At once: a vector that grows leaves its smaller selves to the allocator.
        self.slice.reserve_exact(self.slice_max.min(store.version_count() as usize).saturating_sub(self.slice.len()));
        let (from, resume) = (self.from, self.resume.take());
        let mut walk = store.keys.scan::<[u8], _>(resume.as_deref(), Bound::Unbounded, |keys| from.main <= keys.newest);
        for (key, history) in walk.by_ref().take(keys) {
            for stored in history.kept(from, store.compacted) {
                if self.below <= stored.at {
                    break;
                }
                self.keep(VersionRow::new(key, stored));
            }
        }
        self.resume = walk.next().map(|(key, _)| Key::clone(key));
        if self.resume.is_none() {
            self.close_slice();
        }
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
        // The next one probably spans as many revisions. Then little is collected only to be cut off.
        let guess = At::start_of(self.below.main.saturating_add(self.below.main - self.from.main).saturating_add(1));
        let was_full = self.slice_max / 2 <= self.slice.len();
        (self.from, self.below) = (self.below, if was_full { guess.min(self.end) } else { self.end });
    }
}

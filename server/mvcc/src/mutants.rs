//! Deliberately wrong store operations, for mutation tests. They are public, so they compile in every build, but a
//! server without the feature `mutants` does not refer to them. They are `#[inline]`, so no code is generated for them
//! then, not even helper functions that the compiler could share with correct code.

use crate::command::{Op, Txn};
use crate::compaction_tally::Tally;
use crate::history::History;
use crate::interval::Key;
use crate::revision::At;
use crate::store::Store;
use alloc::vec::Vec;
use core::ops::Bound;

impl Store {
    /// Drops the tombstones at the compact revision, which a watcher that starts there must see (etcd issue 18089).
    /// Returns their number.
    #[doc(hidden)]
    #[inline]
    #[cfg_attr(not(feature = "mutants"), deprecated(note = "only for mutation tests"))]
    pub fn drop_tombstones_of_floor(&mut self) -> usize {
        let floor = self.compacted;
        let is_due = |history: &History| {
            let mut versions = history.kept(At::BEFORE_ALL, floor);
            let Some(first) = versions.next() else { return false };
            first.at.main == floor
                && !first.version.is_live()
                && versions.next().is_none_or(|next| next.at.main > floor)
        };
        let all = self.keys.scan::<[u8], _>(None, Bound::Unbounded, |_| true);
        let due: Vec<Key> = all.filter(|(_, history)| is_due(history)).map(|(key, _)| Key::clone(key)).collect();
        for key in &due {
            let (dead, left) = self
                .keys
                .update(&**key, |history| history.compact(floor + 1, usize::MAX))
                .expect("the scan found this key");
            let gone = Tally::of(key, &dead.last().expect("the tombstone").0).negated();
            self.tally.add(&gone);
            self.expiry.book(floor + 1, &gone);
            if !left {
                self.keys.remove(&**key);
            }
        }
        due.len()
    }

    /// Sets the current revision to that of the newest put (etcd issue 17780). Returns whether the revision decreased.
    #[doc(hidden)]
    #[inline]
    #[cfg_attr(not(feature = "mutants"), deprecated(note = "only for mutation tests"))]
    pub fn overlook_tombstones(&mut self) -> bool {
        let all = self.keys.scan::<[u8], _>(None, Bound::Unbounded, |_| true);
        let puts = all.flat_map(|(_, history)| history.all().filter(|stored| stored.version.is_live()));
        let newest = puts.map(|stored| stored.at.main).max().unwrap_or(1).max(self.compacted).max(1);
        newest < core::mem::replace(&mut self.revision, newest)
    }

    /// Overwrites the applied index and term without changing the state.
    #[doc(hidden)]
    #[inline]
    pub fn misname(&mut self, index: u64, term: u64) {
        self.applied = (index, term);
    }
}

impl Txn {
    /// Returns whether the transaction contains both reads and other operations.
    #[doc(hidden)]
    #[inline]
    #[cfg_attr(not(feature = "mutants"), deprecated(note = "only for mutation tests"))]
    pub fn reads_and_writes(&self) -> bool {
        let all = || self.success.iter().chain(&self.failure);
        all().any(|op| matches!(op, Op::Range(_))) && all().any(|op| !matches!(op, Op::Range(_)))
    }

    /// Removes all reads, and with them the errors that they would cause (etcd issue 18667).
    #[doc(hidden)]
    #[inline]
    #[cfg_attr(not(feature = "mutants"), deprecated(note = "only for mutation tests"))]
    pub fn strip_reads(&mut self) {
        for ops in [&mut self.success, &mut self.failure] {
            ops.retain(|op| !matches!(op, Op::Range(_)));
            for op in ops {
                if let Op::Txn(nested) = op {
                    nested.strip_reads();
                }
            }
        }
    }
}

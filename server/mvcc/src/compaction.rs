//! Compaction: raises the compact revision, and later drops the versions that can no longer be read.
//!
//! The command itself only raises the compact revision and updates the state hash and size
//! ([`crate::compaction_tally`]). From then on, the compacted (*dead*) versions appear in no response and no record.
//! They still use memory, and their values use space in the WAL, until they are *swept*. Each member sweeps
//! independently, in steps of any size. A step finds dead versions through the summaries in the key index, so its cost
//! is proportional to what it drops.

use crate::command::{Outcome, Response};
use crate::error::Error;
use crate::history::History;
use crate::interval::Key;
use crate::revision::Revision;
use crate::store::Store;
use crate::value::ValueRef;
use alloc::vec::Vec;

impl Store {
    pub(crate) fn apply_compact(&mut self, revision: Revision) -> Outcome {
        if revision <= self.compacted() {
            return self.rejected(Error::Compacted { compacted: self.compacted() });
        }
        if self.revision() < revision {
            return self.rejected(Error::FutureRevision { current: self.revision() });
        }
        self.tally.add(&self.expiry.between(self.compacted, revision.0).negated());
        self.compacted = revision.0;
        self.done(Response::Compact, None)
    }

    /// Returns whether all dead versions have been swept.
    pub fn is_swept(&self) -> bool {
        self.compacted < self.keys.summary().dead_at && !self.expiry.has_spent(self.compacted)
    }

    /// Drops at most `versions` dead versions. Returns the values that are no longer referenced by any version.
    pub fn sweep(&mut self, mut versions: usize) -> Vec<ValueRef> {
        let floor = self.compacted;
        let mut freed = Vec::new();
        self.expiry.sweep(floor, versions);
        let mut emptied = Vec::new();
        let sweep_leaf = |entries: &mut [(Key, History)]| {
            // This tight loop lets the CPU overlap the cache misses.
            core::hint::black_box(
                entries.iter().flat_map(|(_, history)| history.open_ends()).fold(0, |all, byte| all ^ byte),
            );
            for (key, history) in entries.iter_mut().filter(|(_, history)| history.dead_at() <= floor) {
                if versions == 0 {
                    break;
                }
                let (dead, left) = history.compact(floor, versions);
                assert!(!dead.is_empty(), "a key is visited when it has dead versions");
                versions -= dead.len();
                freed.extend(
                    dead.iter().filter(|(_, frees_value)| *frees_value).map(|(stored, _)| stored.version.value()),
                );
                emptied.extend((!left).then(|| Key::clone(key)));
            }
            0 < versions
        };
        self.keys.update_leaves(|keys| keys.dead_at <= floor, sweep_leaf);
        for key in emptied {
            self.keys.remove(&*key);
        }
        freed
    }
}

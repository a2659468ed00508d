//! Compaction: raising the floor, and dropping the versions below it that nothing can read any more.
//!
//! The command raises the floor and settles hash and size ([`crate::expiry`]): from then on the dead versions are in no
//! answer and no record. They still take memory, and their values room in the log, until they are *swept*. That is each
//! member's own business, done in steps of any size. A step finds its work by the summaries of the index, so it costs what
//! it drops.

use crate::command::{Outcome, Response};
use crate::error::Error;
use crate::interval::Key;
use crate::revision::Revision;
use crate::store::Store;
use crate::value::ValueRef;
use alloc::vec::Vec;
use core::ops::Bound;

impl Store {
    pub(crate) fn apply_compact(&mut self, revision: Revision) -> Outcome {
        if revision <= self.compacted() {
            return self.refused(Error::Compacted { compacted: self.compacted() });
        }
        if self.revision() < revision {
            return self.refused(Error::FutureRevision { current: self.revision() });
        }
        self.tally.add(&self.expiry.between(self.compacted, revision.0).negated());
        self.compacted = revision.0;
        self.done(Response::Compact, None)
    }

    /// No dead version is left.
    pub fn is_swept(&self) -> bool {
        self.compacted < self.keys.summary().dead_at && !self.expiry.has_spent(self.compacted)
    }

    /// Drops at most so many dead versions. Gives the values that no version refers to any more.
    pub fn sweep(&mut self, mut versions: usize) -> Vec<ValueRef> {
        let (floor, mut freed) = (self.compacted, Vec::new());
        self.expiry.sweep(floor, versions);
        let scan = self.keys.scan::<[u8], _>(None, Bound::Unbounded, |keys| keys.dead_at <= floor);
        let with_dead = scan.filter(|(_, history)| history.dead_at() <= floor);
        let keys: Vec<Key> = with_dead.take(versions).map(|(key, _)| Key::clone(key)).collect();
        for key in &keys {
            if versions == 0 {
                break;
            }
            let (dead, left) =
                self.keys.update(&**key, |history| history.compact(floor, versions)).expect("just found");
            assert!(!dead.is_empty(), "a key is visited when it has dead versions");
            versions -= dead.len();
            freed.extend(dead.iter().filter(|(_, frees_value)| *frees_value).map(|(stored, _)| stored.version.value()));
            if !left {
                self.keys.remove(&**key);
            }
        }
        freed
    }
}

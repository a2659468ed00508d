//! What a member knows about its stored data: its newest checkpoint, the level of that, and whether another one is wanted.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use evenkeel_raft::Index;

use crate::env::Context;
use crate::release::Release;
use crate::state::shared::Shared;

/// The checkpoints of one member.
pub struct Stored {
    pub(super) context: Arc<Context>,
    pub(super) shared: Arc<Shared>,
    /// The entry after which the newest durable checkpoint was taken; held while one is written.
    pub(super) newest: tokio::sync::Mutex<Index>,
    /// A checkpoint would let log segments go.
    pub(super) wanted: AtomicBool,
    level: StorageLevel,
}

impl Stored {
    /// Of a member that has just read the shared state from a checkpoint at `level`.
    pub fn new(context: &Arc<Context>, shared: &Arc<Shared>, level: Release) -> Arc<Stored> {
        let newest = shared.applied_index();
        Arc::new(Stored {
            context: context.clone(),
            shared: shared.clone(),
            newest: tokio::sync::Mutex::new(newest),
            wanted: AtomicBool::new(false),
            level: StorageLevel::new(level, newest),
        })
    }

    /// The level of the stored data.
    pub fn storage(&self) -> &StorageLevel {
        &self.level
    }

    /// A checkpoint would let log segments go: the next one comes early.
    pub fn want_checkpoint(&self) {
        self.wanted.store(true, Ordering::Relaxed);
    }

    /// Whether a checkpoint is being written.
    pub fn is_writing(&self) -> bool {
        self.newest.try_lock().is_err()
    }
}

/// The level of the newest checkpoint, and what the log behind it needs.
pub struct StorageLevel {
    inner: Mutex<Inner>,
}

struct Inner {
    /// Of the newest checkpoint.
    level: Release,
    /// The entry it is of.
    checkpoint: Index,
    /// The newest applied entry that needs each level.
    needed: [Index; Release::ALL.len()],
}

impl Inner {
    /// The lowest level that has everything in the log behind the newest checkpoint.
    fn needed(&self) -> Release {
        let behind = Release::ALL.into_iter().zip(self.needed).filter(|(_, index)| self.checkpoint < *index);
        behind.map(|(level, _)| level).max().unwrap_or(Release::V3_5)
    }
}

impl StorageLevel {
    /// Of a member whose newest checkpoint is of `checkpoint`, at `level`.
    pub fn new(level: Release, checkpoint: Index) -> StorageLevel {
        let inner = Inner { level, checkpoint, needed: Default::default() };
        StorageLevel { inner: Mutex::new(inner) }
    }

    fn inner(&self) -> std::sync::MutexGuard<'_, Inner> {
        self.inner.lock().expect("not poisoned")
    }

    /// The level of the newest checkpoint.
    pub fn level(&self) -> Release {
        self.inner().level
    }

    /// The lowest level that has everything in the log behind the newest checkpoint.
    pub(super) fn needed(&self) -> Release {
        self.inner().needed()
    }

    /// The storage version, where there is one.
    pub fn version(&self) -> Option<&'static str> {
        Some(self.level()).filter(|level| crate::state::level::STORAGE_VERSION <= *level).map(Release::cluster)
    }

    /// An entry was applied that needs this level.
    pub(crate) fn applied(&self, index: Index, needs: Release) {
        let place = Release::ALL.iter().position(|level| *level == needs).expect("all levels are there");
        self.inner().needed[place] = index;
    }

    /// A checkpoint has become the newest one.
    pub(crate) fn written(&self, level: Release, index: Index) {
        let before = {
            let mut inner = self.inner();
            inner.checkpoint = index;
            std::mem::replace(&mut inner.level, level)
        };
        if before != level {
            tracing::info!(new_storage_version = level.cluster(), from = before.cluster(), "updated storage version");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_entries_behind_the_newest_checkpoint_stand_against_a_downgrade() {
        let storage = StorageLevel::new(Release::V3_7, Index(10));
        let needed = || storage.inner().needed();
        assert_eq!(needed(), Release::V3_5);
        storage.applied(Index(11), Release::V3_7);
        storage.applied(Index(12), Release::V3_6);
        assert_eq!(needed(), Release::V3_7);
        storage.written(Release::V3_7, Index(11));
        assert_eq!(needed(), Release::V3_6);
        storage.written(Release::V3_6, Index(12));
        assert_eq!((needed(), storage.level(), storage.version()), (Release::V3_5, Release::V3_6, Some("3.6.0")));
        storage.written(Release::V3_5, Index(12));
        assert_eq!(storage.version(), None, "3.5 does not say what it is");
    }
}

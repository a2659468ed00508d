//! Tracks a member's newest checkpoint, its storage version, and whether an early checkpoint has been requested.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use evenkeel_raft::Index;

use super::delta::Chain;
use super::pauses::Pauses;
use super::reclaim::Requests;
use crate::member::Context;
use crate::release::Release;
use crate::state::shared::Shared;

/// The checkpoints of one member.
pub struct Checkpoints {
    pub(super) context: Arc<Context>,
    pub(super) shared: Arc<Shared>,
    /// The index of the newest durable checkpoint. The lock is held while a checkpoint is being written.
    pub(super) newest: tokio::sync::Mutex<Index>,
    /// What a delta would follow. It changes only under the lock of `newest`.
    chain: Mutex<Option<Chain>>,
    /// Set when a checkpoint would free WAL segments.
    pub(super) wanted: AtomicBool,
    pub(super) pauses: Pauses,
    pub(crate) defragmentations: Requests,
    /// The oldest segment with spooled entries, or `u32::MAX`.
    pub(super) first_spooled: AtomicU32,
    level: StorageLevel,
}

impl Checkpoints {
    /// Creates the tracker for a member that has just loaded its state from a checkpoint at storage version `level`.
    pub fn new(context: &Arc<Context>, shared: &Arc<Shared>, level: Release) -> Arc<Checkpoints> {
        let newest = shared.applied_index();
        Arc::new(Checkpoints {
            context: context.clone(),
            shared: shared.clone(),
            newest: tokio::sync::Mutex::new(newest),
            chain: Mutex::default(),
            wanted: AtomicBool::new(false),
            pauses: Pauses::default(),
            defragmentations: Requests::default(),
            first_spooled: AtomicU32::new(u32::MAX),
            level: StorageLevel::new(level, newest),
        })
    }

    /// Locks the index of the newest checkpoint. A checkpoint that is being written continues at full speed.
    pub(crate) async fn lock_newest(&self) -> tokio::sync::MutexGuard<'_, Index> {
        if self.is_writing() {
            self.pauses.revoke();
        }
        self.newest.lock().await
    }

    pub(super) fn chain(&self) -> std::sync::MutexGuard<'_, Option<Chain>> {
        self.chain.lock().expect("not poisoned")
    }

    /// The storage version of the data on disk.
    pub fn storage(&self) -> &StorageLevel {
        &self.level
    }

    /// Requests an early checkpoint, because it would free WAL segments.
    pub fn want_checkpoint(&self) {
        self.wanted.store(true, Ordering::Relaxed);
    }

    /// Records the oldest segment with spooled entries. Garbage collection cannot move those, so it spares that segment and the
    /// later ones.
    pub(crate) fn set_first_spooled(&self, segment: Option<u32>) {
        self.first_spooled.store(segment.unwrap_or(u32::MAX), Ordering::Relaxed);
    }

    /// Whether a checkpoint is being written.
    pub fn is_writing(&self) -> bool {
        self.newest.try_lock().is_err()
    }
}

/// The storage version of the newest checkpoint, and the version that the WAL entries after it require.
pub struct StorageLevel {
    inner: Mutex<Inner>,
}

struct Inner {
    /// The storage version of the newest checkpoint.
    level: Release,
    /// The index of the newest checkpoint.
    checkpoint: Index,
    /// For each version, the index of the last applied entry that requires it.
    needed: [Index; Release::ALL.len()],
}

impl Inner {
    /// The lowest version that supports all entries applied after the newest checkpoint.
    fn needed(&self) -> Release {
        let behind = Release::ALL.into_iter().zip(self.needed).filter(|(_, index)| self.checkpoint < *index);
        behind.map(|(level, _)| level).max().unwrap_or(Release::V3_5)
    }
}

impl StorageLevel {
    /// Creates the tracker for a newest checkpoint at index `checkpoint` and storage version `level`.
    pub fn new(level: Release, checkpoint: Index) -> StorageLevel {
        let inner = Inner { level, checkpoint, needed: Default::default() };
        StorageLevel { inner: Mutex::new(inner) }
    }

    fn inner(&self) -> std::sync::MutexGuard<'_, Inner> {
        self.inner.lock().expect("not poisoned")
    }

    /// The storage version of the newest checkpoint.
    pub fn level(&self) -> Release {
        self.inner().level
    }

    /// The lowest version that supports all entries applied after the newest checkpoint.
    pub(super) fn needed(&self) -> Release {
        self.inner().needed()
    }

    /// The storage version as a string, or `None` for 3.5, which does not record one.
    pub fn version(&self) -> Option<&'static str> {
        Some(self.level()).filter(|level| crate::state::feature_gates::STORAGE_VERSION <= *level).map(Release::cluster)
    }

    /// Records that the applied entry at `index` requires version `needs`.
    pub(crate) fn applied(&self, index: Index, needs: Release) {
        let place = Release::ALL.iter().position(|level| *level == needs).expect("Release::ALL lists every release");
        self.inner().needed[place] = index;
    }

    /// Records a new newest checkpoint.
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

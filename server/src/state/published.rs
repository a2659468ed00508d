//! What requests ask of the state all the time, without waiting for it.
//!
//! Each put asks how large the store is and what the cluster has agreed on. Through the state's lock a thousand clients
//! would wait for each entry that is applied, and every one that waits too long takes a thread of its own, with memory that
//! the allocator keeps for it. So whoever changes the state leaves these figures here, before it lets go of the lock.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use super::{State, quota};
use crate::release::Version;

/// See the module's text.
#[derive(Default)]
pub(crate) struct Published {
    used_bytes: AtomicU64,
    revision: AtomicI64,
    /// Major and minor, 32 bits each; 0 is none, for no version is 0.0.
    version: AtomicU64,
}

impl Published {
    /// Of a state to begin with.
    pub(crate) fn of(state: &State) -> Published {
        let published = Published::default();
        published.update(state);
        published
    }

    /// The state has changed.
    pub(crate) fn update(&self, state: &State) {
        let packed = |version: Version| u64::from(version.major) << 32 | u64::from(version.minor);
        self.used_bytes.store(quota::used_bytes(&state.store), Ordering::Release);
        self.revision.store(state.store.revision().0, Ordering::Release);
        self.version.store(state.cluster().version.map_or(0, packed), Ordering::Release);
    }

    /// What the store takes of the quota.
    pub(crate) fn used_bytes(&self) -> u64 {
        self.used_bytes.load(Ordering::Acquire)
    }

    /// The store's revision.
    pub(crate) fn revision(&self) -> i64 {
        self.revision.load(Ordering::Acquire)
    }

    /// The agreed API version.
    pub(crate) fn version(&self) -> Option<Version> {
        let packed = self.version.load(Ordering::Acquire);
        (packed != 0).then_some(Version { major: (packed >> 32) as u32, minor: packed as u32 })
    }
}

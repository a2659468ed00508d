//! Caches the hashes of recent compactions. For those revisions, `HashKV` returns the same result as before the
//! compaction, until the member restarts.
//!
//! Each hash is computed in the background from a pinned copy of the key index. The index has every value's checksum,
//! so no values are read and the WAL can shrink in the meantime. The cache is not part of the replicated state.
//!
//! Hashing a large store takes seconds, so it pauses regularly to leave the CPU to requests. It stops pausing while a request
//! waits for the hash, or while a later compaction is being hashed.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use evenkeel_mvcc::{ByRevision, Revision, Store};
use evenkeel_types::thresholds;
use tokio::sync::watch;

use super::{Bump, HashKv, Hasher, counts};
use crate::env::block_in_place;
use crate::member::Context;
use crate::util::duty_cycle::DutyCycle;

/// The number of compactions to cache, as in etcd.
const COMPACTIONS_MAX: usize = 10;
/// The maximum number of hashes in progress, each of which pins a copy of the key index. As in etcd, a compaction that
/// follows others too closely is not cached.
const UNFINISHED_MAX: usize = 2;
/// The approximate maximum number of scans of the key index for one hash.
const SLICES_MAX: usize = 16;
/// The limit for the total of one hash's pauses, because its copy of the key index takes memory.
const DELAY_MAX: Duration = Duration::from_secs(30);

type Compactions = VecDeque<(Revision, watch::Receiver<Option<HashKv>>)>;

/// A member's cached compaction hashes, oldest first.
#[derive(Default)]
pub(crate) struct CompactionHashCache(Mutex<Compactions>);

impl CompactionHashCache {
    /// Starts hashing a compaction at `revision`. `before` is the store as it was before the compaction.
    pub fn compacted(&self, context: &Arc<Context>, before: Store, bump: Bump, revision: Revision) {
        let mut all = self.lock();
        // In a `HashKV` request, revision 0 means the current revision, so it could never be looked up.
        if revision.0 == 0 || UNFINISHED_MAX <= all.iter().filter(|(_, hash)| hash.borrow().is_none()).count() {
            return;
        }
        if all.len() == COMPACTIONS_MAX {
            all.pop_front();
        }
        let (found, hash) = watch::channel(None);
        let context = context.clone();
        let previous = all.back().map(|(_, hash)| hash.clone());
        all.push_back((revision, hash));
        tokio::spawn(async move {
            // The cache has one receiver. Each further one belongs to a waiting request or to the next compaction's task.
            let _previous = previous;
            let is_urgent = || 1 < found.receiver_count();
            tokio::select! {
                biased;
                () = found.closed() => {}
                hash = of_compaction(&context, &before, bump, revision, is_urgent) => { found.send_replace(Some(hash)); }
            }
            block_in_place(
                &*context.env.clock,
                thresholds::HASH_SLICE_VERSIONS.get() < before.version_count() as usize,
                || drop(before),
            );
        });
    }

    /// Returns the hash of the compaction at `revision`, waiting for it if it is still being computed.
    pub async fn at(&self, revision: Revision) -> Option<HashKv> {
        let mut hash = self.lock().iter().find(|(at, _)| *at == revision)?.1.clone();
        *hash.wait_for(Option::is_some).await.ok()?
    }

    /// Clears the cache after the state was replaced, because the old state may have been corrupt.
    pub fn forget(&self) {
        self.lock().clear();
    }

    fn lock(&self) -> MutexGuard<'_, Compactions> {
        self.0.lock().expect("not poisoned")
    }
}

pub(super) async fn of_compaction(
    context: &Context,
    before: &Store,
    bump: Bump,
    revision: Revision,
    is_urgent: impl Fn() -> bool,
) -> HashKv {
    let mut hasher = Hasher::new(bump);
    let mut cycle = DutyCycle::new(DELAY_MAX);
    let mut versions = ByRevision::new(
        revision,
        thresholds::HASH_SLICE_VERSIONS.get().max(before.version_count() as usize / SLICES_MAX),
    );
    while !versions.is_done() {
        let began = context.now();
        // In etcd's compaction the set of live versions is never empty: it has at least the tombstones of that
        // revision.
        versions
            .scan_where(before, thresholds::HASH_SCAN_VERSIONS.get(), |version, lives| counts(before, version, lives));
        std::iter::from_fn(|| versions.take())
            .take(thresholds::HASH_SCAN_VERSIONS.get())
            .for_each(|version| hasher.unread(&version));
        if !versions.is_done() {
            context.pace(&mut cycle, began, is_urgent()).await;
        }
    }
    hasher.reach(revision);
    HashKv { hash: hasher.crc, compacted: before.compacted(), revision }
}

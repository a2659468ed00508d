//! The hashes of the last compactions: `HashKV` answers for these revisions as it did before them, until the member restarts.
//!
//! Each is worked out beside the member's other work, from a pinned copy of the index. That has the checksum of every value,
//! so nothing is read, and the log may shrink meanwhile. No part of the replicated state.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};

use evenkeel_mvcc::{ByRevision, Revision, Store};
use tokio::sync::watch;

use super::{HashKv, Hasher, VERSIONS_PER_TURN, counts};
use crate::env::{Context, block_in_place};

/// Compactions that are remembered (etcd's figure).
const COMPACTIONS_MAX: usize = 10;
/// Copies of the index that are pinned. As in etcd, a compaction that follows others too closely is not remembered.
const UNFINISHED_MAX: usize = 2;
/// The index is walked about so many times at most,
const SLICES_MAX: usize = 16;
/// and once if it has no more versions than this.
const SLICE_VERSIONS_MIN: usize = 1 << 16;

type Compactions = VecDeque<(Revision, watch::Receiver<Option<HashKv>>)>;

/// Those of one member, oldest first.
#[derive(Default)]
pub(crate) struct Remembered(Mutex<Compactions>);

impl Remembered {
    /// The store that was `before` has been compacted at `revision`.
    pub fn compacted(&self, context: &Arc<Context>, before: Store, revision: Revision) {
        let mut all = self.lock();
        // In a question 0 means the newest revision.
        if revision.0 == 0 || UNFINISHED_MAX <= all.iter().filter(|(_, hash)| hash.borrow().is_none()).count() {
            return;
        }
        if all.len() == COMPACTIONS_MAX {
            all.pop_front();
        }
        let ((found, hash), context) = (watch::channel(None), context.clone());
        all.push_back((revision, hash));
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = found.closed() => {}
                hash = of_compaction(&before, revision) => { found.send_replace(Some(hash)); }
            }
            block_in_place(&*context.env.clock, SLICE_VERSIONS_MIN < before.version_count() as usize, || drop(before));
        });
    }

    /// That of the compaction at `revision`, as soon as it is known.
    pub async fn at(&self, revision: Revision) -> Option<HashKv> {
        let mut hash = self.lock().iter().find(|(at, _)| *at == revision)?.1.clone();
        *hash.wait_for(Option::is_some).await.ok()?
    }

    /// The state was replaced, perhaps because it was damaged.
    pub fn forget(&self) {
        self.lock().clear();
    }

    fn lock(&self) -> MutexGuard<'_, Compactions> {
        self.0.lock().expect("not poisoned")
    }
}

async fn of_compaction(before: &Store, revision: Revision) -> HashKv {
    let mut hasher = Hasher::new();
    let mut versions = ByRevision::new(revision, SLICE_VERSIONS_MIN.max(before.version_count() as usize / SLICES_MAX));
    while !versions.is_done() {
        versions.look(before, VERSIONS_PER_TURN);
        let some = std::iter::from_fn(|| versions.take()).take(VERSIONS_PER_TURN);
        // To etcd's compaction something always lives, if only the tombstones of its revision.
        some.filter(|version| counts(before, version, revision, false)).for_each(|version| hasher.unread(&version));
        if !versions.is_done() {
            tokio::task::yield_now().await;
        }
    }
    HashKv { hash: hasher.crc, compacted: before.compacted(), revision }
}

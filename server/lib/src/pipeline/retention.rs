//! Decides how much of the Raft log is kept in memory.
//!
//! As in etcd 3.6 and later, the in-memory log is truncated independently of checkpoints. Applied entries are dropped
//! once there are more than `snapshot_catchup_entries` of them or more than `raft_log_bytes` bytes. A follower within
//! that range catches up from memory, and one further behind gets a Raft snapshot. Followers are served from memory and
//! restarts from the WAL, so the two need not be truncated at the same index.
//!
//! While a snapshot is being sent, and until its receiver has caught up, the entries after the snapshot are retained.
//! Otherwise the receiver would immediately need another one. After the transfer, nothing is dropped until the receiver
//! reports its position, because the leader probes it at the first retained entry. This retention is bounded too. It
//! ends if the receiver is silent, or has its snapshot but makes no progress, or if the log exceeds
//! [`Limits::retained_bytes`]. That limit [grows with the store](retained_bytes), as the duration of a transfer does.
//! The driver spools the data of retained entries to the disk, after which only their bookkeeping counts.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_raft::{Index, NodeId, Raft};

/// Entries are no longer retained for a receiver that has its snapshot but makes no progress for this long.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);
/// The memory that an entry still takes after its data has been spooled, including the spare capacity of the queues.
const SPOOLED_ENTRY_BYTES: usize = 96;
/// A snapshot receiver can catch up if the transfer is this many times as fast as the clients' writes.
const TRANSFER_SPEEDUP: u64 = 8;

/// Returns the limit on the entries that are retained for snapshot receivers. Beyond `minimum`, it never exceeds the
/// memory `budget`, because a leader that runs out of memory is worse than a member that lags.
pub fn retained_bytes(minimum: usize, store_bytes: u64, budget: usize) -> usize {
    minimum.max((store_bytes / TRANSFER_SPEEDUP).min(budget as u64) as usize)
}

/// The limits on the in-memory Raft log.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The number of applied entries to keep.
    pub entries: u64,
    /// The limit on their payload bytes.
    pub bytes: usize,
    /// The limit on the log's memory while entries are retained for snapshot receivers.
    pub retained_bytes: usize,
}

struct Receiver {
    /// The receiver needs the entries after this index.
    from: Index,
    /// Set once the transfer has ended: the time of the receiver's last progress.
    following_since: Option<Duration>,
}

/// The snapshot receivers for which entries are retained.
#[derive(Default)]
pub struct Retention {
    receivers: BTreeMap<NodeId, Receiver>,
}

impl Retention {
    /// Records that a snapshot at `index` is being sent to `peer`.
    pub fn began(&mut self, peer: NodeId, index: Index) {
        self.receivers.insert(peer, Receiver { from: index, following_since: None });
    }

    /// Records that the transfer has ended, successfully or not. Entries are still retained, because the receiver may
    /// have rejected a snapshot that it does not need, and will then soon report its position.
    pub fn ended(&mut self, peer: NodeId, now: Duration) {
        if let Some(receiver) = self.receivers.get_mut(&peer) {
            receiver.following_since = Some(now);
        }
    }

    /// The number of receivers for which entries are retained.
    pub fn count(&self) -> usize {
        self.receivers.len()
    }

    /// The highest index that may be dropped, given the `applied` index.
    pub fn forgettable(&mut self, raft: &Raft, applied: Index, limits: Limits, now: Duration) -> Index {
        let spooled = (raft.last_evicted().next().0 - raft.first_index().0) as usize;
        if limits.retained_bytes < raft.log_bytes() + spooled * SPOOLED_ENTRY_BYTES {
            for peer in std::mem::take(&mut self.receivers).into_keys() {
                tracing::warn!(
                    remote_peer_id = %peer,
                    limit_bytes = limits.retained_bytes,
                    "too much was written during a snapshot transfer, so the receiver will need another snapshot; if this \
                     repeats, raise --snapshot-transfer-rate or --max-bytes-in-flight, or reduce the writes"
                );
            }
        }
        let upto = Index(applied.0.saturating_sub(limits.entries)).max(raft.last_evicted());
        // The result if no entries are retained for a receiver.
        let alone = || match limits.bytes < raft.log_bytes() {
            true => upto.max(raft.newest_within(limits.bytes)).min(applied),
            false => upto,
        };
        self.receivers.retain(|peer, receiver| {
            let Some(since) = &mut receiver.following_since else { return true };
            let Some((_, progress)) = raft.progress().find(|(id, _)| id == peer) else { return false };
            // Until the receiver has accepted the snapshot, its old match index does not show what it needs.
            let accepted = receiver.from <= progress.matched;
            if receiver.from < progress.matched {
                (receiver.from, *since) = (progress.matched, now);
            } else if !accepted && progress.active {
                // The receiver is responsive and is still storing the snapshot, which has no time limit.
                *since = now;
            }
            let needs_more = !accepted || progress.matched < upto || progress.matched < alone();
            needs_more && now < *since + PROGRESS_TIMEOUT
        });
        // The leader is about to probe such a receiver at the first retained entry. Dropping that entry would force
        // another snapshot, and under steady writes this would repeat forever.
        let matched = |id: &NodeId| raft.progress().find(|(peer, _)| peer == id).map(|(_, progress)| progress.matched);
        let is_asked = |(id, receiver): (&NodeId, &Receiver)| {
            receiver.following_since.is_some() && matched(id).is_some_and(|matched| matched < receiver.from)
        };
        if self.receivers.iter().any(is_asked) {
            return raft.first_index().prev();
        }
        match self.receivers.values().map(|receiver| receiver.from).min() {
            Some(needed) => upto.min(needed),
            None => alone(),
        }
    }
}

#[cfg(test)]
mod tests;

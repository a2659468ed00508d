//! How much of the log stays in memory.
//!
//! As etcd 3.6 and later, the log in memory does not wait for checkpoints: entries behind the applied index go as
//! soon as there are more than `snapshot_catchup_entries` of them, or more than `raft_log_bytes` bytes. A follower
//! that is not further behind catches up from here; one that is gets a snapshot. Followers are served from memory and
//! restarts from the disk, so the log need not be cut at the same place in both.
//!
//! While a snapshot is on its way, and until its receiver has caught up with what happened meanwhile, the entries
//! behind that snapshot stay, or the receiver would need another one at once; after it nothing goes until the receiver has
//! said what it holds, for it is asked for the first entry there is. That is bounded, too: a receiver
//! that is silent, or has its snapshot and makes no progress, is not waited for, and beyond [`Limits::retained_bytes`]
//! nobody is.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_raft::{Index, NodeId, Raft};

/// A receiver that has its snapshot and makes no progress for so long is not waited for any more.
const PATIENCE: Duration = Duration::from_secs(30);

/// The bounds.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Entries behind the applied index.
    pub entries: u64,
    /// Their payload bytes.
    pub bytes: usize,
    /// Those of all entries that stay for receivers of snapshots.
    pub retained_bytes: usize,
}

struct Receiver {
    /// It needs the entries after this one.
    from: Index,
    /// The transfer is over: since when the receiver has made no progress.
    following_since: Option<Duration>,
}

/// The receivers of snapshots for whom entries are kept.
#[derive(Default)]
pub struct Retention {
    receivers: BTreeMap<NodeId, Receiver>,
}

impl Retention {
    /// A snapshot of the state after `index` is on its way to `peer`.
    pub fn began(&mut self, peer: NodeId, index: Index) {
        self.receivers.insert(peer, Receiver { from: index, following_since: None });
    }

    /// It has arrived, or will not: its receiver may have refused it because it holds all that, and says so soon.
    pub fn ended(&mut self, peer: NodeId, now: Duration) {
        if let Some(receiver) = self.receivers.get_mut(&peer) {
            receiver.following_since = Some(now);
        }
    }

    /// The newest entry that may be forgotten, given what was `applied`.
    pub fn forgettable(&mut self, raft: &Raft, applied: Index, limits: Limits, now: Duration) -> Index {
        if limits.retained_bytes < raft.log_bytes() {
            self.receivers.clear();
        }
        let upto = Index(applied.0.saturating_sub(limits.entries));
        // What goes when nobody is waited for.
        let alone = || match limits.bytes < raft.log_bytes() {
            true => upto.max(raft.newest_within(limits.bytes)).min(applied),
            false => upto,
        };
        self.receivers.retain(|peer, receiver| {
            let Some(since) = &mut receiver.following_since else { return true };
            let Some((_, progress)) = raft.progress().find(|(id, _)| id == peer) else { return false };
            // Until it has accepted the snapshot itself, what it matched before says nothing of what it needs.
            let accepted = receiver.from <= progress.matched;
            if receiver.from < progress.matched {
                (receiver.from, *since) = (progress.matched, now);
            } else if !accepted && progress.active {
                // It stores what it got, which takes as long as it takes.
                *since = now;
            }
            let needs_more = !accepted || progress.matched < upto || progress.matched < alone();
            needs_more && now < *since + PATIENCE
        });
        // It is about to be asked for the first entry we have. Forgotten meanwhile, that could only be replaced by another
        // snapshot, under steady writes again and again.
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

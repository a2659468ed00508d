//! Raft snapshots for followers that are too far behind, and log compaction.
//!
//! Snapshot data never passes through this crate. A leader that lacks the entries that a follower needs lists the
//! follower once in `Ready::snapshots_wanted`. The caller transfers the snapshot and reports `SnapshotDone`. On the
//! follower, the caller passes in `Body::Snapshot` when the data is complete, with this result:
//!
//! | Condition | Result |
//! |---|---|
//! | The follower has no configuration. | The snapshot replaces everything, even if it is the empty bootstrap state. |
//! | The snapshot's index is already committed. | The follower ignores it and acknowledges its own commit index. |
//! | The log has the snapshot's last entry. | The log is kept, and is committed up to that entry. |
//! | Otherwise | The snapshot replaces the log and the state machine, and is persisted before any later entry. |

use crate::Raft;
use crate::configuration::Configurations;
use crate::progress::ReplicationState;
use crate::role::RoleState;
use crate::types::{Index, NodeId, SnapshotMeta};

impl Raft {
    pub(crate) fn handle_snapshot(&mut self, leader: NodeId, meta: SnapshotMeta) {
        let is_joining = self.configuration().voters.is_empty();
        if !is_joining && self.contradicts_committed(meta.index, meta.term) {
            self.contradicted_by = Some(leader);
            return;
        }
        if meta.index <= self.committed && !is_joining {
            return self.acknowledge(leader, self.committed);
        }
        let index = meta.index;
        if self.log.term_at(index) == Some(meta.term) && !is_joining {
            self.committed = index;
            self.configurations.committed(index);
        } else {
            self.log.reset(index, meta.term);
            self.configurations = Configurations::new(index, meta.configuration.clone());
            self.pending_writes.replaced(self.committed, meta);
            (self.committed, self.delivered, self.applied) = (index, index, index);
        }
        self.acknowledge(leader, index);
    }

    /// Handles a joining follower's request for its initial state.
    pub(crate) fn handle_snapshot_request(&mut self, peer: NodeId) {
        let RoleState::Leader(leader_state) = &mut self.state else { return };
        let Some(progress) = leader_state.progress.get_mut(&peer) else { return };
        if progress.state != ReplicationState::Snapshot {
            progress.become_snapshot();
            self.snapshots_wanted.push(peer);
        }
    }

    /// Probes the follower at the log's base, whether or not the transfer succeeded. The follower may have rejected the
    /// snapshot because it already has that entry. If it does not have the entry, its rejection triggers another
    /// snapshot. Probing at the compacted match index instead would cause an endless series of rejected snapshots.
    pub(crate) fn handle_snapshot_done(&mut self, peer: NodeId) {
        let first = self.log.first();
        let RoleState::Leader(leader_state) = &mut self.state else { return };
        let Some(progress) = leader_state.progress.get_mut(&peer) else { return };
        if progress.state == ReplicationState::Snapshot {
            // Pause until the follower sends an acknowledgement or a heartbeat response.
            progress.become_probe(first, true);
        }
    }

    pub(crate) fn compact(&mut self, upto: Index) {
        // Entries that were not submitted to the disk yet must stay, even if they are applied.
        self.log.compact(upto.min(self.applied).min(self.pending_writes.submitted()));
    }

    /// Frees the data of the commands up to `upto`, which the caller has stored elsewhere. They stay in the log. From now
    /// on, appends carry them with empty data, and **the caller must restore the data before it sends such an append**.
    ///
    /// # Panics
    ///
    /// Panics unless the entries are applied.
    pub fn evict(&mut self, upto: Index) {
        assert!(upto <= self.applied, "cannot evict entry {upto}: only {} is applied", self.applied);
        self.log.evict(upto);
    }

    /// Declares that a [restored](crate::Restored) command has empty data in place of `bytes` that are still on the disk. It is
    /// then [evicted](Raft::evict), and the caller must also restore its data before it applies it.
    ///
    /// # Panics
    ///
    /// Panics unless the entry is such a command, and follows all that are evicted.
    pub fn mark_evicted(&mut self, index: Index, bytes: usize) {
        self.log.mark_evicted(index, bytes);
    }

    /// Returns the index up to which data is [evicted](Raft::evict), or `first_index() - 1` if none is.
    pub fn last_evicted(&self) -> Index {
        self.log.last_evicted()
    }
}

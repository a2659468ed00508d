//! The inputs for starting a member: its configuration and the state restored from disk.

use alloc::vec::Vec;

use crate::mutant::Mutants;
use crate::types::{Entry, HardState, Index, NodeId, SnapshotMeta, Term};

/// A member's identity and limits.
#[derive(Clone, Debug)]
pub struct Config {
    /// The ID of this member. Must not be 0.
    pub id: NodeId,
    /// The election timeout in ticks. A voter campaigns after hearing from no leader for a random time between this
    /// value and twice this value.
    pub election_ticks: u32,
    /// The heartbeat interval in ticks.
    pub heartbeat_ticks: u32,
    /// Enables pre-vote, so that a member that cannot win does not disrupt the cluster (Raft dissertation, 9.6).
    pub pre_vote: bool,
    /// Enables check-quorum: a leader steps down if it does not hear from a quorum, and voters that hear from a leader
    /// reject other candidates (Raft dissertation, 6.2).
    pub check_quorum: bool,
    /// The maximum payload bytes in one append. A single larger entry is still sent.
    pub max_message_bytes: usize,
    /// The maximum number of non-empty appends in flight to one follower.
    pub max_inflight_messages: usize,
    /// The maximum payload bytes in flight to one follower.
    pub max_inflight_bytes: usize,
    /// The maximum uncommitted payload bytes on a leader. Proposals beyond it fail with
    /// [`Busy`](crate::ProposeError::Busy). A proposal of any size is accepted when nothing is uncommitted.
    pub max_uncommitted_bytes: usize,
    /// The maximum payload bytes of committed entries in one [`Ready`](crate::Ready). A single larger entry is still
    /// delivered.
    pub max_committed_batch_bytes: usize,
    /// The maximum number of read batches that wait for a read index.
    pub max_waiting_reads: usize,
    /// The seed for randomized election timeouts. Give each member a different one.
    pub seed: u64,
    /// The enabled mutants.
    pub mutants: Mutants,
}

impl Config {
    /// Returns etcd's default settings, with limits added where etcd has none.
    pub fn new(id: NodeId, seed: u64) -> Config {
        Config {
            id,
            election_ticks: 10,
            heartbeat_ticks: 1,
            pre_vote: true,
            check_quorum: true,
            max_message_bytes: 1 << 20,
            max_inflight_messages: 512,
            max_inflight_bytes: 64 << 20,
            max_uncommitted_bytes: 64 << 20,
            max_committed_batch_bytes: 4 << 20,
            max_waiting_reads: 1024,
            seed,
            mutants: Mutants::NONE,
        }
    }

    pub(crate) fn check(&self) {
        assert_ne!(self.id, NodeId(0), "the member ID must not be 0");
        assert!(0 < self.heartbeat_ticks, "heartbeat_ticks must be positive");
        assert!(self.heartbeat_ticks < self.election_ticks, "heartbeat_ticks must be less than election_ticks");
        assert!(0 < self.max_inflight_messages);
        assert!(0 < self.max_inflight_bytes);
        assert!(0 < self.max_waiting_reads);
    }
}

/// The state that a member restores from disk at startup.
#[derive(Clone, Debug, Default)]
pub struct Restored {
    /// Term and vote.
    pub hard_state: HardState,
    /// The newest checkpoint. For a new cluster it has index 0, term 0 and the initial configuration.
    pub snapshot: SnapshotMeta,
    /// The durable entries, in order and without gaps. The first index must be at most the snapshot's index plus one.
    pub entries: Vec<Entry>,
    /// The term of the entry before the first of `entries`. Ignored if `entries` is empty.
    pub first_prev_term: Term,
    /// The applied index of the state machine. Must equal the snapshot's index.
    pub applied: Index,
}

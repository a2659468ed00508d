//! The inputs and outputs of the Raft state machine.

use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::message::{Message, ReadContext};
use crate::types::{Configuration, Entry, HardState, Index, NodeId, SnapshotMeta, Term};

/// The sequence number of a [`Write`]. It increases by one with each write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriteSeq(pub u64);

/// An event for a member to process.
#[derive(Clone, Debug)]
pub enum Input {
    /// One tick of the local clock has passed.
    Tick,
    /// A message arrived.
    Message {
        /// The sender.
        from: NodeId,
        /// The message.
        message: Message,
    },
    /// Requests a read index for a batch of reads. The result is returned in [`Ready::reads`].
    Read {
        /// Identifies the batch.
        context: ReadContext,
    },
    /// Every [`Ready::write`] up to and including this one is durable.
    Persisted {
        /// The newest durable write.
        write: WriteSeq,
    },
    /// The state machine has applied the entries up to `index`.
    Applied {
        /// The newest applied entry.
        index: Index,
    },
    /// Compacts the in-memory log. A checkpoint must cover the removed entries.
    Compact {
        /// The last entry to remove. It is capped at the applied index.
        upto: Index,
    },
    /// A message to `peer` could not be delivered, because its queue was full or its connection is down.
    Unreachable {
        /// The member.
        peer: NodeId,
    },
    /// A snapshot transfer to `peer` has succeeded or failed. The leader probes the follower again.
    SnapshotDone {
        /// The member.
        peer: NodeId,
    },
    /// A leader-down hint: `peer` was reachable and now refuses connections, so its process is gone. If it was the
    /// leader, an election starts without waiting for the timeout. A wrong hint only costs a failed pre-vote.
    Suspect {
        /// The member.
        peer: NodeId,
    },
    /// Transfers leadership to a voter as soon as that voter has the complete log. See [`crate::transfer`].
    Transfer {
        /// The next leader.
        to: NodeId,
    },
    /// Makes a leader that cannot replicate its entries step down and tell a voter to campaign immediately. See
    /// [`crate::transfer`].
    Resign {
        /// The voter that should campaign.
        to: NodeId,
    },
    /// Starts a campaign immediately, for a test or an operator. Pre-vote and the leader lease apply as in any other
    /// campaign.
    Campaign,
}

/// A disk write. Persist the fields in order, then report [`Input::Persisted`] with `seq`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Write {
    /// Identifies this write.
    pub seq: WriteSeq,
    /// Term and vote, when they changed.
    pub hard_state: Option<HardState>,
    /// A snapshot to install before the entries. It replaces the entire log and state machine.
    pub snapshot: Option<SnapshotMeta>,
    /// Entries to append. If the log already has the first index, that entry and all later ones are replaced.
    pub entries: Vec<Entry>,
    /// Messages to send only when all of the above is durable.
    pub messages: Vec<(NodeId, Message)>,
}

/// The result of an [`Input::Read`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ReadState {
    /// The batch may be served once `index` is applied.
    Confirmed {
        /// The batch.
        context: ReadContext,
        /// The read index.
        index: Index,
    },
    /// The batch was dropped, because there is no leader, the leader changed or too many batches are waiting. Retry
    /// with a new context.
    Dropped {
        /// The batch.
        context: ReadContext,
    },
}

/// A member's Raft role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// Follows a leader, or waits for one.
    #[default]
    Follower,
    /// Requests pre-votes, to find out whether it could win an election.
    PreCandidate,
    /// Requests votes.
    Candidate,
    /// Leads the cluster.
    Leader,
}

/// A member's term, role and leader. This corresponds to `SoftState` in etcd/raft, with the term added.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SoftState {
    /// The current term.
    pub term: Term,
    /// The member's role in that term.
    pub role: Role,
    /// The current leader, if known. On a leader, this is its own ID.
    pub leader: Option<NodeId>,
}

#[doc(hidden)]
pub use self::SoftState as Standing;

/// The pending output of a member. Process the fields in order, except that `messages` may be sent at any time.
#[must_use]
#[derive(Debug, Default)]
pub struct Ready {
    /// The term, role and leader, if any of them changed.
    pub standing: Option<SoftState>,
    /// The membership, if it changed. This is the newest configuration in the log, which may be uncommitted.
    pub configuration: Option<Configuration>,
    /// Messages to send immediately. A leader sends entries before they are on its own disk.
    pub messages: Vec<(NodeId, Message)>,
    /// Data to write to the disk.
    pub write: Option<Write>,
    /// Entries to apply, in order. They are committed, and durable on this member.
    pub committed: Vec<Entry>,
    /// The results of read requests.
    pub reads: Vec<ReadState>,
    /// Followers that need a Raft snapshot, because they are joining or lack entries that were compacted.
    pub snapshots_wanted: Vec<NodeId>,
}

/// The reason why a proposal was rejected. The state is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposeError {
    /// No leader is known. Retry after an election.
    NoLeader,
    /// This member is not the leader, and forwarding was disabled. Retry on the member in `hint`.
    NotLeader {
        /// The leader, when known.
        hint: Option<NodeId>,
    },
    /// Too many uncommitted bytes. Try again later.
    Busy,
    /// A leadership transfer is in progress. Retry on the next leader.
    Transferring,
}

/// A proposal's bytes.
pub type Data = Arc<[u8]>;

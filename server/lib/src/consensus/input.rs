//! The messages that the rest of the server sends to the Raft driver.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_raft::{ChangeError, Data, Index, MemberChange, Mutants, NodeId};
use tokio::sync::oneshot;

use super::readers::Readers;
use crate::env::queue::Weigh;
use crate::member::links::Heard;
use crate::state::received::ReceivedSnapshot;

/// A message to the Raft driver.
pub enum Input {
    /// Propose a request to the Raft log.
    Propose {
        /// The encoded request.
        data: Data,
        /// The term in which this member must be the leader, or `None` if the request may go to any leader.
        only_in_term: Option<u64>,
        /// The request ID, used to notify the caller if the proposal is rejected.
        id: u64,
    },
    /// Start a leadership transfer.
    Transfer {
        /// The transferee, or `None` to let the driver choose.
        to: Option<NodeId>,
        /// Receives the transferee, or `None` if no transfer was started.
        began: oneshot::Sender<Option<NodeId>>,
    },
    /// Obtain a read index for a group of linearizable reads.
    Read {
        /// The reads that receive the index to wait for.
        readers: Readers,
        /// Whether the reads are for a lease operation, such as a renewal or an expiry.
        for_leases: bool,
    },
    /// Sending a Raft snapshot has ended.
    SnapshotDone {
        /// The receiver.
        peer: NodeId,
    },
    /// Propose a membership change.
    Change(Proposal),
    /// Report the health of the other members.
    Health {
        /// Receives the report.
        reply: oneshot::Sender<Health>,
    },
    /// A Raft snapshot has been received in full and is ready to be installed.
    SnapshotArrived(Box<ReceivedSnapshot>),
    /// The state is corrupt: stop applying entries until a Raft snapshot arrives. The reply is the index of the last
    /// entry that is still applied.
    BeginRepair(oneshot::Sender<Index>),
    /// Stop waiting for the snapshot that was requested for a repair.
    GiveUpRepair,
    /// Send a Raft snapshot to this follower, whose state is corrupt.
    SendState(NodeId),
}

impl Weigh for Input {
    fn weight_bytes(&self) -> usize {
        match self {
            Input::Propose { data, .. } | Input::Change(Proposal { data, .. }) => data.len(),
            Input::Transfer { .. } | Input::Read { .. } | Input::Health { .. } => 0,
            Input::BeginRepair(_) | Input::GiveUpRepair | Input::SendState(_) => 0,
            // A snapshot's values are on disk, and only a few snapshots can be queued (see `RECEIVED_MAX`).
            Input::SnapshotDone { .. } | Input::SnapshotArrived(_) => 0,
        }
    }
}

/// A membership change that the leader's driver is asked to propose.
pub struct Proposal {
    /// The request ID.
    pub id: u64,
    /// The change is proposed only if this member is the leader in this term.
    pub term: u64,
    /// The index of the configuration that the change was validated against. It must still be the current one.
    pub configuration_index: Index,
    /// The configuration change for Raft.
    pub changes: Vec<MemberChange>,
    /// The payload for the state machine.
    pub data: Data,
    /// Receives the entry's index.
    pub reply: oneshot::Sender<Result<Index, ChangeError>>,
}

/// The leader's current view of the cluster's health.
#[derive(Clone, Debug, Default)]
pub struct Health {
    /// The leader's term.
    pub term: u64,
    /// The leader's member ID.
    pub own: u64,
    /// The log index of the latest configuration.
    pub configuration_index: Index,
    /// The last index that is durable on the leader.
    pub persisted: Index,
    /// The match index of each other member.
    pub matched: BTreeMap<NodeId, Index>,
    /// How long each other member has been in uninterrupted contact. Members that are out of contact are absent.
    pub heard_for: BTreeMap<NodeId, Duration>,
    /// This member has just become the leader, and a connected voter has not responded to it yet.
    pub awaits_responses: bool,
    /// The members that each member hears directly. It is empty unless relaying is enabled.
    pub links: Heard,
    /// The mutants that are enabled on this member.
    pub mutants: Mutants,
}

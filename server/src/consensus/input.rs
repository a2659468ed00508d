//! What the rest of a member says to the driver of its Raft core.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_raft::{ChangeError, Data, Index, MemberChange, Mutants, NodeId};
use tokio::sync::oneshot;

use super::readers::Readers;
use crate::env::queue::Weigh;
use crate::state::received::ReceivedSnapshot;

/// What the driver can be told.
pub enum Input {
    /// A client's request to put into the log.
    Propose {
        /// The encoded request.
        data: Data,
        /// The term in which this member must lead, or `None` to let any leader have it.
        only_in_term: Option<u64>,
        /// Its id; who waits for it is told when it is refused.
        id: u64,
    },
    /// Leadership is to change hands.
    Transfer {
        /// The next leader; none to leave the choice to the driver.
        to: Option<NodeId>,
        /// Told who it will be, if a transfer has begun.
        began: oneshot::Sender<Option<NodeId>>,
    },
    /// Reads want an index.
    Read {
        /// Get the index to wait for.
        readers: Readers,
        /// A lease is to be renewed or ended.
        for_leases: bool,
    },
    /// Nobody gets the entries of this member.
    Resign(Resignation),
    /// A transfer of a snapshot has ended.
    SnapshotDone {
        /// The receiver.
        peer: NodeId,
    },
    /// A change of who takes part.
    Change(Proposal),
    /// What is seen of the others.
    Health {
        /// Gets it.
        reply: oneshot::Sender<Health>,
    },
    /// A snapshot has arrived completely and waits to replace the state.
    SnapshotArrived(Box<ReceivedSnapshot>),
    /// The state is damaged: nothing more is applied until a snapshot has come. The reply names the last entry that is.
    BeginRepair(oneshot::Sender<Index>),
    /// None will come.
    GiveUpRepair,
    /// The state of this follower is damaged: it gets a snapshot.
    SendState(NodeId),
}

impl Weigh for Input {
    fn weight_bytes(&self) -> usize {
        match self {
            Input::Propose { data, .. } | Input::Change(Proposal { data, .. }) => data.len(),
            Input::Transfer { .. } | Input::Resign(_) | Input::Read { .. } | Input::Health { .. } => 0,
            Input::BeginRepair(_) | Input::GiveUpRepair | Input::SendState(_) => 0,
            // Its values are on disk, and few can wait (see `RECEIVED_MAX`).
            Input::SnapshotDone { .. } | Input::SnapshotArrived(_) => 0,
        }
    }
}

/// A change for the driver of the leader.
pub struct Proposal {
    /// The request.
    pub id: u64,
    /// Only while it leads in this term,
    pub term: u64,
    /// and the configuration is still the one that was checked.
    pub configuration_index: Index,
    /// What Raft is told.
    pub changes: Vec<MemberChange>,
    /// What the state machine is told.
    pub data: Data,
    /// Gets the entry's index.
    pub reply: oneshot::Sender<Result<Index, ChangeError>>,
}

/// What the leader sees at this moment.
#[derive(Clone, Debug, Default)]
pub struct Health {
    /// Its term.
    pub term: u64,
    /// Its own id.
    pub own: u64,
    /// The entry of the newest configuration.
    pub configuration_index: Index,
    /// The end of its durable log.
    pub persisted: Index,
    /// How far the others' durable logs agree with it.
    pub matched: BTreeMap<NodeId, Index>,
    /// For how long the others have been heard or connected without a break; absent when they are not heard now.
    pub heard_for: BTreeMap<NodeId, Duration>,
    /// This member has just become the leader, and a connected voter has not responded to it yet.
    pub awaits_responses: bool,
    /// The bugs that are planted in this member.
    pub mutants: Mutants,
}

/// How far all have come: what is committed, and what the other voters have stored, added up.
pub type Come = (Index, u64);

/// Somebody else should lead.
#[derive(Clone, Copy, Debug)]
pub struct Resignation {
    /// Who.
    pub to: NodeId,
    /// The term in which that was found,
    pub term: u64,
    /// and how far all had come.
    pub come: Come,
}

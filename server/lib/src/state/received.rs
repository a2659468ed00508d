//! A received Raft snapshot, as it is passed from the receiving task to the apply task.

use evenkeel_raft::types::SnapshotMeta;
use evenkeel_raft::{NodeId, Term};

use super::State;
use super::values::Pin;

/// A fully received Raft snapshot. Its values are durable in the WAL, and its key index is in memory.
pub struct ReceivedSnapshot {
    /// The leader that sent it.
    pub from: NodeId,
    /// The leader's term when it sent the snapshot.
    pub term: Term,
    /// The snapshot's index, term and configuration.
    pub meta: SnapshotMeta,
    /// The state.
    pub state: State,
    /// Keeps the WAL segments that hold the snapshot's values.
    pub pins: Vec<Pin>,
}

//! A state that came from the leader, on its way from the task that received it to the one that applies.

use evenkeel_raft::types::SnapshotMeta;
use evenkeel_raft::{NodeId, Term};

use super::State;
use super::values::Pin;

/// A snapshot that has arrived completely: its values are durable in the log, its index is in memory.
pub struct ReceivedSnapshot {
    /// The leader that sent it.
    pub from: NodeId,
    /// The leader's term when it did.
    pub term: Term,
    /// Names it.
    pub meta: SnapshotMeta,
    /// The state.
    pub state: State,
    /// Keeps its values' segments.
    pub pins: Vec<Pin>,
}

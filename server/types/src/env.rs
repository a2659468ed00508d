//! The kinds of messages and faults that a member's environment distinguishes.

/// The category of a peer message. It lets the network keep heartbeats from queuing behind bulk data, and lets a
/// scenario target one category.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MessageKind {
    /// Votes, pre-votes and their responses.
    Vote,
    /// Heartbeats, their responses, and the probes that test links.
    Heartbeat,
    /// Appended entries and their responses.
    Append,
    /// Read index requests and responses.
    Read,
    /// Proposals forwarded to the leader.
    Propose,
    /// Chunks of a Raft snapshot and their responses.
    Snapshot,
    /// Peer RPCs outside Raft, such as forwarded lease keep-alives.
    Ask,
}

impl MessageKind {
    /// The name used in scenarios, logs and metrics.
    pub const fn name(self) -> &'static str {
        match self {
            MessageKind::Vote => "raft.vote",
            MessageKind::Heartbeat => "raft.heartbeat",
            MessageKind::Append => "raft.append",
            MessageKind::Read => "raft.read",
            MessageKind::Propose => "raft.propose",
            MessageKind::Snapshot => "raft.snapshot",
            MessageKind::Ask => "peer.ask",
        }
    }
}

/// A fault of the hardware that the member's corruption checks must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedFault {
    /// A put is applied with a different value.
    WrongValue,
    /// A put is not applied.
    LostWrite,
    /// A lease is granted with a different TTL.
    WrongTtl,
    /// A role appears that no entry has added.
    ExtraRole,
    /// A byte of a Raft snapshot changes on the way to this member.
    SnapshotInTransit,
    /// A byte of a Raft snapshot changes after its chunk has passed the checksum.
    SnapshotInMemory,
}

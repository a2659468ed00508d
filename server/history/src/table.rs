//! The states of a data directory, and all transitions between them.

use crate::{Record, Refusal};

/// The state of a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// It has no checkpoint.
    Empty,
    /// It belongs to a member of a cluster.
    Member,
    /// Its member has stopped because of a recovery.
    Superseded,
    /// Its member has stopped because the leader lacked entries that it had committed.
    Contradicted,
}

impl State {
    /// The state of a directory that has a checkpoint, and no contradiction.
    pub fn of(record: &Record) -> State {
        if record.is_superseded() { State::Superseded } else { State::Member }
    }
}

/// What the flags ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// `--initial-cluster-state new`.
    New,
    /// `--initial-cluster-state existing`, with or without `--replace`.
    Existing,
    /// `--force-new-cluster`.
    Force,
}

/// What a running member has learned from a response. [`crate::peer`] determines it.
#[derive(Clone, Debug, PartialEq)]
pub enum Peer {
    /// The peer has the same history, or one of the two is about to change its incarnation.
    Agrees,
    /// The peer's cluster has removed this member.
    HasRemoved,
    /// The peer has the incarnation that this member lacks. This is the member's new record.
    HasIncarnation(Record),
    /// The peer has taken the place of this member's cluster.
    IsRecovery,
    /// The peer has another history.
    IsStranger,
}

/// What a process does first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Startup {
    /// It becomes a founder, if [`crate::empty::may_bootstrap`] agrees.
    Bootstrap,
    /// It takes the ID that [`crate::empty::identify`] finds.
    Join,
    /// It starts from its data, whatever the `--initial-*` flags say.
    Run,
    /// It begins a cluster of its own, if [`crate::recovery::Force`] agrees.
    Force,
    /// It exits, and changes nothing.
    Refuse(Refusal),
}

/// What a running member does about a peer.
#[derive(Clone, Debug, PartialEq)]
pub enum Reaction {
    /// Nothing.
    Continue,
    /// It stores this record.
    Adopt(Record),
    /// It reports the mismatch, and continues.
    Report,
    /// It exits, and changes nothing.
    Leave,
    /// It reports the mismatch, notes in its record that it is superseded, and exits.
    Yield(Refusal),
}

/// The transitions at a start.
pub fn on_start(state: State, start: Start) -> Startup {
    match (state, start) {
        (State::Empty, Start::New) => Startup::Bootstrap,
        (State::Empty, Start::Existing) => Startup::Join,
        (State::Empty, Start::Force) => Startup::Refuse(Refusal::NothingToForce),
        (_, Start::Force) => Startup::Force,
        (State::Member, _) => Startup::Run,
        (State::Superseded, _) => Startup::Refuse(Refusal::Superseded),
        (State::Contradicted, _) => Startup::Refuse(Refusal::LeaderLacksEntries),
    }
}

/// The transitions of a running member.
pub fn on_response(peer: Peer) -> Reaction {
    match peer {
        Peer::Agrees => Reaction::Continue,
        Peer::HasIncarnation(record) => Reaction::Adopt(record),
        Peer::HasRemoved => Reaction::Leave,
        Peer::IsRecovery => Reaction::Yield(Refusal::Superseded),
        Peer::IsStranger => Reaction::Report,
    }
}

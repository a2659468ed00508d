//! The states of a data directory, and all transitions between them.

use evenkeel_proto::store::incarnation::Kind;

use crate::{Record, Refusal};

/// The state of a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// It has no checkpoint.
    Empty,
    /// It was restored, and no member has started on it.
    Restored,
    /// Its member has bootstrapped a cluster, and has no entry yet.
    Blank,
    /// It belongs to a member of a cluster.
    Member,
    /// Its member has stopped for another history before it had an entry.
    Abandoned,
    /// Its member has stopped because of a recovery.
    Superseded,
    /// Its member has stopped because the leader lacked entries that it had committed.
    Contradicted,
}

impl State {
    /// The state of a directory that has a checkpoint, and no contradiction.
    pub fn of(record: &Record, log_is_empty: bool) -> State {
        match (record.is_superseded(), log_is_empty) {
            (true, true) => State::Abandoned,
            (true, false) => State::Superseded,
            _ if record.is_unstarted() => State::Restored,
            (false, true) if record.kind() == Kind::Bootstrapped => State::Blank,
            (false, _) => State::Member,
        }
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
    HasIncarnation(Box<Record>),
    /// The peer has taken the place of this member's cluster.
    IsRecovery,
    /// The peer has entries of another history, which has a member at this one's URLs.
    ListsThisPlace,
    /// The peer has another history.
    HasOtherHistory,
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
    /// It waits while its [`crate::recovery::Source`] works, unless it is a rehearsal. The directory is then a member's.
    AwaitOldMembers,
    /// It deletes its files. The directory is then empty.
    Discard,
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
    Adopt(Box<Record>),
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
        (State::Abandoned, _) => Startup::Discard,
        (State::Restored, _) => Startup::AwaitOldMembers,
        (_, Start::Force) => Startup::Force,
        (State::Blank | State::Member, _) => Startup::Run,
        (State::Superseded, _) => Startup::Refuse(Refusal::Superseded),
        (State::Contradicted, _) => Startup::Refuse(Refusal::LeaderLacksEntries),
    }
}

/// The transitions of a running member.
pub fn on_response(state: State, peer: Peer) -> Reaction {
    match (state, peer) {
        (_, Peer::Agrees) => Reaction::Continue,
        (_, Peer::HasIncarnation(record)) => Reaction::Adopt(record),
        (_, Peer::HasRemoved) => Reaction::Leave,
        (State::Blank, Peer::IsRecovery | Peer::ListsThisPlace) => Reaction::Yield(Refusal::Abandoned),
        (_, Peer::IsRecovery) => Reaction::Yield(Refusal::Superseded),
        (_, Peer::ListsThisPlace | Peer::HasOtherHistory) => Reaction::Report,
    }
}

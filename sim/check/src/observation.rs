//! All events that the simulator reports to the checkers.
//!
//! Observations arrive in time order. Black-box observations are those that clients and the test environment can make.
//! White-box observations come from inside a member and are ignored in black-box mode.
//!
//! A white-box event must be reported *at the moment it happens*, before any of its consequences leave the member:
//! `Applied` before the response is sent, `Durable` when the disk has actually made the data durable, and `Promised`
//! when the message is sent.

use crate::configurations::Configuration;
use crate::history::*;
use crate::ids::*;
use crate::model::Write;

/// The origin of an entry or revision, as far as the reporting member knows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Cause {
    /// The origin is unknown. The checker infers it from the writes.
    #[default]
    Unknown,
    /// This client operation.
    Operation(OpId),
    /// A lease was revoked by a client or expired.
    LeaseRevoked(LeaseId),
}

/// One entry applied by one member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// The entry's log index.
    pub index: Index,
    /// The entry's term.
    pub term: Term,
    /// The store's revision afterwards.
    pub revision: Revision,
    /// The hash of the member's whole state afterwards.
    pub hash: Option<u64>,
    /// The origin of the entry.
    pub cause: Cause,
    /// The entry's writes in order, or `None` if they are not reported. One report per revision, from any member, is
    /// enough.
    pub writes: Option<Vec<Write>>,
}

/// Raft state that a member has written to disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stored {
    /// Term and vote.
    HardState {
        /// The newest term seen.
        term: Term,
        /// The candidate that the member voted for in that term.
        vote: Option<MemberId>,
    },
    /// One log entry. If a durable entry at this index has a different term, it and all later entries are replaced.
    Entry {
        /// The entry's log index.
        index: Index,
        /// The entry's term.
        term: Term,
    },
    /// A snapshot that covers every entry up to `index`.
    Snapshot {
        /// The last entry it contains.
        index: Index,
        /// That entry's term.
        term: Term,
    },
}

/// An outgoing message that requires durability: what it states must still be true after a power loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DurableMessage {
    /// An acknowledgement that the member has every entry up to `matched`.
    AppendAccepted {
        /// The last acknowledged entry.
        matched: Index,
        /// The message's term.
        term: Term,
    },
    /// A vote. A candidate's vote for itself counts when it sends its vote requests.
    VoteGranted {
        /// The message's term.
        term: Term,
        /// The candidate that receives the vote.
        to: MemberId,
    },
    /// Any other Raft message. Pre-vote messages are excluded, because they need no durable state.
    Message {
        /// The message's term.
        term: Term,
    },
    /// A response to a client's read or write.
    Answer {
        /// The revision of its header.
        revision: Revision,
    },
}

#[doc(hidden)]
pub use self::DurableMessage as Promise;

/// The Raft state that a member recovers from its disk when it starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Booted {
    /// Its term.
    pub term: Term,
    /// Its vote in that term.
    pub vote: Option<MemberId>,
    /// The index of its last log entry.
    pub last_index: Index,
    /// The term of that entry.
    pub last_term: Term,
}

/// An event in a run.
#[derive(Clone, Debug, PartialEq)]
pub enum Observation {
    /// A client sends a request to a member.
    Call {
        /// The operation.
        op: OpId,
        /// The client that sends the request.
        client: ClientId,
        /// The member that it is sent to.
        member: MemberId,
        /// The request.
        request: Request,
    },
    /// The client receives a response or gives up.
    Return {
        /// The operation.
        op: OpId,
        /// The outcome.
        outcome: Outcome,
    },
    /// A client sends a request to create a watch.
    WatchOpen {
        /// The watch.
        watch: WatchKey,
        /// The stream on which the request is sent.
        stream: StreamId,
        /// The member that it is sent to.
        member: MemberId,
        /// The request.
        request: WatchRequest,
        /// The ended watch that this one resumes. It is `None` after a cancellation due to compaction, because events
        /// may have been lost.
        resumes: Option<WatchKey>,
    },
    /// The server responds with `created`. A response that also sets `canceled` is reported as
    /// [`Observation::WatchCanceled`] instead.
    WatchCreated {
        /// The watch.
        watch: WatchKey,
        /// The ID that the server assigned to the watch.
        watch_id: i64,
        /// The header.
        header: Header,
    },
    /// Events arrive.
    WatchEvents {
        /// The watch.
        watch: WatchKey,
        /// The header.
        header: Header,
        /// The events.
        events: Vec<Event>,
        /// Whether more fragments of this response follow.
        fragment: bool,
    },
    /// A progress notification arrives.
    WatchProgress {
        /// The stream.
        stream: StreamId,
        /// The watch, or `None` for all watches of the stream (`watch_id` -1).
        watch: Option<WatchKey>,
        /// The header. All events up to its revision have been delivered.
        header: Header,
    },
    /// The client asks the server to cancel the watch.
    WatchCancel {
        /// The watch.
        watch: WatchKey,
    },
    /// The server responds with `canceled`.
    WatchCanceled {
        /// The watch.
        watch: WatchKey,
        /// The compact revision if the watch was cancelled due to compaction, otherwise 0.
        compact_revision: Revision,
        /// The server's `cancel_reason`.
        reason: String,
    },
    /// The stream of this watch ended, or the client dropped it.
    WatchClosed {
        /// The watch.
        watch: WatchKey,
    },
    /// A response arrives on a watch stream for a watch that the client never opened.
    WatchStray {
        /// The stream.
        stream: StreamId,
        /// The member that serves the stream.
        member: MemberId,
        /// The watch ID in the response.
        watch_id: i64,
        /// The kind of response.
        what: &'static str,
    },
    /// An authentication or authorization event.
    Users(Box<crate::access::AuthEvent>),
    /// A backup was restored into a new cluster.
    Restored {
        /// The member from which the backup was taken.
        member: MemberId,
        /// The data of the new cluster, or the reason why the restore failed.
        found: Result<Vec<crate::backup::RestoredData>, String>,
    },
    /// A fault begins. Liveness is not checked until the next [`Observation::Calm`].
    Disturbed,
    /// All faults are healed: a quorum is running, and every running member can reach every other.
    Calm,
    /// A member's process has started and read its disk.
    Booted {
        /// The member.
        member: MemberId,
        /// The state that it recovered.
        found: Booted,
    },
    /// A member begins a graceful shutdown. It is no longer expected to serve, but it may remain the leader until it
    /// has transferred leadership.
    Stopping {
        /// The member.
        member: MemberId,
    },
    /// A member's process ends, cleanly or not.
    Stopped {
        /// The member.
        member: MemberId,
    },

    /// White-box: the member's term increased. This is reported before any other event of the new term.
    Term {
        /// The member.
        member: MemberId,
        /// Its term now.
        term: Term,
    },
    /// White-box: the member won an election.
    Elected {
        /// The member.
        member: MemberId,
        /// The term in which it is the leader.
        term: Term,
    },
    /// White-box: the member is no longer the leader.
    SteppedDown {
        /// The member.
        member: MemberId,
    },
    /// White-box: the member appended an entry to its log in memory. An entry at an existing index replaces the entry
    /// there and all later ones.
    Appended {
        /// The member.
        member: MemberId,
        /// The entry's log index.
        index: Index,
        /// The entry's term.
        term: Term,
        /// A hash of its payload.
        payload: u64,
    },
    /// White-box: a member appended a configuration entry to its log.
    Configured {
        /// The entry's log index.
        index: Index,
        /// The entry's term.
        term: Term,
        /// The configuration that takes effect with this entry.
        configuration: Configuration,
    },
    /// White-box: a member that lost its disk has returned with a new identity. Later observations use the same
    /// [`MemberId`], but the member is not bound by its earlier votes and acknowledgements.
    Replaced {
        /// The member.
        member: MemberId,
    },
    /// White-box: the member has detected corruption at the end of its WAL. After its next start it may lack entries
    /// that were durable, but it must still have its term and vote.
    TailLost {
        /// The member.
        member: MemberId,
    },
    /// White-box: the machine's data directory was removed because it belonged to an ID that never became a member. The
    /// machine has already been added again, which [`Observation::Replaced`] has reported.
    Discarded {
        /// The member.
        member: MemberId,
    },
    /// White-box: a Raft snapshot replaced the member's log. [`Observation::StateReplaced`] follows.
    SnapshotInstalled {
        /// The member.
        member: MemberId,
        /// The last entry it contains.
        index: Index,
        /// That entry's term.
        term: Term,
    },
    /// White-box: the state in a Raft snapshot replaced the member's state.
    StateReplaced {
        /// The member.
        member: MemberId,
        /// The last entry it contains.
        index: Index,
    },
    /// White-box: the member loaded its state from disk or from a Raft snapshot, instead of applying entries.
    StateFound {
        /// The member.
        member: MemberId,
        /// The last entry that the state includes.
        index: Index,
        /// Its revision.
        revision: Revision,
        /// Its hash.
        hash: u64,
    },
    /// The member is about to propose an auto-compaction. This is also reported in black-box mode, because clients see
    /// the effects and their results cannot be checked without it.
    Compacting {
        /// The member.
        member: MemberId,
        /// The new compact revision.
        revision: Revision,
        /// The minimum age of the compacted history, by the member's clock.
        age_nanos: u64,
    },
    /// White-box: the member, as leader, received a keep-alive.
    RenewalAsked {
        /// The member.
        member: MemberId,
        /// The lease.
        lease: LeaseId,
    },
    /// White-box: the keep-alive has completed or was abandoned.
    RenewalAnswered {
        /// The member.
        member: MemberId,
        /// The lease.
        lease: LeaseId,
    },
    /// White-box: the member, as leader, declares a lease expired.
    LeaseExpired {
        /// The member.
        member: MemberId,
        /// The lease.
        lease: LeaseId,
    },
    /// White-box: the member's commit index increased.
    Committed {
        /// The member.
        member: MemberId,
        /// Its commit index now.
        index: Index,
    },
    /// White-box: the member applied an entry. Empty entries are reported too.
    Applied {
        /// The member.
        member: MemberId,
        /// The entry and its result.
        applied: Applied,
    },
    /// White-box: a write became durable on the member's disk.
    Durable {
        /// The member.
        member: MemberId,
        /// The data that was written.
        stored: Stored,
    },
    /// A client received an error. For an operation of the history, this precedes its `Return`.
    Failed(Box<crate::rejections::ClientError>),
    /// White-box: a condition that explains certain errors begins or ends on the member.
    Condition {
        /// The member, or [`MemberId::ANY`] for the whole cluster.
        member: MemberId,
        /// The condition.
        condition: crate::rejections::Condition,
        /// Whether it holds from now on.
        holds: bool,
    },
    /// White-box: a part of the member's state that decides which requests it accepts has changed.
    Admission {
        /// The member.
        member: MemberId,
        /// That part of the state.
        state: crate::rejections::Admission,
    },
    /// A client used a session, a lock or an election.
    Locks(Box<crate::locks::LockEvent>),
    /// A member responded to a `HashKV` request.
    Hashed(crate::hash_kv::HashKv),
    /// White-box: the member sends a message that requires durability.
    Promised {
        /// The member.
        member: MemberId,
        /// The message.
        promise: DurableMessage,
    },
}

impl Observation {
    /// Returns whether the observation is used in black-box mode.
    pub fn is_black_box(&self) -> bool {
        use Observation::*;
        !matches!(
            self,
            Term { .. }
                | Elected { .. }
                | SteppedDown { .. }
                | Appended { .. }
                | Configured { .. }
                | Replaced { .. }
                | TailLost { .. }
                | Discarded { .. }
                | SnapshotInstalled { .. }
                | StateReplaced { .. }
                | StateFound { .. }
                | RenewalAsked { .. }
                | RenewalAnswered { .. }
                | LeaseExpired { .. }
                | Committed { .. }
                | Applied { .. }
                | Durable { .. }
                | Promised { .. }
                | Condition { .. }
                | Admission { .. }
        )
    }
}

//! Raft messages between members. The caller converts them to and from the wire format.

use alloc::vec::Vec;

use crate::types::{Entry, Index, SnapshotMeta, Term};

/// Identifies one batch of waiting reads. A member must never use the same value twice, even after a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadContext(pub u64);

/// The number of a leader's heartbeat round, which responses echo. It increases and is never reused within a term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Round(pub u64);

/// A Raft message.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Message {
    /// The sender's term. A pre-vote request and a granted pre-vote have the term of the proposed election instead.
    pub term: Term,
    /// The content of the message.
    pub body: Body,
}

/// The kinds of message.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Body {
    /// Requests a vote or a pre-vote for the message's term (Raft paper, section 5.2; dissertation, 9.6).
    VoteRequest {
        /// This is a pre-vote, so neither side changes its term.
        pre_vote: bool,
        /// The index of the candidate's last entry.
        last_index: Index,
        /// That entry's term.
        last_term: Term,
        /// The leader requested this election, so voters ignore the leader lease.
        force: bool,
    },
    /// The response to a vote request. A granted pre-vote has the requested term. A rejection has the voter's own term.
    VoteResponse {
        /// The request was a pre-vote.
        pre_vote: bool,
        /// Whether the vote was granted.
        granted: bool,
    },
    /// Replicates the entries after `prev_index`. Without entries, it probes the log or updates the commit index.
    AppendRequest {
        /// The index of the entry before the first of `entries`.
        prev_index: Index,
        /// That entry's term.
        prev_term: Term,
        /// The new entries, in index order and without gaps.
        entries: Vec<Entry>,
        /// The leader's commit index.
        commit: Index,
        /// The message only updates the commit index and needs no acknowledgement. A rejection is still sent.
        quiet: bool,
    },
    /// Acknowledges an append. Sent when the entries are durable.
    AppendAccepted {
        /// The follower's log is durable and matches the leader's up to this index.
        matched: Index,
    },
    /// The follower's log does not hold `prev_index` with `prev_term`.
    AppendRejected {
        /// The `prev_index` of the rejected request.
        prev_index: Index,
        /// The newest index that may match, which the leader should try next.
        hint_index: Index,
        /// The term of the follower's entry at `hint_index`.
        hint_term: Term,
        /// The follower lacks the cluster's bootstrap state, so it needs a snapshot regardless of the leader's log.
        needs_snapshot: bool,
    },
    /// The leader's heartbeat.
    Heartbeat {
        /// The commit index, capped at this follower's match index.
        commit: Index,
        /// Echoed in the response, which confirms leadership for reads that began before this round.
        round: Round,
    },
    /// The response to a heartbeat.
    HeartbeatResponse {
        /// The round of the heartbeat.
        round: Round,
    },
    /// Tells the follower to install a Raft snapshot, whose data the caller has already transferred in full.
    Snapshot {
        /// Identifies the snapshot.
        meta: SnapshotMeta,
    },
    /// A follower asks its leader for a read index.
    ReadRequest {
        /// The follower's context, echoed.
        context: ReadContext,
    },
    /// The response to a read request. The leader sends it only after it has confirmed its leadership.
    ReadResponse {
        /// The context of the request.
        context: ReadContext,
        /// The read index. The reads may be served once this index is applied.
        index: Index,
    },
    /// Leadership transfer: tells the recipient to campaign immediately, without pre-vote (Raft dissertation, 3.10).
    TimeoutNow,
    /// A follower forwards a proposal to the leader.
    Propose {
        /// The payload.
        data: alloc::sync::Arc<[u8]>,
    },
}

//! Tracks pending writes: what was submitted to the disk, and what the disk has confirmed as durable.
//!
//! Each [`Write`] advances the disk from one in-memory state to a later one, and the disk performs writes in order.
//! Some messages require durability: an append acknowledgement, a granted vote, and a vote request, which implies the
//! candidate's vote for itself. Such a message is *deferred*. It is attached to the next `Write`, so it is
//! sent only when the state that produced it, or a later one, is durable. After a crash, the member's state is
//! therefore at least as new as every deferred message it sent. To its peers, each step appears atomic and durable, and
//! only the network appears slow.
//!
//! All other messages are sent immediately, even if the member's term is not durable yet: rejections, pre-votes,
//! heartbeat responses, read requests, forwarded proposals, and the empty acknowledgement that tells an old leader
//! about a newer term. A member that forgets its term cannot contradict any of them, because none of them grants a
//! vote. A leader's messages need not wait either: its term became durable together with its own vote, before that vote
//! counted.
//!
//! A completion identifies a write by its sequence number, never by (index, term). Each pending write records the last
//! index that it covers, and truncating the log lowers that index in all of them. A completion therefore never confirms
//! entries that are being overwritten (the ABA problem of asynchronous appends). No completion has to be ignored, so
//! the member never waits for one that has already arrived. The term would not be enough to distinguish writes: while a
//! write with only a new term is pending, an append in that same term may replace entries that the write covers.
//!
//! At most [`WRITES_IN_FLIGHT_MAX`] writes are pending. Further work accumulates in memory and is submitted as one
//! write. A new term or vote may exceed that limit, because the disk may have space for it when it has none for
//! entries. At most one message of each kind per peer waits for the next write. A newer one replaces the older one,
//! which is equivalent to losing a message.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::hash::{Hash, Hasher};
use core::mem;

use crate::log::Log;
use crate::message::{Body, Message};
use crate::mutant;
use crate::mutant::Mutants;
use crate::ready::{Write, WriteSeq};
use crate::types::{HardState, Index, NodeId, SnapshotMeta, Term};

/// The maximum number of pending writes. Further work is merged into one later write.
pub const WRITES_IN_FLIGHT_MAX: usize = 64;
/// The number of additional pending writes that are allowed if each has a new term or vote.
const VOTES_IN_FLIGHT_MAX: usize = 64;

#[derive(Clone, Debug)]
struct InFlight {
    seq: WriteSeq,
    /// When this write is durable, the log is durable up to this index.
    last_index: Index,
    /// The term in which this member has voted for itself, as of this write.
    own_vote: Option<Term>,
}

#[derive(Clone, Debug)]
pub(crate) struct PendingWrites {
    last_seq: WriteSeq,
    /// The last index submitted to the disk.
    submitted: Index,
    /// The last durable index.
    persisted: Index,
    hard_state: HardState,
    snapshot: Option<SnapshotMeta>,
    deferred_messages: Vec<(NodeId, Message)>,
    in_flight: VecDeque<InFlight>,
}

/// Sequence numbers only identify writes, so the hash uses the age of each write instead of its number.
impl Hash for PendingWrites {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let PendingWrites { last_seq, submitted, persisted, hard_state, snapshot, deferred_messages, in_flight } = self;
        (submitted, persisted, hard_state, snapshot, deferred_messages).hash(hasher);
        for InFlight { seq, last_index, own_vote } in in_flight {
            (last_seq.0 - seq.0, last_index, own_vote).hash(hasher);
        }
        in_flight.len().hash(hasher);
    }
}

impl PendingWrites {
    /// The number of writes in flight.
    pub(crate) fn count(&self) -> usize {
        self.in_flight.len()
    }

    /// Creates the tracker for a disk that already holds `hard_state` and the entries up to `last`.
    pub(crate) fn new(last: Index, hard_state: HardState) -> PendingWrites {
        PendingWrites {
            last_seq: WriteSeq(0),
            submitted: last,
            persisted: last,
            hard_state,
            snapshot: None,
            deferred_messages: Vec::new(),
            in_flight: VecDeque::new(),
        }
    }

    pub(crate) fn submitted(&self) -> Index {
        self.submitted
    }

    pub(crate) fn persisted(&self) -> Index {
        self.persisted
    }

    /// Records that the log was truncated after `keep`.
    pub(crate) fn truncated(&mut self, keep: Index, mutants: Mutants) {
        self.submitted = self.submitted.min(keep);
        mutant!(mutants, AsyncAppendAba, differs self.in_flight.iter().any(|write| keep < write.last_index) => {
            self.persisted = self.persisted.min(keep);
            return;
        });
        self.clamp(keep);
    }

    /// Returns the snapshot that has replaced the log, until it is submitted in a write.
    pub(crate) fn pending_snapshot(&self) -> Option<&SnapshotMeta> {
        self.snapshot.as_ref()
    }

    /// Records that a snapshot replaced the log. Old entries are known to be part of it only up to `common`.
    pub(crate) fn replaced(&mut self, common: Index, snapshot: SnapshotMeta) {
        self.clamp(common);
        self.submitted = snapshot.index;
        self.snapshot = Some(snapshot);
    }

    fn clamp(&mut self, keep: Index) {
        self.persisted = self.persisted.min(keep);
        for write in &mut self.in_flight {
            write.last_index = write.last_index.min(keep);
        }
    }

    pub(crate) fn send_when_durable(&mut self, to: NodeId, message: Message) {
        let kind = mem::discriminant(&message.body);
        let same = |(peer, old): &&mut (NodeId, Message)| *peer == to && mem::discriminant(&old.body) == kind;
        match self.deferred_messages.iter_mut().find(same) {
            Some((_, old)) => *old = merge_deferred(old, message),
            None => self.deferred_messages.push((to, message)),
        }
    }

    /// Returns the next write for the disk, if any. Deferred messages whose state is durable are moved to `immediate`.
    pub(crate) fn take(
        &mut self,
        id: NodeId,
        hard_state: HardState,
        log: &Log,
        immediate: &mut Vec<(NodeId, Message)>,
    ) -> Option<Write> {
        let has_work = self.submitted < log.last() || self.hard_state != hard_state || self.snapshot.is_some();
        if !has_work && self.in_flight.is_empty() {
            immediate.append(&mut self.deferred_messages);
            return None;
        }
        let max = WRITES_IN_FLIGHT_MAX + if self.hard_state == hard_state { 0 } else { VOTES_IN_FLIGHT_MAX };
        if (!has_work && self.deferred_messages.is_empty()) || self.in_flight.len() >= max {
            return None;
        }
        let entries = if self.submitted < log.last() { log.suffix(self.submitted.next()) } else { Vec::new() };
        self.submitted = log.last();
        self.last_seq.0 += 1;
        let own_vote = (hard_state.vote == Some(id)).then_some(hard_state.term);
        self.in_flight.push_back(InFlight { seq: self.last_seq, last_index: self.submitted, own_vote });
        Some(Write {
            seq: self.last_seq,
            hard_state: (mem::replace(&mut self.hard_state, hard_state) != hard_state).then_some(hard_state),
            snapshot: self.snapshot.take(),
            entries,
            messages: mem::take(&mut self.deferred_messages),
        })
    }

    /// Records that all writes up to `seq` are durable. Returns the newest term in which they hold this member's vote
    /// for itself.
    pub(crate) fn completed(&mut self, seq: WriteSeq) -> Option<Term> {
        assert!(seq <= self.last_seq, "completion {seq:?} is for a write that was never submitted");
        let mut own_vote = None;
        while let Some(write) = self.in_flight.pop_front_if(|write| write.seq <= seq) {
            // `last_index` exceeds `submitted` only under a mutant.
            self.persisted = self.persisted.max(write.last_index.min(self.submitted));
            own_vote = own_vote.max(write.own_vote);
        }
        own_vote
    }

    pub(crate) fn check(&self, log: &Log) {
        assert!(self.persisted <= self.submitted, "persisted {} > submitted {}", self.persisted, self.submitted);
        assert!(self.submitted <= log.last(), "submitted {} > last {}", self.submitted, log.last());
        assert!(self.in_flight.len() <= WRITES_IN_FLIGHT_MAX + VOTES_IN_FLIGHT_MAX);
    }
}

fn merge_deferred(old: &Message, new: Message) -> Message {
    match (&old.body, &new.body) {
        (Body::AppendAccepted { matched: before }, Body::AppendAccepted { matched }) if old.term == new.term => {
            Message { term: new.term, body: Body::AppendAccepted { matched: *before.max(matched) } }
        }
        _ => new,
    }
}

//! Linearizable reads with the ReadIndex protocol, which writes nothing to the log (Raft dissertation, 6.4).
//!
//! A batch of reads may be served once the state machine has applied the *read index*, which is the leader's commit
//! index at or after the batch's arrival. The leader returns it when two conditions hold.
//!
//! 1. An entry of the leader's own term is committed. Until then, its commit index may be behind the cluster's.
//! 2. A quorum has responded to a heartbeat round that *began after the batch arrived*, which proves that no newer term
//!    had a leader at that time. The leader numbers the rounds, and responses echo the number. The caller's context is
//!    not involved, so neither duplicate responses nor duplicate contexts can confirm a read (etcd issue 20418). A
//!    follower's read request proves as much as its heartbeat response would: the follower was in the leader's term
//!    after the batch arrived. If that follower and the leader form a quorum, as with three voters, no round is needed.
//!
//! A follower requests the read index from its leader. It remembers a limited number of requests and drops the oldest
//! first, so lost responses do not leak memory. Every local batch ends as `Confirmed` or `Dropped`. However, if the
//! request or response is lost, the batch ends only when the leader changes or newer batches evict it. The caller must
//! therefore set a timeout and retry with a new context.

use alloc::collections::VecDeque;
use core::mem;

use crate::Raft;
use crate::message::{Body, ReadContext, Round};
use crate::mutant;
use crate::quorum;
use crate::ready::ReadState;
use crate::role::{FollowerState, RoleState};
use crate::types::{Index, NodeId};

/// A batch of reads that waits on the leader for its read index.
#[derive(Clone, Debug, Hash)]
pub(crate) struct PendingRead {
    context: ReadContext,
    /// The follower that sent the request, or `None` for the leader's own reads.
    origin: Option<NodeId>,
    /// A quorum must respond to this round or a later one. It is 0 if no round is needed.
    round: Round,
    /// The read index, which is known once an entry of the leader's term is committed.
    index: Option<Index>,
}

impl PendingRead {
    /// Returns the result of a local batch when the leader steps down. A follower drops its own batches.
    pub(crate) fn dropped(self) -> Option<ReadState> {
        self.origin.is_none().then_some(ReadState::Dropped { context: self.context })
    }
}

impl Raft {
    pub(crate) fn read(&mut self, context: ReadContext) {
        match &mut self.state {
            RoleState::Leader(_) => self.queue_read(None, context),
            RoleState::Follower(FollowerState { leader: Some(leader), forwarded }) => {
                if forwarded.len() >= self.config.max_waiting_reads
                    && let Some((context, _)) = forwarded.pop_front()
                {
                    self.read_states.push(ReadState::Dropped { context });
                }
                forwarded.push_back((context, self.committed.max(self.committed_earlier)));
                let leader = *leader;
                self.send(leader, Body::ReadRequest { context });
            }
            _ => self.read_states.push(ReadState::Dropped { context }),
        }
    }

    pub(crate) fn handle_read_request(&mut self, from: NodeId, context: ReadContext) {
        if matches!(self.state, RoleState::Leader(_)) {
            self.queue_read(Some(from), context);
        }
    }

    fn queue_read(&mut self, origin: Option<NodeId>, context: ReadContext) {
        mutant!(self.config.mutants, ReadWithoutConfirm => return self.complete_read(origin, context, self.committed));
        let RoleState::Leader(leader_state) = &mut self.state else { return };
        if leader_state.pending_reads.len() >= self.config.max_waiting_reads {
            if origin.is_none() {
                self.read_states.push(ReadState::Dropped { context });
            }
            return;
        }
        let committed_in_term = leader_state.own_term_start <= self.committed;
        let index = committed_in_term.then_some(self.committed);
        mutant!(self.config.mutants, ReadIndexNoTermCommit, differs !committed_in_term =>
            let index = Some(self.committed));
        let has_confirmed = |voter| voter == self.config.id || Some(voter) == origin;
        let round = if quorum::is_quorum(&self.configurations.newest().1, has_confirmed) {
            Round(0)
        } else {
            leader_state.heartbeat_pending = true;
            let next_round = Round(leader_state.round.0 + 1);
            mutant!(self.config.mutants, ReadIndexReuse => let next_round = leader_state.round);
            next_round
        };
        leader_state.pending_reads.push_back(PendingRead { context, origin, round, index });
        self.complete_confirmed_reads();
    }

    /// Assigns the read index to reads that were waiting for the first commit in this term.
    pub(crate) fn assign_read_indexes(&mut self) {
        let RoleState::Leader(leader_state) = &mut self.state else { return };
        assert!(leader_state.own_term_start <= self.committed);
        // Reads without an index are at the front, because they arrived before the term's first commit.
        for read in leader_state.pending_reads.iter_mut().take_while(|read| read.index.is_none()) {
            read.index = Some(self.committed);
        }
        self.complete_confirmed_reads();
    }

    /// Completes the reads that a quorum has confirmed.
    pub(crate) fn complete_confirmed_reads(&mut self) {
        let RoleState::Leader(leader_state) = &mut self.state else { return };
        if leader_state.pending_reads.is_empty() {
            return;
        }
        let round_of = |voter: NodeId| match leader_state.progress.get(&voter) {
            Some(progress) => progress.round,
            None => Round(u64::MAX), // ourselves
        };
        let confirmed = quorum::agreed(&self.configurations.newest().1, round_of);
        let is_done = |read: &PendingRead| read.round <= confirmed && read.index.is_some();
        let (done, pending_reads): (VecDeque<_>, _) =
            mem::take(&mut leader_state.pending_reads).into_iter().partition(is_done);
        leader_state.pending_reads = pending_reads;
        for PendingRead { context, origin, index, .. } in done {
            self.complete_read(origin, context, index.expect("a completed read has a read index"));
        }
    }

    fn complete_read(&mut self, origin: Option<NodeId>, context: ReadContext, index: Index) {
        match origin {
            None => self.read_states.push(ReadState::Confirmed { context, index }),
            Some(follower) => self.send(follower, Body::ReadResponse { context, index }),
        }
    }

    /// Handles the leader's response. Only the first response to an outstanding request counts.
    pub(crate) fn handle_read_response(&mut self, from: NodeId, context: ReadContext, index: Index) {
        let RoleState::Follower(FollowerState { leader, forwarded }) = &mut self.state else { return };
        if *leader == Some(from)
            && let Some(at) = forwarded.iter().position(|(requested, _)| *requested == context)
            && let Some((_, committed_before)) = forwarded.remove(at)
        {
            // A read index covers everything that was committed before the request, and is an entry of the leader's term.
            if index < committed_before || self.contradicts_committed(index, self.hard_state.term) {
                self.contradicted_by = Some(from);
                return self.read_states.push(ReadState::Dropped { context });
            }
            self.read_states.push(ReadState::Confirmed { context, index });
        }
    }
}

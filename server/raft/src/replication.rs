//! Log replication on the leader: appends proposals, sends them to followers and advances the commit index.
//!
//! Sending is lazy. Inputs only update the state, and [`broadcast`](Raft::broadcast) runs once per `take_ready` to send
//! what each follower lacks. A burst of proposals therefore becomes one append per follower.
//!
//! An entry is committed when it is from the leader's own term and is *durable* on a quorum. The leader's own copy also
//! counts only when it is durable. An entry of an older term can be overwritten even if a majority has it (Raft paper,
//! figure 8).

use alloc::collections::{BTreeMap, VecDeque};

use crate::Raft;
use crate::message::{Body, Message, Round};
use crate::mutant;
#[cfg(feature = "mutants")]
use crate::mutants;
use crate::progress::{Progress, REPEATED_PROBE_BYTES_MAX, ReplicationState};
use crate::read::PendingRead;
use crate::ready::{Data, ProposeError};
use crate::role::RoleState;
use crate::transfer::Transfer;
use crate::types::{Entry, Index, NodeId, Payload, Term};

/// The state that only a leader has.
#[derive(Clone, Debug, Hash)]
pub(crate) struct LeaderState {
    pub(crate) progress: BTreeMap<NodeId, Progress>,
    /// The index of the first entry of the leader's term.
    pub(crate) own_term_start: Index,
    /// Payload bytes after the commit index.
    pub(crate) uncommitted_bytes: usize,
    /// The newest heartbeat round that was started.
    pub(crate) round: Round,
    /// The next broadcast must start a new heartbeat round.
    pub(crate) heartbeat_pending: bool,
    pub(crate) pending_reads: VecDeque<PendingRead>,
    pub(crate) transfer: Option<Transfer>,
}

impl Raft {
    pub(crate) fn become_leader(&mut self) {
        assert_eq!(self.hard_state.vote, Some(self.config.id), "elected without its own vote");
        let next = self.log.last().next();
        let mut followers = self.configuration().members();
        followers.remove(&self.config.id);
        self.set_role(RoleState::Leader(LeaderState {
            progress: followers.into_iter().map(|member| (member, Progress::new(next, self.config.mutants))).collect(),
            own_term_start: next,
            uncommitted_bytes: self.log.size_bytes(self.committed.next(), self.log.last()),
            round: Round(0),
            heartbeat_pending: false,
            pending_reads: VecDeque::new(),
            transfer: None,
        }));
        (self.ticks.leaderless, self.ticks.fast_timeouts_left) = (0, 0);
        self.append_entry(Payload::Empty);
    }

    /// Proposes a command. A leader appends it, and a follower forwards it if `forward` is true. An accepted proposal
    /// is not committed yet, and may be lost if the leader fails.
    pub fn propose(&mut self, data: Data, forward: bool) -> Result<(), ProposeError> {
        match (&self.state, self.leader()) {
            (RoleState::Leader(LeaderState { transfer: Some(_), .. }), _) => Err(ProposeError::Transferring),
            (RoleState::Leader(leader_state), _) => {
                let before = leader_state.uncommitted_bytes;
                if 0 < before && self.config.max_uncommitted_bytes < before.saturating_add(data.len()) {
                    return Err(ProposeError::Busy);
                }
                self.append_entry(Payload::Data(data));
                Ok(())
            }
            (_, Some(leader)) if forward => {
                self.send(leader, Body::Propose { data });
                Ok(())
            }
            (_, Some(leader)) => Err(ProposeError::NotLeader { hint: Some(leader) }),
            (_, None) => Err(ProposeError::NoLeader),
        }
    }

    pub(crate) fn append_entry(&mut self, payload: Payload) {
        let RoleState::Leader(leader_state) = &mut self.state else { unreachable!("only a leader creates entries") };
        leader_state.uncommitted_bytes += payload.size_bytes();
        mutant!(self.config.mutants, BenignExtraHeartbeat => leader_state.heartbeat_pending = true);
        let entry = Entry { term: self.hard_state.term, index: self.log.last().next(), payload };
        let reconfigures = matches!(entry.payload, Payload::Config(_));
        self.configurations.appended(&entry);
        self.log.push(entry);
        if reconfigures {
            self.reconfigure();
        }
        mutant!(self.config.mutants, enabled AckBeforeFsync | SingleNodeAck,
            when mutants::counts_unsynced(self) => self.advance_commit());
    }

    /// Advances the commit index to the newest entry that a quorum has stored, if that entry is of this leader's term.
    pub(crate) fn advance_commit(&mut self) {
        let durable = self.pending_writes.persisted();
        mutant!(self.config.mutants, enabled AckBeforeFsync | SingleNodeAck,
            when mutants::counts_unsynced(self) => let durable = self.log.last());
        let RoleState::Leader(leader_state) = &mut self.state else { return };
        let id = self.config.id;
        let matched = |voter: NodeId| match leader_state.progress.get(&voter) {
            Some(progress) => progress.matched,
            None if voter == id => durable,
            // This voter was removed, so its progress is no longer tracked.
            None => Index(0),
        };
        let index = self.configurations.quorum_index(self.committed, matched);
        mutant!(self.config.mutants, enabled JointOneHalf | LearnerCounts | LearnerAnswers =>
            let index = mutants::quorum_index(self.config.mutants, &self.configurations.newest().1, index, matched));
        assert!(index <= self.log.last(), "a quorum holds {index}, beyond the last index {}", self.log.last());
        if index <= self.committed {
            return;
        }
        let is_of_older_term = index < leader_state.own_term_start;
        mutant!(self.config.mutants, CommitOldTerm, when is_of_older_term => return mutants::commit(self, index));
        if is_of_older_term {
            return;
        }
        leader_state.uncommitted_bytes -= self.log.size_bytes(self.committed.next(), index);
        self.committed = index;
        self.assign_read_indexes();
        self.configuration_committed();
    }

    /// Sends each follower the entries that it lacks, as far as its state and window allow.
    pub(crate) fn broadcast(&mut self) {
        let Raft { config, hard_state, log, state, committed, messages, snapshots_wanted, .. } = self;
        let RoleState::Leader(leader_state) = state else { return };
        let term = hard_state.term;
        let committed = *committed;
        if leader_state.heartbeat_pending {
            leader_state.heartbeat_pending = false;
            leader_state.round.0 += 1;
            for (&peer, progress) in &mut leader_state.progress {
                let commit = committed.min(progress.matched);
                progress.sent_commit = progress.sent_commit.max(commit);
                messages.push((peer, Message { term, body: Body::Heartbeat { commit, round: leader_state.round } }));
            }
        }
        for (&peer, progress) in &mut leader_state.progress {
            loop {
                let is_replicating = progress.state == ReplicationState::Replicate;
                let is_full = progress.window.is_full(config.max_inflight_messages, config.max_inflight_bytes);
                let has_entries =
                    progress.next <= log.last() && !(is_replicating && is_full) && !progress.sent_large_probe;
                let prev_index = progress.next.prev();
                let should_send = match progress.state {
                    ReplicationState::Probe => !progress.paused,
                    ReplicationState::Replicate => {
                        has_entries || progress.needs_empty_append || progress.sent_commit < committed.min(prev_index)
                    }
                    ReplicationState::Snapshot => false,
                };
                if !should_send {
                    break;
                }
                let Some(prev_term) = log.term_at(prev_index) else {
                    // The entry was compacted. The follower is reachable, because a silent one would be paused.
                    progress.become_snapshot();
                    snapshots_wanted.push(peer);
                    break;
                };
                let (entries, bytes) = if has_entries {
                    log.slice(progress.next, log.last(), config.max_message_bytes)
                } else {
                    Default::default()
                };
                let last = entries.last().map_or(prev_index, |entry| entry.index);
                progress.sent_commit = progress.sent_commit.max(committed.min(last));
                if !is_replicating {
                    progress.paused = true;
                    progress.sent_large_probe |= REPEATED_PROBE_BYTES_MAX < bytes;
                    mutant!(config.mutants, ProbeRepeatsEntries, when progress.sent_large_probe =>
                        progress.sent_large_probe = false);
                } else if prev_index < last {
                    progress.next = last.next();
                    progress.window.add(last, bytes);
                }
                let quiet = is_replicating && !has_entries && !progress.needs_empty_append;
                progress.needs_empty_append = false;
                let body = Body::AppendRequest { prev_index, prev_term, entries, commit: committed, quiet };
                messages.push((peer, Message { term, body }));
            }
        }
        if let Some(transfer) = &mut leader_state.transfer
            && !transfer.sent_timeout_now
            && leader_state.progress.get(&transfer.to).is_some_and(|progress| progress.matched == log.last())
        {
            transfer.sent_timeout_now = true;
            messages.push((transfer.to, Message { term, body: Body::TimeoutNow }));
        }
    }

    fn progress_of(&mut self, peer: NodeId) -> Option<&mut Progress> {
        match &mut self.state {
            RoleState::Leader(leader_state) => leader_state.progress.get_mut(&peer),
            _ => None,
        }
    }

    /// Marks `peer` as active, after a message of the current term from it.
    pub(crate) fn mark_active(&mut self, peer: NodeId) {
        if let Some(progress) = self.progress_of(peer) {
            progress.active = true;
        }
    }

    pub(crate) fn handle_append_accepted(&mut self, from: NodeId, matched: Index) {
        let base = self.log.base();
        let last = self.log.last();
        let Some(progress) = self.progress_of(from).filter(|_| matched <= last) else { return };
        if progress.maybe_update(matched, base) {
            self.advance_commit();
        }
    }

    pub(crate) fn handle_append_rejected(
        &mut self,
        from: NodeId,
        prev_index: Index,
        hint_index: Index,
        hint_term: Term,
    ) {
        // Both sides skip entries. The follower's hint is its newest entry whose term is at most the leader's term at
        // `prev_index`. The logs can match at the leader's newest entry whose term is at most the hint's term.
        let hint = match hint_term {
            Term(0) => hint_index,
            _ => self.log.find_conflict_by_term(hint_index, hint_term).0,
        };
        let mutants = self.config.mutants;
        let Some(progress) = self.progress_of(from) else { return };
        if Index(0) == prev_index || progress.matched < prev_index {
            progress.maybe_decrease_next(prev_index, hint);
        } else {
            mutant!(mutants, LostEntriesIgnored => return);
            progress.record_possible_loss(hint);
        }
    }

    pub(crate) fn handle_heartbeat_response(&mut self, from: NodeId, round: Round) {
        let RoleState::Leader(leader_state) = &mut self.state else { return };
        let Some(progress) = leader_state.progress.get_mut(&from).filter(|_| round <= leader_state.round) else {
            return;
        };
        progress.heartbeat_acknowledged();
        if let Some(transfer) = &mut leader_state.transfer
            && transfer.to == from
        {
            transfer.sent_timeout_now = false; // `TimeoutNow` may have been lost.
        }
        if progress.round < round {
            progress.round = round;
            self.complete_confirmed_reads();
        }
    }

    pub(crate) fn unreachable(&mut self, peer: NodeId) {
        if let Some(progress) = self.progress_of(peer) {
            progress.unreachable();
        }
    }
}

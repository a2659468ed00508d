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
use crate::read::WaitingRead;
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
    pub(crate) round_wanted: bool,
    pub(crate) waiting: VecDeque<WaitingRead>,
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
            round_wanted: false,
            waiting: VecDeque::new(),
            transfer: None,
        }));
        (self.ticks.leaderless, self.ticks.suspicion) = (0, 0);
        self.append_own(Payload::Empty);
    }

    /// Proposes a command. A leader appends it, and a follower forwards it if `forward` is true. An accepted proposal
    /// is not committed yet, and may be lost if the leader fails.
    pub fn propose(&mut self, data: Data, forward: bool) -> Result<(), ProposeError> {
        match (&self.stand, self.leader()) {
            (RoleState::Leader(LeaderState { transfer: Some(_), .. }), _) => Err(ProposeError::Transferring),
            (RoleState::Leader(leading), _) => {
                let before = leading.uncommitted_bytes;
                if 0 < before && self.config.max_uncommitted_bytes < before.saturating_add(data.len()) {
                    return Err(ProposeError::Busy);
                }
                self.append_own(Payload::Data(data));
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

    pub(crate) fn append_own(&mut self, payload: Payload) {
        let RoleState::Leader(leading) = &mut self.stand else { unreachable!("only a leader creates entries") };
        leading.uncommitted_bytes += payload.size_bytes();
        mutant!(self.config.mutants, BenignExtraHeartbeat => leading.round_wanted = true);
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
        let RoleState::Leader(leading) = &mut self.stand else { return };
        let id = self.config.id;
        let matched = |voter: NodeId| match leading.progress.get(&voter) {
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
        let is_of_older_term = index < leading.own_term_start;
        mutant!(self.config.mutants, CommitOldTerm, when is_of_older_term => return mutants::commit(self, index));
        if is_of_older_term {
            return;
        }
        leading.uncommitted_bytes -= self.log.size_bytes(self.committed.next(), index);
        self.committed = index;
        self.index_reads();
        self.configuration_committed();
    }

    /// Sends each follower the entries that it lacks, as far as its state and window allow.
    pub(crate) fn broadcast(&mut self) {
        let Raft { config, hard_state, log, stand, committed, messages, snapshots_wanted, .. } = self;
        let RoleState::Leader(leading) = stand else { return };
        let (term, committed) = (hard_state.term, *committed);
        if leading.round_wanted {
            leading.round_wanted = false;
            leading.round.0 += 1;
            for (&peer, progress) in &mut leading.progress {
                let commit = committed.min(progress.matched);
                progress.told_commit = progress.told_commit.max(commit);
                messages.push((peer, Message { term, body: Body::Heartbeat { commit, round: leading.round } }));
            }
        }
        for (&peer, progress) in &mut leading.progress {
            loop {
                let streams = progress.state == ReplicationState::Replicate;
                let is_full = progress.window.is_full(config.max_inflight_messages, config.max_inflight_bytes);
                let more = progress.next <= log.last() && !(streams && is_full) && !progress.sent_large_probe;
                let prev_index = progress.next.prev();
                let sends = match progress.state {
                    ReplicationState::Probe => !progress.paused,
                    ReplicationState::Replicate => {
                        more || progress.ping || progress.told_commit < committed.min(prev_index)
                    }
                    ReplicationState::Snapshot => false,
                };
                if !sends {
                    break;
                }
                let Some(prev_term) = log.term_at(prev_index) else {
                    // The entry was compacted. The follower is reachable, because a silent one would be paused.
                    progress.await_snapshot();
                    snapshots_wanted.push(peer);
                    break;
                };
                let (entries, bytes) = if more {
                    log.slice(progress.next, log.last(), config.max_message_bytes)
                } else {
                    Default::default()
                };
                let last = entries.last().map_or(prev_index, |entry| entry.index);
                progress.told_commit = progress.told_commit.max(committed.min(last));
                if !streams {
                    progress.paused = true;
                    progress.sent_large_probe |= REPEATED_PROBE_BYTES_MAX < bytes;
                    mutant!(config.mutants, ProbeRepeatsEntries, when progress.sent_large_probe =>
                        progress.sent_large_probe = false);
                } else if prev_index < last {
                    progress.next = last.next();
                    progress.window.add(last, bytes);
                }
                let quiet = streams && !more && !progress.ping;
                progress.ping = false;
                let body = Body::AppendRequest { prev_index, prev_term, entries, commit: committed, quiet };
                messages.push((peer, Message { term, body }));
            }
        }
        if let Some(transfer) = &mut leading.transfer
            && !transfer.told
            && leading.progress.get(&transfer.to).is_some_and(|progress| progress.matched == log.last())
        {
            transfer.told = true;
            messages.push((transfer.to, Message { term, body: Body::TimeoutNow }));
        }
    }

    fn progress_of(&mut self, peer: NodeId) -> Option<&mut Progress> {
        match &mut self.stand {
            RoleState::Leader(leading) => leading.progress.get_mut(&peer),
            _ => None,
        }
    }

    /// Marks `peer` as active, after a message of the current term from it.
    pub(crate) fn show_active(&mut self, peer: NodeId) {
        if let Some(progress) = self.progress_of(peer) {
            progress.active = true;
        }
    }

    pub(crate) fn append_accepted(&mut self, from: NodeId, matched: Index) {
        let (base, last) = (self.log.base(), self.log.last());
        let Some(progress) = self.progress_of(from).filter(|_| matched <= last) else { return };
        if progress.accepted(matched, base) {
            self.advance_commit();
        }
    }

    pub(crate) fn append_rejected(&mut self, from: NodeId, prev_index: Index, hint_index: Index, hint_term: Term) {
        // Both sides skip entries. The follower's hint is its newest entry whose term is at most the leader's term at
        // `prev_index`. The logs can match at the leader's newest entry whose term is at most the hint's term.
        let hint = match hint_term {
            Term(0) => hint_index,
            _ => self.log.newest_of_term(hint_index, hint_term).0,
        };
        let mutants = self.config.mutants;
        let Some(progress) = self.progress_of(from) else { return };
        if Index(0) == prev_index || progress.matched < prev_index {
            progress.rejected(prev_index, hint);
        } else {
            mutant!(mutants, LostEntriesIgnored => return);
            progress.denied(hint);
        }
    }

    pub(crate) fn heartbeat_answered(&mut self, from: NodeId, round: Round) {
        let RoleState::Leader(leading) = &mut self.stand else { return };
        let Some(progress) = leading.progress.get_mut(&from).filter(|_| round <= leading.round) else { return };
        progress.alive();
        if let Some(transfer) = &mut leading.transfer
            && transfer.to == from
        {
            transfer.told = false; // `TimeoutNow` may have been lost.
        }
        if progress.round < round {
            progress.round = round;
            self.answer_reads();
        }
    }

    pub(crate) fn unreachable(&mut self, peer: NodeId) {
        if let Some(progress) = self.progress_of(peer) {
            progress.unreachable();
        }
    }
}

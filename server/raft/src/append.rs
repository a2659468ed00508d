//! Log replication on the follower: finds where the logs match, appends new entries and truncates conflicting ones.
//!
//! - Entries are compared one by one, and the log is truncated only at the first *conflict*. A delayed or duplicate
//!   append therefore removes nothing and cannot invalidate an earlier acknowledgement.
//! - A committed entry is never truncated. An append that would do so is a contradiction (`contradiction.rs`).
//! - The commit index follows the leader's, but never passes the last entry that the current append proves to match.
//! - An append that only updates the commit index gets no response if it matches. The follower has already acknowledged
//!   its entries, or will when they are durable, and the leader recovers a lost acknowledgement after the next
//!   heartbeat. With one write at a time, these responses would be two of every eight messages.
//! - A rejection contains the newest position that can match, so that the leader skips a whole term at a time.

use alloc::vec::Vec;

use crate::Raft;
use crate::message::{Body, Round};
use crate::mutant;
use crate::types::{Entry, Index, NodeId, Term};

impl Raft {
    pub(crate) fn handle_append_entries(
        &mut self,
        leader: NodeId,
        (mut prev_index, mut prev_term): (Index, Term),
        mut entries: Vec<Entry>,
        commit: Index,
        quiet: bool,
    ) {
        if self.configuration().voters.is_empty() {
            // This member is joining. It needs a snapshot, because the cluster's bootstrap state is not in any entry.
            let hint_index = self.log.base();
            let hint_term = Term(0);
            return self.send(leader, Body::AppendRejected { prev_index, hint_index, hint_term, needs_snapshot: true });
        }
        let mut overlap = entries.iter().take_while(|entry| entry.index <= self.committed);
        if self.contradicts_committed(prev_index, prev_term)
            || overlap.any(|entry| self.contradicts_committed(entry.index, entry.term))
        {
            self.contradicted_by = Some(leader);
            return;
        }
        let last_new = Index(prev_index.0 + entries.len() as u64);
        if prev_index < self.log.base() {
            // Entries covered by a checkpoint are committed, so they match. Continue from the base.
            if last_new <= self.log.base() {
                return self.acknowledge(leader, self.committed);
            }
            let covered = entries.drain(..(self.log.base().0 - prev_index.0) as usize).next_back();
            (prev_index, prev_term) = covered.map_or((prev_index, prev_term), |entry| (entry.index, entry.term));
        }
        if self.log.term_at(prev_index) != Some(prev_term) {
            return self.reject(leader, prev_index, prev_term);
        }
        let conflict = entries.iter().position(|entry| !self.log.contains(entry));
        mutant!(self.config.mutants, TruncOnStaleAppend,
            differs !entries.is_empty() && conflict != Some(0) && last_new < self.log.last() => let conflict = Some(0));
        if let Some(new) = conflict {
            let keep = entries[new].index.prev();
            if keep < self.last_protected() {
                self.contradicted_by = Some(leader);
                return;
            }
            if keep < self.log.last() {
                self.log.truncate(keep);
                self.pending_writes.truncated(keep, self.config.mutants);
                self.configurations.truncated(keep);
            }
            for entry in entries.drain(new..) {
                self.configurations.appended(&entry);
                self.log.push(entry);
            }
        }
        self.commit_to(commit.min(last_new));
        if !quiet {
            self.acknowledge(leader, self.committed.max(last_new));
        }
    }

    fn reject(&mut self, leader: NodeId, prev_index: Index, prev_term: Term) {
        if prev_index <= self.committed {
            return;
        }
        let (found, found_term) = self.log.find_conflict_by_term(prev_index.min(self.log.last()), prev_term);
        let (hint_index, hint_term) = match self.log.term_at(self.committed) {
            Some(term) if found < self.committed => (self.committed, term),
            _ => (found, found_term),
        };
        self.send(leader, Body::AppendRejected { prev_index, hint_index, hint_term, needs_snapshot: false });
    }

    /// Raises the commit index to `index`, which the leader reports as committed.
    fn commit_to(&mut self, index: Index) {
        if self.committed < index {
            self.committed = index;
            self.configurations.committed(index);
        }
    }

    /// Acknowledges the entries up to `matched` to the leader, once they are durable.
    pub(crate) fn acknowledge(&mut self, leader: NodeId, matched: Index) {
        let body = Body::AppendAccepted { matched };
        mutant!(self.config.mutants, AckBeforeFsync,
            differs self.pending_writes.persisted() < matched => return self.send(leader, body));
        self.send_when_durable(leader, body);
    }

    pub(crate) fn handle_heartbeat(&mut self, leader: NodeId, commit: Index, round: Round) {
        if self.log.last() < commit {
            // A heartbeat commits only entries that this member has acknowledged, so it has lost them.
            self.record_loss(leader, commit);
            self.reject(leader, commit, self.hard_state.term);
        } else if self.log.term_at(commit) == Some(self.hard_state.term) {
            // After a loss, the log may hold a different entry at this index than the one that was acknowledged. Only
            // an entry of the leader's own term proves that the logs match. Appends deliver the commit index for older
            // entries.
            self.commit_to(commit);
        }
        self.send(leader, Body::HeartbeatResponse { round });
    }
}

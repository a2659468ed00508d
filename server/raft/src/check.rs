//! Invariants that are checked after every step, also in production. No check iterates over the log.
//!
//! ```text
//!   base <= applied <= delivered <= committed <= last
//!                      delivered <= persisted <= submitted <= last
//! ```
//! `submitted` is the last index that was passed to the disk. A snapshot that is being installed counts as durable
//! up to the base, even before the disk has confirmed it.

use crate::mutant;
use crate::progress::Progress;
use crate::role::RoleState;
use crate::{Payload, Raft};

impl Raft {
    pub(crate) fn check(&self) {
        let base = self.log.base();
        let last = self.log.last();
        let persisted = self.pending_writes.persisted();
        assert!(base <= self.applied, "base {base} > applied {}", self.applied);
        assert!(self.applied <= self.delivered, "applied {} > delivered {}", self.applied, self.delivered);
        assert!(self.delivered <= self.committed, "delivered {} > committed {}", self.delivered, self.committed);
        assert!(self.committed <= last, "committed {} > last {last}", self.committed);
        self.pending_writes.check(&self.log);
        let durable = persisted.max(base);
        mutant!(self.config.mutants, AckBeforeFsync, when durable < self.delivered => let durable = self.delivered);
        mutant!(self.config.mutants, SingleNodeAck, when durable < self.delivered => let durable = self.delivered);
        assert!(self.delivered <= durable, "delivered {} > durable {durable}", self.delivered);

        let index = self.configuration_index();
        let is_logged = || self.log.get(index).is_some_and(|entry| matches!(entry.payload, Payload::Config(_)));
        assert!(index <= self.applied || is_logged(), "the configuration of entry {index} is not in the log");

        let term = self.hard_state.term;
        assert!(self.log.last_term() <= term, "an entry of term {} in term {term}", self.log.last_term());
        match &self.state {
            RoleState::Follower(follower_state) => {
                assert_ne!(follower_state.leader, Some(self.config.id), "a follower has itself as its leader");
                assert!(follower_state.forwarded.len() <= self.config.max_waiting_reads);
            }
            RoleState::PreCandidate(_) => {}
            RoleState::Candidate(_) => assert_eq!(self.hard_state.vote, Some(self.config.id)),
            RoleState::Leader(leader_state) => {
                assert_eq!(self.hard_state.vote, Some(self.config.id));
                assert_eq!(self.log.last_term(), term, "a leader's last entry must be from its own term");
                assert!(leader_state.pending_reads.len() <= self.config.max_waiting_reads);
                assert!(leader_state.own_term_start <= last);
                let others = leader_state.progress.keys().filter(|&&member| self.configuration().contains(member));
                assert_eq!(others.count(), leader_state.progress.len(), "the leader replicates to a non-member");
                leader_state.progress.values().for_each(Progress::check);
                if self.committed == last {
                    assert_eq!(leader_state.uncommitted_bytes, 0, "uncommitted bytes remain in a fully committed log");
                }
            }
        }
    }
}

//! Detects a leader that lacks entries which this member knows to be committed.
//!
//! Raft rules that out as long as every voter keeps what it has acknowledged. It can happen after a voter's whole disk was
//! rolled back, which that voter cannot notice. This member has applied entries that the cluster no longer has, so following
//! the leader would make its state diverge. It ignores all messages from then on, and the caller must stop it.
//!
//! The rolled-back voter has also forgotten its vote, so a term may have had two leaders. Equal terms then do not prove that
//! two entries are equal, which is why `append.rs` compares their payloads too.
//!
//! The commit index is not stored. A caller that remembers one across a restart passes it to [`Raft::protect_committed`].

use crate::Raft;
use crate::types::{Index, NodeId, Term};

impl Raft {
    /// The leader whose log contradicts this member's committed entries, if one was found.
    pub fn contradicting_leader(&self) -> Option<NodeId> {
        self.contradicted_by
    }

    /// Declares that the entries up to `index` are committed, so that no leader can replace them. They are still applied only
    /// once a leader reports them as committed.
    pub fn protect_committed(&mut self, index: Index) {
        assert!(index <= self.log.last(), "a protected entry must be in the log");
        self.committed_earlier = index;
    }

    /// The last entry that must never be replaced.
    pub(crate) fn last_protected(&self) -> Index {
        self.committed.max(self.committed_earlier)
    }

    /// Whether a log that has an entry of `term` at `index` cannot contain this member's committed entries.
    pub(crate) fn contradicts_committed(&self, index: Index, term: Term) -> bool {
        // Terms never decrease along a log.
        let nearest = index.clamp(self.log.base(), self.last_protected());
        let own = self.log.term_at(nearest).filter(|own| *own != Term(0));
        own.is_some_and(|own| nearest <= index && term < own || index <= nearest && own < term)
    }
}

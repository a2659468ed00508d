//! Detects a leader that lacks entries which this member knows to be committed.
//!
//! Raft rules that out as long as every voter keeps what it has acknowledged. It can happen after a voter's whole disk was
//! rolled back, which that voter cannot notice. This member has applied entries that the cluster no longer has, so following
//! the leader would make its state diverge. It ignores all messages from then on, and the caller must stop it.
//!
//! The rolled-back voter has also forgotten its vote, so a term may have had two leaders. Equal terms then do not prove that
//! two entries are equal, which is why `append.rs` compares their payloads too.

use crate::Raft;
use crate::types::{Index, NodeId, Term};

impl Raft {
    /// The leader whose log contradicts this member's committed entries, if one was found.
    pub fn contradicting_leader(&self) -> Option<NodeId> {
        self.contradicted_by
    }

    /// Whether a log that has an entry of `term` at `index` cannot contain this member's committed entries.
    pub(crate) fn contradicts_committed(&self, index: Index, term: Term) -> bool {
        // Terms never decrease along a log.
        let nearest = index.clamp(self.log.base(), self.committed);
        let own = self.log.term_at(nearest).filter(|own| *own != Term(0));
        own.is_some_and(|own| nearest <= index && term < own || index <= nearest && own < term)
    }
}

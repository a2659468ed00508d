//! Safe recovery for a member whose disk may have lost entries that it had acknowledged.
//!
//! Raft's election rule assumes that a voter still holds everything that it has acknowledged. A member that may have
//! lost entries has a *vote floor*: the newest position that its log may have reached. Until its log reaches that
//! position again, it does not campaign, and it votes only for candidates whose logs reach it. It therefore votes as it
//! would have with the lost entries, and cannot help to elect a leader that lacks them (Alagappan et al.,
//! "Protocol-Aware Recovery for Consensus-Based Storage", FAST 2018).
//!
//! The floor has two sources. The caller sets it when the WAL shows a loss at startup. This crate raises it when a
//! heartbeat has a commit index beyond the end of the log, because a leader caps that index at what this member has
//! acknowledged.
//!
//! The leader detects the loss from rejections of entries that the follower had acknowledged (`progress.rs`).

use alloc::vec::Vec;

use crate::Raft;
use crate::mutant;
use crate::role::RoleState;
use crate::types::{Index, MissingEntries, NodeId, Position};

impl Raft {
    /// The position of the newest entry in the log.
    pub fn last_position(&self) -> Position {
        Position { term: self.log.last_term(), index: self.log.last() }
    }

    /// The entries that this member may have lost. `None` once its log reaches their position again.
    pub fn missing_entries(&self) -> Option<MissingEntries> {
        self.missing
    }

    /// Sets which entries this member may have lost. The caller may lower their position only after proving that no
    /// entry above it is committed, or can still be committed with an acknowledgement that this member gave before the
    /// loss.
    pub fn set_missing_entries(&mut self, missing: MissingEntries) {
        self.missing = Some(missing);
        self.clear_recovered_loss();
    }

    /// Returns the last log position that this member reports to a peer that has also lost entries. It includes entries
    /// that are known to be corrupt, so that two members that lost the same entry cannot conclude that it never
    /// existed.
    pub fn reported_position(&self) -> Position {
        self.missing.filter(|missing| missing.is_certain).map_or(self.last_position(), |missing| missing.last)
    }

    /// Like [`Raft::reported_position`], but without the entries that a follower has not made durable. It has not
    /// acknowledged those, so they are not committed on its account. A leader can still commit any entry in its log.
    pub fn counted_position(&self) -> Position {
        let index = self.persisted();
        let is_exact = !matches!(self.state, RoleState::Leader(_)) && !self.missing.is_some_and(|it| it.is_certain);
        self.log.term_at(index).filter(|_| is_exact).map_or(self.reported_position(), |term| Position { term, index })
    }

    /// Returns the followers in which this leader has detected lost entries since the last call, each with the index
    /// that it had acknowledged. The leader is already sending the entries again.
    pub fn take_followers_with_loss(&mut self) -> Vec<(NodeId, Index)> {
        let RoleState::Leader(leader_state) = &mut self.state else { return Vec::new() };
        leader_state.progress.iter_mut().filter_map(|(peer, progress)| Some((*peer, progress.lost.take()?))).collect()
    }

    pub(crate) fn clear_recovered_loss(&mut self) {
        if self.missing.is_some_and(|missing| missing.last <= self.last_position()) {
            self.missing = None;
        }
    }

    pub(crate) fn vote_floor(&self) -> Option<Position> {
        mutant!(self.config.mutants, VotesAfterLoss, when self.missing.is_some() => return None);
        self.missing.map(|missing| missing.last)
    }

    /// Records that the leader has this member's acknowledgement up to `acknowledged`, but the log ends earlier.
    pub(crate) fn record_loss(&mut self, leader: NodeId, acknowledged: Index) {
        // The entry's term is unknown, and the leader's term is an upper bound for it.
        let last = Position { term: self.hard_state.term, index: acknowledged };
        self.missing = MissingEntries::merge(self.missing, Some(MissingEntries { last, is_certain: false }));
        // The vote of this term may be lost as well. The term has its leader, so no other candidate may get it.
        self.hard_state.vote.get_or_insert(leader);
    }
}

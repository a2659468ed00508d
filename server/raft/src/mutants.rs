//! The deliberately wrong code that this crate's `mutant!` statements call.

use alloc::vec::Vec;

use crate::role::RoleState;
use crate::{Configuration, Index, Mutant, Mutants, NodeId, Raft, quorum};

/// Returns whether this member counts and delivers its own entries before they are durable.
pub(crate) fn counts_unsynced(raft: &Raft) -> bool {
    let mutants = raft.config.mutants;
    let voters = &raft.configuration().voters;
    let has_unsynced = || raft.pending_writes.persisted() < raft.log.last();
    let is_only_voter = voters.len() == 1 && voters.contains(&raft.config.id);
    mutants.bites(Mutant::AckBeforeFsync, has_unsynced)
        || is_only_voter && mutants.bites(Mutant::SingleNodeAck, has_unsynced)
}

/// Replaces `index`, which a real quorum has stored, with an index that the wrong set of members has stored.
pub(crate) fn quorum_index(
    mutants: Mutants,
    configuration: &Configuration,
    mut index: Index,
    matched: impl Fn(NodeId) -> Index + Copy,
) -> Index {
    if mutants.on(Mutant::JointOneHalf) {
        index = quorum::agreed(&configuration.leave_joint(), matched);
    }
    if mutants.on(Mutant::LearnerCounts) {
        let mut counted = configuration.clone();
        counted.voters.append(&mut counted.learners);
        index = quorum::agreed(&counted, matched);
    }
    if mutants.has(Mutant::LearnerAnswers) && !configuration.is_joint() {
        // Learners count too, but only as many members are required as make a majority of the voters.
        let mut indexes: Vec<Index> = configuration.members().into_iter().map(matched).collect();
        indexes.sort_unstable();
        let with_learners = indexes[indexes.len() - quorum::majority(configuration.voters.len())];
        if mutants.bites(Mutant::LearnerAnswers, || index < with_learners) {
            index = with_learners;
        }
    }
    index
}

/// Commits the entries up to `index`, whatever their term.
pub(crate) fn commit(raft: &mut Raft, index: Index) {
    let RoleState::Leader(leader_state) = &mut raft.state else { return };
    leader_state.uncommitted_bytes -= raft.log.size_bytes(raft.committed.next(), index);
    raft.committed = index;
    raft.configuration_committed();
}

//! Quorum calculations: pure functions of a configuration and one value per voter.
//!
//! Elections, commits, read confirmation and check-quorum all use this module. In a joint configuration, a quorum is a
//! majority of the old voters and a majority of the new voters (Raft paper, section 6). A configuration without voters
//! has no quorum, so it can neither commit entries nor elect a leader.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use crate::types::{Configuration, NodeId};

/// The result of counting votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tally {
    /// A quorum has granted its votes.
    Won,
    /// So many voters have rejected the request that a quorum is no longer possible.
    Lost,
    /// The result is not decided yet.
    Open,
}

/// Returns the size of a majority of `voters` voters.
pub const fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// Returns the greatest value that a quorum of the voters has reached, or the default value if there are no voters.
pub fn agreed<T: Ord + Copy + Default>(configuration: &Configuration, value_of: impl Fn(NodeId) -> T) -> T {
    let incoming = majority_value(&configuration.voters, &value_of);
    if configuration.is_joint() { incoming.min(majority_value(&configuration.outgoing, &value_of)) } else { incoming }
}

fn majority_value<T: Ord + Copy + Default>(voters: &BTreeSet<NodeId>, value_of: impl Fn(NodeId) -> T) -> T {
    let mut values: Vec<T> = voters.iter().map(|&voter| value_of(voter)).collect();
    values.sort_unstable();
    match values.len().checked_sub(majority(values.len())) {
        Some(at) => values[at],
        None => T::default(),
    }
}

/// Whether the voters for which `is_in` holds are a quorum.
pub fn is_quorum(configuration: &Configuration, is_in: impl Fn(NodeId) -> bool) -> bool {
    let half =
        |voters: &BTreeSet<NodeId>| voters.iter().filter(|&&voter| is_in(voter)).count() >= majority(voters.len());
    half(&configuration.voters) && (!configuration.is_joint() || half(&configuration.outgoing))
}

/// Counts votes. `vote_of` returns `None` for a voter that has not responded.
pub fn tally(configuration: &Configuration, vote_of: impl Fn(NodeId) -> Option<bool>) -> Tally {
    if is_quorum(configuration, |voter| vote_of(voter) == Some(true)) {
        Tally::Won
    } else if is_quorum(configuration, |voter| vote_of(voter) != Some(false)) {
        Tally::Open
    } else {
        Tally::Lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(values: &[u64], expected: u64) {
        let voters = (1..=values.len() as u64).map(NodeId).collect();
        let configuration = Configuration { voters, ..Default::default() };
        assert_eq!(agreed(&configuration, |voter| values[voter.0 as usize - 1]), expected);
    }

    #[test]
    fn empty_configuration_has_no_quorum() {
        check(&[], 0);
        assert!(!is_quorum(&Configuration::default(), |_| true));
        assert_eq!(tally(&Configuration::default(), |_| Some(true)), Tally::Lost);
    }
    #[test]
    fn single_voter_is_a_quorum() {
        check(&[7], 7);
    }
    #[test]
    fn two_voters_need_both() {
        check(&[7, 3], 3);
    }
    #[test]
    fn slowest_of_three_is_ignored() {
        check(&[9, 7, 3], 7);
    }
    #[test]
    fn four_voters_need_three() {
        check(&[9, 9, 3, 2], 3);
    }
    #[test]
    fn joint_configuration_needs_both_majorities() {
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect();
        let joint = Configuration { voters: ids(&[1, 2, 3]), outgoing: ids(&[3, 4, 5]), ..Default::default() };
        assert_eq!(agreed(&joint, |voter| 10 - voter.0), 6, "the slower half decides");
        assert!(!is_quorum(&joint, |voter| voter.0 <= 3));
        assert!(is_quorum(&joint, |voter| [2, 3, 4].contains(&voter.0)));
        assert_eq!(tally(&joint, |voter| Some(![4, 5].contains(&voter.0))), Tally::Lost, "one half rejects");
        assert_eq!(tally(&joint, |voter| (voter.0 <= 3).then_some(true)), Tally::Open);
    }
}

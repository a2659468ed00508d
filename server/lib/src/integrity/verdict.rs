//! Decides whether a member is corrupt, given the members' state hashes at the same log index.

use std::collections::{BTreeMap, BTreeSet};

/// Identifies the state whose hash is compared.
#[derive(Clone, Copy, Default)]
pub(super) struct Moment {
    /// How many times the member's state had been replaced.
    pub states: u64,
    /// The applied index.
    pub index: u64,
}

/// The responses to one hash comparison.
pub(super) struct Poll {
    /// The ID of the member that runs the comparison.
    pub own: u64,
    pub at: Moment,
    pub voters: BTreeSet<u64>,
    /// The hash of each member, including this one.
    pub hashes: BTreeMap<u64, u64>,
    /// The other members that can help with a repair, and whether each knows that its own data is corrupt.
    pub damaged: BTreeMap<u64, bool>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// A majority of the voters has this member's hash.
    Agreed,
    /// A majority of the voters has a different hash.
    Outvoted,
    /// All voters responded and no hash has a majority, so the correct one is unknown.
    Split,
    /// Too few voters responded for a majority, and all other voters that did have a different hash from this member.
    Disputed,
    /// Too few voters responded to decide.
    Undecided,
}

impl Poll {
    fn votes(&self) -> impl Iterator<Item = (u64, u64)> {
        self.hashes.iter().map(|(id, hash)| (*id, *hash)).filter(|(id, _)| self.voters.contains(id))
    }

    /// The hash that a majority of all voters reported, counting those that did not respond in the total.
    pub(super) fn majority(&self) -> Option<u64> {
        let hashes = || self.votes().map(|(_, hash)| hash);
        hashes().find(|hash| self.voters.len() / 2 < hashes().filter(|other| other == hash).count())
    }

    pub(super) fn verdict(&self) -> Verdict {
        let own = self.hashes[&self.own];
        let others: Vec<u64> = self.votes().filter(|(id, _)| *id != self.own).map(|(_, hash)| hash).collect();
        match self.majority() {
            Some(hash) if hash == own => Verdict::Agreed,
            Some(_) => Verdict::Outvoted,
            None if others.is_empty() => Verdict::Undecided,
            None if self.votes().count() == self.voters.len() => Verdict::Split,
            None if others.contains(&own) => Verdict::Undecided,
            None => Verdict::Disputed,
        }
    }

    /// Whether the verdict is undecided and a voter responded without a hash for this index.
    pub(super) fn lacks_hashes(&self) -> bool {
        let has_none = |id| self.damaged.contains_key(id) && !self.hashes.contains_key(id);
        self.verdict() == Verdict::Undecided && self.voters.iter().any(has_none)
    }

    /// Whether `id` is another member that has the majority's hash and reports no corruption.
    pub(super) fn is_healthy(&self, id: u64) -> bool {
        self.damaged.get(&id) == Some(&false) && self.majority().is_some_and(|hash| self.hashes.get(&id) == Some(&hash))
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::*;
    use super::*;

    /// `members` has one letter per member's hash, this member first. Capitals are learners, and `-` is a voter that
    /// did not respond.
    fn poll(members: &str) -> Poll {
        let members = || (0..).zip(members.chars());
        let heard = || members().filter(|(_, hash)| *hash != '-');
        Poll {
            own: 0,
            at: Moment::default(),
            voters: members().filter(|(_, hash)| !hash.is_uppercase()).map(|(id, _)| id).collect(),
            hashes: heard().map(|(id, hash)| (id, hash.to_ascii_lowercase() as u64)).collect(),
            damaged: heard().skip(1).map(|(id, _)| (id, false)).collect(),
        }
    }

    #[test]
    fn only_a_majority_of_all_voters_condemns_or_clears_a_member() {
        for (verdict, polls) in [
            (Agreed, "a aa aa- aab aBB Aa aaabb"),
            (Outvoted, "abb Ab abbAA abbb-"),
            (Split, "ab abc aabb abA Aab"),
            (Disputed, "ab- abb-- ab-BB abb-"),
            (Undecided, "a- a-- a--B aab-- A"),
        ] {
            polls.split(' ').for_each(|members| assert_eq!(poll(members).verdict(), verdict, "{members}"));
        }
    }

    #[test]
    fn another_entry_is_worth_a_poll_only_if_a_voter_that_answers_could_decide() {
        for (members, worth) in [("aa-", true), ("aaa", false), ("a--", false), ("aA-", false), ("aab", false)] {
            let mut poll = poll(members);
            poll.hashes.remove(&1);
            assert_eq!(poll.lacks_hashes(), worth, "{members}");
        }
    }

    #[test]
    fn data_are_taken_only_from_a_whole_member_of_the_majority() {
        let mut five = poll("abbbc");
        five.damaged.insert(2, true);
        assert_eq!([0, 1, 2, 3, 4].map(|id| five.is_healthy(id)), [false, true, false, true, false]);
        assert!(!poll("ab-").is_healthy(1));
    }
}

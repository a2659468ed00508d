//! What the hashes of members after one entry say of one of them.

use std::collections::{BTreeMap, BTreeSet};

/// Which data of a member are compared.
#[derive(Clone, Copy, Default)]
pub(super) struct Moment {
    /// How often its state had been replaced.
    pub states: u64,
    /// After this entry.
    pub index: u64,
}

/// What was heard.
pub(super) struct Poll {
    /// Who asks.
    pub own: u64,
    pub at: Moment,
    pub voters: BTreeSet<u64>,
    /// By member, who asks included.
    pub hashes: BTreeMap<u64, u64>,
    /// The others that can help with a repair, and whether they know of damage to their own data.
    pub damaged: BTreeMap<u64, bool>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// A majority of the voters has this member's hash.
    Agreed,
    /// It has another one.
    Outvoted,
    /// All have spoken, and no hash has a majority: nobody can say who is right.
    Split,
    /// Too few have spoken, and all other voters among them have another hash.
    Disputed,
    /// Too few have spoken.
    Undecided,
}

impl Poll {
    fn votes(&self) -> impl Iterator<Item = (u64, u64)> {
        self.hashes.iter().map(|(id, hash)| (*id, *hash)).filter(|(id, _)| self.voters.contains(id))
    }

    /// The hash of a majority of all voters, heard or not.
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

    /// No verdict, although a voter more has answered: it has no hash of this entry.
    pub(super) fn lacks_hashes(&self) -> bool {
        let has_none = |id| self.damaged.contains_key(id) && !self.hashes.contains_key(id);
        self.verdict() == Verdict::Undecided && self.voters.iter().any(has_none)
    }

    /// Another member, which is with the majority and knows of no damage.
    pub(super) fn is_sound(&self, id: u64) -> bool {
        self.damaged.get(&id) == Some(&false) && self.majority().is_some_and(|hash| self.hashes.get(&id) == Some(&hash))
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::*;
    use super::*;

    /// A letter for each member's hash, who asks first. Capitals are learners, `-` is a silent voter.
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
        assert_eq!([0, 1, 2, 3, 4].map(|id| five.is_sound(id)), [false, true, false, true, false]);
        assert!(!poll("ab-").is_sound(1));
    }
}

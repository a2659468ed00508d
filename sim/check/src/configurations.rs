//! Tracks the cluster configurations (memberships) that may currently be in effect.
//!
//! A configuration takes effect on a member as soon as its entry is in that member's Raft log, but an uncommitted entry
//! can still be truncated. Several configurations can therefore be in effect at once: the newest one known to be
//! committed, and all that were appended after it. A safety check that depends on the voters passes if any of them
//! satisfies it. This avoids false alarms during a membership change and is exact once the change is committed.
//!
//! A [`MemberId`] identifies a machine. When a machine loses its disk and rejoins, its former identity becomes a
//! separate member, [`MemberId::before`]. Each further replacement moves the older identities one step back: see
//! [`MemberId::former`].

use std::collections::{BTreeMap, BTreeSet};

use crate::ids::*;

/// The voters and learners of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Configuration {
    /// Members that vote.
    pub voters: BTreeSet<MemberId>,
    /// During joint consensus, the voters of the old configuration. A quorum needs a majority of them as well.
    pub outgoing: BTreeSet<MemberId>,
    /// Members that do not vote.
    pub learners: BTreeSet<MemberId>,
}

impl Configuration {
    /// Returns the bootstrap configuration, in which members 1 to `voters` are voters.
    pub fn bootstrap(voters: usize) -> Configuration {
        Configuration { voters: (1..=voters as u64).map(MemberId).collect(), ..Configuration::default() }
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `bootstrap`")]
    pub fn founded(voters: usize) -> Configuration {
        Self::bootstrap(voters)
    }

    /// Returns whether the member is a voter in either half of the configuration.
    pub fn is_voter(&self, member: MemberId) -> bool {
        self.voters.contains(&member) || self.outgoing.contains(&member)
    }

    /// Returns whether the members that satisfy `has` form a quorum.
    pub fn is_quorum(&self, has: impl Fn(MemberId) -> bool) -> bool {
        let majority = |of: &BTreeSet<MemberId>| of.len() / 2 < of.iter().filter(|member| has(**member)).count();
        majority(&self.voters) && (self.outgoing.is_empty() || majority(&self.outgoing))
    }

    /// Returns whether the members that satisfy `has` can commit the change from `before` to this configuration.
    ///
    /// They must form a quorum of this configuration, or a quorum of `before` without the members that lose their vote.
    /// The second case is safe because a candidate that lacks the entry can be elected only by a quorum of `before`.
    pub fn is_decided(&self, before: &Configuration, has: impl Fn(MemberId) -> bool) -> bool {
        self.is_quorum(&has) || before.is_quorum(|member| self.is_voter(member) && has(member))
    }
}

/// The configurations that may be in effect, by the index and term of their entries.
#[derive(Clone, Debug)]
pub(crate) struct Configurations(BTreeMap<(Index, Term), Configuration>, Former);

/// The predecessor of the newest configuration known to be committed. Its quorum may have committed that
/// configuration's entry and earlier ones.
type Former = Option<Configuration>;

impl Configurations {
    pub fn new(first: Configuration) -> Configurations {
        Configurations(BTreeMap::from([((Index(0), Term(0)), first)]), None)
    }

    /// Records that a member appended a configuration entry to its log.
    pub fn appended(&mut self, index: Index, term: Term, configuration: Configuration) {
        let committed = self.0.keys().next().is_none_or(|(first, _)| index <= *first);
        if !committed {
            self.0.insert((index, term), configuration);
        }
    }

    /// Records that an entry was applied and is therefore committed. If it is a configuration entry, earlier and
    /// conflicting configurations are dropped.
    pub fn applied(&mut self, index: Index, term: Term) {
        if self.0.contains_key(&(index, term)) {
            if self.0.keys().next().is_some_and(|settled| *settled != (index, term)) {
                self.1 = Some(self.settled().clone());
            }
            self.0.retain(|(at, of), _| (index, term) == (*at, *of) || (index < *at && term <= *of));
        }
    }

    /// Renames `member` to `gone` in the tracked configurations, because it lost its disk and a new member uses its
    /// name.
    pub fn replaced(&mut self, member: MemberId, gone: MemberId) {
        for configuration in self.0.values_mut() {
            for half in [&mut configuration.voters, &mut configuration.outgoing, &mut configuration.learners] {
                if half.remove(&member) {
                    half.insert(gone);
                }
            }
        }
    }

    /// Returns the configuration in the entry at `index` and `term`, and its predecessor in the log that `term_at`
    /// describes. Returns `None` if the entry is not a tracked configuration or has no tracked predecessor.
    pub fn decided_by(
        &self,
        index: Index,
        term: Term,
        term_at: impl Fn(Index) -> Option<Term>,
    ) -> Option<(&Configuration, &Configuration)> {
        let own = self.0.get(&(index, term))?;
        let mut before = self.0.range(..(index, Term(0))).rev();
        let settled = self.0.keys().next();
        let before = before.find(|(place, _)| Some(*place) == settled || term_at(place.0) == Some(place.1))?;
        Some((own, before.1))
    }

    /// Returns every configuration that may be in effect.
    pub fn all(&self) -> impl Iterator<Item = &Configuration> {
        self.0.values()
    }

    /// Returns every configuration that may have committed the entry at `index`.
    pub fn of(&self, index: Index) -> impl Iterator<Item = &Configuration> {
        let precedes = self.0.keys().next().is_some_and(|(settled, _)| index <= *settled);
        self.all().chain(self.1.as_ref().filter(|_| precedes))
    }

    /// Returns the newest configuration that is known to be committed.
    pub fn settled(&self) -> &Configuration {
        self.0.values().next().expect("there is always a committed configuration")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(members: &[u64]) -> BTreeSet<MemberId> {
        members.iter().copied().map(MemberId).collect()
    }

    #[test]
    fn a_joint_configuration_needs_both_majorities_and_a_learner_counts_nowhere() {
        let joint = Configuration { voters: set(&[3, 4, 5]), outgoing: set(&[1, 2, 3]), learners: set(&[6]) };
        for (has, decides) in
            [(&[1, 2, 3][..], false), (&[3, 4, 5], false), (&[2, 3, 4], true), (&[1, 2, 4, 5], true), (&[3, 6], false)]
        {
            assert_eq!(joint.is_quorum(|member| has.contains(&member.0)), decides, "{has:?}");
        }
    }

    #[test]
    fn a_change_is_decided_by_itself_or_by_what_was_before_without_those_who_go() {
        let before = Configuration::bootstrap(3);
        let joint = Configuration { voters: set(&[1, 2, 4]), outgoing: set(&[1, 2, 3]), ..Configuration::default() };
        let without = Configuration { voters: set(&[1, 2]), ..Configuration::default() };
        for (own, has, decides) in [
            (&joint, &[1, 2][..], true),
            (&joint, &[1, 4], false),
            (&joint, &[2, 3], true),
            (&without, &[1, 3], false),
            (&without, &[1, 2], true),
        ] {
            assert_eq!(own.is_decided(&before, |member| has.contains(&member.0)), decides, "{own:?} {has:?}");
        }
    }

    #[test]
    fn whoever_was_replaced_counts_no_more() {
        let mut all = Configurations::new(Configuration::bootstrap(3));
        all.replaced(MemberId(3), MemberId(3).before());
        let has = |of: &[u64]| all.settled().is_quorum(|member| of.contains(&member.0));
        assert!(has(&[1, 2]) && !has(&[1, 3]));
        assert_eq!(all.decided_by(Index(5), Term(1), |_| None), None, "an entry that is none");
    }

    #[test]
    fn what_is_committed_ends_what_was_before_and_what_was_to_be_instead() {
        let mut all = Configurations::new(Configuration::bootstrap(3));
        all.appended(Index(5), Term(2), Configuration::bootstrap(4));
        all.appended(Index(5), Term(3), Configuration::bootstrap(2));
        assert_eq!(all.all().count(), 3);
        all.applied(Index(4), Term(2));
        assert_eq!(all.all().count(), 3, "an entry that is none changes nothing");
        all.applied(Index(5), Term(3));
        assert_eq!(all.all().collect::<Vec<_>>(), [&Configuration::bootstrap(2)]);
        assert_eq!(all.of(Index(5)).collect::<Vec<_>>(), [&Configuration::bootstrap(2), &Configuration::bootstrap(3)]);
        assert_eq!(all.of(Index(6)).collect::<Vec<_>>(), [&Configuration::bootstrap(2)]);
        all.applied(Index(5), Term(3));
        assert_eq!(all.of(Index(5)).count(), 2, "another member applies it, too");
        all.appended(Index(5), Term(2), Configuration::bootstrap(4));
        assert_eq!(all.settled(), &Configuration::bootstrap(2), "a late member's old entry changes nothing");
    }
}

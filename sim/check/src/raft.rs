//! Checks Raft's safety properties, using the events that members report about themselves.
//!
//! - Election safety: each term has at most one leader, and the leader is a voter.
//! - A member votes for at most one candidate per term, even across restarts.
//! - A member votes only for a candidate whose log is at least as up to date as its own.
//! - The term, the commit index and the applied index never decrease within a process incarnation.
//! - Log matching: entries with the same index and term have the same payload and follow entries of the same term.
//! - Leader completeness: a committed entry is never replaced, and every later leader has it.
//! - A member never overwrites an entry that it has acknowledged to the leader of its current term.
//! - A leader advances the commit index only to entries of its own term (Raft paper, section 5.4.2).
//! - A leader changes the configuration only after an entry of its own term and the previous configuration are
//!   committed.
//!
//! A violation is reported at the event that breaks a rule, even if it would never have led to data loss.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::configurations::{Configuration, Configurations};
use crate::ids::*;
use crate::observation::{Booted, DurableMessage};
use crate::tail::{POSITIONS_KEPT, Tail};
use crate::violation::{OrNone, Related, Verdict, Violation};

/// The checker's name.
pub const NAME: &str = "raft";

type Slot = (Term, u64);
/// The term and the index of a last entry. A greater position is more up to date.
type Position = (Term, Index);

/// A member's Raft log and the state of its current process incarnation.
#[derive(Clone, Debug, Default)]
struct Incarnation {
    term: Term,
    log: Tail<Slot>,
    /// The term of the last entry that was discarded from the start of `log`.
    base_term: Term,
    commit: Index,
    applied: Option<Index>,
    /// The highest index that the member has acknowledged, and the term in which it did so.
    acked: (Term, Index),
    /// The term in which the member is the leader, if it is.
    leads: Option<Term>,
    /// The indexes of configuration changes that it appended as leader and that `Raft::changes` has not checked yet.
    made: Vec<Index>,
    /// The term of its newest campaign, and its last entry when it asked for votes.
    campaign: Option<(Term, Position)>,
}

impl Incarnation {
    fn term_at(&self, index: u64) -> Option<Term> {
        if index == self.log.base() { Some(self.base_term) } else { self.log.get(index).map(|(term, _)| term) }
    }

    fn position(&self) -> Option<Position> {
        Some((self.term_at(self.log.last())?, Index(self.log.last())))
    }
}

/// The Raft checker.
#[derive(Clone, Debug)]
pub struct Raft {
    configurations: Configurations,
    members: BTreeMap<MemberId, Incarnation>,
    leaders: BTreeMap<Term, MemberId>,
    votes: BTreeMap<(MemberId, Term), MemberId>,
    /// Every entry seen at each index, as its term, its payload hash and the previous entry's term, if known. Covers
    /// the newest [`POSITIONS_KEPT`] indexes, starting after `entries_base`.
    entries: VecDeque<Vec<(Term, u64, Option<Term>)>>,
    entries_base: u64,
    committed: Tail<Slot>,
    /// Committed entries up to this index have been discarded.
    settled: u64,
    /// The index and term of every configuration entry seen so far.
    configured: BTreeSet<(Index, Term)>,
    /// After a rollback of all disks, the highest index of a state that a member has loaded. The entries up to it were
    /// committed before this checker began.
    restored: Option<Index>,
}

fn fail(at: Moment, member: MemberId, message: String) -> Box<Violation> {
    Violation::new(NAME, at, format!("{member} {message}")).with([Related::Member(member)])
}

impl Raft {
    /// Creates the checker for a cluster with this many initial voters.
    pub fn new(voters: usize) -> Raft {
        Raft {
            configurations: Configurations::new(Configuration::bootstrap(voters)),
            restored: None,
            members: BTreeMap::new(),
            leaders: BTreeMap::new(),
            votes: BTreeMap::new(),
            entries: VecDeque::new(),
            entries_base: 0,
            committed: Tail::default(),
            settled: 0,
            configured: BTreeSet::new(),
        }
    }

    /// Records that a member appended a configuration entry to its log.
    pub fn configured(&mut self, index: Index, term: Term, configuration: Configuration) {
        self.configurations.appended(index, term, configuration);
        // The leader of the term is the first to report the entry.
        if self.configured.insert((index, term))
            && let Some(incarnation) = self.leaders.get(&term).and_then(|leader| self.members.get_mut(leader))
            && incarnation.leads == Some(term)
        {
            incarnation.made.push(index);
        }
    }

    /// Returns whether every configuration that may be in effect has more than one voter.
    pub(crate) fn has_several_voters(&self) -> bool {
        self.configurations.all().all(|configuration| 1 < configuration.voters.len())
    }

    /// Returns the member that was elected in `term`, if any.
    pub fn leader_of(&self, term: Term) -> Option<MemberId> {
        self.leaders.get(&term).copied()
    }

    /// Records that the member is no longer the leader.
    pub fn stepped_down(&mut self, member: MemberId) {
        let incarnation = self.incarnation(member);
        incarnation.leads = None;
        incarnation.made.clear();
    }

    /// Checks that the leader was allowed to make its recent configuration changes. This is deferred until the leader
    /// next sends a message, because a member reports appended entries before a commit index that advanced in the same
    /// step.
    fn changes(&mut self, at: Moment, member: MemberId) -> Verdict {
        let Some(incarnation) = self.members.get_mut(&member) else { return Ok(()) };
        let Some(leads) = incarnation.leads else { return Ok(()) };
        for index in std::mem::take(&mut incarnation.made) {
            let fail = |message| Err(fail(at, member, message).with([Related::Index(index)]));
            if incarnation.term_at(incarnation.commit.0) != Some(leads) {
                return fail(format!(
                    "changes the configuration at {index} before an entry of its own term {leads} is committed"
                ));
            }
            let mut before = self.configured.range(..(index, Term(0))).rev();
            let before = before.find(|(place, term)| incarnation.log.get(place.0).is_some_and(|(has, _)| has == *term));
            if let Some((before, _)) = before
                && incarnation.commit < *before
            {
                return fail(format!(
                    "changes the configuration at {index} before the previous change at {before} is committed"
                ));
            }
        }
        Ok(())
    }

    /// Records that the member lost its disk and returns with a new identity. `gone` stands for the old identity.
    pub fn replaced(&mut self, member: MemberId, gone: MemberId) {
        self.configurations.replaced(member, gone);
        self.discarded(member);
    }

    /// Forgets the member's log and votes, which belonged to a different member ID.
    pub fn discarded(&mut self, member: MemberId) {
        self.members.remove(&member);
        self.votes.retain(|(voter, _), _| *voter != member);
    }

    fn incarnation(&mut self, member: MemberId) -> &mut Incarnation {
        self.members.entry(member).or_default()
    }

    /// Records that the member's process started and recovered `found` from its disk.
    pub fn booted(&mut self, member: MemberId, found: Booted) {
        let incarnation = self.incarnation(member);
        let last = found.last_index.0;
        if last < incarnation.log.base() || incarnation.log.last() < last {
            incarnation.log.restart(last);
            incarnation.base_term = found.last_term;
        } else {
            incarnation.log.truncate(last);
            if let Some(term) = incarnation.term_at(last)
                && term != found.last_term
            {
                // A power loss undid the last write at this index, and the entry that it was replacing is back. The
                // durability checker verifies that the lost entry had not been acknowledged.
                incarnation.log.restart(last);
                incarnation.base_term = found.last_term;
            }
        }
        incarnation.term = found.term;
        incarnation.commit = Index(0);
        incarnation.applied = None;
        incarnation.acked = Default::default();
        (incarnation.leads, incarnation.made) = (None, Vec::new());
    }

    /// Checks a change of the member's term.
    pub fn term(&mut self, at: Moment, member: MemberId, term: Term) -> Verdict {
        let incarnation = self.incarnation(member);
        if term < incarnation.term {
            return Err(fail(at, member, format!("decreases its term from {} to {term}", incarnation.term)));
        }
        incarnation.term = term;
        incarnation.leads = incarnation.leads.filter(|leads| *leads == term);
        Ok(())
    }

    /// Checks that the member was allowed to win an election.
    pub fn elected(&mut self, at: Moment, member: MemberId, term: Term) -> Verdict {
        if let Some(other) = self.leaders.insert(term, member)
            && other != member
        {
            let message = format!("is elected leader in {term}, but {other} was already elected in that term");
            return Err(fail(at, member, message).with([Related::Member(other)]));
        }
        // A member that does not know that its removal is committed, for example after a restart, may still campaign
        // (Raft dissertation, section 4.2.2).
        let undecided = Index(self.incarnation(member).commit.0 + 1);
        if !self.configurations.of(undecided).any(|configuration| configuration.is_voter(member)) {
            return Err(fail(at, member, format!("is elected leader in {term}, but it is not a voter")));
        }
        let top = self.committed.last();
        let committed = self.committed.get(top);
        let incarnation = self.incarnation(member);
        incarnation.term = incarnation.term.max(term);
        (incarnation.leads, incarnation.made) = (Some(term), Vec::new());
        if let Some((committed_term, _)) = committed
            && committed_term < term
            && incarnation.log.base() < top
            && incarnation.term_at(top) != Some(committed_term)
        {
            let has = OrNone(incarnation.term_at(top));
            let message = format!(
                "is elected leader in {term}, \
                 but its log lacks the committed entry {} of {committed_term} (its term at that index: {has})",
                Index(top)
            );
            return Err(fail(at, member, message).with([Related::Index(Index(top))]));
        }
        Ok(())
    }

    /// Checks an entry that the member appended to its log.
    pub fn appended(&mut self, at: Moment, member: MemberId, index: Index, term: Term, payload: u64) -> Verdict {
        let incarnation = self.members.entry(member).or_default();
        let related = [Related::Index(index)];
        if index <= incarnation.commit {
            let message = format!("overwrites entry {index}, but its commit index is {}", incarnation.commit);
            return Err(fail(at, member, message).with(related));
        }
        if index <= incarnation.acked.1 && incarnation.acked.0 == incarnation.term && index.0 <= incarnation.log.last()
        {
            let message = format!(
                "overwrites entry {index}, but it acknowledged entries up to {} in its current term {}",
                incarnation.acked.1, incarnation.acked.0
            );
            return Err(fail(at, member, message).with(related));
        }
        if index.0 <= incarnation.log.base() {
            // The entry replaces one that was recovered at the last start. The entries before it are unknown.
            incarnation.log.restart(index.0);
            incarnation.base_term = term;
            return Ok(());
        }
        let before = incarnation.term_at(index.0 - 1);
        if !incarnation.log.put(index.0, (term, payload)) {
            let message = format!("appends entry {index}, but its log ends at index {}", incarnation.log.last());
            return Err(fail(at, member, message).with(related));
        }
        if let Some((term, _)) = incarnation.log.forget() {
            incarnation.base_term = term;
        }
        let Some(place) = (index.0 - 1).checked_sub(self.entries_base).map(|place| place as usize) else {
            return Ok(());
        };
        if self.entries.len() <= place {
            self.entries.resize_with(place + 1, Vec::new);
        }
        let forgotten = self.entries.len().saturating_sub(POSITIONS_KEPT);
        self.entries.drain(..forgotten);
        self.entries_base += forgotten as u64;
        let place = place - forgotten;
        let Some(known) = self.entries[place].iter_mut().find(|(other, ..)| *other == term) else {
            self.entries[place].push((term, payload, before));
            return Ok(());
        };
        if known.1 != payload {
            let message = format!(
                "appends entry {index} of {term}, \
                 but an entry with that index and term was seen with a different payload"
            );
            return Err(fail(at, member, message).with(related));
        }
        if let (Some(before), Some(other)) = (before, known.2)
            && before != other
        {
            let message = format!(
                "appends entry {index} of {term} after an entry of {before}, \
                 but in another log it follows an entry of {other}"
            );
            return Err(fail(at, member, message).with(related));
        }
        known.2 = known.2.or(before);
        Ok(())
    }

    /// Checks a Raft snapshot that replaced the member's log.
    pub fn snapshot_installed(&mut self, at: Moment, member: MemberId, index: Index, term: Term) -> Verdict {
        if let Some((committed, _)) = self.committed.get(index.0)
            && committed != term
        {
            let message = format!(
                "installs a snapshot at {index} of {term}, but the committed entry at that index is of {committed}"
            );
            return Err(fail(at, member, message).with([Related::Index(index)]));
        }
        let incarnation = self.incarnation(member);
        if index < incarnation.commit {
            let message =
                format!("installs a snapshot at {index}, but its commit index is already {}", incarnation.commit);
            return Err(fail(at, member, message).with([Related::Index(index)]));
        }
        incarnation.log.restart(index.0);
        incarnation.base_term = term;
        incarnation.commit = index;
        Ok(())
    }

    /// Checks that a Raft snapshot replaced the member's state with one that is not older. The member may have applied
    /// earlier committed entries between receiving the snapshot and this point.
    pub fn state_replaced(&mut self, at: Moment, member: MemberId, index: Index) -> Verdict {
        let incarnation = self.incarnation(member);
        if let Some(applied) = incarnation.applied.filter(|applied| index < *applied) {
            let message = format!(
                "has applied entries up to {applied}, but it replaces its state with an older snapshot at {index}"
            );
            return Err(fail(at, member, message).with([Related::Index(index)]));
        }
        incarnation.applied = Some(index);
        Ok(())
    }

    /// Checks a change of the member's commit index.
    pub fn committed(&mut self, at: Moment, member: MemberId, index: Index) -> Verdict {
        let incarnation = self.members.entry(member).or_default();
        let related = [Related::Index(index)];
        if index < incarnation.commit {
            let message = format!("decreases its commit index from {} to {index}", incarnation.commit);
            return Err(fail(at, member, message).with(related));
        }
        if incarnation.log.last() < index.0 {
            let message =
                format!("advances its commit index to {index}, but its log ends at index {}", incarnation.log.last());
            return Err(fail(at, member, message).with(related));
        }
        if let Some(leads) = incarnation.leads
            && let Some(term) = incarnation.term_at(index.0)
            && term != leads
        {
            let message = format!(
                "is the leader in {leads} and commits entry {index} of the earlier term {term} by counting replicas"
            );
            return Err(fail(at, member, message).with(related));
        }
        for position in incarnation.commit.0.max(self.settled) + 1..=index.0 {
            let Some(entry) = incarnation.log.get(position) else { continue };
            match self.committed.get(position) {
                Some(known) if known != entry => {
                    let message = format!(
                        "commits entry {} of {}, but a different entry of {} was already committed at that index",
                        Index(position),
                        entry.0,
                        known.0
                    );
                    return Err(fail(at, member, message).with([Related::Index(Index(position))]));
                }
                Some(_) => {}
                // The first member to commit an entry has all earlier entries. A gap means that the checker had already
                // discarded the start of that member's log.
                None if self.committed.put(position, entry) => {}
                None => {
                    self.committed.restart(position - 1);
                    let _ = self.committed.put(position, entry);
                }
            }
        }
        incarnation.commit = index;
        while self.committed.forget().is_some() {
            self.settled = self.committed.base();
        }
        Ok(())
    }

    /// Records that the members start from disks that an earlier checker has checked.
    pub(crate) fn roll_back(&mut self) {
        self.restored = Some(Index(0));
    }

    /// Records that a member has a state at `index` which it did not reach by applying entries.
    pub(crate) fn state_found(&mut self, index: Index) {
        self.restored = self.restored.map(|restored| restored.max(index));
    }

    /// Checks an entry that the member applied.
    pub fn applied(&mut self, at: Moment, member: MemberId, index: Index, term: Term) -> Verdict {
        self.configurations.applied(index, term);
        let known = self.committed.get(index.0);
        let last = self.committed.last();
        let incarnation = self.incarnation(member);
        let related = [Related::Index(index)];
        if let Some(applied) = incarnation.applied
            && index.0 != applied.0 + 1
        {
            return Err(fail(
                at,
                member,
                format!("applies entry {index}, but the last entry that it applied was {applied}"),
            )
            .with(related));
        }
        incarnation.applied = Some(index);
        match known {
            Some((committed, _)) if committed != term => Err(fail(
                at,
                member,
                format!("applies entry {index} of {term}, but the committed entry at that index is of {committed}"),
            )
            .with(related)),
            None if last < index.0 && self.restored < Some(index) => {
                Err(fail(at, member, format!("applies entry {index}, but no member has committed it")).with(related))
            }
            _ => Ok(()),
        }
    }

    /// Checks a message that the member sends, and records its votes and acknowledgements.
    pub fn promised(&mut self, at: Moment, member: MemberId, promise: DurableMessage) -> Verdict {
        self.changes(at, member)?;
        match promise {
            DurableMessage::VoteGranted { term, to } => match self.votes.insert((member, term), to) {
                Some(other) if other != to => {
                    let message = format!("votes for {to} in {term}, but it already voted for {other} in that term");
                    Err(fail(at, member, message).with([Related::Member(to), Related::Member(other)]))
                }
                Some(_) => Ok(()),
                None => self.check_candidate(at, member, term, to),
            },
            DurableMessage::AppendAccepted { matched, term } => {
                let incarnation = self.incarnation(member);
                let acked = if incarnation.acked.0 == term { incarnation.acked.1.max(matched) } else { matched };
                incarnation.acked = (term, acked);
                incarnation.term = incarnation.term.max(term);
                Ok(())
            }
            DurableMessage::Message { .. } | DurableMessage::Answer { .. } => Ok(()),
        }
    }

    /// Compares the logs of a voter and of its candidate.
    fn check_candidate(&mut self, at: Moment, voter: MemberId, term: Term, candidate: MemberId) -> Verdict {
        // A leader of this term may have changed the voter's log while the vote was waiting for the disk.
        let has_leader = self.leaders.range(term..).next().is_some();
        let Some(own) = self.incarnation(voter).position().filter(|_| !has_leader) else { return Ok(()) };
        if voter == candidate {
            self.incarnation(voter).campaign = Some((term, own));
        }
        match self.incarnation(candidate).campaign {
            Some((campaigned, (last_term, last))) if campaigned == term && (last_term, last) < own => {
                let (own_term, own_last) = own;
                let message = format!(
                    "votes in {term} for {candidate}, whose log ends with {last} of {last_term}, \
                     but its own ends with {own_last} of {own_term}"
                );
                Err(fail(at, voter, message).with([Related::Member(candidate)]))
            }
            _ => Ok(()),
        }
    }
}

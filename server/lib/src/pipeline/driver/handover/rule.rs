//! The rule for handovers, without I/O: a leader hands over when it serves badly and another voter would do several times better.
//!
//! A [`View`] describes each voter and its links. From it, the rule derives the [`Service`] that each would give as the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use evenkeel_raft::{Configuration, Mutants, NodeId, mutant, quorum};

/// A successor must be this many times faster.
pub(super) const FACTOR: u32 = 3;
/// The delay of a link that carries no requests.
pub(super) const NEVER: Duration = Duration::MAX;

/// What a member's own disk and data allow, from the best to the worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Condition {
    #[default]
    Sound,
    /// Its disk is nearly or entirely full.
    ShortOfSpace,
    /// It stores entries, but cannot serve as the leader.
    Unfit,
    /// It stores no entries.
    Stalled,
}

/// What is known about a voter that runs.
#[derive(Clone, Debug, Default)]
pub(super) struct Voter {
    pub condition: Condition,
    /// How long a WAL write takes.
    pub disk: Duration,
    /// Its round-trip times to the other voters, as far as they are known.
    pub links: BTreeMap<NodeId, Duration>,
    /// The end of its log, or 0 if its release does not report that.
    pub last_index: u64,
    /// Whether its own entries have recently not got through.
    pub has_stepped_down: bool,
    /// Whether it is known only from the reports of others.
    pub is_hidden: bool,
}

impl Voter {
    /// The voters to which it has measured a working link.
    pub(super) fn reached(&self) -> impl Iterator<Item = NodeId> {
        self.links.iter().filter(|(_, delay)| **delay != NEVER).map(|(id, _)| *id)
    }
}

/// The leader's knowledge of its cluster.
pub(super) struct View {
    pub leader: NodeId,
    pub configuration: Configuration,
    /// The voters that run, including the leader.
    pub voters: BTreeMap<NodeId, Voter>,
    /// The followers that the leader's entries do not reach.
    pub unreached: BTreeSet<NodeId>,
    /// Whether the followers' links count for their service. Otherwise they have been measured only to find hidden voters.
    pub compares_links: bool,
    /// A client that waits no longer than this is served well.
    pub tolerated: Duration,
    /// The same limit under a successor, which does not inherit what an operator has accepted for this leader.
    pub tolerated_by_successor: Duration,
    /// Longer waits than this are all equally bad.
    pub wait_max: Duration,
    pub mutants: Mutants,
}

/// How a voter serves as the leader.
struct Service {
    condition: Condition,
    /// How long a write takes on each voter that is not hidden, in ascending order.
    waits: Vec<Duration>,
}

impl View {
    fn service(&self, leader: NodeId) -> Service {
        let own = &self.voters[&leader];
        let counts = |from: NodeId| self.compares_links || from == self.leader;
        let reported = |from: NodeId, to: NodeId| self.voters[&from].links.get(&to).copied().filter(|_| counts(from));
        // Either end may miss a fault, or have a slow clock.
        let measured = |id: &NodeId| reported(leader, *id).max(reported(*id, leader));
        let link = |id: &NodeId| if *id == leader { Duration::ZERO } else { measured(id).unwrap_or(NEVER) };
        let stored = |id: NodeId| self.voters.get(&id).map_or(NEVER, |it| link(&id).saturating_add(it.disk));
        let is_committed = |time: &Duration| quorum::is_quorum(&self.configuration, |id| stored(id) <= *time);
        let commit = self.voters.keys().map(|id| stored(*id)).filter(is_committed).min().unwrap_or(NEVER);
        let wait = |id| link(id).saturating_add(commit.max(own.disk)).min(self.wait_max);
        // No heartbeat has tested the links of a hidden voter. If it responds only to surveys, every other leader would seem better.
        let is_compared = |id: &&NodeId| {
            mutant!(self.mutants, HiddenVoterMovesLeader, when self.voters[id].is_hidden => return true);
            !self.voters[id].is_hidden
        };
        let mut waits = Vec::from_iter(self.voters.keys().filter(is_compared).map(wait));
        waits.sort_unstable();
        Service { condition: own.condition, waits }
    }

    /// Whether `one` serves some voter's clients several times faster than `other`, which serves them badly, and makes no
    /// others' clients wait much longer. They may wait longer if `one` thereby ends an outage for the slowest.
    fn is_better(&self, one: &Service, other: &Service, tolerated: Duration) -> bool {
        if one.condition != Condition::Sound || other.condition != Condition::Sound {
            return one.condition < other.condition.min(Condition::Unfit);
        }
        let waits = || one.waits.iter().copied().zip(other.waits.iter().copied());
        mutant!(self.mutants, SharedSlownessMovesLeader => return waits().any(|(_, old)| tolerated < old));
        let gains = waits().any(|(new, old)| tolerated < old && new < old / FACTOR);
        let loses = waits().any(|(new, old)| tolerated < new && old.saturating_mul(FACTOR) / 2 < new);
        let ends_outage = waits().next_back().is_some_and(|(new, old)| self.wait_max <= old && new < old / FACTOR);
        mutant!(self.mutants, SmallLossKeepsOutage, when ends_outage && loses => let ends_outage = false);
        gains && (!loses || ends_outage)
    }

    /// The longest wait under the current leader.
    pub(super) fn longest_wait(&self) -> Duration {
        self.service(self.leader).waits.last().copied().unwrap_or_default()
    }

    /// The longest wait under each voter, for the log.
    pub(super) fn longest_waits(&self) -> BTreeMap<String, Duration> {
        let longest = |id| self.service(id).waits.last().copied().unwrap_or_default();
        self.voters.keys().map(|id| (id.to_string(), longest(*id))).collect()
    }

    /// The voters that would do several times better than the leader.
    pub(super) fn improvements(&self) -> BTreeSet<NodeId> {
        let own = self.service(self.leader);
        let others = self.voters.keys().filter(|id| **id != self.leader && self.configuration.voters.contains(id));
        others.copied().filter(|id| self.is_better(&self.service(*id), &own, self.tolerated)).collect()
    }

    /// The best of those. One that another voter would outdo is no successor, because it would hand over again.
    pub(super) fn successors(&self) -> BTreeSet<NodeId> {
        mutant!(self.mutants, SharedSlownessMovesLeader => return self.improvements());
        let improvements = self.improvements();
        let unserved = self.unserved_quorum();
        // The other voters may share the leader's fault.
        let prefers_unserved = !improvements.is_disjoint(&unserved);
        let is_eligible = |id: &NodeId| !prefers_unserved || unserved.contains(id);
        // A leader that fails does not wait for the voters to measure their links.
        let knows_links = self.voters[&self.leader].condition == Condition::Sound;
        let outdoes = |one: &Service, other: &Service| match knows_links {
            true => self.is_better(one, other, self.tolerated_by_successor),
            false => one.condition < other.condition,
        };
        let rivals = Vec::from_iter(self.voters.keys().copied().filter(is_eligible).map(|id| self.service(id)));
        let is_best = |id: &NodeId| !rivals.iter().any(|rival| outdoes(rival, &self.service(*id)));
        improvements.iter().copied().filter(is_eligible).filter(is_best).collect()
    }

    /// Returns the unserved voters if the leader serves no voter of some quorum, and otherwise none.
    fn unserved_quorum(&self) -> BTreeSet<NodeId> {
        let links = &self.voters[&self.leader].links;
        let is_unserved = |id: &NodeId| links.get(id) == Some(&NEVER);
        let is_unreached = |id| is_unserved(&id) || id != self.leader && !links.contains_key(&id);
        let is_quorum = quorum::is_quorum(&self.configuration, is_unreached);
        links.keys().copied().filter(|id| is_quorum && is_unserved(id)).collect()
    }

    /// Whether the voters that store entries would be a quorum under another leader.
    pub(super) fn could_commit(&self) -> bool {
        let stores = |id| self.voters.get(&id).is_some_and(|it| it.condition != Condition::Stalled);
        quorum::is_quorum(&self.configuration, stores)
    }

    /// Chooses the successor of a leader that steps down. The leader's log is the longest, so it grants no vote.
    ///
    /// A voter that receives the entries is on the leader's side of the fault, so it is chosen only if no other is sure to win,
    /// and then not every time. Members with faulty links could otherwise pass leadership back and forth for ever.
    /// For the same reason, a voter that has stepped down itself is the last choice.
    pub(super) fn electable(&self, successors: &BTreeSet<NodeId>, random: u64) -> Option<NodeId> {
        let untried = successors.iter().copied().filter(|id| !self.voters[id].has_stepped_down).collect();
        self.electable_among(&untried, random).or_else(|| self.electable_among(successors, random))
    }

    /// Whether a voter has working links to a quorum that may elect it. Only then do hidden voters count, because they show that
    /// links are broken and that nothing is relayed.
    fn reaches_electorate(&self, candidate: NodeId) -> bool {
        let own = &self.voters[&candidate];
        let reached = BTreeSet::from_iter(own.reached());
        let grants =
            |id| reached.contains(&id) && self.voters.get(&id).is_some_and(|it| it.last_index <= own.last_index);
        quorum::is_quorum(&self.configuration, |id| id == candidate || id != self.leader && grants(id))
    }

    fn electable_among(&self, successors: &BTreeSet<NodeId>, random: u64) -> Option<NodeId> {
        let wins = |candidate: &NodeId, silent_grants: bool| {
            let own = self.voters[candidate].last_index;
            let seen = |id| self.voters.get(&id).filter(|it| !it.is_hidden);
            let grants = |id| id != self.leader && seen(id).map_or(silent_grants, |it| it.last_index <= own);
            quorum::is_quorum(&self.configuration, grants) || self.reaches_electorate(*candidate)
        };
        let sure = Vec::from_iter(successors.iter().filter(|id| wins(id, false)));
        let beyond_fault = Vec::from_iter(sure.iter().copied().filter(|id| self.unreached.contains(id)));
        let candidates = match beyond_fault.is_empty() && !sure.is_empty() {
            true => successors.iter().filter(|id| wins(id, true)).collect(),
            false => beyond_fault,
        };
        candidates.get(random.checked_rem(candidates.len() as u64)? as usize).map(|id| **id)
    }
}

#[cfg(test)]
mod tests;

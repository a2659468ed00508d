//! Cluster membership and configuration changes.
//!
//! - A configuration **takes effect when its entry is appended to the log**, whether or not it is committed (Raft
//!   dissertation, 4.1). Truncating the entry reverts the configuration. A member therefore always uses the newest
//!   configuration in its log, and can recover it from the log alone. etcd instead activates a configuration when it is
//!   *applied*. That requires a durable commit index, or a restarted member could campaign with an obsolete
//!   configuration.
//! - Adding or removing one voter takes one entry, because the majorities of the two configurations overlap. Changing
//!   several voters goes through a *joint* configuration (Raft paper, section 6). The leader leaves it automatically
//!   once it is committed, and so does a new leader that finds it in its log.
//! - A configuration entry is committed by a quorum of either the new configuration or the *previous* one, in which the
//!   voters that the entry removes or demotes are not counted. Later entries need a quorum of the new configuration.
//!   This is safe because a later leader without the entry would have to be elected by the previous configuration. It
//!   lets a single voter add a second one that has not started yet.
//! - Elections use only the newest configuration. If the previous one counted too, a member whose newest configuration
//!   is {1, 2} could be elected by {1}, while {2, 3} form a quorum of a configuration {1, 2, 3} that it has not seen.
//!   Those two quorums do not overlap.
//! - Only one change is in progress at a time, and none starts before the leader has committed an entry of its own
//!   term. Otherwise two leaders could each start from a configuration that the other has not seen (Ongaro, raft-dev,
//!   2015).
//! - A leader that is no longer a voter keeps leading, without counting itself, until the change is committed. It then
//!   transfers leadership and steps down.
//! - A member that is not in its newest configuration may still campaign until it knows that this configuration is
//!   committed, because the cluster may need its log (Raft dissertation, 4.2.2).

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::Raft;
use crate::election::Candidacy;
use crate::message::Body;
use crate::mutant;
use crate::progress::Progress;
use crate::quorum;
use crate::ready::Data;
use crate::role::RoleState;
use crate::types::{ConfigEntry, Configuration, Entry, Index, NodeId, Payload};

/// A requested membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MemberChange {
    /// Adds a voter, or promotes a learner.
    AddVoter(NodeId),
    /// Adds a learner, or demotes a voter.
    AddLearner(NodeId),
    /// Removes a member.
    Remove(NodeId),
}

/// The reason why a membership change was rejected. The state is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeError {
    /// This member is not the leader. Retry on the member in `hint`.
    NotLeader {
        /// The leader, when known.
        hint: Option<NodeId>,
    },
    /// The leader's first entry is not committed yet. Retry shortly.
    TooEarly,
    /// Another change is in progress. Retry when it is committed.
    InProgress,
    /// A leadership transfer is in progress. Retry on the next leader.
    Transferring,
    /// The change would leave no voter, or would add member ID 0.
    Impossible,
    /// The change would not alter the configuration.
    NoChange,
}

impl Configuration {
    /// Returns this configuration with `changes` applied. The result is joint if more than one voter changes.
    fn changed(&self, changes: &[MemberChange]) -> Result<Configuration, ChangeError> {
        let mut voters = self.voters.clone();
        let mut learners = self.learners.clone();
        for &change in changes {
            let (MemberChange::AddVoter(member) | MemberChange::AddLearner(member) | MemberChange::Remove(member)) =
                change;
            voters.remove(&member);
            learners.remove(&member);
            match change {
                MemberChange::AddVoter(_) => _ = voters.insert(member),
                MemberChange::AddLearner(_) => _ = learners.insert(member),
                MemberChange::Remove(_) => {}
            }
        }
        let moved = self.voters.symmetric_difference(&voters).count();
        let outgoing = if moved > 1 { self.voters.clone() } else { BTreeSet::new() };
        let next = Configuration { voters, outgoing, learners };
        match next {
            next if !next.is_valid() => Err(ChangeError::Impossible),
            next if next == *self && !changes.is_empty() => Err(ChangeError::NoChange),
            next => Ok(next),
        }
    }
}

/// The configurations that a truncation could still restore: the newest committed one and all later ones.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Configurations {
    /// Each configuration with the index of its entry, oldest first. Never empty.
    stack: Vec<(Index, Configuration)>,
    /// The newest configuration has not been reported in a `Ready` yet.
    has_changed: bool,
}

impl Configurations {
    pub(crate) fn new(index: Index, configuration: Configuration) -> Configurations {
        Configurations { stack: alloc::vec![(index, configuration)], has_changed: true }
    }

    pub(crate) fn newest(&self) -> &(Index, Configuration) {
        self.stack.last().expect("the configuration stack is never empty")
    }

    /// Returns the configuration before the newest, as long as a truncation could restore it.
    fn previous(&self) -> Option<&Configuration> {
        let before = self.stack.len().checked_sub(2)?;
        Some(&self.stack[before].1)
    }

    pub(crate) fn appended(&mut self, entry: &Entry) {
        if let Payload::Config(config) = &entry.payload {
            self.stack.push((entry.index, config.configuration.clone()));
            self.has_changed = true;
        }
    }

    pub(crate) fn truncated(&mut self, keep: Index) {
        let before = self.stack.len();
        self.stack.retain(|(index, _)| *index <= keep);
        self.has_changed |= self.stack.len() < before;
        assert!(!self.stack.is_empty(), "the committed configuration was truncated at {keep}");
    }

    /// Returns the highest index that is stored on a quorum. `matched` gives each voter's match index.
    ///
    /// A configuration entry, and the entries before it, can be committed by either the previous or the new
    /// configuration. A candidate that lacks the entry can only be elected by the previous configuration, and a
    /// candidate that has it will not overwrite it. A single voter can therefore add a second one that is not running
    /// yet, and one of two voters can remove the other while it is down.
    pub(crate) fn quorum_index(&self, committed: Index, matched: impl Fn(NodeId) -> Index) -> Index {
        let (index, newest) = self.newest();
        let by_newest = quorum::agreed(newest, &matched);
        match self.previous().filter(|_| committed < *index) {
            Some(previous) => {
                // A voter that the entry removes or demotes is not counted: it may be gone once the entry commits.
                let matched_if_voter = |voter| if newest.is_voter(voter) { matched(voter) } else { Index(0) };
                by_newest.max(quorum::agreed(previous, matched_if_voter).min(*index))
            }
            None => by_newest,
        }
    }

    /// Returns whether the members selected by `is_in` can commit an entry. As in [`Configurations::quorum_index`], the
    /// previous configuration also counts while the newest is uncommitted and from this leader's term. (Entries of
    /// earlier terms are never committed by counting replicas.) A single leader that adds a second member can therefore
    /// commit the change without hearing from it.
    pub(crate) fn can_commit(&self, committed: Index, own_term_start: Index, is_in: impl Fn(NodeId) -> bool) -> bool {
        let (index, newest) = self.newest();
        let by_previous = |previous| quorum::is_quorum(previous, |voter| newest.is_voter(voter) && is_in(voter));
        let is_pending = committed < *index && own_term_start <= *index;
        quorum::is_quorum(newest, &is_in) || self.previous().filter(|_| is_pending).is_some_and(by_previous)
    }

    /// Returns whether the newest configuration still has to be reported, and clears that flag.
    pub(crate) fn take_changed(&mut self) -> bool {
        core::mem::take(&mut self.has_changed)
    }

    pub(crate) fn committed(&mut self, upto: Index) {
        let committed_count = self.stack.partition_point(|(index, _)| *index <= upto);
        self.stack.drain(..committed_count.saturating_sub(1));
    }
}

impl Raft {
    /// Returns the current membership, which is the newest configuration in the log.
    pub fn configuration(&self) -> &Configuration {
        &self.configurations.newest().1
    }

    /// Returns the index of the entry or snapshot that [`Raft::configuration`] comes from.
    pub fn configuration_index(&self) -> Index {
        self.configurations.newest().0
    }

    /// Proposes a membership change on the leader and returns the index of its entry. The entry passes `data` to the
    /// state machine. An empty `changes` repeats the current configuration, which is a way to replicate only `data`.
    ///
    /// The change takes effect immediately and is complete when the entry is committed. A joint change is complete when
    /// the final configuration, which the leader appends automatically, is committed too.
    pub fn propose_change(&mut self, changes: &[MemberChange], data: Data) -> Result<Index, ChangeError> {
        let RoleState::Leader(leader_state) = &self.state else {
            return Err(ChangeError::NotLeader { hint: self.leader() });
        };
        if leader_state.transfer.is_some() {
            return Err(ChangeError::Transferring);
        }
        let (index, newest) = self.configurations.newest();
        let too_early = self.committed < leader_state.own_term_start;
        let in_progress = self.committed < *index || newest.is_joint();
        mutant!(self.config.mutants, ConfChangeUnapplied,
            differs too_early || in_progress => let (too_early, in_progress) = (false, false));
        if too_early {
            return Err(ChangeError::TooEarly);
        }
        if in_progress {
            return Err(ChangeError::InProgress);
        }
        let configuration = newest.changed(changes)?;
        self.append_entry(Payload::Config(Arc::new(ConfigEntry { configuration, data })));
        Ok(self.log.last())
    }

    /// Returns whether this member may request votes.
    pub(crate) fn may_campaign(&self) -> bool {
        let (index, newest) = self.configurations.newest();
        let was_voter = || self.configurations.previous().is_some_and(|previous| previous.is_voter(self.config.id));
        self.candidacy != Candidacy::Unable
            && self.vote_floor().is_none()
            && (newest.is_voter(self.config.id) || (self.committed < *index && was_voter()))
    }

    /// Updates the leader's set of followers after the configuration may have changed.
    pub(crate) fn reconfigure(&mut self) {
        let Raft { config, configurations, state: RoleState::Leader(leader_state), log, .. } = self else { return };
        let mut members = configurations.newest().1.members();
        members.remove(&config.id);
        let mut progress: BTreeMap<NodeId, Progress> = core::mem::take(&mut leader_state.progress);
        progress.retain(|member, _| members.contains(member));
        for member in members {
            mutant!(config.mutants, NewVoterInactive =>
                progress.entry(member).or_insert_with(|| Progress::new(log.last().next(), config.mutants)));
            // A new member has had no time to respond, so it counts as active in the next quorum check.
            progress
                .entry(member)
                .or_insert_with(|| Progress { active: true, ..Progress::new(log.last().next(), config.mutants) });
        }
        leader_state.progress = progress;
        if let Some(transfer) = &leader_state.transfer
            && !configurations.newest().1.voters.contains(&transfer.to)
        {
            leader_state.transfer = None;
        }
        // The quorum may be smaller now.
        self.advance_commit();
        self.complete_confirmed_reads();
    }

    /// Handles a new commit index. The leader leaves a committed joint configuration, or steps down if the committed
    /// configuration does not have it as a voter.
    pub(crate) fn configuration_committed(&mut self) {
        self.configurations.committed(self.committed);
        let RoleState::Leader(leader_state) = &self.state else { return };
        let (index, newest) = self.configurations.newest();
        if self.committed < *index || self.committed < leader_state.own_term_start {
            return;
        }
        if newest.is_joint() {
            mutant!(self.config.mutants, LeaveNotReproposed, differs *index < leader_state.own_term_start => return);
            let configuration = newest.leave_joint();
            self.append_entry(Payload::Config(Arc::new(ConfigEntry { configuration, data: Data::default() })));
        } else if !newest.is_voter(self.config.id) {
            self.transfer_and_step_down();
        }
    }

    /// Steps down, and tells the voter with the longest log to campaign immediately. Active voters are preferred.
    fn transfer_and_step_down(&mut self) {
        let RoleState::Leader(leader_state) = &self.state else { return };
        let voters = &self.configurations.newest().1.voters;
        let followers = leader_state.progress.iter().filter(|(member, _)| voters.contains(member));
        let transferee =
            followers.max_by_key(|(_, progress)| (progress.active, progress.matched)).map(|(&member, _)| member);
        if let Some(transferee) = transferee {
            self.broadcast(); // Send the missing entries and the commit index first.
            self.send(transferee, Body::TimeoutNow);
        }
        self.become_follower(self.hard_state.term);
    }
}

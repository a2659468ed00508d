//! A member's role, the state specific to each role, and the transitions between roles.
//!
//! ```text
//!               timeout                 could win               won, vote durable
//!   Follower ------------> PreCandidate ----------> Candidate --------------------> Leader
//!      ^                       |                        |                              |
//!      +-----------------------+------------------------+------------------------------+
//!         message from a leader · higher term · election lost · leader without quorum
//! ```
//!
//! Leaving a role discards its state: votes, replication progress and waiting reads, which the caller must retry.

use alloc::collections::{BTreeMap, VecDeque};
use core::mem;

use crate::Raft;
use crate::message::ReadContext;
use crate::read::PendingRead;
use crate::ready::{ReadState, Role, SoftState};
use crate::replication::LeaderState;
use crate::transfer::{FAST_FAILOVER_TICKS, FAST_FAILOVER_TIMEOUTS};
use crate::types::{Index, NodeId, Term};

#[derive(Clone, Debug, Hash)]
pub(crate) enum RoleState {
    Follower(FollowerState),
    PreCandidate(Votes),
    Candidate(Votes),
    Leader(LeaderState),
}

/// The votes received so far. Only the first response of each voter counts.
pub(crate) type Votes = BTreeMap<NodeId, bool>;

#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct FollowerState {
    pub(crate) leader: Option<NodeId>,
    /// Read batches that were forwarded to the leader, oldest first, each with the commit index at that time.
    pub(crate) forwarded: VecDeque<(ReadContext, Index)>,
}

impl RoleState {
    pub(crate) fn follower(leader: Option<NodeId>) -> RoleState {
        RoleState::Follower(FollowerState { leader, forwarded: VecDeque::new() })
    }
}

/// The timers, in ticks.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ticks {
    /// Ticks since the last message from the leader, granted vote or campaign. On a leader: since the last quorum
    /// check.
    pub(crate) elapsed: u32,
    /// The randomized election timeout. A campaign starts when `elapsed` reaches it.
    pub(crate) timeout: u32,
    /// On a leader: ticks since the last heartbeat.
    pub(crate) since_heartbeat: u32,
    /// Ticks since the last message from a leader, across any number of campaigns.
    pub(crate) leaderless: u32,
    /// The number of shortened election timeouts that remain after a leader-down hint.
    pub(crate) fast_timeouts_left: u32,
    /// The ticks for which a leader that has resigned still leaves elections to the others.
    pub(crate) abstention_left: u32,
}

impl Raft {
    /// This member's role, term and leader.
    pub fn soft_state(&self) -> SoftState {
        SoftState { term: self.hard_state.term, role: self.role(), leader: self.leader() }
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `soft_state`")]
    pub fn standing(&self) -> SoftState {
        self.soft_state()
    }

    pub(crate) fn role(&self) -> Role {
        match self.state {
            RoleState::Follower(_) => Role::Follower,
            RoleState::PreCandidate(_) => Role::PreCandidate,
            RoleState::Candidate(_) => Role::Candidate,
            RoleState::Leader(_) => Role::Leader,
        }
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        match &self.state {
            RoleState::Follower(follower_state) => follower_state.leader,
            RoleState::PreCandidate(_) | RoleState::Candidate(_) => None,
            RoleState::Leader(_) => Some(self.config.id),
        }
    }

    /// Changes the role. Every role change goes through this function.
    pub(crate) fn set_role(&mut self, state: RoleState) {
        match mem::replace(&mut self.state, state) {
            RoleState::Follower(follower_state) => {
                let dropped = follower_state.forwarded.into_iter().map(|(context, _)| ReadState::Dropped { context });
                self.read_states.extend(dropped);
            }
            RoleState::Leader(leader_state) => {
                let local = leader_state.pending_reads.into_iter().filter_map(PendingRead::dropped);
                self.read_states.extend(local);
            }
            RoleState::PreCandidate(_) | RoleState::Candidate(_) => {}
        }
        self.reset_election_timer();
        self.ticks.since_heartbeat = 0;
    }

    pub(crate) fn reset_election_timer(&mut self) {
        self.ticks.elapsed = 0;
        self.ticks.timeout = match self.ticks.fast_timeouts_left.checked_sub(1) {
            Some(left) => {
                self.ticks.fast_timeouts_left = left;
                let attempt = FAST_FAILOVER_TIMEOUTS - left;
                1 + self.random.below((FAST_FAILOVER_TICKS * attempt).min(self.config.election_ticks))
            }
            None => self.config.election_ticks + self.random.below(self.config.election_ticks),
        };
        crate::mutant!(self.config.mutants, FixedElectionTimeout => self.ticks.timeout = self.ticks.timeout.min(self.config.election_ticks));
        self.ticks.timeout += self.backoff_ticks();
    }

    /// Becomes a follower without a known leader in `term`, which may be the current term.
    pub(crate) fn become_follower(&mut self, term: Term) {
        assert!(self.hard_state.term <= term, "the term must not decrease");
        if self.hard_state.term < term {
            self.hard_state.term = term;
            self.hard_state.vote = None;
        }
        self.set_role(RoleState::follower(None));
    }

    /// Accepts `from` as the leader of the current term. Returns false if the term already has a different leader.
    pub(crate) fn follow(&mut self, from: NodeId) -> bool {
        if !matches!(self.state, RoleState::Leader(_)) {
            self.ticks.fast_timeouts_left = 0;
        }
        match &self.state {
            RoleState::Leader(_) => return false,
            RoleState::Follower(FollowerState { leader: Some(leader), .. }) if *leader != from => return false,
            RoleState::Follower(FollowerState { leader: Some(_), .. }) => self.ticks.elapsed = 0,
            RoleState::Follower(_) | RoleState::PreCandidate(_) | RoleState::Candidate(_) => {
                self.set_role(RoleState::follower(Some(from)));
            }
        }
        self.ticks.leaderless = 0;
        true
    }
}

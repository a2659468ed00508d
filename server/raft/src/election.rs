//! Leader election: timeouts, pre-vote, voting and check-quorum.
//!
//! - **Timeouts** are chosen at random from `election_ticks..2 * election_ticks` at each campaign and change of role.
//! - **Pre-vote** asks whether a member would grant its vote in the next term, and changes no term or vote. A granted
//!   response has the requested term. A rejection has the voter's own term, so that an outdated candidate catches up.
//!   When two pre-candidates ask each other at the same time, the one with the older log withdraws, or the one with the
//!   smaller ID if the logs are equal. Otherwise each would vote for itself, and if they were the only two members
//!   left, neither could win before the next timeout. Only a pre-candidate can withdraw, because a real vote is
//!   durable.
//! - **Any member may vote**, even if its configuration does not list it or the candidate as a voter. Its configuration
//!   may be outdated, and the candidate counts only the voters of its own configuration.
//! - **Leader lease.** With check-quorum, a member that has heard from a leader within `election_ticks` neither votes
//!   for another candidate nor adopts its term, unless the request is forced.
//! - **A vote counts only when it is durable**, including the candidate's own. Vote requests wait for the write that
//!   holds the candidate's vote (see `pending_writes`), and that vote is counted when the write completes. No term can
//!   therefore have two leaders, even if candidates crash during the election. The cost is one fsync before the
//!   requests are sent, which could otherwise overlap with the voters' fsyncs. A single voter follows the same steps.
//! - **Check-quorum.** A leader steps down if it has not heard from a quorum for `election_ticks`.
//!
//! Learners and non-members do not campaign, but forget a silent leader too. The caller decides whether an eligible member campaigns normally, after a
//! back-off, or not at all ([`Candidacy`]).

use crate::Raft;
use crate::message::{Body, Message};
use crate::mutant;
use crate::progress::Progress;
use crate::quorum::{self, Tally};
use crate::role::{RoleState, Votes};
use crate::types::{Configuration, Index, NodeId, Position, Term};

/// The fields of a vote request.
pub(crate) struct VoteRequestFields {
    pub(crate) pre_vote: bool,
    pub(crate) last_index: Index,
    pub(crate) last_term: Term,
    pub(crate) force: bool,
}

/// The extra election timeouts that a leader waits before it campaigns, after it stepped down for lack of a quorum.
const LOST_QUORUM_BACKOFF_TIMEOUTS: u32 = 2;
/// The extra election timeouts that a reluctant member always waits, so that a willing member wins first.
const CANDIDACY_BACKOFF_TIMEOUTS: u32 = 2;

/// Whether a member should try to become leader. It votes and accepts entries in every case.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Candidacy {
    /// The member campaigns after a normal election timeout.
    #[default]
    Willing,
    /// The member campaigns only after a back-off, so that others win first. It still accepts a leadership transfer.
    Reluctant,
    /// The member never campaigns, because it could not make its own vote durable.
    Unable,
}

impl Raft {
    /// Sets whether this member should try to become leader. A current leader does not step down.
    pub fn set_candidacy(&mut self, candidacy: Candidacy) {
        let before = self.backoff_ticks();
        self.candidacy = candidacy;
        self.ticks.timeout = self.ticks.timeout.saturating_sub(before).saturating_add(self.backoff_ticks());
    }

    /// Returns the election back-off: the ticks that are added to each election timeout.
    pub(crate) fn backoff_ticks(&self) -> u32 {
        if self.candidacy == Candidacy::Willing { 0 } else { CANDIDACY_BACKOFF_TIMEOUTS * self.config.election_ticks }
    }

    pub(crate) fn tick(&mut self) {
        self.ticks.elapsed = self.ticks.elapsed.saturating_add(1);
        if let RoleState::Leader(leader_state) = &mut self.state {
            self.ticks.since_heartbeat += 1;
            if self.config.heartbeat_ticks <= self.ticks.since_heartbeat {
                self.ticks.since_heartbeat = 0;
                leader_state.heartbeat_pending = true;
                leader_state.progress.values_mut().for_each(Progress::interval_passed);
            }
            if let Some(transfer) = &mut leader_state.transfer {
                transfer.ticks += 1;
                let timed_out = self.config.election_ticks <= transfer.ticks;
                mutant!(self.config.mutants, TransferForEver => let timed_out = false);
                if timed_out {
                    leader_state.transfer = None;
                }
            }
            if self.config.election_ticks <= self.ticks.elapsed {
                self.ticks.elapsed = 0;
                self.check_quorum();
            }
        } else {
            self.ticks.leaderless = self.ticks.leaderless.saturating_add(1);
            self.ticks.abstention_left = self.ticks.abstention_left.saturating_sub(1);
            if self.ticks.timeout <= self.ticks.elapsed && self.ticks.abstention_left == 0 {
                self.campaign();
            }
        }
    }

    /// Check-quorum: steps down unless a quorum has been active since the previous check.
    fn check_quorum(&mut self) {
        let RoleState::Leader(leader_state) = &mut self.state else { return };
        let id = self.config.id;
        let is_active =
            |voter| voter == id || leader_state.progress.get(&voter).is_some_and(|progress| progress.active);
        let lost_quorum = !self.configurations.can_commit(self.committed, leader_state.own_term_start, is_active);
        leader_state.progress.values_mut().for_each(|progress| progress.active = false);
        if lost_quorum && self.config.check_quorum {
            self.become_follower(self.hard_state.term);
            // A member that receives nothing cannot win, but its requests would delay other candidates. Let them go
            // first.
            self.ticks.timeout =
                self.ticks.timeout.saturating_add(LOST_QUORUM_BACKOFF_TIMEOUTS * self.config.election_ticks);
        }
    }

    /// Starts an election if this member is eligible.
    pub(crate) fn campaign(&mut self) {
        if matches!(self.state, RoleState::Leader(_)) {
            return;
        }
        if !self.may_campaign() {
            mutant!(self.config.mutants, LossKeepsDeadLeader, when self.missing.is_some() => return self.reset_election_timer());
            // Forget the silent leader. Clients must learn that they have none, and only a member without one asks whether
            // the loss of its entries was harmless.
            return self.become_follower(self.hard_state.term);
        }
        if self.config.pre_vote { self.become_pre_candidate() } else { self.become_candidate(false) }
    }

    fn become_pre_candidate(&mut self) {
        self.set_role(RoleState::PreCandidate(Votes::from([(self.config.id, true)])));
        let request = Message { term: self.hard_state.term.next(), body: self.vote_request(true, false) };
        for peer in self.other_voters() {
            self.messages.push((peer, request.clone()));
        }
        self.count_votes();
    }

    pub(crate) fn become_candidate(&mut self, force: bool) {
        self.hard_state.term = self.hard_state.term.next();
        self.hard_state.vote = Some(self.config.id);
        self.set_role(RoleState::Candidate(Votes::new()));
        let body = self.vote_request(false, force);
        for peer in self.other_voters() {
            self.send_when_durable(peer, body.clone());
        }
    }

    fn vote_request(&self, pre_vote: bool, force: bool) -> Body {
        Body::VoteRequest { pre_vote, last_index: self.log.last(), last_term: self.log.last_term(), force }
    }

    fn other_voters(&self) -> alloc::vec::Vec<NodeId> {
        let Configuration { voters, outgoing, .. } = self.configuration();
        voters.union(outgoing).copied().filter(|&voter| voter != self.config.id).collect()
    }

    /// Counts this member's vote for itself in `term`, which has become durable.
    pub(crate) fn own_vote_persisted(&mut self, term: Term) {
        if let RoleState::Candidate(votes) = &mut self.state
            && term == self.hard_state.term
        {
            votes.insert(self.config.id, true);
            self.count_votes();
        }
    }

    /// Records a vote response for the current campaign. Responses to other campaigns are ignored.
    pub(crate) fn handle_vote_response(&mut self, from: NodeId, pre_vote: bool, granted: bool) {
        if !self.configuration().is_voter(from) {
            return;
        }
        match &mut self.state {
            RoleState::PreCandidate(votes) if pre_vote => _ = votes.entry(from).or_insert(granted),
            RoleState::Candidate(votes) if !pre_vote => _ = votes.entry(from).or_insert(granted),
            _ => return,
        }
        self.count_votes();
    }

    fn count_votes(&mut self) {
        let (RoleState::PreCandidate(votes) | RoleState::Candidate(votes)) = &self.state else { return };
        let vote_of = |voter| votes.get(&voter).copied();
        let tally = quorum::tally(self.configuration(), vote_of);
        mutant!(self.config.mutants, JointOneHalf =>
            let tally = quorum::tally(&self.configuration().leave_joint(), vote_of));
        match tally {
            Tally::Open => {}
            Tally::Lost => self.become_follower(self.hard_state.term),
            Tally::Won if matches!(self.state, RoleState::PreCandidate(_)) => self.become_candidate(false),
            // The other votes may be a quorum, but a member must not lead in a term that a crash could make it forget.
            Tally::Won if !votes.contains_key(&self.config.id) => {}
            Tally::Won => self.become_leader(),
        }
    }

    /// Handles a vote or pre-vote request for `term`.
    pub(crate) fn handle_vote_request(&mut self, from: NodeId, term: Term, request: &VoteRequestFields) {
        let in_lease = self.config.check_quorum
            && self.leader().is_some_and(|leader| leader != from)
            && self.ticks.elapsed < self.config.election_ticks
            && !request.force;
        let candidate = Position { term: request.last_term, index: request.last_index };
        let up_to_date = self.vote_floor().unwrap_or(self.last_position()) <= candidate;
        let own_term = self.hard_state.term;

        if request.pre_vote {
            mutant!(self.config.mutants, PreVoteIgnoresLog, when !up_to_date => let up_to_date = true);
            let granted = own_term < term && up_to_date && !in_lease;
            let logs_equal = self.last_position() == candidate;
            if granted && matches!(self.state, RoleState::PreCandidate(_)) && (!logs_equal || self.config.id < from) {
                self.become_follower(own_term);
            }
            let body = Body::VoteResponse { pre_vote: true, granted };
            let response_term = if granted { term } else { own_term };
            mutant!(self.config.mutants, PreVoteTermEcho, differs granted => let response_term = own_term);
            self.messages.push((from, Message { term: response_term, body }));
            return;
        }
        if own_term < term {
            if in_lease {
                return;
            }
            let before = self.ticks.clone();
            let was_leader = matches!(self.state, RoleState::Leader(_));
            self.become_follower(term);
            // A candidate with an outdated log must not delay members that can win, so keep the election timer running.
            if !up_to_date && !was_leader {
                (self.ticks.elapsed, self.ticks.timeout) = (before.elapsed, before.timeout);
            }
        }
        let can_vote = match self.hard_state.vote {
            Some(vote) => vote == from,
            None => self.leader().is_none(),
        };
        let granted = term == self.hard_state.term && can_vote && up_to_date;
        let body = Body::VoteResponse { pre_vote: false, granted };
        if !granted {
            // A rejection needs no durability. It also tells an outdated candidate the current term.
            self.send(from, body);
            return;
        }
        self.hard_state.vote = Some(from);
        self.ticks.fast_timeouts_left = 0; // An election is already in progress.
        self.reset_election_timer();
        mutant!(self.config.mutants, VoteNotDurable => return self.send(from, body));
        self.send_when_durable(from, body);
    }
}

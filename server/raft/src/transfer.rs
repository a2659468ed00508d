//! Leadership transfer (Raft dissertation, 3.10), resignation and fast failover.
//!
//! **Leadership transfer.** The leader stops accepting proposals and sends the target the entries that it lacks. When
//! the target has the complete log, the leader tells it to campaign immediately (`TimeoutNow`). That campaign skips
//! pre-vote, and its requests are *forced*, so voters ignore the leader lease. If the transfer does not complete within
//! an election timeout, the leader abandons it and accepts proposals again. A target that campaigns later only causes
//! an ordinary election. No proposal is lost, because the target's log has every entry from before the transfer.
//!
//! **Resignation.** A leader whose entries do not reach its followers cannot bring a target up to date. It steps down
//! and tells a voter to campaign with the log that it has. Uncommitted entries may be lost, as in any other leader
//! change.
//!
//! **Fast failover.** When the caller reports that the leader's process is gone (a leader-down hint), a
//! follower forgets the leader and its lease, and campaigns within a few ticks. Safety does not depend on the hint,
//! because Raft allows any member to campaign at any time. Pre-vote limits the disruption: a quorum that still hears
//! from the leader rejects the campaign. Without pre-vote, the hint is ignored. The next message from a leader cancels
//! it.

use crate::Raft;
use crate::message::Body;
use crate::role::RoleState;
use crate::types::NodeId;

/// The number of short election timeouts after one leader-down hint. Each role change uses one, so this is enough for
/// about three campaigns.
pub(crate) const FAST_FAILOVER_TIMEOUTS: u32 = 6;
/// The first short timeout is at most this many ticks, and the range grows by this much for each further one. Members
/// that campaign in the same tick are then unlikely to collide again.
pub(crate) const FAST_FAILOVER_TICKS: u32 = 2;

/// A leadership transfer in progress.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Transfer {
    pub(crate) to: NodeId,
    /// Ticks since the transfer began.
    pub(crate) ticks: u32,
    /// `TimeoutNow` was sent, and the target has not responded to a heartbeat since.
    pub(crate) sent_timeout_now: bool,
}

/// A leader that has resigned has the newest log, and would win again if its successor fails. It starts no election for this many
/// election timeouts.
const ABSTENTION_TIMEOUTS: u32 = 6;

impl Raft {
    /// Returns the target of the leadership transfer in progress, if any.
    pub fn transferring(&self) -> Option<NodeId> {
        match &self.state {
            RoleState::Leader(leader_state) => leader_state.transfer.as_ref().map(|transfer| transfer.to),
            _ => None,
        }
    }

    /// Starts a leadership transfer. Has no effect unless this member leads and `to` is another, non-outgoing voter.
    pub(crate) fn transfer(&mut self, to: NodeId) {
        let can_lead = to != self.config.id && self.configuration().voters.contains(&to);
        let RoleState::Leader(leader_state) = &mut self.state else { return };
        if can_lead && leader_state.transfer.as_ref().is_none_or(|transfer| transfer.to != to) {
            leader_state.transfer = Some(Transfer { to, ticks: 0, sent_timeout_now: false });
        }
    }

    /// Steps down and tells `to` to campaign. Has no effect unless this member leads and `to` is another voter.
    pub(crate) fn resign(&mut self, to: NodeId) {
        let can_lead = to != self.config.id && self.configuration().voters.contains(&to);
        if can_lead && matches!(self.state, RoleState::Leader(_)) {
            self.send(to, Body::TimeoutNow);
            self.become_follower(self.hard_state.term);
            self.ticks.abstention_left = ABSTENTION_TIMEOUTS.saturating_mul(self.config.election_ticks);
        }
    }

    /// Handles `TimeoutNow` from the leader.
    pub(crate) fn handle_timeout_now(&mut self) {
        if self.may_campaign() {
            self.become_candidate(true);
        }
    }

    pub(crate) fn handle_peer_down(&mut self, peer: NodeId) {
        crate::mutant!(self.config.mutants, AnyExitIsSuspected => let peer = self.leader().unwrap_or(peer));
        if self.config.pre_vote && matches!(self.state, RoleState::Follower(_)) && self.leader() == Some(peer) {
            self.ticks.fast_timeouts_left = FAST_FAILOVER_TIMEOUTS;
            self.set_role(RoleState::follower(None));
        }
    }
}

//! Finds the followers that respond to heartbeats, but whose proposals or entries do not get through, or are [late](super::lag).
//!
//! Either end of such a link may be at fault. If the previous leader could not serve a follower either, it therefore counts only
//! after this leader has served it.
//!
//! A successor must reach that follower with large requests, and stays if the problem continues.

use std::collections::BTreeMap;
use std::time::Duration;

use evenkeel_proto::peer::PendingProposal;
use evenkeel_raft::{Index, NodeId, Raft, ReplicationState};

use super::lag::{self, Backlog, Lag};
use super::stall::Snapshot;

/// A follower's proposals count as lost once it has reported so many as pending, and none has arrived.
const PENDING_PROPOSALS_MAX: u32 = 3;

/// How well one term's followers are served.
#[derive(Default)]
pub(super) struct Unserved {
    followers: BTreeMap<NodeId, Follower>,
    /// The grace period with which each follower's lag begins.
    grace_period: Option<Duration>,
    /// The lag of the commit index, which can end the grace period.
    commits: Lag,
}

#[derive(Default)]
struct Follower {
    /// The last request that it has reported as pending, and how many it has reported since a proposal arrived.
    pending: (u64, u32),
    /// The size of the smallest of those. A much smaller proposal proves nothing, because a link may lose only large messages.
    pending_bytes: u64,
    /// Its match index at the last tick.
    matched: Index,
    /// For how many ticks it has lacked committed entries, and has stored none.
    starved_ticks: u32,
    /// The previous leader could not serve it, and this one has yet to receive a proposal, and to bring it up to date.
    is_inherited: (bool, bool),
    lag: Lag,
}

impl Follower {
    fn new(grace_period: Option<Duration>) -> Follower {
        Follower { lag: Lag::new(grace_period), ..Follower::default() }
    }
}

impl Unserved {
    /// `inherited` are the followers that the previous leader could not serve.
    pub(super) fn new(inherited: impl Iterator<Item = NodeId>, grace_period: Option<Duration>) -> Unserved {
        let follower = |id| (id, Follower { is_inherited: (true, true), ..Follower::new(grace_period) });
        Unserved { followers: inherited.map(follower).collect(), grace_period, commits: Lag::default() }
    }

    pub(super) fn tick(&mut self, raft: &Raft, snapshot: impl Fn(NodeId) -> Snapshot) {
        self.followers.retain(|id, _| raft.progress().any(|(follower, _)| follower == *id));
        for (id, progress) in raft.progress() {
            let follower = self.followers.entry(id).or_insert_with(|| Follower::new(self.grace_period));
            let is_still = std::mem::replace(&mut follower.matched, progress.matched) == progress.matched;
            let is_behind = progress.matched < raft.committed();
            let is_served_by_snapshot = match snapshot(id) {
                _ if progress.state != ReplicationState::Snapshot => false,
                Snapshot::Advancing => true,
                // This ends no starvation, because the link may lose the snapshot just as it has lost the entries.
                Snapshot::Waiting => follower.starved_ticks == 0,
                Snapshot::Stalled => false,
            };
            let is_starved = is_behind && is_still && !is_served_by_snapshot;
            follower.starved_ticks = if is_starved { follower.starved_ticks.saturating_add(1) } else { 0 };
            follower.is_inherited.1 &= progress.matched < raft.last_index();
        }
    }

    /// Follows [`Unserved::tick`]. `allowed` says how long each follower may take to store a small entry.
    pub(super) fn measure_lags(&mut self, raft: &Raft, tick: Duration, allowed: impl Fn(NodeId) -> Duration) {
        for (id, follower) in &mut self.followers {
            let backlog = Backlog { matched: follower.matched, last: raft.last_index() };
            follower.lag.tick(tick, allowed(*id), backlog, || lag::backlog_bytes(raft, backlog.matched));
        }
    }

    /// Called at each tick at which a follower's responses to heartbeats are overdue. It may be down, or cut off from all members.
    pub(super) fn note_silence(&mut self, id: NodeId) {
        if let Some(follower) = self.followers.get_mut(&id) {
            follower.lag.skip_recovery_time();
        }
    }

    /// Whether commits keep taking longer than is `allowed` during a grace period. Called at every tick.
    pub(super) fn measure_commits(&mut self, raft: &Raft, tick: Duration, allowed: Duration) -> bool {
        if self.grace_period.is_none() {
            return false;
        }
        let backlog = Backlog { matched: raft.committed(), last: raft.last_index() };
        // Repeated outages of all links must not end the grace period, because leaders would then hand over in turn.
        self.commits.skip_recovery_time();
        self.commits.tick(tick, allowed, backlog, || lag::backlog_bytes(raft, backlog.matched));
        self.commits.delay().is_some()
    }

    pub(super) fn end_grace_period(&mut self) {
        self.grace_period = None;
        self.followers.values_mut().for_each(|follower| follower.lag.end_grace_period());
    }

    pub(super) fn received_proposal(&mut self, from: NodeId, bytes: u64) {
        if let Some(follower) = self.followers.get_mut(&from).filter(|follower| follower.pending_bytes / 2 <= bytes) {
            (follower.pending.1, follower.pending_bytes, follower.is_inherited.0) = (0, 0, false);
        }
    }

    pub(super) fn received_pending(&mut self, from: NodeId, PendingProposal { request_id, bytes }: PendingProposal) {
        if let Some(follower) = self.followers.get_mut(&from).filter(|follower| follower.pending.0 != request_id) {
            follower.pending_bytes = if follower.pending.1 == 0 { bytes } else { bytes.min(follower.pending_bytes) };
            follower.pending = (request_id, follower.pending.1.saturating_add(1));
        }
    }

    /// Whether a follower's messages seem to be lost or late at this tick.
    pub(super) fn is_suspect(&self, id: NodeId) -> bool {
        self.loses_messages(id, 1) || self.lag(id).is_some()
    }

    /// How long a follower takes to store small entries, if that is too long.
    pub(super) fn lag(&self, id: NodeId) -> Option<Duration> {
        self.followers.get(&id)?.lag.delay()
    }

    /// Whether a follower's proposals are lost, or it has stored nothing for `ticks`.
    pub(super) fn loses_messages(&self, id: NodeId, ticks: u32) -> bool {
        self.followers.get(&id).is_some_and(|it| {
            let loses_proposals = PENDING_PROPOSALS_MAX <= it.pending.1 && !it.is_inherited.0;
            loses_proposals || ticks <= it.starved_ticks && !it.is_inherited.1
        })
    }

    /// The followers that seem unserved, including the inherited ones.
    pub(super) fn all(&self) -> impl Iterator<Item = NodeId> {
        self.followers
            .iter()
            .filter(|(_, it)| PENDING_PROPOSALS_MAX <= it.pending.1 || 0 < it.starved_ticks)
            .map(|(id, _)| *id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_proposal_of_a_similar_size_shows_that_a_follower_is_served() {
        let id = NodeId(2);
        let mut unserved = Unserved { followers: [(id, Follower::default())].into(), ..Unserved::default() };
        for request_id in 1..=PENDING_PROPOSALS_MAX.into() {
            unserved.received_pending(id, PendingProposal { request_id, bytes: 2_000 });
            unserved.received_proposal(id, 100);
        }
        assert!(unserved.is_suspect(id));
        unserved.received_proposal(id, 1_500);
        assert!(!unserved.is_suspect(id));
    }
}

//! Raft's soft state (term, role and leader) and log indexes. The driver publishes them, and any task can read them or
//! wait for a change.

use std::sync::atomic::Ordering;
use std::time::Duration;

use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::ready::Role;
use evenkeel_raft::{Index, NodeId, SoftState, mutant};
use tokio::sync::watch;

use super::Consensus;
use crate::env::Event;

/// The member's Raft status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftStatus {
    /// The leader's ID, or 0 if it is unknown.
    pub leader: u64,
    /// The term.
    pub term: u64,
    /// Commit index.
    pub committed: u64,
    /// Applied index.
    pub applied: u64,
    /// The last index in the Raft log.
    pub last_index: u64,
    /// Whether all entries of the log are durable.
    pub is_synced: bool,
    /// Whether this member is a learner.
    pub is_learner: bool,
}

/// How long a member's WAL writes take.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskTimes {
    /// The duration of the last write, or of the pending one if that is longer.
    pub delay: Duration,
    /// The duration of a recent stall, or zero.
    pub stall: Duration,
}

impl Consensus {
    /// Term, role and leader.
    pub fn standing(&self) -> SoftState {
        *self.standing.borrow()
    }

    /// Subscribes to changes of the term, role and leader.
    pub fn subscribe_soft_state(&self) -> watch::Receiver<SoftState> {
        self.standing.subscribe()
    }

    /// The current term if this member is the leader, and `None` otherwise.
    pub fn leader_term(&self) -> Option<u64> {
        let standing = self.standing();
        (standing.role == Role::Leader).then_some(standing.term.0)
    }

    /// Resolves when this member no longer leads in `term`.
    pub async fn leader_term_ended(&self, term: u64) {
        let mut standing = self.subscribe_soft_state();
        let ended = standing.wait_for(|standing| standing.role != Role::Leader || standing.term.0 != term);
        let _ = ended.await.is_ok();
    }

    /// The transferee of the leadership transfer in progress, if any.
    pub fn transferring(&self) -> &watch::Sender<Option<NodeId>> {
        &self.transferring
    }

    /// A response header with this revision.
    pub fn header(&self, revision: i64) -> pb::ResponseHeader {
        pb::ResponseHeader {
            cluster_id: self.context.ids.cluster,
            member_id: self.context.ids.member,
            revision,
            raft_term: self.term.load(Ordering::Acquire),
        }
    }

    /// Returns the member's current Raft status.
    pub fn raft_status(&self) -> RaftStatus {
        let standing = self.standing();
        RaftStatus {
            leader: standing.leader.map_or(0, |id| id.0),
            term: standing.term.0,
            committed: self.committed.load(Ordering::Relaxed),
            applied: self.shared.applied_index().0,
            last_index: self.last_index.load(Ordering::Relaxed),
            is_synced: self.is_synced.load(Ordering::Relaxed),
            is_learner: self.shared.published().is_learner(),
        }
    }

    /// Resolves once this member has had no leader for three election timeouts, or has been unable to follow the leader
    /// for that long because its disk is full.
    pub async fn leader_lost(&self) {
        tokio::select! {
            biased;
            () = self.leader_gone() => {}
            () = self.context.space.ended_for(&*self.context.env.clock, 3 * self.context.config.election_timeout) => {}
        }
    }

    async fn leader_gone(&self) {
        let mut standing = self.standing.subscribe();
        loop {
            let gone = standing.wait_for(|s| s.leader.is_none()).await.is_err();
            if gone {
                return std::future::pending().await;
            }
            let gone = tokio::select! {
                biased;
                gone = async { standing.wait_for(|s| s.leader.is_some()).await.is_err() } => gone,
                () = self.context.timer(3 * self.context.config.election_timeout) => return,
            };
            if gone {
                return std::future::pending().await;
            }
        }
    }

    /// When the last known leader was lost, on the clock of [`crate::member::Context::now`].
    pub fn leaderless_since(&self) -> Duration {
        Duration::from_millis(self.leaderless_since.load(Ordering::Relaxed))
    }

    /// Resolves once a leader is known.
    pub async fn leader_known(&self) {
        let mut standing = self.standing.subscribe();
        let gone = standing.wait_for(|s| s.leader.is_some()).await.is_err();
        if gone {
            std::future::pending().await
        }
    }

    /// Called by the driver when the term, role or leader changes.
    pub fn publish_soft_state(&self, standing: SoftState) {
        if standing.leader.is_none() && self.standing.borrow().leader.is_some() {
            self.leaderless_since.store(self.context.now().as_millis() as u64, Ordering::Relaxed);
        }
        self.term.store(standing.term.0, Ordering::Release);
        let before = self.standing.send_replace(standing);
        mutant!(self.context.config.mutants, LeaderLossCounted, differs standing.leader.is_none() && before.leader.is_some() =>
            self.context.metrics.leader_changes.inc());
        self.context.metrics.standing(
            standing.role == Role::Leader,
            standing.leader.map(|l| l.0),
            before.leader.map(|l| l.0),
        );

        self.context.observe(Event::Standing(standing));
    }

    /// The times of this member's WAL writes, as of the last tick.
    pub fn disk_times(&self) -> DiskTimes {
        *self.disk_times.lock().expect("not poisoned")
    }

    /// Called by the driver with every tick.
    pub fn publish_disk_times(&self, times: DiskTimes) {
        *self.disk_times.lock().expect("not poisoned") = times;
    }

    /// Called by the driver to publish the commit index, and the indexes of the last durable entry and the last entry.
    pub fn publish_progress(&self, committed: Index, persisted: Index, last_index: Index) {
        let before = self.committed.swap(committed.0, Ordering::Relaxed);
        self.last_index.store(last_index.0, Ordering::Relaxed);
        self.is_synced.store(last_index <= persisted, Ordering::Relaxed);
        if before != committed.0 {
            self.context.observe(Event::Committed { index: committed });
        }
    }
}

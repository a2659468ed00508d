//! Detects followers that receive a leader's heartbeats, but store none of its entries.
//!
//! This can happen if a network card drops certain packets, or if one of the two connections to a peer hangs. Such a
//! leader stays in contact with a quorum and is never deposed, so all writes stall. A large entry on a slow link has the same
//! symptom, so the timeout grows with the amount of data in flight. Entries that arrive much later queue behind that data, and
//! must not extend the timeout again and again.
//!
//! The timeout is 5 s, plus 1 s for every 64 KiB of the next message. It does not grow with the cluster, because no write
//! succeeds until it has passed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use evenkeel_raft::{Index, NodeId, Raft, ReplicationState, mutant};

use crate::config::Config;

/// A link that carries less than this is treated as broken.
pub(super) const SLOWEST_BYTES_PER_SECOND: usize = 64 << 10;

/// The progress of a follower's Raft snapshot at one tick.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Snapshot {
    Advancing,
    /// The receiver has acknowledged nothing new since the last tick.
    Waiting,
    /// That has lasted for the timeout.
    Stalled,
}

/// The progress of one term's replication. It counts ticks, because the process itself may have been paused.
#[derive(Default)]
pub(super) struct Stall {
    committed: Index,
    /// The ticks with uncommitted entries since the last commit.
    ticks: u32,
    /// The size of the next message when the shortest timeout had passed.
    message_bytes: Option<usize>,
    /// Each follower's match index, and the value of `ticks` since which it has had that value.
    matched: BTreeMap<NodeId, (Index, u32)>,
    /// For how many ticks each follower has been sent a Raft snapshot since it last acknowledged a chunk.
    snapshot_silence: BTreeMap<NodeId, u32>,
}

impl Stall {
    /// `advanced` are the followers that have acknowledged a chunk of a Raft snapshot since the last tick.
    pub(super) fn tick(&mut self, config: &Config, raft: &Raft, advanced: &BTreeSet<NodeId>) {
        self.count_snapshot_silence(raft, advanced);
        mutant!(config.mutants, SnapshotsShareProgress,
            when !advanced.is_empty() && !self.snapshot_silence.is_empty() => self.snapshot_silence.clear());
        if raft.last_index() <= raft.committed() || raft.committed() != self.committed {
            (self.committed, self.ticks, self.message_bytes) = (raft.committed(), 0, None);
            return;
        }
        mutant!(config.mutants, TransferRestartsStallTimeout, when raft.transferring().is_some() => self.ticks = 0);
        mutant!(config.mutants, MinorityRestartsStallTimeout,
            differs raft.progress().any(|(id, it)| self.matched.get(&id).is_some_and(|last| last.0 != it.matched)) =>
            self.ticks = 0);
        if self.ticks == 0 {
            self.matched.clear();
        }
        // The first tick does not count, because after an outage heartbeats get through before entries do.
        self.ticks = self.ticks.saturating_add(1);
        if shortest_timeout(config) <= config.heartbeat_interval * self.ticks {
            self.message_bytes.get_or_insert_with(|| message_bytes(config, raft));
        }
        for (id, progress) in raft.progress() {
            if self.matched.get(&id).is_none_or(|(matched, _)| *matched != progress.matched) {
                self.matched.insert(id, (progress.matched, self.ticks));
            }
        }
    }

    /// A follower's count continues when a failed transfer is replaced, and ends when it receives entries again.
    fn count_snapshot_silence(&mut self, raft: &Raft, advanced: &BTreeSet<NodeId>) {
        for (id, _) in raft.progress().filter(|(_, progress)| progress.state == ReplicationState::Snapshot) {
            let ticks = self.snapshot_silence.entry(id).or_default();
            *ticks = ticks.saturating_add(1);
        }
        let is_behind = |id| raft.progress().any(|(other, it)| other == id && it.state != ReplicationState::Replicate);
        self.snapshot_silence.retain(|id, _| is_behind(*id) && !advanced.contains(id));
    }

    /// The progress of the Raft snapshot that the follower `id` is being sent.
    pub(super) fn snapshot(&self, config: &Config, raft: &Raft, id: NodeId) -> Snapshot {
        let Some(&ticks) = self.snapshot_silence.get(&id) else { return Snapshot::Advancing };
        let timeout = self.timeout(config, raft) + sending_time(config.snapshot_piece_bytes);
        if timeout <= config.heartbeat_interval * ticks {
            return Snapshot::Stalled;
        }
        mutant!(config.mutants, NewSnapshotCountsAsService => return Snapshot::Advancing);
        Snapshot::Waiting
    }

    /// Whether nothing has been committed for the timeout.
    pub(super) fn has_lasted(&self, config: &Config, raft: &Raft) -> bool {
        0 < self.ticks && self.timeout(config, raft) <= config.heartbeat_interval * (self.ticks - 1)
    }

    /// The next index that each follower needs, if the next commit waits for it and it has stored nothing during the timeout.
    pub(super) fn wanted(&self, config: &Config, raft: &Raft) -> BTreeMap<NodeId, Index> {
        let tick = config.heartbeat_interval;
        let timeout = self.timeout(config, raft);
        let has_stalled = |id| self.matched.get(&id).is_some_and(|(_, since)| timeout <= tick * (self.ticks - since));
        let stalled =
            raft.progress().filter(|(id, it)| 0 < self.ticks && has_stalled(*id) && is_awaited(raft, it.matched));
        let has_transfer_stalled = |id| self.snapshot(config, raft, id) == Snapshot::Stalled;
        let wanted = stalled.filter_map(|(id, progress)| match progress.state {
            ReplicationState::Probe => Some((id, progress.next.min(raft.last_index()))),
            ReplicationState::Replicate => Some((id, progress.matched.next())),
            ReplicationState::Snapshot => has_transfer_stalled(id).then_some((id, raft.first_index())),
        });
        wanted.collect()
    }

    fn timeout(&self, config: &Config, raft: &Raft) -> Duration {
        let message = self.message_bytes.unwrap_or_else(|| message_bytes(config, raft));
        mutant!(config.mutants, StallTimeoutGrowsWithCluster,
            when 2 < raft.progress().count() => let message = message * raft.progress().count() / 2);
        shortest_timeout(config) + sending_time(message)
    }
}

fn shortest_timeout(config: &Config) -> Duration {
    config.limits.following_patience.max(2 * config.election_timeout)
}

/// The size of the message with the entry that is committed next.
fn message_bytes(config: &Config, raft: &Raft) -> usize {
    let next = raft.entry(raft.committed().next()).map_or(0, |entry| entry.payload.size_bytes());
    raft.uncommitted_bytes().min(next.max(config.limits.append_bytes))
}

/// The time needed to send one message at the slowest supported rate.
fn sending_time(message_bytes: usize) -> Duration {
    Duration::from_secs(message_bytes.div_ceil(SLOWEST_BYTES_PER_SECOND) as u64)
}

/// Whether the next commit waits for a voter that has stored the log up to `matched`. Only entries of the leader's own term
/// are committed by counting replicas.
pub(super) fn is_awaited(raft: &Raft, matched: Index) -> bool {
    matched <= raft.committed() || raft.term_at(matched) != Some(raft.soft_state().term)
}

#[cfg(test)]
mod tests {
    use evenkeel_raft::message::{Body, Message};
    use evenkeel_raft::ready::{Input as RaftInput, Role};
    use evenkeel_raft::{Config, Configuration, Entry, HardState, Payload, Restored, SnapshotMeta, Term};

    use super::*;

    #[test]
    fn a_voter_is_awaited_until_it_has_an_entry_of_the_leaders_term() {
        let configuration = Configuration { voters: (1..=3).map(NodeId).collect(), ..Configuration::default() };
        let restored = Restored {
            hard_state: HardState { term: Term(1), ..HardState::default() },
            snapshot: SnapshotMeta { configuration, ..SnapshotMeta::default() },
            entries: vec![Entry { term: Term(1), index: Index(1), payload: Payload::Empty }],
            ..Restored::default()
        };
        let mut raft = Raft::new(Config { pre_vote: false, ..Config::new(NodeId(1), 7) }, restored);
        raft.step(RaftInput::Campaign);
        let write = raft.take_ready().and_then(|ready| ready.write).expect("it stores its vote");
        raft.step(RaftInput::Persisted { write: write.seq });
        let body = Body::VoteResponse { pre_vote: false, granted: true };
        raft.step(RaftInput::Message { from: NodeId(2), message: Message { term: Term(2), body } });

        assert_eq!((raft.soft_state().role, raft.committed(), raft.last_index()), (Role::Leader, Index(0), Index(2)));
        assert_eq!([0, 1, 2].map(|matched| is_awaited(&raft, Index(matched))), [true, true, false]);
    }

    #[test]
    fn a_large_entry_on_a_slow_link_is_waited_for() {
        assert_eq!(sending_time(0), Duration::ZERO);
        assert_eq!(sending_time(1_536 << 10), Duration::from_secs(24));
    }
}

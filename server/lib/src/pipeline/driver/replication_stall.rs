//! Makes a leader step down if its followers receive heartbeats but no entries.
//!
//! This can happen if a network card drops certain packets, or if one of the two connections to a peer hangs. Such a
//! leader stays in contact with a quorum and is never deposed, so all writes stall.
//!
//! Full or stalled disks on a quorum cause the same symptom, but a new leader would not help then. The leader therefore
//! asks the other voters for the last index in their in-memory logs. A voter that has more than it has acknowledged is
//! only waiting for its disk, and the leader stays as long as any voter receives entries. A voter that runs an older
//! build does not report the index, and is assumed to receive them. A large entry on a slow link also causes the
//! symptom, so the timeout grows with the amount of data in flight.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_raft::ready::{Input as RaftInput, Role};
use evenkeel_raft::{Configuration, Index, NodeId, Raft, ReplicationState, quorum};
use futures_util::future::join_all;

use crate::consensus::Consensus;
use crate::consensus::input::{Input, ReplicationProgress, Resignation};
use crate::member::Context;
use crate::peers::rpcs::PeerRpcs;
use crate::peers::snapshot::send::Transfers;
use crate::pipeline::Parts;

/// If the links to all followers together carry less than this, they are treated as broken.
const SLOWEST_BYTES_PER_SECOND: usize = 128 << 10;

/// Detects that replication has stalled.
pub(super) struct ReplicationStall {
    context: Arc<Context>,
    consensus: Arc<Consensus>,
    peer_rpcs: Arc<PeerRpcs>,
    transfers: Arc<Transfers>,
    last_progress: ReplicationProgress,
    /// Consecutive ticks with uncommitted entries and no progress.
    ticks: u32,
}

impl ReplicationStall {
    pub(super) fn new(parts: &Parts<'_>, transfers: &Arc<Transfers>) -> ReplicationStall {
        ReplicationStall {
            context: parts.context.clone(),
            consensus: parts.consensus.clone(),
            peer_rpcs: parts.peer_rpcs.clone(),
            transfers: transfers.clone(),
            last_progress: ReplicationProgress::default(),
            ticks: 0,
        }
    }

    pub(super) fn tick(&mut self, raft: &Raft) {
        let leads = raft.soft_state().role == Role::Leader && raft.transferring().is_none();
        let progress = self.progress(raft);
        if !leads || raft.persisted() <= progress.0 || progress != self.last_progress {
            (self.last_progress, self.ticks) = (progress, 0);
            return;
        }
        self.ticks += 1;
        // Allow one extra tick, because after an outage heartbeats get through before entries do.
        let waited = self.context.config.heartbeat_interval * self.ticks.saturating_sub(1);
        if self.timeout(raft) <= waited {
            self.ticks = 0;
            let (term, wanted) = (raft.soft_state().term.0, self.wanted(raft));
            let (context, consensus, peer_rpcs) =
                (self.context.clone(), self.consensus.clone(), self.peer_rpcs.clone());
            let configuration = raft.configuration().clone();
            tokio::spawn(async move {
                if let Some(to) = without_entries(&context, &peer_rpcs, &configuration, &wanted).await {
                    let _ = consensus.try_send_input(Input::Resign(Resignation { to, term, progress }));
                }
            });
        }
    }

    fn timeout(&self, raft: &Raft) -> Duration {
        let config = &self.context.config;
        let next = raft.entry(raft.committed().next()).map_or(0, |entry| entry.payload.size_bytes());
        let message = raft.uncommitted_bytes().min(next.max(config.limits.append_bytes));
        let least = config.limits.following_patience.max(2 * config.election_timeout);
        least + sending_time(message, raft.progress().count())
    }

    /// The next index that each follower needs. Followers that are up to date, or that need a Raft snapshot instead of
    /// entries, are omitted.
    fn wanted(&self, raft: &Raft) -> BTreeMap<NodeId, Index> {
        let wanted = raft.progress().filter_map(|(id, progress)| match progress.state {
            ReplicationState::Probe => Some((id, progress.next)),
            ReplicationState::Replicate => Some((id, progress.matched.next())),
            ReplicationState::Snapshot => None,
        });
        wanted.filter(|(_, next)| *next <= raft.last_index()).collect()
    }

    fn progress(&self, raft: &Raft) -> ReplicationProgress {
        let Configuration { voters, outgoing, .. } = raft.configuration();
        let votes = |id: &NodeId| voters.contains(id) || outgoing.contains(id);
        let stored = raft.progress().filter(|(id, _)| votes(id)).map(|(_, progress)| progress.matched.0);
        (raft.committed(), stored.sum::<u64>().wrapping_add(self.transfers.news()))
    }

    /// Steps down, unless replication has advanced since the stall was detected.
    pub(super) fn resign(&mut self, raft: &mut Raft, Resignation { to, term, progress }: Resignation) {
        let soft_state = raft.soft_state();
        if soft_state.role == Role::Leader && soft_state.term.0 == term && self.progress(raft) == progress {
            tracing::error!(
                %to,
                "stepping down as leader: followers receive heartbeats but no entries; check the network for loss of \
                 large packets"
            );
            raft.step(RaftInput::Resign { to });
        }
    }
}

/// The time needed to send one message to each of the other members at the slowest supported rate.
fn sending_time(message_bytes: usize, others: usize) -> Duration {
    Duration::from_secs((message_bytes * others).div_ceil(SLOWEST_BYTES_PER_SECOND) as u64)
}

/// Asks the other voters for their last index. If none has received the entry that it needs, returns the one with the
/// longest log. The responders must form a quorum without this leader, whose log is longer and which would therefore
/// not grant its vote.
async fn without_entries(
    context: &Context,
    peer_rpcs: &PeerRpcs,
    configuration: &Configuration,
    wanted: &BTreeMap<NodeId, Index>,
) -> Option<NodeId> {
    let voters = configuration.voters.union(&configuration.outgoing).copied();
    let others = voters.filter(|id| id.0 != context.ids.member);
    let asked = others.map(async |id| (id, peer_rpcs.versions(context, id, false).await.ok()));
    let last_indexes: BTreeMap<NodeId, u64> =
        join_all(asked).await.into_iter().filter_map(|(id, response)| Some((id, response?.last_index))).collect();
    let gets = |(id, last): (&NodeId, &u64)| *last == 0 || wanted.get(id).is_none_or(|next| next.0 <= *last);
    if last_indexes.iter().any(gets) {
        return None;
    }
    let able = last_indexes.iter().filter(|(id, _)| configuration.voters.contains(id));
    let (successor, _) = able.max_by_key(|(_, last)| **last)?;
    quorum::is_quorum(configuration, |voter| last_indexes.contains_key(&voter)).then_some(*successor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_entry_on_a_slow_link_is_waited_for() {
        assert_eq!(sending_time(0, 2), Duration::ZERO);
        assert_eq!(sending_time(1_536 << 10, 2), Duration::from_secs(24));
    }
}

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
use std::time::Duration;

use evenkeel_raft::ready::{Input as RaftInput, Role};
use evenkeel_raft::{Configuration, Index, NodeId, ReplicationState, quorum};
use futures_util::future::join_all;

use super::Driver;
use crate::consensus::input::{Input, ReplicationProgress, Resignation};
use crate::member::Context;
use crate::peers::rpcs::PeerRpcs;

/// If the links to all followers together carry less than this, they are treated as broken.
const SLOWEST_BYTES_PER_SECOND: usize = 128 << 10;

/// The driver's state for detecting stalled replication.
#[derive(Default)]
pub(super) struct ReplicationStall {
    come: ReplicationProgress,
    /// Consecutive ticks with uncommitted entries and no progress.
    ticks: u32,
}

impl Driver {
    /// Runs with every tick.
    pub(super) fn watch_followers(&mut self) {
        let leads = self.raft.soft_state().role == Role::Leader && self.raft.transferring().is_none();
        let come = self.come();
        if !leads || self.raft.persisted() <= come.0 || come != self.following.come {
            self.following = ReplicationStall { come, ticks: 0 };
            return;
        }
        self.following.ticks += 1;
        // Allow one extra tick, because after an outage heartbeats get through before entries do.
        let waited = self.context.config.heartbeat_interval * self.following.ticks.saturating_sub(1);
        if self.timeout() <= waited {
            self.following.ticks = 0;
            let (term, wanted) = (self.raft.soft_state().term.0, self.wanted());
            let (context, consensus, peer_rpcs) =
                (self.context.clone(), self.consensus.clone(), self.peer_rpcs.clone());
            let configuration = self.raft.configuration().clone();
            tokio::spawn(async move {
                if let Some(to) = without_entries(&context, &peer_rpcs, &configuration, &wanted).await {
                    let _ = consensus.try_send_input(Input::Resign(Resignation { to, term, come }));
                }
            });
        }
    }

    fn timeout(&self) -> Duration {
        let config = &self.context.config;
        let next = self.raft.entry(self.raft.committed().next()).map_or(0, |entry| entry.payload.size_bytes());
        let message = self.raft.uncommitted_bytes().min(next.max(config.limits.append_bytes));
        let least = config.limits.following_patience.max(2 * config.election_timeout);
        least + sending_time(message, self.raft.progress().count())
    }

    /// The next index that each follower needs. Followers that are up to date, or that need a Raft snapshot instead of
    /// entries, are omitted.
    fn wanted(&self) -> BTreeMap<NodeId, Index> {
        let wanted = self.raft.progress().filter_map(|(id, progress)| match progress.state {
            ReplicationState::Probe => Some((id, progress.next)),
            ReplicationState::Replicate => Some((id, progress.matched.next())),
            ReplicationState::Snapshot => None,
        });
        wanted.filter(|(_, next)| *next <= self.raft.last_index()).collect()
    }

    fn come(&self) -> ReplicationProgress {
        let Configuration { voters, outgoing, .. } = self.raft.configuration();
        let votes = |id: &NodeId| voters.contains(id) || outgoing.contains(id);
        let stored = self.raft.progress().filter(|(id, _)| votes(id)).map(|(_, progress)| progress.matched.0);
        (self.raft.committed(), stored.sum::<u64>().wrapping_add(self.transfers.news()))
    }

    /// Steps down, unless replication has advanced since the stall was detected.
    pub(super) fn resign(&mut self, Resignation { to, term, come }: Resignation) {
        let standing = self.raft.soft_state();
        if standing.role == Role::Leader && standing.term.0 == term && self.come() == come {
            tracing::error!(
                %to,
                "stepping down as leader: followers receive heartbeats but no entries; check the network for loss of \
                 large packets"
            );
            self.raft.step(RaftInput::Resign { to });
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
    let told: BTreeMap<NodeId, u64> =
        join_all(asked).await.into_iter().filter_map(|(id, told)| Some((id, told?.last_index))).collect();
    let gets = |(id, last): (&NodeId, &u64)| *last == 0 || wanted.get(id).is_none_or(|next| next.0 <= *last);
    if told.iter().any(gets) {
        return None;
    }
    let able = told.iter().filter(|(id, _)| configuration.voters.contains(id));
    let (heir, _) = able.max_by_key(|(_, last)| **last)?;
    quorum::is_quorum(configuration, |voter| told.contains_key(&voter)).then_some(*heir)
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

//! Makes a leader step down if a quorum receives its heartbeats, but too few members receive its entries.
//!
//! This can happen if a network card drops certain packets, or if one of the two connections to a peer hangs. Such a
//! leader stays in contact with a quorum and is never deposed, so all writes stall.
//!
//! Full or stalled disks on a quorum cause the same symptom, but a new leader would not help then. The leader therefore
//! asks the other voters about their logs. A voter that has the entry that it needs, but has not synced its log, is only
//! waiting for its disk. The leader stays as long as the voters that have stored an uncommitted entry of its term, or wait
//! for their disks, are a quorum. A voter that runs an older build reports less, and gets the benefit of the doubt. A large entry on
//! a slow link also causes the symptom, so the timeout grows with the amount of data in flight.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_raft::ready::{Input as RaftInput, Role};
use evenkeel_raft::{Configuration, Index, NodeId, Raft, ReplicationState, mutant, quorum};
use futures_util::future::join_all;

use crate::consensus::Consensus;
use crate::consensus::input::{Input, ReplicationProgress, Resignation};
use crate::member::Context;
use crate::peers::rpcs::PeerRpcs;
use crate::peers::snapshot::send::{STALL_MAX, Transfers};
use crate::pipeline::Parts;
use crate::util::random::RandomPurpose;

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
    /// The value of `ticks` when the voters were last asked.
    surveyed_at: u32,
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
            surveyed_at: 0,
        }
    }

    pub(super) fn tick(&mut self, raft: &Raft) {
        let leads = raft.soft_state().role == Role::Leader && raft.transferring().is_none();
        let progress = self.progress(raft);
        if !leads || raft.last_index() <= progress.0 || progress != self.last_progress {
            (self.last_progress, self.ticks, self.surveyed_at) = (progress, 0, 0);
            return;
        }
        self.ticks += 1;
        // Allow one extra tick, because after an outage heartbeats get through before entries do.
        let waited = self.context.config.heartbeat_interval * (self.ticks - self.surveyed_at - 1);
        if self.timeout(raft) <= waited {
            self.surveyed_at = self.ticks;
            let (term, wanted) = (raft.soft_state().term.0, self.wanted(raft));
            let (context, consensus, peer_rpcs) =
                (self.context.clone(), self.consensus.clone(), self.peer_rpcs.clone());
            let configuration = raft.configuration().clone();
            tokio::spawn(async move {
                let logs = logs(&context, &peer_rpcs, &configuration).await;
                let survey = Survey { leader: NodeId(context.ids.member), configuration, wanted, logs };
                mutant!(let has_receiver = survey.logs.keys().any(|voter| survey.receives_entries(*voter)));
                mutant!(context.config.mutants, LeaderStaysForOneReceiver, when has_receiver => return);
                if let Some(to) = survey.successor(RandomPurpose::Successor.number(context.env.seed ^ term)) {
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

    /// The next index that each follower needs. Followers that the next commit does not wait for are omitted, and so are those
    /// that need a Raft snapshot, until its transfer has stalled too.
    fn wanted(&self, raft: &Raft) -> BTreeMap<NodeId, Index> {
        let has_transfer_stalled = STALL_MAX <= self.context.config.heartbeat_interval * self.ticks;
        let behind = raft.progress().filter(|(_, progress)| is_awaited(raft, progress.matched));
        let wanted = behind.filter_map(|(id, progress)| match progress.state {
            ReplicationState::Probe => Some((id, progress.next.min(raft.last_index()))),
            ReplicationState::Replicate => Some((id, progress.matched.next())),
            ReplicationState::Snapshot => has_transfer_stalled.then_some((id, raft.first_index())),
        });
        wanted.collect()
    }

    /// Only the voters that the next commit waits for count. The others may keep storing entries while none is committed.
    fn progress(&self, raft: &Raft) -> ReplicationProgress {
        let Configuration { voters, outgoing, .. } = raft.configuration();
        let votes = |id: &NodeId| voters.contains(id) || outgoing.contains(id);
        let stored = raft.progress().filter(|(id, _)| votes(id)).map(|(_, progress)| progress.matched);
        let awaited = stored.filter(|matched| is_awaited(raft, *matched)).map(|matched| matched.0);
        (raft.committed(), awaited.sum::<u64>().wrapping_add(self.transfers.news()))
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

/// Whether the next commit waits for a voter that has stored the log up to `matched`. Only entries of the leader's own term
/// are committed by counting replicas.
fn is_awaited(raft: &Raft, matched: Index) -> bool {
    matched <= raft.committed() || raft.term_at(matched) != Some(raft.soft_state().term)
}

/// What a voter reports about its log.
#[derive(Clone, Copy)]
struct Log {
    /// 0 if the voter runs a build that does not report it.
    last_index: u64,
    is_synced: bool,
}

/// Returns the log of each other voter that responds.
async fn logs(context: &Context, peer_rpcs: &PeerRpcs, configuration: &Configuration) -> BTreeMap<NodeId, Log> {
    let voters = configuration.voters.union(&configuration.outgoing).copied();
    let others = voters.filter(|id| id.0 != context.ids.member);
    let asked = others.map(async |id| {
        let told = peer_rpcs.versions(context, id, false).await.ok()?;
        Some((id, Log { last_index: told.last_index, is_synced: told.is_synced }))
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// What a leader whose commits have stalled knows about the other voters.
struct Survey {
    leader: NodeId,
    configuration: Configuration,
    /// See [`ReplicationStall::wanted`].
    wanted: BTreeMap<NodeId, Index>,
    logs: BTreeMap<NodeId, Log>,
}

impl Survey {
    /// Whether the voter responds, and the next commit does not wait for the link to it.
    fn receives_entries(&self, voter: NodeId) -> bool {
        let Some(log) = self.logs.get(&voter) else { return false };
        let waits_for_disk = |next: &Index| !log.is_synced && (log.last_index == 0 || next.0 <= log.last_index);
        self.wanted.get(&voter).is_none_or(waits_for_disk)
    }

    /// Whether a quorum of the responders has no longer log than this voter. The leader's log is longer, so it grants no vote.
    fn can_win(&self, voter: NodeId) -> bool {
        let grants = |other| self.logs.get(&other).is_some_and(|log| log.last_index <= self.logs[&voter].last_index);
        self.configuration.voters.contains(&voter) && quorum::is_quorum(&self.configuration, grants)
    }

    /// Returns the voter that should campaign, or `None` if the leader should stay.
    ///
    /// A voter that receives the entries is on the leader's side of the fault, so it is the last choice. The choice is random
    /// otherwise, because two members with faulty links could pass leadership back and forth for ever.
    fn successor(&self, random: u64) -> Option<NodeId> {
        if quorum::is_quorum(&self.configuration, |voter| voter == self.leader || self.receives_entries(voter)) {
            return None;
        }
        let able = self.logs.keys().copied().filter(|voter| self.can_win(*voter));
        let (receivers, others): (BTreeSet<_>, BTreeSet<_>) = able.partition(|voter| self.receives_entries(*voter));
        let candidates = if others.is_empty() { receivers } else { others };
        let place = random.checked_rem(candidates.len() as u64)?;
        candidates.into_iter().nth(place as usize)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_entry_on_a_slow_link_is_waited_for() {
        assert_eq!(sending_time(0, 2), Duration::ZERO);
        assert_eq!(sending_time(1_536 << 10, 2), Duration::from_secs(24));
    }

    const fn syncing(last_index: u64) -> Option<Log> {
        Some(Log { last_index, is_synced: false })
    }

    const fn synced(last_index: u64) -> Option<Log> {
        Some(Log { last_index, is_synced: true })
    }

    /// Returns every successor that n1 may choose while no follower has acknowledged entry 11. `logs` are those of n2, n3 and so on.
    fn successors(logs: &[Option<Log>]) -> Vec<u64> {
        let ids = || (1..=1 + logs.len() as u64).map(NodeId);
        let survey = Survey {
            leader: NodeId(1),
            configuration: Configuration { voters: ids().collect(), ..Configuration::default() },
            wanted: ids().map(|id| (id, Index(11))).collect(),
            logs: ids().skip(1).zip(logs).filter_map(|(id, log)| Some((id, (*log)?))).collect(),
        };
        let chosen = BTreeSet::from_iter((0..12).filter_map(|random| survey.successor(random)));
        chosen.into_iter().map(|id| id.0).collect()
    }

    #[test]
    fn the_leader_stays_while_a_quorum_waits_for_disks_or_no_other_voter_can_win() {
        assert!(successors(&[syncing(20), synced(10)]).is_empty());
        assert!(successors(&[syncing(20), syncing(11), synced(10), synced(10)]).is_empty());
        assert!(successors(&[syncing(0), synced(10)]).is_empty(), "an older build is assumed to receive entries");
        assert!(successors(&[None, synced(10)]).is_empty());
    }

    #[test]
    fn the_successor_can_win_and_is_beyond_the_fault_if_possible() {
        assert_eq!(successors(&[synced(9), synced(10)]), [3]);
        assert_eq!(successors(&[synced(20), synced(20)]), [2, 3], "their acknowledgments are lost");
        assert_eq!(successors(&[syncing(20), synced(10), synced(10), synced(10)]), [3, 4, 5]);
        assert_eq!(successors(&[syncing(20), synced(10), synced(10), None]), [2]);
    }
}

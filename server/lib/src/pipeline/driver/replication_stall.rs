//! Makes a leader step down if a quorum receives its heartbeats, but too few members receive its entries.
//!
//! This can happen if a network card drops certain packets, or if one of the two connections to a peer hangs. Such a
//! leader stays in contact with a quorum and is never deposed, so all writes stall.
//!
//! Full or stalled disks on a quorum cause the same symptom, but a new leader would not help then. The leader therefore
//! asks the other voters about their logs. A voter that has the entry that it needs, but has not synced its log, is only
//! waiting for its disk. The leader stays as long as the voters that have stored an uncommitted entry of its term, and the followers
//! that are catching up or wait for their disks, are a quorum. A voter that runs an older build reports less, and gets the benefit of
//! the doubt. A large entry on a slow link also causes the symptom, so the timeout grows with the amount of data in flight.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use evenkeel_proto::peer::answer::Answer;
use evenkeel_proto::peer::ask::Question;
use evenkeel_raft::ready::{Input as RaftInput, Role};
use evenkeel_raft::{Configuration, Index, NodeId, Raft, ReplicationState, mutant, quorum};
use futures_util::future::join_all;

use crate::consensus::Consensus;
use crate::consensus::input::{Input, Resignation};
use crate::member::Context;
use crate::peers::contacts::Contacts;
use crate::peers::rpcs::{self, PeerRpcs};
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
    committed: Index,
    /// The ticks with uncommitted entries since the last commit. The following times count from the first of them.
    ticks: u32,
    /// Each follower's match index, and since when it has had that value.
    matched: BTreeMap<NodeId, (Index, Duration)>,
    /// The earliest time at which the voters are asked again.
    next_survey: Duration,
    /// The last value of [`Transfers::news`], and the number of ticks since then in which a Raft snapshot was being sent.
    snapshot_silence: (u64, u32),
}

impl ReplicationStall {
    pub(super) fn new(parts: &Parts<'_>, transfers: &Arc<Transfers>) -> ReplicationStall {
        ReplicationStall {
            context: parts.context.clone(),
            consensus: parts.consensus.clone(),
            peer_rpcs: parts.peer_rpcs.clone(),
            transfers: transfers.clone(),
            committed: Index(0),
            ticks: 0,
            matched: BTreeMap::new(),
            next_survey: Duration::ZERO,
            snapshot_silence: (0, 0),
        }
    }

    pub(super) fn tick(&mut self, raft: &Raft, contacts: &Contacts) {
        let leads = raft.soft_state().role == Role::Leader;
        self.count_snapshot_silence(raft, leads);
        if !leads || raft.last_index() <= raft.committed() || raft.committed() != self.committed {
            (self.committed, self.ticks) = (raft.committed(), 0);
            return;
        }
        // A leadership transfer only suspends the count, because a leader with a faulty disk attempts one every few seconds.
        if raft.transferring().is_some() {
            mutant!(self.context.config.mutants, TransferRestartsStallTimeout => self.ticks = 0);
            return;
        }
        mutant!(self.context.config.mutants, MinorityRestartsStallTimeout,
            differs raft.progress().any(|(id, it)| self.matched.get(&id).is_some_and(|last| last.0 != it.matched)) =>
            self.ticks = 0);
        if self.ticks == 0 {
            (self.matched, self.next_survey) = Default::default();
        }
        // The first tick does not count, because after an outage heartbeats get through before entries do.
        let waited = self.context.config.heartbeat_interval * self.ticks;
        self.ticks = self.ticks.saturating_add(1);
        for (id, progress) in raft.progress() {
            if self.matched.get(&id).is_none_or(|(matched, _)| *matched != progress.matched) {
                self.matched.insert(id, (progress.matched, waited));
            }
        }
        let timeout = self.timeout(raft);
        if timeout.max(self.next_survey) <= waited {
            self.next_survey = waited + self.shortest_timeout();
            let stalled = self.matched.iter().filter(|(_, (_, since))| *since + timeout <= waited);
            self.survey(raft, contacts, stalled.map(|(id, (matched, _))| (*id, *matched)).collect());
        }
    }

    /// Asks the voters about their logs, and then requests the resignation if it would help. `stalled` has the match indexes of the
    /// followers that have stored nothing during the timeout.
    fn survey(&self, raft: &Raft, contacts: &Contacts, mut stalled: BTreeMap<NodeId, Index>) {
        let (term, committed, wanted) = (raft.soft_state().term.0, raft.committed(), self.wanted(raft, &stalled));
        let (context, consensus, peer_rpcs) = (self.context.clone(), self.consensus.clone(), self.peer_rpcs.clone());
        let (configuration, leader_stores) = (raft.configuration().clone(), !is_awaited(raft, raft.persisted()));
        mutant!(context.config.mutants, StalledLeaderCountsItself, differs !leader_stores => let leader_stores = true);
        // A voter that another member hears can vote, even if nothing from this leader reaches it.
        let is_relayed = |id: &NodeId| context.links().is_some_and(|links| links.routes().contains_key(id));
        let is_running = |id| contacts.since(id, context.now()).is_some();
        let in_contact = raft.progress().filter(|(id, _)| is_running(*id) || is_relayed(id));
        let acknowledged = Vec::from_iter(in_contact.map(|(id, progress)| (id, progress.matched)));
        tokio::spawn(async move {
            let leader = NodeId(context.ids.member);
            let mut survey = Survey { leader, leader_stores, configuration, wanted, logs: BTreeMap::new() };
            let random = RandomPurpose::Successor.number(context.env.seed ^ term);
            // Heartbeats keep a leader in place over links whose round trips exceed the usual timeout.
            for timeout in [rpcs::usual_timeout(&context), context.request_timeout()] {
                if survey.successor(random).is_none() {
                    survey.ask_silent_voters(&context, &peer_rpcs, timeout).await;
                }
            }
            mutant!(let has_receiver = survey.logs.keys().any(|voter| survey.receives_entries(*voter)));
            mutant!(context.config.mutants, LeaderStaysForOneReceiver, when has_receiver => return);
            if survey.successor(random).is_none() {
                mutant!(context.config.mutants, StalledLeaderAwaitsReports => return);
                survey.assume_logs(acknowledged);
            }
            let Some(to) = survey.successor(random) else { return };
            stalled.retain(|id, _| survey.wanted.contains_key(id) && !survey.receives_entries(*id));
            let _ = consensus.try_send_input(Input::Resign(Resignation { to, term, committed, stalled }));
        });
    }

    /// This count continues when other followers store entries, and when a failed transfer is replaced.
    fn count_snapshot_silence(&mut self, raft: &Raft, leads: bool) {
        let news = self.transfers.news();
        if !leads || news != self.snapshot_silence.0 {
            self.snapshot_silence = (news, 0);
        } else if raft.progress().any(|(_, progress)| progress.state == ReplicationState::Snapshot) {
            self.snapshot_silence.1 = self.snapshot_silence.1.saturating_add(1);
        }
    }

    fn timeout(&self, raft: &Raft) -> Duration {
        let config = &self.context.config;
        let next = raft.entry(raft.committed().next()).map_or(0, |entry| entry.payload.size_bytes());
        let message = raft.uncommitted_bytes().min(next.max(config.limits.append_bytes));
        self.shortest_timeout() + sending_time(message, raft.progress().count())
    }

    fn shortest_timeout(&self) -> Duration {
        self.context.config.limits.following_patience.max(2 * self.context.config.election_timeout)
    }

    /// The next index that each follower needs. Followers that the next commit does not wait for are omitted. So are those that
    /// have stored something during the timeout, and those that need a Raft snapshot, until its transfer has stalled too.
    fn wanted(&self, raft: &Raft, stalled: &BTreeMap<NodeId, Index>) -> BTreeMap<NodeId, Index> {
        let has_transfer_stalled = STALL_MAX <= self.context.config.heartbeat_interval * self.snapshot_silence.1;
        let behind = raft.progress().filter(|(_, progress)| is_awaited(raft, progress.matched));
        let stalled = behind.filter(|(id, _)| stalled.contains_key(id));
        let wanted = stalled.filter_map(|(id, progress)| match progress.state {
            ReplicationState::Probe => Some((id, progress.next.min(raft.last_index()))),
            ReplicationState::Replicate => Some((id, progress.matched.next())),
            ReplicationState::Snapshot => has_transfer_stalled.then_some((id, raft.first_index())),
        });
        wanted.collect()
    }

    /// Steps down, unless replication has advanced since the stall was detected.
    pub(super) fn resign(&mut self, raft: &mut Raft, Resignation { to, term, committed, stalled }: Resignation) {
        let soft_state = raft.soft_state();
        let has_resumed =
            raft.progress().any(|(id, progress)| stalled.get(&id).is_some_and(|it| *it < progress.matched));
        if soft_state.role == Role::Leader && soft_state.term.0 == term && raft.committed() == committed && !has_resumed
        {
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

/// What a leader whose commits have stalled knows about the other voters.
struct Survey {
    leader: NodeId,
    /// Whether the leader's own disk has stored an entry that the next commit needs.
    leader_stores: bool,
    configuration: Configuration,
    /// See [`ReplicationStall::wanted`].
    wanted: BTreeMap<NodeId, Index>,
    logs: BTreeMap<NodeId, Log>,
}

impl Survey {
    /// Asks for the logs that are still unknown, and records the responses that arrive in time.
    async fn ask_silent_voters(&mut self, context: &Context, peer_rpcs: &PeerRpcs, timeout: Duration) {
        let voters = self.configuration.voters.union(&self.configuration.outgoing).copied();
        let silent = voters.filter(|id| *id != self.leader && !self.logs.contains_key(id));
        let asked = silent.map(async |id| {
            let answer = peer_rpcs.ask_within(context, id, Question::Versions(Default::default()), timeout).await;
            let Ok(Answer::VersionsTold(told)) = answer else { return None };
            Some((id, Log { last_index: told.last_index, is_synced: told.is_synced }))
        });
        let logs = join_all(asked).await;
        self.logs.extend(logs.into_iter().flatten());
    }

    /// Completes the logs from the last acknowledgments of the members that are known to run. The fault that drops the entries
    /// may drop the survey too.
    fn assume_logs(&mut self, acknowledged: Vec<(NodeId, Index)>) {
        for (id, matched) in acknowledged {
            self.logs.entry(id).or_insert(Log { last_index: matched.0, is_synced: true });
        }
    }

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

    /// Whether this voter can win if the voters that did not respond vote for it.
    fn may_win(&self, voter: NodeId) -> bool {
        let own = self.logs[&voter].last_index;
        let grants = |other| other != self.leader && self.logs.get(&other).is_none_or(|log| log.last_index <= own);
        self.configuration.voters.contains(&voter) && quorum::is_quorum(&self.configuration, grants)
    }

    /// Returns the voter that should campaign, or `None` if the leader should stay.
    ///
    /// A voter that receives the entries is on the leader's side of the fault, so it is chosen only if no other is sure to win,
    /// and then not every time. Members with faulty links could otherwise pass leadership back and forth for ever.
    fn successor(&self, random: u64) -> Option<NodeId> {
        let counts = |voter| if voter == self.leader { self.leader_stores } else { self.receives_entries(voter) };
        if quorum::is_quorum(&self.configuration, counts) {
            return None;
        }
        let able = self.logs.keys().copied().filter(|voter| self.can_win(*voter));
        let (receivers, others): (BTreeSet<_>, BTreeSet<_>) = able.partition(|voter| self.receives_entries(*voter));
        let candidates = match others.is_empty() && !receivers.is_empty() {
            true => self.logs.keys().copied().filter(|voter| self.may_win(*voter)).collect(),
            false => others,
        };
        let place = random.checked_rem(candidates.len() as u64)?;
        candidates.into_iter().nth(place as usize)
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_raft::message::{Body, Message};
    use evenkeel_raft::{Config, Entry, HardState, Payload, Restored, SnapshotMeta, Term};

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
        successors_of(true, logs)
    }

    fn successors_of(leader_stores: bool, logs: &[Option<Log>]) -> Vec<u64> {
        chosen_by(&survey(leader_stores, logs))
    }

    fn survey(leader_stores: bool, logs: &[Option<Log>]) -> Survey {
        let ids = || (1..=1 + logs.len() as u64).map(NodeId);
        Survey {
            leader: NodeId(1),
            leader_stores,
            configuration: Configuration { voters: ids().collect(), ..Configuration::default() },
            wanted: ids().map(|id| (id, Index(11))).collect(),
            logs: ids().skip(1).zip(logs).filter_map(|(id, log)| Some((id, (*log)?))).collect(),
        }
    }

    fn chosen_by(survey: &Survey) -> Vec<u64> {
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
    fn a_voter_that_responds_only_to_heartbeats_counts_with_what_it_has_acknowledged() {
        let successors = |logs: &[Option<Log>], in_contact: &[u64]| {
            let mut survey = survey(true, logs);
            survey.assume_logs(in_contact.iter().map(|id| (NodeId(*id), Index(10))).collect());
            chosen_by(&survey)
        };
        assert_eq!(successors(&[None, None], &[2, 3]), [2, 3]);
        assert!(successors(&[None, None], &[2]).is_empty(), "n2 cannot win alone");
        assert!(successors(&[syncing(20), None], &[2, 3]).is_empty(), "n2 waits for its disk");
    }

    #[test]
    fn a_leader_that_stores_nothing_needs_a_quorum_of_followers() {
        assert_eq!(successors_of(false, &[syncing(20), synced(10)]), [2]);
        assert!(successors_of(false, &[syncing(20), syncing(20)]).is_empty(), "all disks have stalled");
        assert!(successors_of(false, &[syncing(20), None]).is_empty(), "n2 cannot win alone");
    }

    #[test]
    fn the_successor_can_win_and_is_beyond_the_fault_if_possible() {
        assert_eq!(successors(&[synced(9), synced(10)]), [3]);
        assert_eq!(successors(&[synced(20), synced(20)]), [2, 3], "their acknowledgments are lost");
        assert_eq!(successors(&[syncing(20), synced(10), synced(10), synced(10)]), [3, 4, 5]);
        assert_eq!(successors(&[syncing(20), synced(10), synced(10), None]), [2, 3, 4], "n5 may be cut off from n1");
        assert_eq!(successors(&[syncing(20), synced(10), synced(9), None]), [2, 3]);
    }
}

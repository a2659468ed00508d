//! The Raft driver: the event loop that owns the Raft core.
//!
//! The loop feeds ticks, peer messages and [`Input`]s to the core, and dispatches the core's output: messages to the
//! network, writes to the WAL task, and committed entries to the apply task. It reads the progress of both tasks from
//! watch channels, and buffers the entries that the apply task cannot take yet, so the tasks cannot deadlock. It waits
//! only while the queue to the WAL task is full, and only then can the disk delay heartbeats.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_mvcc::ValueRef;
use evenkeel_raft::message::{Body, Message};
use evenkeel_raft::ready::{Input as RaftInput, ProposeError, Role, WriteSeq};
use evenkeel_raft::{ChangeError, Data, Index, Raft, Term, mutant};
use tokio::sync::{mpsc, watch};

use super::apply::ApplyWork;
use super::first_ticks::{self, FirstTicks};
use super::locations::PayloadLocations;
use super::parking::{Parked, Parking};
use super::reads::Reads;
use super::retention::{self, Retention};
use super::{AnswerPeer, Parts};
use crate::cluster::change::Membership;
use crate::cluster::first_start::FirstStart;
use crate::cluster::peer_check::PeerCheck;
use crate::cluster::roster::Roster;
use crate::consensus::Consensus;
use crate::consensus::input::{Input, Proposal};
use crate::disk::log::Log;
use crate::env::queue::{Limits, Receiver};
use crate::env::{Event, Inbound};
use crate::error::RequestError;
use crate::integrity::log_samples::LogSamples;
use crate::leader::LeaderTasks;
use crate::member::Context;
use crate::peers::relay::Prober;
use crate::peers::rpcs::PeerRpcs;
use crate::peers::snapshot::receive;
use crate::peers::snapshot::send::Transfers;
use crate::state::received::ReceivedSnapshot;
use crate::state::shared::Shared;
use crate::util::poll_on_wake::PollOnWake;
use crate::util::random::RandomPurpose;

mod apply_queue;
mod disk_full;
mod handover;
mod inbound;
mod leadership;
mod loss;
mod pending_writes;
mod ready;
mod report;
mod resources;
mod spool;

use apply_queue::ApplyQueue;
use disk_full::DiskFull;
use handover::Handover;
use loss::Loss;
use pending_writes::PendingWrites;
use report::PositionReport;
use spool::Spool;

/// The driver's ends of the queues.
pub struct Queues {
    /// Inputs from the rest of this member.
    pub inputs: Receiver<Input>,
    /// Messages and connection events from the network.
    pub inbox: Receiver<Inbound>,
    /// The queue of the WAL task.
    pub log: Log,
    /// The queue of the apply task.
    pub apply: mpsc::Sender<ApplyWork>,
    /// The newest write that the WAL task has made durable.
    pub persisted: watch::Receiver<WriteSeq>,
}

/// The driver's own state. When a member stops, the order of the fields decides the order in which waiting tasks wake
/// up, so reordering them changes the hashes of simulated runs.
pub struct Driver {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    peer_rpcs: Arc<PeerRpcs>,
    membership: Arc<Membership>,
    leader_tasks: Arc<LeaderTasks>,
    disk_full: DiskFull,
    handover: Handover,
    transfers: Arc<Transfers>,
    answer: AnswerPeer,
    raft: Raft,
    inputs: Receiver<Input>,
    inbox: Receiver<Inbound>,
    log: Log,
    apply_queue: ApplyQueue,
    reads: Reads,
    parking: Parking,
    #[expect(clippy::vec_box, reason = "the snapshots arrive boxed and are passed boxed to the WAL task")]
    received: Vec<Box<ReceivedSnapshot>>,
    receiver: receive::Receiver,
    retention: Retention,
    last_term: u64,
    ticked: Duration,
    roster: Roster,
    first_start: FirstStart,
    /// The index of the last entry passed to the WAL task.
    last_submitted: Index,
    writes: PendingWrites,
    /// The term of the newest applied entry.
    applied_term: Term,
    loss: Loss,
    position_report: PositionReport,
    prober: Prober,
    spool: Spool,
    peer_check: PeerCheck,
    samples: LogSamples,
}

impl Driver {
    /// A driver for `raft`.
    pub fn new(
        parts: &Parts<'_>,
        raft: Raft,
        samples: LogSamples,
        (locations, evicted): (&Arc<PayloadLocations>, Vec<(Index, ValueRef)>),
        queues: Queues,
        answer: AnswerPeer,
    ) -> Driver {
        let Parts { context, shared, consensus, .. } = *parts;
        let Queues { inputs, inbox, log, apply, persisted } = queues;
        let receiver = receive::Receiver::new(context, shared, consensus, log.clone());
        let last_term = raft.soft_state().term.0;
        let reads_base = RandomPurpose::Reads.number(context.env.seed);
        let last_submitted = raft.last_index();
        let limits = context.config.limits;
        let transfers = Transfers::new(context, shared, consensus);
        Driver {
            last_submitted,
            writes: PendingWrites::new(persisted),
            apply_queue: ApplyQueue::new(context, apply, shared.applied_index()),
            applied_term: Term(0),
            disk_full: DiskFull::new(parts, &transfers),
            handover: Handover::new(parts, &transfers),
            loss: Loss::new(context, raft.missing_entries()),
            position_report: PositionReport::new(parts, locations),
            prober: Prober::default(),
            spool: Spool::new(parts, evicted),
            first_start: FirstStart::begin(context, shared, consensus, &raft),
            raft,
            samples,
            peer_check: PeerCheck::default(),
            context: parts.context.clone(),
            shared: parts.shared.clone(),
            consensus: parts.consensus.clone(),
            peer_rpcs: parts.peer_rpcs.clone(),
            membership: parts.membership.clone(),
            leader_tasks: parts.leader_tasks.clone(),
            transfers,
            answer,
            inputs,
            inbox,
            log,
            reads: Reads::starting_at(reads_base, limits.waiting_reads),
            parking: Parking::new(Limits { items: limits.parked, bytes: limits.parked_bytes }),
            received: Vec::new(),
            receiver,
            retention: Retention::default(),
            last_term,
            ticked: context.now(),
            roster: Roster::new(context.config.election_timeout),
        }
    }

    /// Runs until the member stops.
    pub async fn run(mut self) {
        let mut applied = self.shared.applied();
        let apply = self.apply_queue.sender();
        let tick = self.context.config.heartbeat_interval;
        let clock = Arc::clone(&self.context.env.clock);
        let mut next_tick = PollOnWake::boxed(clock.sleep(first_ticks::first(self.context.env.seed, tick)));
        let network = Arc::clone(&self.context.env.network);
        let members = self.raft.configuration();
        let members = members.voters.len() + members.learners.len();
        let mut first_ticks = FirstTicks::new(&self.context.config, Arc::clone(&clock), members);
        let context = self.context.clone();
        let mut stopped = PollOnWake::new(async move { context.lifecycle.stopped().await });
        self.consensus.publish_soft_state(self.raft.soft_state());
        self.roster.refresh(&self.raft, &self.context, self.shared.published(), true);
        self.check_peers();
        loop {
            tokio::select! {
                biased;
                () = &mut stopped => return self.samples.store(),
                () = &mut next_tick => {
                    next_tick = PollOnWake::boxed(clock.sleep(tick));
                    self.tick();
                }
                ticks = first_ticks.due(|| network.active_peers()), if !first_ticks.are_over() => {
                    for _ in 0..ticks {
                        if self.raft.soft_state().role == Role::Follower {
                            self.tick_core();
                        }
                    }
                }
                changed = self.writes.persisted.changed() => if changed.is_err() { return },
                // Once an entry of this term is applied, nothing urgent depends on the applied index, and the next tick
                // reads it.
                changed = applied.changed(), if self.applied_term < self.raft.soft_state().term => {
                    if changed.is_err() { return }
                }
                permit = apply.reserve(), if self.apply_queue.has_backlog() => match permit {
                    Ok(permit) => self.apply_queue.send_next(permit),
                    Err(_) => return,
                },
                outcome = self.spool.next_outcome(), if self.spool.is_busy() => match outcome {
                    Some(outcome) => self.spool.complete(&mut self.raft, outcome),
                    None => return,
                },
                Some(inbound) = self.inbox.recv() => self.inbound(inbound),
                Some(input) = self.inputs.recv() => self.input(input),
                else => return,
            }
            self.completed();
            let index = *applied.borrow_and_update();
            self.applied(index);
            self.forget(index);
            self.roster.refresh(&self.raft, &self.context, self.shared.published(), false);
            self.take_more();
            if self.process_ready().await.is_err() {
                return;
            }
            self.watch_transfer();
        }
    }

    /// Drops in-memory entries that no longer need to be retained for followers, and spools those that do not fit.
    fn forget(&mut self, applied: Index) {
        let config = &self.context.config;
        let limits = retention::Limits {
            entries: config.snapshot_catchup_entries,
            bytes: config.raft_log_bytes,
            retained_bytes: retention::retained_bytes(
                config.limits.retained_bytes,
                self.shared.published().used_bytes(),
                config.capacity.bytes_in_flight,
            ),
        };
        let upto = self.retention.forgettable(&self.raft, applied, limits, self.context.now());
        if self.raft.first_index() <= upto {
            self.raft.step(RaftInput::Compact { upto });
        }
        self.spool.trim(&self.raft);
        if 0 < self.retention.count() {
            self.spool.fill(&self.raft, &self.log);
        }
        let entries = self.raft.last_index().0 + 1 - self.raft.first_index().0;
        self.context.observe(Event::LogHeld { entries, bytes: self.raft.log_bytes() as u64 });
    }

    /// Drains more inputs, so that a burst is batched into one message and one write.
    fn take_more(&mut self) {
        for _ in 0..self.context.config.limits.burst {
            // Alternate between the queues, so that client requests cannot starve peer messages.
            let inbound = self.inbox.try_recv();
            let input = self.inputs.try_recv();
            if inbound.is_err() && input.is_err() {
                return;
            }
            inbound.into_iter().for_each(|inbound| self.inbound(inbound));
            input.into_iter().for_each(|input| self.input(input));
        }
    }

    /// Reports the WAL task's completed writes to the core.
    fn completed(&mut self) {
        let was_throttled = self.is_throttled();
        if let Some(write) = self.writes.take_completed(|| self.context.now()) {
            self.raft.step(RaftInput::Persisted { write });
            if was_throttled && self.raft.transferring().is_none() {
                self.unpark();
            }
        }
    }

    /// Until its start is recorded, a new member's clock stops just before the earliest election timeout.
    fn tick_core(&mut self) {
        let may_time_out =
            self.context.config.election_ticks() <= self.raft.elapsed_since_leader_ticks().saturating_add(1);
        if self.takes_part() || !may_time_out {
            self.raft.step(RaftInput::Tick);
        }
    }

    fn tick(&mut self) {
        for input in self.prober.tick(&self.context, self.roster.members(), self.raft.soft_state()) {
            self.raft.step(input);
        }
        self.tick_core();
        self.roster.tick(&self.raft, &self.context);
        let now = self.context.now();
        let metrics = &self.context.metrics;
        // As in etcd, count a failure if the leader's heartbeats are late by more than one interval.
        let pause = now.saturating_sub(std::mem::replace(&mut self.ticked, now));
        if self.raft.soft_state().role == Role::Leader && 2 * self.context.config.heartbeat_interval < pause {
            metrics.heartbeat_send_failures.inc_by(self.raft.progress().count() as u64);
        }
        metrics.read_indexes_failed.inc_by(self.reads.expire(now, self.context.request_timeout()));
        self.consensus.publish_kept_bytes(self.raft.log_bytes());
        metrics.limits.waiting_reads.used.set(self.reads.len() as i64);
        let timeout = self.context.request_timeout();
        mutant!(self.context.config.mutants, ParkedRequestStays => let timeout = 1_000 * timeout);
        for id in self.parking.expire(now, timeout) {
            self.consensus.answer(id, Err(RequestError::TimeoutLeaderFail));
        }
        if self.raft.soft_state().leader.is_some() && self.raft.transferring().is_none() {
            // Covers a leader that was lost and found again within one loop iteration, and an apply task that has caught up.
            self.unpark();
        }
        if let Some(context) = self.reads.retry(now, self.context.config.election_timeout) {
            self.context.metrics.slow_read_indexes.inc();
            self.raft.step(RaftInput::Read { context });
        }
        self.receiver.tick(now);
        self.spool.tick(&mut self.raft);
        self.check_peers();
        self.samples.store();
        self.review_leadership();
        self.disk_full.check_commits(&self.raft, self.roster.contacts(), now);
        self.loss.tick(&mut self.raft, &self.roster, &self.log, now);
        self.position_report.tick(&self.raft);
        self.publish_resources();
    }

    fn input(&mut self, input: Input) {
        match input {
            Input::Propose { data, only_in_term, id } => self.propose(data, only_in_term, id),
            Input::Transfer { to, began } => {
                to.into_iter().for_each(|to| self.handover.appoint(to, true));
                self.transfer(to, began);
            }
            Input::Read { readers, for_leases } => {
                if !self.reads.add(readers, for_leases, self.context.now()) {
                    self.context.metrics.limits.waiting_reads.reached.inc();
                }
            }
            Input::Change(proposal) => self.change(proposal),
            Input::Health { reply } => {
                let _ = reply.send(self.roster.health(&self.raft, &self.context));
            }
            Input::SnapshotDone { peer } => {
                self.retention.ended(peer, self.context.now());
                self.raft.step(RaftInput::SnapshotDone { peer });
            }
            Input::SnapshotArrived(received) => {
                let from = received.from;
                let message = Message { term: received.term, body: Body::Snapshot { meta: received.meta.clone() } };
                // Keep earlier snapshots too: the core may have accepted one whose write it has not issued yet.
                self.received.push(received);
                self.raft.step(RaftInput::Message { from, message });
                self.offer_for_repair();
            }
            Input::BeginRepair(reply) => _ = reply.send(self.apply_queue.begin_repair()),
            Input::GiveUpRepair => self.apply_queue.give_up_repair(),
            Input::SendState(peer) if self.raft.progress().any(|(follower, _)| follower == peer) => {
                self.send_snapshot(peer)
            }
            Input::SendState(_) => {}
        }
    }

    fn change(&mut self, proposal: Proposal) {
        let soft_state = self.raft.soft_state();
        let outcome = if soft_state.term.0 != proposal.term {
            Err(ChangeError::NotLeader { hint: soft_state.leader })
        } else if self.raft.configuration_index() != proposal.configuration_index {
            Err(ChangeError::InProgress)
        } else {
            self.raft.propose_change(&proposal.changes, proposal.data)
        };
        if outcome.is_ok() {
            self.consensus.waiters().proposed(proposal.id, soft_state.term, None);
        }
        let _ = proposal.reply.send(outcome);
    }

    /// Whether this member may vote, campaign and accept entries.
    fn takes_part(&self) -> bool {
        self.first_start.is_done() && !self.peer_check.must_stay_blank()
    }

    fn check_peers(&mut self) {
        self.peer_check.tick(&self.context, &self.shared, &self.raft, &self.roster, &self.first_start);
    }

    fn propose(&mut self, data: Data, only_in_term: Option<u64>, id: u64) {
        let soft_state = self.raft.soft_state();
        if let Some(term) = only_in_term
            && (soft_state.role != Role::Leader || soft_state.term.0 != term)
        {
            self.consensus.answer(id, Err(RequestError::NotLeader));
            return;
        }
        if self.context.space.refuses_writes() {
            self.consensus.answer(id, Err(RequestError::NoSpace));
            return;
        }
        // The leader's own proposals, such as lease revocations, are never held back.
        if only_in_term.is_none() && self.throttle(&data, soft_state.term, Parked::Own { id, only_in_term }) {
            return;
        }
        if only_in_term.is_none() && self.rejects_proposals() {
            self.consensus.answer(id, Err(RequestError::TooManyRequests));
            return;
        }
        match self.raft.propose(Arc::clone(&data), only_in_term.is_none()) {
            Ok(()) => {
                let again = only_in_term.is_none().then_some(data);
                self.consensus.waiters().proposed(id, soft_state.term, again);
            }
            Err(ProposeError::NoLeader | ProposeError::Transferring) => {
                // An election or a leadership transfer is in progress. Park the request until it ends.
                let now = self.context.now();
                if !self.parking.park(data, Parked::Own { id, only_in_term }, now) {
                    self.consensus.answer(id, Err(RequestError::TooManyRequests));
                }
            }
            Err(ProposeError::NotLeader { .. }) => {
                self.consensus.answer(id, Err(RequestError::NotLeader));
            }
            Err(ProposeError::Busy) => {
                self.consensus.answer(id, Err(RequestError::TooManyRequests));
            }
        }
    }
}

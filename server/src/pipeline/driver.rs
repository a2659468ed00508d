//! The driver: one task, one loop, owner of the Raft core.
//!
//! Everything that can happen to the core is one [`Input`] of this loop; everything the core owes is carried out
//! here or handed on: messages to the network, writes to the log task, committed entries to the apply task. The
//! loop never waits for the disk or for the state machine: what they have finished is a value that it looks at, and
//! what the state machine has not taken yet waits here. So neither delays heartbeats, and no two tasks can wait for
//! each other.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_raft::message::{Body, Message};
use evenkeel_raft::ready::{Input as RaftInput, ProposeError, Ready, Role, WriteSeq};
use evenkeel_raft::{ChangeError, Configuration, Data, Entry, Index, Mutant, NodeId, Raft, Term};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, watch};

use super::apply::ApplyWork;
use super::first_ticks::{self, FirstTicks};
use super::parking::{Parked, Parking};
use super::reads::Reads;
use super::retention::{self, Retention};
use super::{AnswerPeer, Parts};
use crate::cluster::change::Membership;
use crate::cluster::roster::Roster;
use crate::cluster::{query, removal, version};
use crate::consensus::Consensus;
use crate::consensus::input::{Input, Proposal};
use crate::disk::log::{Log, size_bytes};
use crate::env::queue::Receiver;
use crate::env::random::SplitMix;
use crate::env::space::Room;
use crate::env::{Context, Event, Inbound, point};
use crate::error::RequestError;
use crate::leader::Duties;
use crate::peers::ask::Asks;
use crate::peers::message;
use crate::peers::snapshot::receive;
use crate::peers::snapshot::send::Transfers;
use crate::state::received::Staged;
use crate::state::shared::Shared;

mod following;
mod leadership;
mod space;

/// Snapshots that have arrived and wait for the core's decision.
const STAGED_MAX: usize = 2;
/// Keeps read contexts apart from other numbers drawn from the seed.
const READS_SALT: u64 = 0x7265_6164;

/// The driver's ends of the queues.
pub struct Queues {
    /// From the rest of this member.
    pub inputs: Receiver<Input>,
    /// From the network.
    pub inbox: Receiver<Inbound>,
    /// To the log task.
    pub log: Log,
    /// To the apply task.
    pub apply: mpsc::Sender<ApplyWork>,
    /// What the log task has made durable.
    pub persisted: watch::Receiver<WriteSeq>,
}

/// The driver's own state.
pub struct Node {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    asks: Arc<Asks>,
    membership: Arc<Membership>,
    duties: Arc<Duties>,
    transfers: Arc<Transfers>,
    answer: AnswerPeer,
    raft: Raft,
    inputs: Receiver<Input>,
    inbox: Receiver<Inbound>,
    log: Log,
    apply: mpsc::Sender<ApplyWork>,
    reads: Reads,
    parking: Parking,
    #[expect(clippy::vec_box, reason = "they came boxed, and go on boxed to the log task")]
    staged: Vec<Box<Staged>>,
    receiver: receive::Receiver,
    retention: Retention,
    last_term: u64,
    roster: Roster,
    /// The newest entry handed to the log task.
    handed: Index,
    /// What the log task has made durable, and how much of it the core knows.
    persisted: watch::Receiver<WriteSeq>,
    told: WriteSeq,
    /// The newest hand-over to the log task, and since when nothing was heard of any that is under way.
    writing: WriteSeq,
    silent_since: Option<Duration>,
    /// Committed entries that the apply task has no room for yet; they are in the core's log as well.
    unapplied: VecDeque<Vec<Entry>>,
    unapplied_bytes: usize,
    /// The term of the newest applied entry.
    applied_term: Term,
    scarcity: space::Scarcity,
    following: following::Following,
}

impl Node {
    /// A driver for `raft`.
    pub fn new(parts: &Parts<'_>, raft: Raft, queues: Queues, answer: AnswerPeer) -> Node {
        let Parts { context, shared, consensus, .. } = *parts;
        let Queues { inputs, inbox, log, apply, persisted } = queues;
        let receiver = receive::Receiver::new(context, shared, consensus, log.clone());
        let last_term = raft.standing().term.0;
        let reads_base = SplitMix(context.env.seed ^ READS_SALT).next();
        let handed = raft.last_index();
        let limits = context.config.limits;
        Node {
            handed,
            persisted,
            told: WriteSeq::default(),
            writing: WriteSeq::default(),
            silent_since: None,
            unapplied: VecDeque::new(),
            unapplied_bytes: 0,
            applied_term: Term(0),
            scarcity: space::Scarcity::default(),
            following: following::Following::default(),
            raft,
            context: parts.context.clone(),
            shared: parts.shared.clone(),
            consensus: parts.consensus.clone(),
            asks: parts.asks.clone(),
            membership: parts.membership.clone(),
            duties: parts.duties.clone(),
            transfers: Transfers::new(context, shared, consensus),
            answer,
            inputs,
            inbox,
            log,
            apply,
            reads: Reads::starting_at(reads_base, limits.waiting_reads),
            parking: Parking::new(limits.parked, limits.parked_bytes),
            staged: Vec::new(),
            receiver,
            retention: Retention::default(),
            last_term,
            roster: Roster::new(context.config.election_timeout),
        }
    }

    /// Runs until the member stops.
    pub async fn run(mut self) {
        let mut applied = self.shared.applied();
        let apply = self.apply.clone();
        let tick = self.context.config.heartbeat_interval;
        let clock = Arc::clone(&self.context.env.clock);
        let mut next_tick = clock.sleep(first_ticks::first(self.context.env.seed, tick));
        let network = Arc::clone(&self.context.env.network);
        let members = self.raft.configuration();
        let members = members.voters.len() + members.learners.len();
        let mut first_ticks = FirstTicks::new(&self.context.config, Arc::clone(&clock), members);
        let context = self.context.clone();
        let mut stopped = std::pin::pin!(context.life.stopped());
        self.consensus.publish_standing(self.raft.standing());
        self.roster.refresh(&self.raft, &self.context, self.shared.published(), true);
        loop {
            tokio::select! {
                biased;
                () = &mut stopped => return,
                () = &mut next_tick => {
                    next_tick = clock.sleep(tick);
                    self.tick();
                }
                ticks = first_ticks.due(|| network.active_peers()), if !first_ticks.are_over() => {
                    (0..ticks).for_each(|_| self.raft.step(RaftInput::Tick));
                }
                changed = self.persisted.changed() => if changed.is_err() { return },
                // In steady reign nobody is kept waiting by what was applied: the next tick is soon enough to see it.
                changed = applied.changed(), if self.applied_term < self.raft.standing().term => {
                    if changed.is_err() { return }
                }
                permit = apply.reserve(), if !self.unapplied.is_empty() => match permit {
                    Ok(permit) => {
                        let entries = self.unapplied.pop_front().expect("not empty");
                        self.unapplied_bytes -= size_bytes(&entries);
                        permit.send(ApplyWork::Entries(entries));
                    }
                    Err(_) => return,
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
            if !self.discharge().await {
                return;
            }
            self.watch_transfer();
        }
    }

    /// Lets go of entries in memory that no follower is waited for with.
    fn forget(&mut self, applied: Index) {
        let config = &self.context.config;
        let limits = retention::Limits {
            entries: config.snapshot_catchup_entries,
            bytes: config.raft_log_bytes,
            retained_bytes: config.limits.retained_bytes,
        };
        let upto = self.retention.forgettable(&self.raft, applied, limits, self.context.now());
        if self.raft.first_index() <= upto {
            self.raft.step(RaftInput::Compact { upto });
        }
        let entries = self.raft.last_index().0 + 1 - self.raft.first_index().0;
        self.context.observe(Event::LogHeld { entries, bytes: self.raft.log_bytes() as u64 });
    }

    /// Takes what else waits, so that one message and one write serve the whole burst.
    fn take_more(&mut self) {
        for _ in 0..self.context.config.limits.burst {
            // One of each: clients must not keep the members' messages waiting.
            let inbound = self.inbox.try_recv();
            let input = self.inputs.try_recv();
            if inbound.is_err() && input.is_err() {
                return;
            }
            inbound.into_iter().for_each(|inbound| self.inbound(inbound));
            input.into_iter().for_each(|input| self.input(input));
        }
    }

    /// Tells the core what the log task has finished.
    fn completed(&mut self) {
        let write = *self.persisted.borrow_and_update();
        if self.told < write {
            self.told = write;
            self.silent_since = (write < self.writing).then(|| self.context.now());
            self.raft.step(RaftInput::Persisted { write });
        }
    }

    fn tick(&mut self) {
        self.raft.step(RaftInput::Tick);
        let now = self.context.now();
        self.reads.expire(now, self.context.request_timeout());
        for id in self.parking.expire(now, self.context.request_timeout()) {
            self.consensus.answer(id, Err(RequestError::TimeoutLeaderFail));
        }
        if self.raft.standing().leader.is_some() && self.raft.transferring().is_none() {
            self.unpark(); // What was parked while a leader was lost and found again within one turn.
        }
        let patience = READ_RETRY.max(self.context.config.election_timeout);
        if let Some(context) = self.reads.retry(now, patience) {
            self.raft.step(RaftInput::Read { context });
        }
        self.receiver.tick(now);
        self.wonder_whether_removed();
        self.mind_the_disk(now);
        self.mind_the_space(now);
        self.mind_the_followers();
    }

    fn input(&mut self, input: Input) {
        match input {
            Input::Propose { data, only_in_term, id } => self.propose(data, only_in_term, id),
            Input::Transfer { to, began } => self.transfer(to, began),
            Input::Resign(resignation) => self.resign(resignation),
            Input::Read { reply } => {
                let now = self.context.now();
                self.reads.add(reply, now);
            }
            Input::Change(proposal) => self.change(proposal),
            Input::Health { reply } => {
                let _ = reply.send(self.roster.health(&self.raft, &self.context));
            }
            Input::SnapshotDone { peer } => {
                self.retention.ended(peer, self.context.now());
                self.raft.step(RaftInput::SnapshotDone { peer });
            }
            Input::SnapshotArrived(staged) => {
                let (from, message) =
                    (staged.from, Message { term: staged.term, body: Body::Snapshot { meta: staged.meta.clone() } });
                // The core may want an earlier one still, whose write is not handed out yet.
                self.staged.push(staged);
                self.raft.step(RaftInput::Message { from, message });
            }
        }
    }

    fn change(&mut self, proposal: Proposal) {
        let standing = self.raft.standing();
        let outcome = if standing.term.0 != proposal.term {
            Err(ChangeError::NotLeader { hint: standing.leader })
        } else if self.raft.configuration_index() != proposal.configuration_index {
            Err(ChangeError::InProgress)
        } else {
            self.raft.propose_change(&proposal.changes, proposal.data)
        };
        if outcome.is_ok() {
            self.consensus.waiters().proposed(proposal.id, standing.term, None);
        }
        let _ = proposal.reply.send(outcome);
    }

    /// Without a leader for long, a member asks whether it still belongs to the cluster: who was removed is sent
    /// nothing, not even the entry that says so.
    fn wonder_whether_removed(&mut self) {
        let (silent, timeout) = (self.raft.elapsed_since_leader_ticks(), self.context.config.election_ticks());
        let members = self.raft.configuration().members();
        let alone = !members.is_empty() && members.iter().all(|id| id.0 == self.context.ids.member);
        if !alone && 2 * timeout <= silent && silent.is_multiple_of(timeout) {
            let turn = (silent / timeout) as usize;
            if let Some(url) = self.roster.somebody(turn) {
                removal::ask_if_removed(&self.context, url);
            }
        }
    }

    fn propose(&mut self, data: Data, only_in_term: Option<u64>, id: u64) {
        let standing = self.raft.standing();
        if let Some(term) = only_in_term
            && (standing.role != Role::Leader || standing.term.0 != term)
        {
            self.consensus.answer(id, Err(RequestError::NotLeader));
            return;
        }
        if self.refuses_writes() {
            self.consensus.answer(id, Err(RequestError::NoSpace));
            return;
        }
        match self.raft.propose(Arc::clone(&data), only_in_term.is_none()) {
            Ok(()) => {
                let again = only_in_term.is_none().then_some(data);
                self.consensus.waiters().proposed(id, standing.term, again);
            }
            Err(ProposeError::NoLeader | ProposeError::Transferring) => {
                // An election is under way: the request waits for its outcome, as a client would.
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

    fn inbound(&mut self, inbound: Inbound) {
        match inbound {
            Inbound::Down { peer } => self.raft.step(RaftInput::Unreachable { peer }),
            Inbound::Reset { peer } => self.gone(peer),
            Inbound::Message { from, bytes } => {
                self.message(from, &bytes);
            }
            Inbound::Query { bytes, reply } => query::answer(&self.membership, &self.raft, bytes, reply),
        }
    }

    fn message(&mut self, from: NodeId, bytes: &Bytes) {
        let now = self.context.now();
        let content = match message::decode(bytes, self.context.ids, from) {
            Ok((urls, content)) if self.roster.admits(&self.context, &self.consensus, from, &urls) => content,
            refused => {
                if self.roster.may_log_refusal(now) {
                    let reason =
                        refused.err().map_or_else(|| "it is no member of this cluster".into(), |e| e.to_string());
                    tracing::warn!(%reason, peer = %from, "dropped a message of another member");
                }
                return;
            }
        };
        self.roster.contacts().heard(from, now);
        match content {
            // Applying has fallen too far behind. The others go on without this member, or at its pace.
            message::Content::Raft(message) if self.has_enough_to_do() && brings_entries(&message) => {}
            // Its proposer sees by itself that nothing is committed.
            message::Content::Raft(Message { body: Body::Propose { .. }, .. }) if self.refuses_writes() => {}
            message::Content::Raft(Message { body: Body::Propose { data }, .. })
                if !version::may_be_forwarded(Arc::clone(&data)) =>
            {
                if self.roster.may_log_refusal(now) {
                    tracing::warn!(peer = %from, bytes = data.len(), "dropped a proposal that no member could apply");
                }
            }
            message::Content::Raft(Message { term, body: Body::Propose { data } }) if self.must_wait(term) => {
                // Its proposer learns nothing when there is no room, and times out.
                let _ = self.parking.park(data, Parked::Forwarded(term), now);
            }
            message::Content::Raft(message) => self.raft.step(RaftInput::Message { from, message }),
            message::Content::SnapshotChunk(chunk) => self.receiver.chunk(from, chunk),
            message::Content::SnapshotAck(ack) => self.transfers.acknowledged(from, ack),
            message::Content::Ask(question) => (self.answer)(from, question),
            message::Content::Answer(answer) => self.asks.answered(from, answer),
        }
    }

    /// Committed entries that are not applied yet, or entries that wait for room on the disk, take enough memory.
    fn has_enough_to_do(&self) -> bool {
        let waits = self.context.space.room() == Room::None;
        let most = self.context.config.limits.unapplied_bytes;
        most < self.unapplied_bytes || waits && most + self.context.config.raft_log_bytes < self.raft.log_bytes()
    }

    /// Carries out everything the core owes. False when the member is going down.
    async fn discharge(&mut self) -> bool {
        while let Some(ready) = self.raft.take_ready() {
            let Ready { standing, configuration, messages, write, committed, reads, snapshots_wanted } = ready;
            if let Some(standing) = standing {
                self.standing_changed(standing);
            }
            if let Some(Configuration { voters, outgoing, learners }) = configuration {
                tracing::info!(?voters, ?outgoing, ?learners, "raft configuration in force");
                self.roster.refresh(&self.raft, &self.context, self.shared.published(), true);
            }
            message::send_all(&self.context, self.shared.published(), messages);
            point!(self.context, "node.sent");
            if let Some(write) = write {
                if let Some(meta) = &write.snapshot {
                    self.handed = meta.index;
                    // The snapshot stands for them; after it they would come too late.
                    self.unapplied.clear();
                    self.unapplied_bytes = 0;
                    self.consensus.waiters().in_doubt_until(meta.term);
                }
                let staged = match &write.snapshot {
                    Some(meta) => match self.staged.iter().position(|staged| staged.meta == *meta) {
                        Some(place) => {
                            let staged = self.staged.swap_remove(place);
                            self.staged.clear();
                            self.receiver.installs();
                            self.context.observe(Event::SnapshotInstalled {
                                index: meta.index,
                                term: meta.term,
                                revision: staged.state.store.revision().0,
                            });
                            Some(staged)
                        }
                        None => {
                            self.context.fail("the core installed a snapshot that has not arrived".into());
                            return false;
                        }
                    },
                    None => None,
                };
                // Behind the snapshot, when one write holds both.
                if let Some(last) = write.entries.last() {
                    self.handed = last.index;
                    self.context.observe(Event::Appended { entries: &write.entries });
                }
                let seq = write.seq;
                self.writing = seq;
                self.silent_since.get_or_insert_with(|| self.context.now());
                if self.log.write(write, staged).await.is_err() {
                    return false;
                }
                point!(self.context, "node.handed_to_log");
                if self.context.config.mutants.on(Mutant::SyncInDriver) {
                    self.wait_for_disk(seq).await;
                }
            }
            if !committed.is_empty() {
                point!(self.context, "node.committed");
                self.hand_to_apply(committed);
            }
            for state in reads {
                self.reads.resolve(state);
            }
            for peer in snapshots_wanted {
                if self.context.config.mutants.on(Mutant::NoSnapshots) {
                    continue;
                }
                let index = self.transfers.begin(peer, self.raft.first_index());
                if !self.context.config.mutants.on(Mutant::SnapshotNoRetention) {
                    self.retention.began(peer, index);
                }
            }
            // An entry the log task has not been given yet is not known outside the core.
            let committed = self.raft.committed().min(self.handed);
            self.consensus.publish_progress(committed, self.raft.last_index());
        }
        // What the core has moved past it will never take.
        let committed = self.raft.committed();
        let writing = self.raft.pending_snapshot().cloned();
        self.staged.retain(|staged| writing.as_ref() == Some(&staged.meta) || committed < staged.meta.index);
        if STAGED_MAX < self.staged.len() {
            self.staged.remove(0);
        }
        if let Some(context) = self.reads.next_batch(self.context.now()) {
            self.raft.step(RaftInput::Read { context });
            return Box::pin(self.discharge()).await;
        }
        true
    }

    /// In order, and without waiting.
    fn hand_to_apply(&mut self, entries: Vec<Entry>) {
        let left = if self.unapplied.is_empty() {
            match self.apply.try_send(ApplyWork::Entries(entries)) {
                Err(TrySendError::Full(ApplyWork::Entries(entries))) => entries,
                _ => return, // A closed queue means that the member goes down.
            }
        } else {
            entries
        };
        self.unapplied_bytes += size_bytes(&left);
        self.unapplied.push_back(left);
    }

    /// The planted bug of a driver that syncs by itself: nothing else happens meanwhile.
    async fn wait_for_disk(&mut self, seq: WriteSeq) {
        let _ = self.persisted.wait_for(|upto| seq <= *upto).await.is_ok();
        self.completed();
    }

    fn standing_changed(&mut self, standing: evenkeel_raft::Standing) {
        tracing::info!(
            term = standing.term.0,
            role = ?standing.role,
            leader = standing.leader.map_or_else(|| "none".into(), |id| id.to_string()),
            "raft standing changed"
        );
        self.led_by(standing.leader);
        let reign_began = standing.role == Role::Leader && standing.term.0 != self.last_term;
        if standing.role == Role::Leader {
            self.last_term = standing.term.0;
        }
        self.consensus.publish_standing(standing);
        if reign_began {
            self.duties.begin();
        } else if standing.role != Role::Leader {
            self.duties.end();
        }
        if standing.leader.is_some() {
            self.unpark();
            self.reads.leader_known();
            if self.context.config.mutants.on(Mutant::RetryInDoubt) {
                self.propose_again(standing.term);
            }
        }
    }
}

/// A read index not confirmed within this is asked for again, under a new context.
const READ_RETRY: Duration = Duration::from_millis(500);

fn brings_entries(message: &Message) -> bool {
    match &message.body {
        Body::AppendRequest { entries, .. } => !entries.is_empty(),
        body => matches!(body, Body::Propose { .. }),
    }
}

//! The apply task: committed entries become state, answers and watch events, in log order.
//!
//! Where Raft meets MVCC. An entry's effect depends on the entry and the state alone; whether a client of this
//! member waits for it decides only who gets the answer.
//!
//! Nobody waits for a disk while the state is locked: an entry that lacks a value is tried again when it has been read.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_mvcc::{Command, Store, ValueRef};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::{ConfigEntry, Entry, Mutant, Payload, Term};
use evenkeel_storage::{LogStart, Place, Purpose, ValueError};
use prost::Message;
use tokio::sync::mpsc;

use crate::cluster::{self, version};
use crate::consensus::waiters::Reply;
use crate::disk::checkpointer::Checkpointer;
use crate::disk::log::size_bytes;
use crate::env::{Event, apart, point};
use crate::error::RequestError;
use crate::member::Member;
use crate::release::Release;
use crate::state::entry::{alarmed, apply_cluster, may_take_long};
use crate::state::lookup::{self, Absent, Memory};
use crate::state::received::Staged;
use crate::state::values::Pin;
use crate::state::{State, from_wire, level};

/// Values read before their entries are applied; a single entry may look at more.
const READ_AHEAD_MAX: usize = 1_024;

/// What the apply task can be given.
pub enum ApplyWork {
    /// Committed entries, durable here, in order.
    Entries(Vec<Entry>),
    /// A snapshot replaces the state.
    Install {
        /// The state, of which a checkpoint is durable.
        staged: Box<Staged>,
        /// Where a restart from that checkpoint reads the log from; none when an earlier one serves as well.
        start: Option<LogStart>,
    },
}

/// The apply task's state.
pub struct Applier {
    member: Arc<Member>,
    works: mpsc::Receiver<ApplyWork>,
    checkpointer: Checkpointer,
}

type Answer = Result<Reply, RequestError>;

/// An entry about to be applied.
struct Arrived {
    index: evenkeel_raft::Index,
    term: Term,
    /// Who waits for it asked under this number.
    id: u64,
    request: pb::InternalRaftRequest,
    /// What it means, if it is about keys or leases.
    command: Option<Command>,
    began: Duration,
}

impl Applier {
    /// An apply task that takes its work from `works`.
    pub fn new(member: Arc<Member>, works: mpsc::Receiver<ApplyWork>, checkpointer: Checkpointer) -> Applier {
        Applier { member, works, checkpointer }
    }

    /// Runs until the member stops.
    pub async fn run(mut self) {
        while let Some(work) = self.works.recv().await {
            match work {
                ApplyWork::Entries(entries) => {
                    if let Err(reason) = self.apply_all(entries).await {
                        self.member.fail(reason);
                        break;
                    }
                }
                ApplyWork::Install { staged, start } => self.install(*staged, start).await,
            }
        }
        self.checkpointer.stop().await;
    }

    async fn install(&mut self, staged: Staged, start: Option<LogStart>) {
        point!(self.member.env(), "apply.before_install");
        let Staged { meta, state, pins, .. } = staged;
        let (index, revision, state_hash) = (meta.index, state.store.revision().0, state.hash());
        pins.into_iter().for_each(Pin::keep);
        self.member.places().forget_upto(meta.index);
        let unused = self.member.install(state);
        self.member.env().observer.observe(Event::StateReplaced { index, revision, state_hash });
        self.checkpointer.installed(meta.index, start, unused);
        self.member.storage().cluster_changed();
        point!(self.member.env(), "apply.installed");
        tracing::info!(index = meta.index.0, revision, "applied snapshot");
    }

    async fn apply_all(&mut self, entries: Vec<Entry>) -> Result<(), String> {
        point!(self.member.env(), "apply.before_batch");
        if self.member.config().mutants.on(Mutant::BenignYield) {
            tokio::task::yield_now().await;
        }
        let last = entries.last().map(|e| e.index);
        let bytes = size_bytes(&entries) as u64;
        let member = Arc::clone(&self.member);
        let mut memory = Memory::new(member.values(), Purpose::Apply);
        let mut answers = Vec::new();
        let mut entries = entries.into_iter();
        while let Some(entry) = entries.next() {
            match entry.payload {
                Payload::Empty => {
                    self.member.places().take(entry.index);
                    self.apply_unseen(entry.index, entry.term, |_| {});
                }
                Payload::Config(config) => {
                    point!(self.member.env(), "apply.before_config");
                    self.member.places().take(entry.index);
                    answers.extend(self.configure(entry.index, entry.term, &config)?);
                    point!(self.member.env(), "apply.configured");
                }
                Payload::Data(data) => {
                    let Some(place) = self.place(entry.index).await else { return Ok(()) };
                    let mut arrived = self.arrived(entry.index, entry.term, &Bytes::from_owner(data), place)?;
                    let mut lacked = false;
                    let answer = loop {
                        let absent = match self.apply_one(&arrived, &memory) {
                            Ok(answer) => break answer,
                            Err(absent) => absent,
                        };
                        // Nobody is to wait for a disk on account of somebody else's entry.
                        self.tell(&mut answers, entry.index.prev());
                        let rest = (!std::mem::replace(&mut lacked, true)).then_some(entries.as_slice());
                        let read = self.read_for(&mut arrived, absent, rest, &mut memory).await;
                        read.map_err(|e| format!("entry {} needs a value that cannot be read: {e}", entry.index))?;
                    };
                    if self.member.awaits(arrived.id) {
                        answers.push((arrived.id, answer));
                    }
                }
            }
        }
        point!(self.member.env(), "apply.batch_applied");
        if let Some(index) = last {
            self.tell(&mut answers, index);
            self.member.watch_quota();
            self.checkpointer.applied(&self.member, index, bytes);
        }
        point!(self.member.env(), "apply.answered");
        Ok(())
    }

    /// Tells everybody that the entries up to this one are applied.
    fn tell(&self, answers: &mut Vec<(u64, Answer)>, upto: evenkeel_raft::Index) {
        for (id, answer) in answers.drain(..) {
            self.member.answer(id, answer);
        }
        self.member.publish_applied(upto);
    }

    /// Applies a configuration, and what it says about the members.
    fn configure(
        &self,
        index: evenkeel_raft::Index,
        term: Term,
        config: &ConfigEntry,
    ) -> Result<Option<(u64, Answer)>, String> {
        let mut outcome = Err(String::new());
        self.apply_unseen(index, term, |state| {
            state.change_cluster(|cluster| outcome = cluster::apply::apply(cluster, config));
        });
        let outcome = outcome.map_err(|error| format!("entry {index} cannot be decoded: {error}"))?;
        self.member.membership_changed();
        let revision = self.member.view().revision().0;
        let answer = outcome.result.map(|()| Reply::done(revision));
        Ok(self.member.awaits(outcome.request_id).then_some((outcome.request_id, answer)))
    }

    /// Where the entry's payload lies; none when the member stops first.
    async fn place(&self, index: evenkeel_raft::Index) -> Option<Place> {
        loop {
            if let Some(place) = self.member.places().take(index) {
                return Some(place);
            }
            tokio::select! {
                biased;
                () = self.member.stopping() => return None,
                () = self.member.places().filled() => {}
            }
        }
    }

    /// Applies an entry that touches no key.
    fn apply_unseen(&self, index: evenkeel_raft::Index, term: Term, change: impl FnOnce(&mut State)) {
        let (revision, state_hash) = self.member.change(|state| {
            change(state);
            state.store.note_applied(index.0, term.0);
            // Each term's first entry is of this kind.
            let use_remaining = level::LEASE_TIME <= state.cluster().level();
            self.member.leases().caught_up(term.0, &state.store, use_remaining, self.member.lease_now());
            (state.store.revision().0, state.hash())
        });
        let event =
            Event::Applied { index, term, revision, state_hash, request: 0, lease_revoked: None, changes: None };
        self.member.env().observer.observe(event);
    }

    /// Reads an entry. An error means that this member's copy of the data cannot be trusted.
    fn arrived(
        &self,
        index: evenkeel_raft::Index,
        term: Term,
        payload: &Bytes,
        place: Place,
    ) -> Result<Arrived, String> {
        let request = match pb::InternalRaftRequest::decode(payload.clone()) {
            Ok(request) => request,
            Err(error) => return Err(format!("entry {index} cannot be decoded: {error}")),
        };
        let (id, member) = (request.header.as_ref().map_or(0, |h| h.id), &self.member);
        version::arrives(member, index, &request)?;
        let began = member.env().clock.monotonic();
        let mut command = from_wire::command(&request, |value| {
            let at = from_wire::value_ref(place, payload, value);
            member.values().remember(&at, value);
            at
        });
        if let Some(Command::Txn(txn)) = &mut command
            && !member.awaits(id)
            && member.config().mutants.bites(Mutant::TxnStrip, || txn.reads_and_writes())
        {
            txn.strip_reads();
        }
        Ok(Arrived { index, term, id, request, command, began })
    }

    /// Applies one request. When it lacks a value, nothing has changed.
    fn apply_one(&self, arrived: &Arrived, memory: &Memory<'_>) -> Result<Answer, Absent> {
        let &Arrived { index, term, id, ref request, ref command, began } = arrived;
        let member = &self.member;
        let mut changes = None;
        let change = |state: &mut State| -> Result<_, Absent> {
            let answer = if let Some(refusal) = alarmed(state, request) {
                state.store.note_applied(index.0, term.0);
                Err(refusal)
            } else if level::takes_effect(request, self.level(state))
                && let Some(command) = command
            {
                let outcome = state.store.apply(index.0, term.0, command, memory)?;
                if matches!(command, Command::Compact { .. }) && outcome.result.is_ok() {
                    level::compacted(state, self.level(state));
                    let drops = || 0 < state.store.drop_tombstones_of_floor();
                    member.config().mutants.bites(Mutant::CompactDropsTombstone, drops);
                }
                changes.clone_from(&outcome.events);
                Ok(self.effects(command, outcome, &state.store, member.awaits(id)))
            } else {
                apply_cluster(state, request);
                state.store.note_applied(index.0, term.0);
                Ok(Reply::done(state.store.revision().0))
            };
            Ok((answer, state.store.revision().0, state.hash()))
        };
        // Among those who wait for this thread may be who sends heartbeats.
        let clock = &*member.env().clock;
        let (answer, revision, state_hash) = apart(clock, may_take_long(request), || member.change(change))?;
        version::applied(member, request);
        let lease_revoked = request.lease_revoke.as_ref().filter(|_| succeeded(&answer)).map(|revoke| revoke.id);
        let changes = changes.as_deref();
        let event = Event::Applied { index, term, revision, state_hash, request: id, lease_revoked, changes };
        member.env().observer.observe(event);
        let took = member.env().clock.monotonic().saturating_sub(began);
        member.metrics().applied(index.0, took);
        if took > member.config().warning_apply_duration {
            member.metrics().slow_apply.inc();
            tracing::warn!(index = index.0, took_ms = took.as_millis() as u64, "apply request took too long");
        }
        Ok(answer)
    }

    /// Reads a value that a request lacks, with what it and the entries in `rest` may look at: their turn comes next.
    /// Without `rest` that was not enough, and the request is made ready for good.
    async fn read_for(
        &self,
        arrived: &mut Arrived,
        absent: Absent,
        rest: Option<&[Entry]>,
        memory: &mut Memory<'_>,
    ) -> Result<(), ValueError> {
        // Only this task changes keys: when the request is tried again, the state says the same.
        let (store, _hold) = self.member.held_view();
        match (rest, &mut arrived.command) {
            (None, Some(Command::Txn(txn))) => lookup::prepare(&store, txn, absent, memory).await,
            (rest, command) => {
                let own =
                    if let Some(Command::Txn(txn)) = command { lookup::looks_at(&store, txn) } else { Vec::new() };
                memory.read(absent, ahead(&store, own, rest.unwrap_or_default())).await
            }
        }
    }

    /// The level that decides what an entry does: that of the cluster version in the state, but for a planted bug.
    fn level(&self, state: &State) -> Release {
        let config = self.member.config();
        if config.mutants.on(Mutant::GateByRelease) { config.release } else { state.cluster().level() }
    }

    /// Watch events, lease deadlines and value accounting of one applied command.
    fn effects(&self, command: &Command, outcome: evenkeel_mvcc::Outcome, store: &Store, awaited: bool) -> Reply {
        let member = &self.member;
        // Before anything is freed: who asked reads the values later, and the log may shrink until then.
        let shown = outcome.result.as_ref().ok().filter(|_| awaited);
        let pin = shown.and_then(|response| member.values().pin_shown(response));
        if let Some(events) = &outcome.events {
            for event in &events.events {
                // A put that keeps the value refers to the bytes that were there before.
                let before = event.prev.as_ref().map(|prev| &prev.value);
                if before != Some(&event.row.value) {
                    member.values().written(&event.row.value);
                    before.into_iter().for_each(|before| member.values().outdated(before));
                }
            }
            member.watches().publish(events);
        }
        member.values().freed(&outcome.freed);
        member.leases().applied(command, store, member.lease_now());
        if let Ok(response) = &outcome.result {
            member.metrics().applied_command(response);
        }
        let misread = matches!(command, Command::Put(_)) && member.config().mutants.on(Mutant::Canary);
        Reply { result: outcome.result, revision: outcome.revision.0 - i64::from(misread), pin }
    }
}

/// Adds what entries will look at whose turn comes soon.
fn ahead(store: &Store, mut values: Vec<ValueRef>, entries: &[Entry]) -> Vec<ValueRef> {
    for entry in entries {
        if READ_AHEAD_MAX <= values.len() {
            break;
        }
        if let Payload::Data(data) = &entry.payload
            && let Ok(pb::InternalRaftRequest { txn: Some(txn), .. }) = pb::InternalRaftRequest::decode(&data[..])
            && let Ok(txn) = from_wire::txn(&txn, &from_wire::unplaced)
        {
            values.extend(lookup::looks_at(store, &txn));
        }
    }
    values
}

fn succeeded(answer: &Answer) -> bool {
    answer.as_ref().is_ok_and(|reply| reply.result.is_ok())
}

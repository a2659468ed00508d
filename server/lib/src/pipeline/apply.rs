//! The apply task: applies committed entries in log order, and produces responses and watch events.
//!
//! This task connects Raft to the MVCC store. An entry's effect depends only on the entry and the state. Whether a
//! client of this member is waiting for it determines only whether a response is delivered.
//!
//! The task never waits for the disk while it holds the state's lock. If an entry needs a value that is not in memory,
//! the task reads the value and retries the entry.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use evenkeel_mvcc::{Command, Store};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raft::{ConfigEntry, Entry, Index, Payload, Term, mutant};
use evenkeel_storage::{LogStart, Purpose, ValueError, ValueLocation};
use tokio::sync::mpsc;

use super::Parts;
use super::locations::PayloadLocations;
use crate::cluster::space_alarm::SpaceAlarm;
use crate::cluster::{self, removal, version};
use crate::consensus::Consensus;
use crate::consensus::waiters::{Answer, Reply};
use crate::disk::checkpointer::Checkpointer;
use crate::disk::log::{Log, size_bytes};
use crate::disk::stored::Checkpoints;
use crate::env::{Event, block_in_place};
use crate::leader::lease::Leases;
use crate::member::{Context, failpoint};
use crate::metrics::RequestKind;
use crate::state::entry::{self, Effect, may_take_long};
use crate::state::format::Unreadable;
use crate::state::lookup::{self, Absent, Memory};
use crate::state::received::ReceivedSnapshot;
use crate::state::shared::{Shared, Writer};
use crate::state::{State, auth, evicted, feature_gates, format, from_wire};
use crate::watch::hub::Hub;

mod ahead;
mod replace;
mod sweep;

/// Setting the deadlines of more leases than this takes long enough to delay heartbeats.
const MANY_LEASES: usize = 16_384;

/// A unit of work for the apply task.
pub enum ApplyWork {
    /// Committed entries that are durable on this member, in log order.
    Entries(Vec<Entry>),
    /// Replace the state with a Raft snapshot.
    Install {
        /// The snapshot, whose checkpoint is already durable.
        received: Box<ReceivedSnapshot>,
        /// The WAL position at which replay starts after that checkpoint, or `None` if no new checkpoint was needed.
        start: Option<LogStart>,
    },
    /// Replace a corrupt state with a Raft snapshot at the same index.
    Repair(Box<ReceivedSnapshot>),
}

impl ApplyWork {
    /// The total size of the entries' payloads.
    pub fn size_bytes(&self) -> usize {
        if let ApplyWork::Entries(entries) = self { size_bytes(entries) } else { 0 }
    }
}

/// The apply task's state.
pub struct Applier {
    context: Arc<Context>,
    shared: Arc<Shared>,
    consensus: Arc<Consensus>,
    stored: Arc<Checkpoints>,
    hub: Arc<Hub>,
    space_alarm: Arc<SpaceAlarm>,
    leases: Arc<Leases>,
    places: Arc<PayloadLocations>,
    writer: Writer,
    works: mpsc::Receiver<ApplyWork>,
    checkpointer: Checkpointer,
    /// The number of versions that the current batch has created.
    written: AtomicUsize,
    /// When the compaction that is being swept was applied.
    compacting_since: std::sync::Mutex<Option<std::time::Duration>>,
    pacing: sweep::Pacing,
}

/// A decoded entry that is about to be applied. It is about a kilobyte in size, so it is filled in place.
#[derive(Default)]
struct Arrived {
    index: Index,
    term: Term,
    /// The request ID, which identifies the waiting caller.
    id: u64,
    is_awaited: bool,
    request: pb::InternalRaftRequest,
    /// The store command, if the request concerns keys or leases.
    command: Option<Command>,
    began: Duration,
}

impl Applier {
    /// An apply task that takes its work from `works`.
    pub fn new(
        parts: &Parts<'_>,
        writer: Writer,
        places: &Arc<PayloadLocations>,
        works: mpsc::Receiver<ApplyWork>,
        log: &Log,
    ) -> Applier {
        Applier {
            context: parts.context.clone(),
            shared: parts.shared.clone(),
            consensus: parts.consensus.clone(),
            stored: parts.stored.clone(),
            hub: parts.hub.clone(),
            space_alarm: parts.space_alarm.clone(),
            leases: parts.leases.clone(),
            places: places.clone(),
            writer,
            works,
            checkpointer: Checkpointer::new(log, parts.shared.applied_index()),
            written: AtomicUsize::new(0),
            compacting_since: Default::default(),
            pacing: Default::default(),
        }
    }

    /// Runs until the member stops.
    pub async fn run(mut self) {
        while let Some(work) = self.next_work().await {
            match work {
                ApplyWork::Entries(entries) => {
                    if let Err(reason) = self.apply_all(entries).await {
                        self.context.fail(reason);
                        break;
                    }
                }
                ApplyWork::Install { received, start } => self.install(*received, start).await,
                ApplyWork::Repair(received) => self.repair(*received),
            }
        }
        self.checkpointer.stop().await;
    }

    /// Reads the payloads that the start has left in the WAL.
    async fn restore_evicted(&self, entries: &mut [Entry]) -> Result<(), String> {
        let began = self.context.now();
        loop {
            let evicted = self.places.evicted_among(entries);
            let Some(first) = evicted.first().map(|(entry, _)| entry.index) else { return Ok(()) };
            mutant!(self.context.config.mutants, EvictedEntryAppliedEmpty => return Ok(()));
            if let Err(error) = Box::pin(evicted::restore(evicted, self.shared.values())).await
                && !self.waited_for_repair(began).await
            {
                return Err(format!("entry {first} needs a value that cannot be read: {error}"));
            }
        }
    }

    async fn apply_all(&mut self, mut entries: Vec<Entry>) -> Result<(), String> {
        failpoint!(self.context, "apply.before_batch");
        self.restore_evicted(&mut entries).await?;
        mutant!(self.context.config.mutants, BenignYield => tokio::task::yield_now().await);
        self.context.background.note_request();
        let last = entries.last().map(|e| e.index);
        let bytes = size_bytes(&entries) as u64;
        let shared = self.shared.clone();
        let mut memory = Memory::new(shared.values(), Purpose::Apply);
        let mut answers = Vec::new();
        let mut entries = entries.into_iter();
        let mut fetched = 0_usize;
        loop {
            fetched = fetched.checked_sub(1).unwrap_or_else(|| ahead::fetch_keys(&shared, entries.as_slice()) - 1);
            let Some(entry) = entries.next() else { break };
            match entry.payload {
                Payload::Empty => {
                    self.places.take(entry.index);
                    self.apply_unseen(entry.index, entry.term, |_| {});
                }
                Payload::Config(config) => {
                    failpoint!(self.context, "apply.before_config");
                    self.places.take(entry.index);
                    answers.extend(self.configure(entry.index, entry.term, &config)?);
                    failpoint!(self.context, "apply.configured");
                }
                Payload::Data(data) => {
                    let Some(place) = self.place(entry.index).await else { return Ok(()) };
                    let mut arrived = Arrived { index: entry.index, term: entry.term, ..Arrived::default() };
                    self.read(&mut arrived, &Bytes::from_owner(data), place)?;
                    let mut lacked = false;
                    let answer = loop {
                        let absent = match self.apply_one(&arrived, &memory) {
                            Ok(answer) => break answer,
                            Err(absent) => absent,
                        };
                        // Respond to earlier entries first, so that their clients do not wait for this entry's disk
                        // read.
                        self.publish_results(&mut answers, entry.index.prev());
                        let rest = (!std::mem::replace(&mut lacked, true)).then_some(entries.as_slice());
                        let read = self.read_for(&mut arrived, absent, rest, &mut memory).await;
                        if let Err(error) = read
                            && !self.waited_for_repair(arrived.began).await
                        {
                            return Err(format!("entry {} needs a value that cannot be read: {error}", entry.index));
                        }
                    };
                    if arrived.is_awaited {
                        answers.push((arrived.id, answer));
                    }
                }
            }
        }
        failpoint!(self.context, "apply.batch_applied");
        if let Some(index) = last {
            self.publish_results(&mut answers, index);
            self.space_alarm.applied();
            self.sweep();
            self.checkpointer.applied(&self.stored, index, bytes);
        }
        failpoint!(self.context, "apply.notified");
        Ok(())
    }

    /// Delivers the pending responses and publishes `upto` as the applied index.
    fn publish_results(&self, answers: &mut Vec<(u64, Answer)>, upto: Index) {
        self.consensus.waiters().answer_all(answers.drain(..));
        self.writer.publish_applied(upto);
    }

    /// Applies a configuration entry and its membership change.
    fn configure(&self, index: Index, term: Term, config: &ConfigEntry) -> Result<Option<(u64, Answer)>, String> {
        let mut outcome = Err(String::new());
        self.apply_unseen(index, term, |state| {
            state.change_cluster(|cluster| outcome = cluster::apply::apply(cluster, config));
        });
        let outcome = outcome.map_err(|error| format!("entry {index} cannot be decoded: {error}"))?;
        self.members_changed();
        let revision = self.shared.view().revision().0;
        let answer = outcome.result.map(|()| Reply::done(revision));
        Ok(self.consensus.awaits(outcome.request_id).then_some((outcome.request_id, answer)))
    }

    fn members_changed(&self) {
        self.writer.publish_members();
        removal::stop_if_removed(&self.context, &self.shared);
    }

    /// Returns the WAL location of the entry's payload, or `None` if the member stops first.
    async fn place(&self, index: Index) -> Option<ValueLocation> {
        loop {
            if let Some(place) = self.places.take(index) {
                return Some(place);
            }
            tokio::select! {
                biased;
                () = self.context.lifecycle.stopped() => return None,
                () = self.places.filled() => {}
            }
        }
    }

    /// Applies an entry that touches no key.
    fn apply_unseen(&self, index: Index, term: Term, change: impl FnOnce(&mut State)) {
        let (revision, state_hash) = self.writer.change(|state| {
            change(state);
            state.store.note_applied(index.0, term.0);
            self.shared.changes.record(state, None, "", self.context.now());
            // The first entry of every term is applied here.
            let use_remaining = feature_gates::LEASE_TIME <= state.cluster().level();
            block_in_place(&*self.context.env.clock, MANY_LEASES < state.store.lease_count(), || {
                self.leases.deadlines().caught_up(term.0, &state.store, use_remaining, self.leases.now());
            });
            (state.store.revision().0, state.content_hash())
        });
        let event =
            Event::Applied { index, term, revision, state_hash, request: 0, lease_revoked: None, changes: None };
        self.context.observe(event);
    }

    /// Decodes an entry. An error means that this member cannot apply it and must stop.
    fn read(&self, arrived: &mut Arrived, payload: &Bytes, place: ValueLocation) -> Result<(), String> {
        let index = arrived.index;
        let request = &mut arrived.request;
        format::read(payload.clone(), request).map_err(|unreadable| match unreadable {
            Unreadable::Malformed(error) => format!("entry {index} cannot be decoded: {error}"),
            Unreadable::Later(reason) => reason,
        })?;
        version::arrives(&self.context, &self.stored, index, request)?;
        arrived.id = request.header.as_ref().map_or(0, |h| h.id);
        arrived.is_awaited = self.consensus.awaits_prepared(arrived.id);
        arrived.began = self.context.now();
        arrived.command = from_wire::command(request, |value| {
            let at = from_wire::value_ref(place, payload, value);
            self.shared.values().remember(&at, value);
            at
        });
        mutant!(self.context.config.mutants, enabled TxnStrip,
            when !arrived.is_awaited => super::mutants::strip_reads(&mut arrived.command, self.context.config.mutants));
        mutant!(let _injected = (!arrived.is_awaited || request.lease_grant.is_some()).then(|| {
            let value = request.put.as_ref().map(|put| &put.value);
            super::mutants::corrupt_command(&*self.context.env.observer, &mut arrived.command, value);
        }));
        Ok(())
    }

    /// Applies one request. If a required value is not in memory, this fails and leaves the state unchanged.
    fn apply_one(&self, arrived: &Arrived, memory: &Memory<'_>) -> Result<Answer, Absent> {
        let &Arrived { index, term, id, is_awaited, ref request, ref command, began } = arrived;
        let inputs = entry::MutantInputs { mutants: self.context.config.mutants, release: self.context.config.release };
        let mut changes = None;
        let change = |state: &mut State| -> Result<_, Absent> {
            let uncompacted = request.compaction.map(|_| state.store.clone());
            mutant!(let was_normalized = crate::state::imported::is_normalized(state));
            let effect = entry::apply(state, (index, term), request, command.as_ref(), memory, inputs)?;
            let user = request.header.as_ref().map_or("", |header| &header.username);
            self.shared.changes.record(state, Some(&effect), user, self.context.now());
            let answer = match effect {
                Effect::Refused(refusal) => Err(refusal),
                Effect::Store(command, outcome) => {
                    if let Some(before) = uncompacted.filter(|_| outcome.result.is_ok()) {
                        self.shared.hashes.compacted(&self.context, before, state.bump, state.store.compacted());
                    }
                    changes.clone_from(&outcome.events);
                    Ok(self.effects(command, outcome, &state.store, is_awaited))
                }
                Effect::Users => {
                    let revision = state.store.revision().0;
                    auth::log_change(request);
                    self.context.observe(Event::UsersChanged { index, revision, request });
                    Ok(Reply::done(revision))
                }
                Effect::Cluster => {
                    self.shared.sessions().logged_in(&self.context, request);
                    Ok(Reply::done(state.store.revision().0))
                }
            };
            mutant!(let _injected = super::mutants::corrupt_roles(&*self.context.env.observer, state));
            // Only a member that stands in for etcd in the simulator applies imported entries as the leader.
            mutant!(let _followed = (!was_normalized && crate::state::imported::is_normalized(state))
                .then(|| self.leases.deadlines().replaced(&state.store, self.leases.now())));
            Ok((answer, state.store.revision().0, state.content_hash()))
        };
        // The task that sends heartbeats may be waiting for this thread.
        let clock = &*self.context.env.clock;
        let (answer, revision, state_hash) =
            block_in_place(clock, may_take_long(request), || self.writer.change(change))?;
        version::applied(&self.context, &self.shared, request);
        let user = request.header.as_ref().map_or("", |header| &header.username);
        if let Some(audit) = &self.context.audit
            && let Some(requester) = audit.take(id, user)
            && let Ok(Reply { result: Ok(response), revision, .. }) = &answer
        {
            audit.applied(&requester, request, (response, *revision), changes.as_deref());
        }
        let lease_revoked = request.lease_revoke.as_ref().filter(|_| succeeded(&answer)).map(|revoke| revoke.id);
        let changes = changes.as_deref();
        let event = Event::Applied { index, term, revision, state_hash, request: id, lease_revoked, changes };
        self.context.observe(event);
        let took = self.context.now().saturating_sub(began);
        let kind = RequestKind::of(request);
        self.context.metrics.apply_duration.observe(kind, succeeded(&answer), took);
        if took > self.context.config.warning_apply_duration {
            self.context.metrics.slow_apply.inc();
            tracing::warn!(
                index = index.0,
                ?took,
                expected_duration = ?self.context.config.warning_apply_duration,
                request = ?kind,
                "apply request took too long"
            );
        }
        Ok(answer)
    }

    /// Reads a value that a request needs, and prefetches the values that it and the following entries in `rest` may
    /// compare. `rest` is `None` on later attempts, when prefetching was not enough. A transaction's comparisons are
    /// then evaluated in advance.
    async fn read_for(
        &self,
        arrived: &mut Arrived,
        absent: Absent,
        rest: Option<&[Entry]>,
        memory: &mut Memory<'_>,
    ) -> Result<(), ValueError> {
        // Only this task changes keys, so the retry sees the same state as this view.
        let (store, _hold) = self.shared.held_view();
        match (rest, &mut arrived.command) {
            (None, Some(Command::Txn(txn))) => lookup::prepare(&store, txn, absent, memory).await,
            (rest, command) => {
                let own = if let Some(Command::Txn(txn)) = command {
                    lookup::values_to_prefetch(&store, txn, lookup::FIRST_COMPARED_KEYS)
                } else {
                    Vec::new()
                };
                memory.read(absent, ahead::values(&store, own, rest.unwrap_or_default())).await
            }
        }
    }

    /// Carries out the side effects of an applied command under the state's lock. In order, it pins the response's
    /// values, publishes watch events, and updates lease deadlines.
    fn effects(&self, command: &Command, outcome: evenkeel_mvcc::Outcome, store: &Store, awaited: bool) -> Reply {
        // Pin before anything is freed: the caller reads the values later, and the WAL may shrink until then.
        let shown = outcome.result.as_ref().ok().filter(|_| awaited);
        let pin = shown.and_then(|response| self.shared.values().pin_shown(response));
        mutant!(self.context.config.mutants, ResponseNotPinned, when pin.is_some() => let pin = None);
        if let Some(events) = &outcome.events {
            for event in &events.events {
                // A put with `ignore_value` refers to the previous value's bytes, which are already counted.
                let before = event.prev.as_ref().map(|prev| &prev.value);
                if before != Some(&event.row.value) {
                    self.shared.values().written(&event.row.value);
                    if let Some(before) = before {
                        self.shared.values().overwritten(before, &event.row.value, self.context.config.mutants);
                    }
                }
                if event.row.version != 0 {
                    self.context.metrics.put_bytes.add(event.row.key.len() as i64 + i64::from(event.row.value.len));
                }
            }
            self.written.fetch_add(events.events.len(), Ordering::Relaxed);
            self.hub.publish(events);
        }
        if matches!(command, Command::LeaseGrant { .. } | Command::LeaseRevoke { .. }) {
            self.leases.deadlines().applied(command, store, self.leases.now());
        }
        if let Ok(response) = &outcome.result {
            self.context.metrics.applied_command(response);
            if matches!(command, Command::Compact { .. }) {
                self.compaction_applied();
            }
            if let Command::LeaseGrant { ttl_seconds, .. } = command {
                self.context.metrics.lease_ttl.observe(*ttl_seconds as f64);
            }
        }
        let revision = outcome.revision.0;
        mutant!(self.context.config.mutants, Canary,
            when matches!(command, Command::Put(_)) => let revision = revision - 1);
        Reply { result: outcome.result, revision, pin }
    }
}

fn succeeded(answer: &Answer) -> bool {
    answer.as_ref().is_ok_and(|reply| reply.result.is_ok())
}

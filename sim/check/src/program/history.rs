//! The record of a run with a program: its processes, calls, watches and assertions, and every change of the store.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::LAG_NANOS;
use crate::history::*;
use crate::ids::*;
use crate::model::{Live, Model, Write};

/// Everything that the checks use.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// Every start of an instance. The other records refer to a process by its index.
    pub processes: Vec<Process>,
    /// The calls, in the order in which they were sent. Each keep-alive is a call.
    pub calls: Vec<Call>,
    /// The watches, in the order in which they were requested.
    pub watches: Vec<Watch>,
    /// The assertions, in the order in which they were stated.
    pub statements: Vec<Statement>,
    /// The content of the store.
    pub store: Store,
    /// The end of the run, in nanoseconds since its start.
    pub end: u64,
    /// If the run ended with a full recovery period: for how many nanoseconds a quorum had been available and no fault
    /// had begun or ended. Without it, nothing has to have caught up.
    pub healthy_for: Option<u64>,
}

/// One process incarnation of an instance.
#[derive(Clone, Debug, Default)]
pub struct Process {
    /// The name of the instance, such as `worker2`.
    pub instance: String,
    /// When it ended, unless it ran until the end.
    pub ended: Option<u64>,
    /// How it failed, as a clause such as `exited with code 1`.
    pub failure: Option<String>,
}

/// What a call requests.
#[derive(Clone, Debug)]
pub enum Operation {
    /// A request about keys or leases.
    Store(Request),
    /// A `Lock` or `Campaign` call for this name.
    Acquire(Bytes),
    /// An `Unlock` or `Resign` call for this key.
    Release(Bytes),
    /// Another method.
    Other(String),
}

/// A successful response.
#[derive(Clone, Debug, Default)]
pub struct Response {
    /// The revision in the header.
    pub revision: Revision,
    /// The body, for an [`Operation::Store`].
    pub body: Option<Body>,
    /// The key that represents the lock, for an [`Operation::Acquire`].
    pub lock_key: Option<Bytes>,
}

/// One call.
#[derive(Clone, Debug)]
pub struct Call {
    /// Its ID in the trace.
    pub op: OpId,
    /// The process that made it.
    pub process: usize,
    /// The connection that carried it.
    pub connection: u64,
    /// The member that it was sent to.
    pub member: MemberId,
    /// When the program sent it.
    pub sent: Moment,
    /// The request.
    pub operation: Operation,
    /// The member's response, even if the program did not receive it.
    pub response: Option<Response>,
    /// When the program received the response or an error, or gave up.
    pub ended: Option<Moment>,
    /// Why the program received no successful response.
    pub error: Option<String>,
    /// Whether the error shows that the call had no effect.
    pub is_rejected: bool,
    /// By how many nanoseconds a step delayed the request.
    pub delay: u64,
}

impl Call {
    /// Returns the request, if it is about keys or leases.
    pub fn request(&self) -> Option<&Request> {
        if let Operation::Store(request) = &self.operation { Some(request) } else { None }
    }

    /// Returns the response if the program received it, and when it did.
    pub fn received(&self) -> Option<(Moment, &Response)> {
        self.ended.zip(self.response.as_ref()).filter(|_| self.error.is_none())
    }

    /// Returns the key ranges that the call names.
    pub fn keys(&self) -> Vec<KeyRange> {
        match &self.operation {
            Operation::Store(Request::Put(put)) => vec![KeyRange::one(put.key.clone())],
            Operation::Store(Request::Range(Range { keys, .. }) | Request::DeleteRange(DeleteRange { keys, .. })) => {
                vec![keys.clone()]
            }
            Operation::Store(Request::Txn(txn)) => {
                let mut keys = Vec::new();
                txn.visit(&mut |op| match op {
                    TxnOp::Put(put) => keys.push(KeyRange::one(put.key.clone())),
                    TxnOp::Range(Range { keys: named, .. }) | TxnOp::DeleteRange(DeleteRange { keys: named, .. }) => {
                        keys.push(named.clone());
                    }
                    TxnOp::Txn(_) => {}
                });
                keys.extend(txn.compares.iter().map(|compare| compare.keys.clone()));
                keys
            }
            Operation::Acquire(key) | Operation::Release(key) => vec![KeyRange::one(key.clone())],
            Operation::Store(_) | Operation::Other(_) => Vec::new(),
        }
    }
}

/// Why a watch ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchEnd {
    /// The program cancelled it or closed its connection.
    Cancelled,
    /// The history that it needed was compacted to this revision.
    Compacted(Revision),
    /// The member or the network ended it, for this reason.
    Broken(String),
}

/// One watch.
#[derive(Clone, Debug)]
pub struct Watch {
    /// The process that requested it.
    pub process: usize,
    /// The connection that carried it.
    pub connection: u64,
    /// The member that it was sent to.
    pub member: MemberId,
    /// When the program requested it.
    pub sent: Moment,
    /// The request.
    pub request: WatchRequest,
    /// Whether its stream has the `hasleader` metadata.
    pub requires_leader: bool,
    /// By how many nanoseconds a step delayed the request.
    pub delay: u64,
    /// The revision in the response that confirmed its creation.
    pub created: Option<Revision>,
    /// The revision and the key of each event that the program received.
    pub events: Vec<(Revision, Bytes)>,
    /// The revision of its last progress notification.
    pub progress: Revision,
    /// When and why it ended.
    pub end: Option<(Moment, WatchEnd)>,
}

impl Watch {
    /// Returns the first revision that the watch delivers, if that is known.
    pub(super) fn first(&self) -> Option<Revision> {
        Some(self.request.start).filter(|start| 0 < start.0).or(self.created.map(Revision::next))
    }

    /// Returns the revision up to which the watch has delivered everything.
    pub(super) fn position(&self) -> Option<Revision> {
        let last = self.events.last().map_or(Revision(0), |(revision, _)| *revision);
        Some(self.first()?.prev().max(last).max(self.progress))
    }

    /// Returns whether the watch must deliver this change.
    pub(super) fn wants(&self, write: &Write) -> bool {
        let WatchRequest { keys, filters, .. } = &self.request;
        keys.contains(&write.key) && !if write.live.is_some() { filters.no_put } else { filters.no_delete }
    }
}

/// What a program knows about one key of its copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// The value.
    Value(Bytes),
    /// The modification revision, for a program that does not keep the value as it was stored.
    Revision(Revision),
}

/// A claim of a program about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Assertion {
    /// The process has this copy of the keys with a prefix.
    View {
        /// The prefix.
        prefix: Bytes,
        /// The copy.
        entries: BTreeMap<Bytes, Entry>,
    },
    /// The process has taken a role. Its later writes below the prefix are made in that role.
    ActsAs {
        /// The name of the role.
        role: String,
        /// The prefix of the keys that the role protects.
        prefix: Bytes,
    },
    /// The later writes of the process below the prefix belong to one operation, until it names the next one.
    Once {
        /// The ID of the operation.
        id: String,
        /// The prefix of the keys that the operation writes.
        prefix: Bytes,
    },
    /// The key exists for as long as the process runs.
    Present(Bytes),
    /// The condition with this name must be true.
    Always(String, bool),
    /// The condition with this name must be true at least once in some run.
    Sometimes(String, bool),
}

/// An assertion, and who stated it when.
#[derive(Clone, Debug)]
pub struct Statement {
    /// The process.
    pub process: usize,
    /// When it was stated.
    pub at: Moment,
    /// The assertion.
    pub assertion: Assertion,
}

/// Every revision of the store, from watches on all keys.
#[derive(Clone, Debug, Default)]
pub struct Store {
    model: Model,
    /// When each revision after the first was seen.
    seen: Vec<u64>,
    pub(super) restore: Option<Box<Restore>>,
}

/// The newest restore from a backup.
#[derive(Clone, Debug)]
pub(super) struct Restore {
    /// The store that was lost.
    pub before: Store,
    /// When the programs lost the old cluster, and when they could reach the new one.
    pub outage: std::ops::Range<u64>,
    /// The first revision of the restored store.
    pub head: Revision,
    pub has_lost_writes: bool,
}

impl Store {
    /// Returns the content at every revision.
    pub fn model(&self) -> &Model {
        &self.model
    }

    /// Adds the events of one watch response, which arrived at `now`. Known revisions are skipped. Returns false if a
    /// revision is missing.
    pub fn learn(&mut self, now: u64, events: &[Event]) -> bool {
        for events in events.chunk_by(|one, other| one.kv.modified == other.kv.modified) {
            let revision = events[0].kv.modified;
            if self.model.head().next() < revision {
                return false;
            } else if self.model.head() < revision {
                let write = |Event { deleted, kv, .. }: &Event| {
                    let value = kv.value.clone();
                    let created = kv.created;
                    let version = kv.version;
                    let lease = kv.lease;
                    Write { key: kv.key.clone(), live: (!deleted).then_some(Live { value, created, version, lease }) }
                };
                self.model.commit(events.iter().map(write).collect());
                self.seen.push(now);
            }
        }
        true
    }

    /// Records that the content at `backup` was restored as the revision `head`, which must be higher than all known ones.
    pub fn restore(&mut self, outage: std::ops::Range<u64>, backup: Revision, head: Revision) {
        assert!(backup <= self.model.head() && self.model.head() < head, "the revisions of a restore are out of order");
        let before = self.clone();
        let has_lost_writes = backup < self.model.head();
        while backup < self.model.head() {
            self.model.undo();
            self.seen.pop();
        }
        self.model.pad_to(head);
        self.seen.resize(head.0 as usize - 1, outage.end);
        self.restore = Some(Box::new(Restore { before, outage, head, has_lost_writes }));
    }

    /// Returns when a known revision was first seen.
    pub(super) fn time_of(&self, revision: Revision) -> u64 {
        usize::try_from(revision.0 - 2).map_or(0, |index| self.seen[index])
    }

    /// Returns the newest revision that had been seen at a time.
    pub(super) fn revision_at(&self, nanos: u64) -> Revision {
        Revision(1 + self.seen.partition_point(|seen| *seen <= nanos) as i64)
    }

    /// Returns the known changes after the revision `after`, up to and including the revision `last`.
    pub(super) fn changes(
        &self,
        after: Revision,
        last: Revision,
    ) -> impl DoubleEndedIterator<Item = (Revision, &Write)> {
        let revisions = (after.0.max(1).saturating_add(1)..=last.min(self.model.head()).0).map(Revision);
        revisions.flat_map(|revision| self.model.writes(revision).iter().map(move |write| (revision, write)))
    }
}

impl History {
    /// Returns the name of the instance that a process belongs to.
    pub(super) fn name(&self, process: usize) -> &str {
        &self.processes[process].instance
    }

    /// If the process had to catch up by the end of the run, returns the revision that it must have reached.
    pub(super) fn due(&self, process: usize) -> Option<Revision> {
        let is_due = self.healthy_for.is_some() && self.processes[process].ended.is_none();
        is_due.then(|| self.store.revision_at(self.end.saturating_sub(LAG_NANOS)))
    }
}

/// Returns the range of the keys that begin with `prefix`.
pub(super) fn prefixed(prefix: &Bytes) -> KeyRange {
    let mut end = prefix.to_vec();
    while end.pop_if(|last| *last == u8::MAX).is_some() {}
    match end.last_mut() {
        Some(last) => *last += 1,
        None => end.push(0),
    }
    KeyRange::span(if prefix.is_empty() { Bytes::from_static(b"\0") } else { prefix.clone() }, end)
}

/// Returns whether two ranges have a key in common.
pub(super) fn overlap(one: &KeyRange, other: &KeyRange) -> bool {
    one.contains(&other.key) || other.contains(&one.key)
}

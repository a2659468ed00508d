//! Checks strict serializability (linearizability of whole transactions), using the order that revisions define.
//!
//! Every write that changes a key creates one revision and is called its *owner*. Revisions increase by exactly one,
//! and every response carries the revision that it saw. The order of operations is therefore known, and the checker
//! only has to verify it instead of searching for it:
//!
//! 1. **Real-time order** (`order.rs`). An operation must not be ordered before anything that had been observed when it
//!    was called. This is checked when the response arrives, and it alone finds stale reads, lost and reordered writes,
//!    and revisions that decrease.
//! 2. **Uniqueness.** No revision has two owners.
//! 3. **Replay** (`replay.rs`). The sequential reference [`Model`] recomputes every field of each response. The model
//!    can be read at past revisions, so a response is checked as soon as the model has reached its revision.
//! 4. **Gaps** (`gaps.rs`). A revision that no response accounts for must come from exactly one operation with an
//!    unknown outcome, or from the expiry of a lease. The checker identifies the owner from, in order of preference:
//!    white-box reports ([`Applied`]), unique values in later reads and watch events, elimination of all other
//!    candidates, and a bounded search at the end of the run (`search.rs`). An operation with an unknown outcome that
//!    fills no gap had no effect.
//! 5. **Compaction** (`compaction.rs`). Reads are checked against the intervals in which compactions were in flight.
//!
//! A serializable read may return *any* earlier state, but its revision must exist and its content must match that
//! revision. The only real-time constraint is that later linearizable operations must not see an older revision.
//!
//! Old, compacted history is discarded (`forget.rs`).
//!
//! The header revision of a compaction, keep-alive, `LeaseTimeToLive` or `LeaseLeases` response is not read atomically
//! with the operation. These responses count only as evidence that the revision exists.

mod compaction;
mod forget;
mod gaps;
mod order;
mod replay;
mod search;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use crate::history::*;
use crate::ids::*;
use crate::model::Model;
use crate::observation::{Applied, Cause};
use crate::violation::{Related, Verdict, Violation};

use compaction::Compactions;
pub use gaps::Cover;
use order::{Floor, Position, Side, Sightings};
use replay::{Owner, Slot};

/// The checker's name.
pub const NAME: &str = "linearizable";

/// The number of steps after which the final search gives up and reports an inconclusive result.
pub const SEARCH_BUDGET: u32 = 200_000;

/// The first operation ID of the final reads.
pub const FINAL_READS: u64 = 1 << 63;

/// An operation that a client has called.
#[derive(Clone, Debug)]
struct Op {
    id: OpId,
    request: Request,
    called: Moment,
    /// The highest position that had been observed when the operation was called.
    floor: Floor,
    /// The history below this revision was certainly compacted when the operation was called.
    compacted: Revision,
}

/// An operation that has succeeded.
#[derive(Clone, Debug)]
struct Done {
    op: Op,
    revision: Revision,
    body: Body,
    returned: Moment,
}

/// A read of the whole key space on one member after everything else has ended.
#[derive(Clone, Debug)]
pub struct FinalRead {
    /// The header.
    pub header: Header,
    /// All key-value pairs.
    pub kvs: Vec<KeyValue>,
}

/// The linearizability checker.
#[derive(Clone, Debug)]
pub struct Linearizable {
    model: Model,
    floor: Floor,
    sightings: Sightings,
    compactions: Compactions,
    /// Operations in flight.
    open: BTreeMap<OpId, Op>,
    /// Writes with an unknown outcome. They may have taken effect, or may still do so.
    unknown: BTreeMap<OpId, Op>,
    /// Writes that were rejected and certainly had no effect.
    refused: BTreeSet<OpId>,
    /// The operation that puts each value.
    writers: BTreeMap<Bytes, OpId>,
    /// The values of completed operations, each with the newest revision at its completion. Used to prune `writers`.
    spoken_for: VecDeque<(Revision, Bytes)>,
    /// What is known about revisions above the model's head.
    slots: BTreeMap<Revision, Slot>,
    /// The owner of each revision in the model, starting after the model's oldest revision.
    past: VecDeque<Owner>,
    /// Operations that were identified as the owner of a revision before, or without, receiving a response.
    spent: BTreeMap<OpId, Revision>,
    /// Responses that are waiting for the model to reach their revision.
    parked: BTreeMap<Revision, Vec<Done>>,
    /// Replayed revisions that contain only deletes and whose owner is not known yet.
    unattributed: gaps::Unattributed,
    /// The newest revision that any member has applied (white-box only).
    applied: Revision,
    /// Whether the first gap has several candidates, so that only more evidence or the final search can resolve it.
    ambiguous: bool,
    /// The earliest possible expiry of each requested lease. For an ID that was granted repeatedly, the earliest of
    /// all.
    lease_ends: BTreeMap<LeaseId, u64>,
    fast_ppm: u64,
}

impl Linearizable {
    /// Creates the checker for an empty store. Leases may expire early by the clock error `fast_ppm`, in parts per
    /// million.
    pub fn new(fast_ppm: u64) -> Self {
        Linearizable {
            model: Model::default(),
            floor: Floor::new(),
            sightings: Sightings::default(),
            compactions: Compactions::default(),
            open: BTreeMap::new(),
            unknown: BTreeMap::new(),
            refused: BTreeSet::new(),
            writers: BTreeMap::new(),
            spoken_for: VecDeque::new(),
            slots: BTreeMap::new(),
            past: VecDeque::new(),
            spent: BTreeMap::new(),
            parked: BTreeMap::new(),
            unattributed: gaps::Unattributed::default(),
            applied: Revision::default(),
            ambiguous: false,
            lease_ends: BTreeMap::new(),
            fast_ppm,
        }
    }

    /// Returns the checker for a cluster that was rolled back to `revision` and continues at `head`. The history is
    /// known to be compacted to `compacted`; without it, any earlier compaction may have survived. Returns `None` if the
    /// model does not have `revision`.
    pub fn rolled_back(
        &self,
        at: Moment,
        revision: Revision,
        head: Revision,
        compacted: Option<Revision>,
    ) -> Option<Self> {
        let mut model = Some(&self.model).filter(|model| (model.oldest()..=model.head()).contains(&revision))?.clone();
        while revision < model.head() {
            model.undo();
        }
        if revision < head {
            model.skip_to(head);
        }
        let past = (model.oldest().0..head.0).map(|_| Owner::Ended).collect();
        let mut checker = Linearizable { model, past, ..Linearizable::new(self.fast_ppm) };
        checker.saw(at, head, None);
        checker.compactions.called(compacted.unwrap_or(self.possibly_compacted()));
        checker.compactions.returned(compacted.unwrap_or_default());
        Some(checker)
    }

    /// Returns the reference model, which other checkers also compare against.
    pub fn model(&self) -> &Model {
        &self.model
    }

    /// Returns when this revision, or a later one, was first seen.
    pub fn first_seen(&self, revision: Revision) -> Moment {
        self.sightings.first(revision)
    }

    /// Returns the newest revision that has been seen.
    pub fn newest_seen(&self) -> Revision {
        self.sightings.newest()
    }

    /// Returns the newest revision that had been seen before `at`.
    pub fn newest_seen_at(&self, at: Moment) -> Revision {
        self.sightings.newest_at(at)
    }

    /// Returns the revision below which the history may have been compacted.
    pub fn possibly_compacted(&self) -> Revision {
        self.compactions.possible()
    }

    /// Returns the revision below which the history has certainly been compacted.
    pub fn certainly_compacted(&self) -> Revision {
        self.compactions.certain()
    }

    /// Records a client request.
    pub fn call(&mut self, at: Moment, id: OpId, request: Request) -> Verdict {
        match request {
            Request::Compact { revision } => self.compactions.called(revision),
            Request::LeaseGrant { lease, ttl } if lease != LeaseId::NONE => self.lease_lives(lease, at, ttl),
            _ => {}
        }
        let mut twice = None;
        request.visit_puts(&mut |put| {
            if self.writers.insert(put.value.clone(), id).is_some_and(|other| other != id) {
                twice = Some(put.value.clone());
            }
        });
        if let Some(value) = twice {
            return Err(fail(
                at,
                format!("{id} puts the value {value:?}, which is not unique (a bug in the test harness)"),
            ));
        }
        let op = Op { id, request, called: at, floor: self.floor, compacted: self.compactions.certain() };
        match self.open.insert(id, op) {
            None => Ok(()),
            Some(_) => Err(fail(at, format!("{id} was called twice (a bug in the test harness)"))),
        }
    }

    /// Checks the outcome of an operation.
    pub fn returned(&mut self, at: Moment, id: OpId, outcome: Outcome) -> Verdict {
        let Some(op) = self.open.remove(&id) else {
            return Err(fail(at, format!("{id} returned without having been called (a bug in the test harness)")));
        };
        if !matches!(outcome, Outcome::Unknown(_)) {
            let newest = self.sightings.newest();
            op.request.visit_puts(&mut |put| self.spoken_for.push_back((newest, put.value.clone())));
        }
        match outcome {
            Outcome::Unknown(_) => {
                if op.request.may_write() {
                    self.unknown.insert(id, op);
                }
            }
            Outcome::DefinitelyNot(refusal) => self.refused(at, op, refusal)?,
            Outcome::Ok(header, body) => self.answered(Done { op, revision: header.revision, body, returned: at })?,
        }
        self.advance(at)
    }

    /// Uses a watch response as evidence that `revision` exists and that the changes in `events` happened.
    pub fn watched(&mut self, at: Moment, revision: Revision, events: &[Event]) -> Verdict {
        self.saw(at, revision, None);
        for event in events {
            let kv = &event.kv;
            self.saw(at, kv.modified, None);
            self.witness(at, kv.modified, &kv.key, (!event.deleted).then_some(&kv.value))?;
        }
        self.advance(at)
    }

    /// Checks an entry that a member applied (white-box).
    pub fn applied(&mut self, at: Moment, member: MemberId, applied: &Applied) -> Verdict {
        let revision = applied.revision;
        self.applied = self.applied.max(revision);
        let writes = applied.writes.as_deref().unwrap_or_default();
        if revision <= self.model.head() {
            if !writes.is_empty() && self.model.oldest() < revision && writes != self.model.writes(revision) {
                let known = self.model.writes(revision);
                let message =
                    format!("{revision} changed {} on one member and {} on another", show(&writes), show(&known));
                return Err(fail(at, message).with([Related::Revision(revision), Related::Index(applied.index)]));
            }
            return Ok(());
        }
        self.saw(at, revision, Some(Related::Member(member)));
        if !writes.is_empty() {
            self.slots.entry(revision).or_default().writes = Some(writes.to_vec());
        }
        match applied.cause {
            Cause::Operation(id) => self.name(at, revision, id)?,
            Cause::LeaseRevoked(lease) => self.slots.entry(revision).or_default().ended = Some(lease),
            Cause::Unknown => {}
        }
        self.advance(at)
    }

    /// Runs the final checks. Operations still in flight have an unknown outcome. The final reads must have been issued
    /// after all other operations ended.
    pub fn finish(&mut self, at: Moment, finals: &[FinalRead]) -> Verdict {
        for (id, op) in std::mem::take(&mut self.open) {
            if op.request.may_write() {
                self.unknown.insert(id, op);
            }
        }
        for read in finals {
            let position = (read.header.revision, Side::Saw);
            if position < self.floor.position {
                let message = format!(
                    "the final read on {} saw {}, but {} had been seen before that read",
                    read.header.member, read.header.revision, self.floor.position.0
                );
                return Err(fail(at, message).with(self.floor.by));
            }
            for kv in &read.kvs {
                self.witness(at, kv.modified, &kv.key, Some(&kv.value))?;
            }
        }
        for (n, read) in finals.iter().enumerate() {
            self.saw(at, read.header.revision, None);
            let request = Request::Range(Range::of(KeyRange::all()));
            let body = Body::Range(RangeReply { kvs: read.kvs.clone(), more: false, count: read.kvs.len() as i64 });
            let id = OpId(FINAL_READS + n as u64);
            let op = Op { id, request, called: at, floor: self.floor, compacted: self.compactions.certain() };
            let done = Done { op, revision: read.header.revision, body, returned: at };
            if done.revision <= self.model.head() {
                self.check_seen(&done)?;
            } else {
                self.parked.entry(done.revision).or_default().push(done);
            }
        }
        self.advance(at)?;
        self.search(at)?;
        self.attribute(at, true)
    }

    /// Records that a revision exists. Operations that are called later must not see an older one.
    fn saw(&mut self, at: Moment, revision: Revision, by: Option<Related>) {
        self.sightings.saw(revision, at);
        self.floor.raise((revision, Side::Saw), at, by);
    }

    fn answered(&mut self, done: Done) -> Verdict {
        let at = done.returned;
        let id = done.op.id;
        let revision = done.revision;
        if self.applied != Revision::default() && self.applied < revision {
            let message = format!("{id} returned {revision}, but no member has applied that revision");
            return Err(fail(at, message).with([Related::Op(id)]));
        }
        let side = match (&done.op.request, &done.body) {
            (Request::Put(_), Body::Put(_)) => Side::Made,
            (Request::DeleteRange(_), Body::DeleteRange(delete)) if delete.deleted > 0 => Side::Made,
            (Request::Txn(_), Body::Txn(txn)) if txn.wrote() => Side::Made,
            (Request::DeleteRange(_), Body::DeleteRange(_)) | (Request::Txn(_), Body::Txn(_)) => Side::Saw,
            (Request::Range(_), Body::Range(_)) | (Request::LeaseRevoke { .. }, Body::LeaseRevoke) => Side::Saw,
            (Request::LeaseGrant { .. }, Body::LeaseGrant { lease, ttl }) => {
                self.lease_lives(*lease, done.op.called, *ttl);
                Side::Saw
            }
            (Request::Compact { revision: wanted }, Body::Compact) => {
                self.compact_answered(&done, *wanted)?;
                self.saw(at, revision, Some(Related::Op(id)));
                return Ok(());
            }
            (Request::LeaseKeepAlive { .. }, Body::LeaseKeepAlive { .. })
            | (Request::LeaseTimeToLive { .. }, Body::LeaseTimeToLive { .. })
            | (Request::LeaseLeases, Body::LeaseLeases { .. }) => {
                self.saw(at, revision, Some(Related::Op(id)));
                return Ok(());
            }
            (request, body) => {
                let message = format!(
                    "{id} ({request}) has a response of the wrong type (a bug in the test harness): {}",
                    show(body)
                );
                return Err(fail(at, message));
            }
        };
        let serializable = done.op.request.is_serializable();
        if !serializable {
            self.in_real_time(&done.op, (revision, side), at)?;
            self.reads_above_compaction(&done)?;
        }
        self.sightings.saw(revision, at);
        self.floor.raise((revision, side), at, Some(Related::Op(id)));
        self.witness_body(&done)?;
        match (&done.op.request, side) {
            (Request::LeaseGrant { .. }, _) => Ok(()),
            (_, Side::Made) => self.made(done),
            (_, Side::Saw) if revision <= self.model.head() => self.verify_seen(&done),
            (_, Side::Saw) => {
                self.parked.entry(revision).or_default().push(done);
                Ok(())
            }
        }
    }

    /// Records that a lease requested at `called` cannot expire before its TTL has elapsed.
    fn lease_lives(&mut self, lease: LeaseId, called: Moment, ttl: i64) {
        let lived = (ttl.max(0) as u64 * NANOS_PER_SECOND) / 1_000_000 * (1_000_000 - self.fast_ppm);
        let end = called.nanos.saturating_add(lived);
        self.lease_ends.entry(lease).and_modify(|known| *known = end.min(*known)).or_insert(end);
    }

    /// Checks that no position later than `position` had been observed when `op` was called.
    fn in_real_time(&self, op: &Op, position: Position, at: Moment) -> Verdict {
        if op.floor.position <= position {
            return Ok(());
        }
        let (newer, _) = op.floor.position;
        let id = op.id;
        let verb = if position.1 == Side::Made { "created" } else { "saw" };
        let shown = match op.floor.by {
            Some(Related::Member(member)) => format!("{member} had applied"),
            Some(by) => format!("{by} had returned"),
            None if op.floor.position == Floor::new().position => "the store was at".to_owned(),
            None => "a watch had reported".to_owned(),
        };
        let message = format!(
            "{id} {verb} {}, but {shown} {newer} at {}, before {id} was called at {}: {}",
            position.0, op.floor.seen, op.called, op.request
        );
        let related = [Some(Related::Op(id)), op.floor.by, Some(Related::Moment(op.floor.seen))];
        Err(fail(at, message).with(related.into_iter().flatten()))
    }
}

fn fail(at: Moment, message: String) -> Box<Violation> {
    Violation::new(NAME, at, message)
}

fn impossible(at: Moment, id: OpId, revision: Revision) -> Box<Violation> {
    let message = format!("{id} was rejected with an error that rules out any effect, but it created {revision}");
    fail(at, message).with([Related::Op(id), Related::Revision(revision)])
}

/// Returns the `Debug` representation of a value, truncated for use in a message.
fn show(thing: &dyn std::fmt::Debug) -> String {
    const SHOWN_CHARS_MAX: usize = 300;
    let text = format!("{thing:?}");
    match text.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

//! Finds the owners of *gaps*, the revisions that no response accounts for.
//!
//! The candidates for a gap are lease expiries and the operations with an unknown outcome that would change a key at
//! that point. The set of candidates is complete, and the gap is *settled*, once every write that was called before the
//! gap was first seen has returned.
//!
//! If a gap's writes are known and are all deletes, the resulting state does not depend on the owner. It is then enough
//! to assign a distinct operation to each such gap. This is a bipartite matching problem, which is solved with
//! augmenting paths instead of a search.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::order::Side;
use super::replay::{Owner, Slot, two_owners};
use super::{Done, Linearizable, fail, impossible};
use crate::history::*;
use crate::ids::*;
use crate::model::Write;
use crate::violation::{Related, Verdict};

/// Replayed gaps that contain only deletes, and the operations matched with them so far.
#[derive(Clone, Debug, Default)]
pub(super) struct Unattributed {
    waiting: BTreeSet<Revision>,
    /// The possible owners of each settled gap.
    candidates: BTreeMap<Revision, Vec<OpId>>,
    matched: BTreeMap<OpId, Revision>,
}

impl Unattributed {
    pub fn push(&mut self, revision: Revision) {
        self.waiting.insert(revision);
    }

    /// Removes a gap whose owner has received its response.
    pub fn remove(&mut self, revision: Revision) {
        self.waiting.remove(&revision);
        self.candidates.remove(&revision);
        self.matched.retain(|_, matched| *matched != revision);
    }

    /// Discards the gaps up to and including `oldest`. Their matches are final.
    pub fn forget(&mut self, oldest: Revision) {
        self.waiting = self.waiting.split_off(&oldest.next());
        self.candidates = self.candidates.split_off(&oldest.next());
        self.matched.retain(|_, matched| oldest < *matched);
    }

    /// Finds an operation for `revision`, and reassigns earlier matches if necessary.
    fn augment(&mut self, revision: Revision, visited: &mut BTreeSet<OpId>) -> bool {
        for id in self.candidates.get(&revision).cloned().unwrap_or_default() {
            if !visited.insert(id) {
                continue;
            }
            let free = match self.matched.get(&id).copied() {
                None => true,
                Some(other) => self.augment(other, visited),
            };
            if free {
                self.matched.insert(id, revision);
                return true;
            }
        }
        false
    }
}

/// The maximum number of revisions in a cover. A larger cover points to a bug, which other checks report, and is not
/// used as evidence.
pub const COVER_REVISIONS_MAX: i64 = 100_000;

/// A range of revisions, `from..=upto`, for which a watch has delivered all matching events.
#[derive(Clone, Debug)]
pub struct Cover {
    /// The watched keys.
    pub keys: KeyRange,
    /// The event types that the watch filters out.
    pub filters: WatchFilters,
    /// The first revision.
    pub from: Revision,
    /// The last revision.
    pub upto: Revision,
}

impl Cover {
    /// Returns whether the watch delivers an event for this write.
    pub fn wants(&self, write: &Write) -> bool {
        let filtered = if write.live.is_some() { self.filters.no_put } else { self.filters.no_delete };
        !filtered && self.keys.contains(&write.key)
    }
}

/// A possible owner of a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Candidate {
    /// An operation with an unknown outcome.
    Op(OpId),
    /// A revoke request that returned this revision, by its position among the revision's parked responses.
    Revoke(usize),
    /// The expiry of a lease.
    Ended(LeaseId),
}

impl Linearizable {
    /// Records that a put or a delete was observed at a revision that the model has not reached yet.
    pub(super) fn witness(&mut self, at: Moment, revision: Revision, key: &Bytes, value: Option<&Bytes>) -> Verdict {
        if revision <= self.model.head() {
            return Ok(());
        }
        let slot = self.slots.entry(revision).or_default();
        if slot.writes.is_none() && !slot.seen.iter().any(|(seen, _)| seen == key) {
            slot.seen.push((key.clone(), value.cloned()));
            self.ambiguous = false;
        }
        let Some(value) = value else { return Ok(()) };
        // A put with `ignore_value` repeats an older value, which then does not identify the owner of the revision.
        let owner = slot.answered.as_ref().map(|done| &done.op);
        let mut possible = owner.into_iter().chain(self.open.values()).chain(self.unknown.values());
        let may_be_repeated = possible.any(|op| op.request.keeps_value_of(key));
        match self.writers.get(value) {
            Some(_) if may_be_repeated => Ok(()),
            Some(&id) => self.name(at, revision, id),
            None => {
                let message = format!("{key:?} has the value {value:?} at {revision}, but no client put that value");
                Err(fail(at, message).with([Related::Revision(revision)]))
            }
        }
    }

    /// Records that a watch has delivered all matching events for a range of revisions. This is evidence of what did
    /// *not* change in them.
    pub fn covered(&mut self, cover: Cover, events: &[Event]) {
        let from = cover.from.max(self.model.head().next());
        if COVER_REVISIONS_MAX < cover.upto.0 - from.0 {
            return;
        }
        let cover = Arc::new(cover);
        for revision in (from.0..=cover.upto.0).map(Revision) {
            let slot = self.slots.entry(revision).or_default();
            if slot.known() {
                continue;
            }
            let here = events.iter().filter(|event| event.kv.modified == revision);
            let here = here.map(|event| (event.kv.key.clone(), event.deleted)).collect();
            slot.covers.push((cover.clone(), here));
            self.ambiguous = false;
        }
    }

    /// Uses the key-value pairs in a response as evidence of which operations created their revisions.
    pub(super) fn witness_body(&mut self, done: &Done) -> Verdict {
        if self.slots.is_empty() && done.revision <= self.model.head() {
            return Ok(());
        }
        match (&done.body, &done.op.request) {
            (Body::Range(reply), Request::Range(range)) if !range.keys_only => {
                for kv in &reply.kvs {
                    self.witness(done.returned, kv.modified, &kv.key, Some(&kv.value))?;
                }
                Ok(())
            }
            (Body::Put(PutReply { prev_kv: Some(kv) }), _) => {
                self.witness(done.returned, kv.modified, &kv.key, Some(&kv.value))
            }
            (Body::DeleteRange(reply), _) => {
                for kv in &reply.prev_kvs {
                    self.witness(done.returned, kv.modified, &kv.key, Some(&kv.value))?;
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Records that operation `id` must have created `revision`.
    pub(super) fn name(&mut self, at: Moment, revision: Revision, id: OpId) -> Verdict {
        let slot = self.slots.entry(revision).or_default();
        let owner = slot.answered.as_ref().map(|done| done.op.id).or(slot.named);
        match owner {
            Some(owner) if owner == id => return Ok(()),
            Some(owner) => return Err(two_owners(at, revision, id, owner)),
            None => {}
        }
        if self.refused.contains(&id) {
            return Err(impossible(at, id, revision));
        }
        // An operation that has a response owns the revision in it. If that is another one, replay finds the mismatch.
        if self.open.contains_key(&id) || self.unknown.contains_key(&id) {
            slot.named = Some(id);
            self.ambiguous = false;
        }
        Ok(())
    }

    /// Returns whether every operation that could have created this revision has returned.
    fn is_settled(&self, revision: Revision) -> bool {
        let first = self.sightings.first(revision);
        self.open.values().all(|op| first < op.called || !op.request.may_write())
    }

    /// Returns the possible owners of the gap that directly follows the model's head.
    pub(super) fn candidates(&self, revision: Revision, used: &[OpId]) -> Vec<Candidate> {
        let empty = Slot::default();
        let slot = self.slots.get(&revision).unwrap_or(&empty);
        let before = revision.prev();
        let fits = |writes: &[Write]| !writes.is_empty() && slot.agrees(writes) && slot.covered(writes);
        let mut found = Vec::new();
        for op in self.unknown.values() {
            if self.spent.contains_key(&op.id) || used.contains(&op.id) || (revision, Side::Made) < op.floor.position {
                continue;
            }
            if self.model.evaluate(before, &op.request, None).is_some_and(|effect| fits(&effect.writes)) {
                found.push(Candidate::Op(op.id));
            }
        }
        let ends = |lease: LeaseId| {
            let effect = self.model.evaluate(before, &Request::LeaseRevoke { lease }, None);
            effect.is_some_and(|effect| fits(&effect.writes))
        };
        for (n, done) in self.parked.get(&revision).into_iter().flatten().enumerate() {
            if let Request::LeaseRevoke { lease } = done.op.request
                && ends(lease)
            {
                found.push(Candidate::Revoke(n));
            }
        }
        let seen = self.sightings.first(revision).nanos;
        for lease in self.model.attached_leases(before) {
            // A lease whose grant was not observed, because its outcome is unknown, may expire at any time.
            let due = self.lease_ends.get(&lease).is_none_or(|end| *end <= seen);
            if due && ends(lease) {
                found.push(Candidate::Ended(lease));
            }
        }
        found
    }

    /// Fills the next revision if it is settled and has exactly one candidate. Returns whether it did.
    pub(super) fn fill_only_candidate(&mut self, at: Moment, revision: Revision) -> Verdict<bool> {
        if !self.is_settled(revision) {
            return Ok(false);
        }
        match self.candidates(revision, &[])[..] {
            [] => Err(fail(at, format!("{revision} exists, but no request or lease expiry can have created it"))
                .with([Related::Revision(revision), Related::Moment(self.sightings.first(revision))])),
            [candidate] => {
                let (writes, past) = self.fill(revision, candidate);
                self.settle(at, revision, writes, past)?;
                Ok(true)
            }
            _ => {
                self.ambiguous = true;
                Ok(false)
            }
        }
    }

    /// Returns the writes and the owner of `revision` for one of the results of `candidates`.
    pub(super) fn fill(&self, revision: Revision, candidate: Candidate) -> (Vec<Write>, Owner) {
        let revoke;
        let (request, past) = match candidate {
            Candidate::Op(id) => (&self.unknown[&id].request, Owner::Named(id)),
            Candidate::Revoke(n) => {
                let done = &self.parked[&revision][n];
                (&done.op.request, Owner::Named(done.op.id))
            }
            Candidate::Ended(lease) => {
                revoke = Request::LeaseRevoke { lease };
                (&revoke, Owner::Ended)
            }
        };
        let effect = self.model.evaluate(revision.prev(), request, None).expect("a candidate can be evaluated");
        (effect.writes, past)
    }

    /// Assigns a distinct operation to each settled gap that contains only deletes, unless a lease expiry explains it.
    pub(super) fn attribute(&mut self, at: Moment, finished: bool) -> Verdict {
        while let Some(&revision) = self.unattributed.waiting.first() {
            if !finished && !self.is_settled(revision) {
                break;
            }
            self.unattributed.waiting.remove(&revision);
            let before = revision.prev();
            let writes = self.model.writes(revision);
            let made = |request: &Request| {
                self.model.evaluate(before, request, None).is_some_and(|effect| effect.writes == writes)
            };
            let seen = self.sightings.first(revision).nanos;
            let mut leases = self.model.attached_leases(before);
            if leases.any(|lease| {
                self.lease_ends.get(&lease).is_none_or(|end| *end <= seen) && made(&Request::LeaseRevoke { lease })
            }) {
                continue;
            }
            drop(leases);
            let candidates = self
                .unknown
                .values()
                .filter(|op| !self.spent.contains_key(&op.id) && op.floor.position <= (revision, Side::Made))
                .filter(|op| made(&op.request))
                .map(|op| op.id)
                .collect();
            self.unattributed.candidates.insert(revision, candidates);
            if !self.unattributed.augment(revision, &mut BTreeSet::new()) {
                let message = format!(
                    "{revision} deletes {:?}, but no request or lease expiry accounts for the deletion",
                    writes[0].key
                );
                return Err(fail(at, message).with([Related::Revision(revision)]));
            }
        }
        Ok(())
    }
}

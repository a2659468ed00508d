//! Advances the reference model one revision at a time and recomputes every response.

use std::sync::Arc;

use bytes::Bytes;

use super::gaps::Cover;
use super::order::Side;
use super::{Done, Linearizable, Op, fail, impossible, show};
use crate::history::*;
use crate::ids::*;
use crate::model::{Effect, Write};
use crate::violation::{OrNone, Related, Verdict, Violation};

/// Keys, and whether each was deleted.
type Changes = Vec<(Bytes, bool)>;

/// What is known about a revision that the model has not reached yet.
#[derive(Clone, Debug, Default)]
pub(super) struct Slot {
    /// The operation whose response says that it created the revision.
    pub answered: Option<Box<Done>>,
    /// The operation that other evidence identifies as the owner.
    pub named: Option<OpId>,
    /// The lease whose revocation created the revision.
    pub ended: Option<LeaseId>,
    /// All writes of the revision.
    pub writes: Option<Vec<Write>>,
    /// The writes observed so far: a key with the value that was put, or with `None` for a delete.
    pub seen: Vec<(Bytes, Option<Bytes>)>,
    /// For each watch that covered the revision, all changes that it delivered.
    pub covers: Vec<(Arc<Cover>, Changes)>,
}

/// The owner of a replayed revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// This operation, according to its response.
    Answered(OpId),
    /// This operation, according to evidence other than its response.
    Named(OpId),
    /// Probably this revoke request. The revision contains only deletes, and the response would be the same if another
    /// operation had deleted the keys just before.
    Revoked(OpId),
    /// The expiry or revocation of a lease.
    Ended,
    /// Not identified yet. The revision contains only deletes, or only keys of locks and elections.
    Somebody,
}

impl Slot {
    /// Formats the revision's writes for a message, or those that were observed if the full list is unknown.
    fn show_writes(&self) -> String {
        match &self.writes {
            Some(writes) => show(writes),
            None => show(&self.seen.iter().map(|(key, value)| (key, OrNone(value.as_ref()))).collect::<Vec<_>>()),
        }
    }

    /// Returns whether the watches that covered the revision delivered exactly their share of these writes.
    pub fn covered(&self, writes: &[Write]) -> bool {
        self.covers.iter().all(|(cover, events)| {
            let wanted = writes.iter().filter(|write| cover.wants(write));
            wanted.map(|write| (&write.key, write.live.is_none())).eq(events.iter().map(|(key, gone)| (key, *gone)))
        })
    }

    /// Returns whether these writes are consistent with the writes that were observed for the revision.
    pub fn agrees(&self, writes: &[Write]) -> bool {
        if let Some(known) = &self.writes {
            return known == writes;
        }
        self.seen.iter().all(|(key, value)| {
            // A transaction may put and delete a key in one revision, and a watch delivers both events.
            let mut changes = writes.iter().filter(|write| write.key == key);
            changes.any(|write| write.live.as_ref().map(|live| &live.value) == value.as_ref())
        })
    }
}

impl Linearizable {
    /// Replays revisions for as long as their owners or their writes are known.
    pub fn advance(&mut self, at: Moment) -> Verdict {
        loop {
            let revision = self.model.head().next();
            if self.slots.get(&revision).is_some_and(|slot| slot.known()) {
                let (writes, past) = self.replay_slot(at, revision)?;
                self.settle(at, revision, writes, past)?;
            } else if self.ambiguous || self.sightings.newest() < revision || !self.fill_only_candidate(at, revision)? {
                break;
            }
        }
        self.attribute(at, false)?;
        self.forget();
        Ok(())
    }

    /// Commits a revision to the model and checks the responses that were waiting for it.
    pub(super) fn settle(&mut self, at: Moment, revision: Revision, writes: Vec<Write>, past: Owner) -> Verdict {
        self.model.commit(writes);
        self.past.push_back(past);
        self.slots.remove(&revision);
        self.ambiguous = false;
        match past {
            Owner::Named(id) => {
                if let Some(other) = self.spent.insert(id, revision) {
                    let message = format!("{id} took effect twice, at {other} and at {revision}");
                    return Err(fail(at, message).with([Related::Op(id), Related::Revision(revision)]));
                }
            }
            Owner::Somebody if is_of_locks(self.model.writes(revision)) => {}
            Owner::Somebody => self.unattributed.push(revision),
            Owner::Answered(_) | Owner::Revoked(_) | Owner::Ended => {}
        }
        for done in self.parked.remove(&revision).unwrap_or_default() {
            self.verify_seen(&done)?;
        }
        Ok(())
    }

    /// Computes the writes and the owner of the next revision. At least one of the two must be known.
    pub(super) fn replay_slot(&self, at: Moment, revision: Revision) -> Verdict<(Vec<Write>, Owner)> {
        let slot = &self.slots[&revision];
        if let Some(done) = &slot.answered {
            let writes = self.replay_answer(at, slot, done)?;
            return Ok((writes, Owner::Answered(done.op.id)));
        }
        if let Some(id) = slot.named {
            return Ok((self.replay_unanswered(at, revision, slot, id)?, Owner::Named(id)));
        }
        if let Some(lease) = slot.ended {
            let effect = self.model.evaluate(revision.prev(), &Request::LeaseRevoke { lease }, None);
            let writes = effect.map(|effect| effect.writes).unwrap_or_default();
            if writes.is_empty() || !slot.agrees(&writes) {
                let message = format!(
                    "revoking {lease} at {revision} deleted {}, but it should have deleted {}",
                    slot.show_writes(),
                    show(&writes)
                );
                return Err(fail(at, message).with([Related::Lease(lease), Related::Revision(revision)]));
            }
            return Ok((writes, Owner::Ended));
        }
        let writes = slot.writes.as_ref().expect("a known slot has an owner or writes");
        let value = writes.iter().find_map(|write| write.live.as_ref()).map(|live| &live.value);
        let Some(value) = value.filter(|_| !is_of_locks(writes)) else {
            return Ok((writes.clone(), Owner::Somebody));
        };
        let Some(&id) = self.writers.get(value) else {
            let message = format!("{revision} contains the value {value:?}, but no client put that value");
            return Err(fail(at, message).with([Related::Revision(revision)]));
        };
        Ok((self.replay_unanswered(at, revision, slot, id)?, Owner::Named(id)))
    }

    /// Recomputes the response of the operation that created a revision.
    pub(super) fn replay_answer(&self, at: Moment, slot: &Slot, done: &Done) -> Verdict<Vec<Write>> {
        let effect = self.check_body(done, done.revision.prev())?;
        if effect.writes.is_empty() || !slot.agrees(&effect.writes) {
            let message = format!(
                "{} created {} and should have changed {}, but it changed {}",
                done.op.id,
                done.revision,
                show(&effect.writes),
                slot.show_writes()
            );
            return Err(fail(at, message).with([Related::Op(done.op.id), Related::Revision(done.revision)]));
        }
        Ok(effect.writes)
    }

    /// Recomputes the writes of an operation that has no response but must have created `revision`.
    pub(super) fn replay_unanswered(
        &self,
        at: Moment,
        revision: Revision,
        slot: &Slot,
        id: OpId,
    ) -> Verdict<Vec<Write>> {
        let related = [Related::Op(id), Related::Revision(revision)];
        let Some(op) = self.unanswered(id) else {
            if self.refused.contains(&id) {
                return Err(impossible(at, id, revision));
            }
            let message = format!("{revision} was created by {id}, but that operation returned a different revision");
            return Err(fail(at, message).with(related));
        };
        self.in_real_time(op, (revision, Side::Made), at)?;
        let writes = self.model.evaluate(revision.prev(), &op.request, None).map(|effect| effect.writes);
        match writes {
            Some(writes) if !writes.is_empty() && slot.agrees(&writes) => Ok(writes),
            writes => {
                let message = format!(
                    "{revision} was created by {id}, which should have changed {}, but it changed {}",
                    show(&writes),
                    slot.show_writes()
                );
                Err(fail(at, message).with(related))
            }
        }
    }

    /// Returns the operation if it is in flight or its outcome is unknown.
    pub(super) fn unanswered(&self, id: OpId) -> Option<&Op> {
        self.open.get(&id).or_else(|| self.unknown.get(&id))
    }

    /// Checks a response which says that its operation created a revision.
    pub(super) fn made(&mut self, done: Done) -> Verdict {
        let at = done.returned;
        let id = done.op.id;
        let revision = done.revision;
        if let Some(other) = self.spent.remove(&id)
            && other != revision
        {
            let message = format!("{id} created {other}, but it returned {revision}");
            return Err(fail(at, message).with([Related::Op(id), Related::Revision(other)]));
        }
        if revision <= Revision::FIRST {
            return Err(fail(at, format!("{id} returned {revision}, but no write can create that revision"))
                .with([Related::Op(id)]));
        }
        if self.model.head() < revision {
            let slot = self.slots.entry(revision).or_default();
            let other = slot.answered.as_ref().map(|other| other.op.id).or(slot.named.filter(|named| *named != id));
            if let Some(other) = other {
                return Err(two_owners(at, revision, id, other));
            }
            slot.answered = Some(Box::new(done));
            return Ok(());
        }
        let Some(place) = self.place(revision) else { return Ok(()) };
        let past = &mut self.past[place];
        match *past {
            Owner::Named(other) | Owner::Answered(other) if other != id => {
                return Err(two_owners(at, revision, id, other));
            }
            Owner::Ended => {
                let message =
                    format!("{id} returned {revision}, but that revision was created by the revocation of a lease");
                return Err(fail(at, message).with([Related::Op(id), Related::Revision(revision)]));
            }
            Owner::Somebody => self.unattributed.remove(revision),
            Owner::Named(_) | Owner::Answered(_) | Owner::Revoked(_) => {}
        }
        *past = Owner::Answered(id);
        let effect = self.check_body(&done, revision.prev())?;
        if effect.writes != self.model.writes(revision) {
            let message = format!(
                "{id} created {revision} and should have changed {}, but it changed {}",
                show(&effect.writes),
                show(&self.model.writes(revision))
            );
            return Err(fail(at, message).with([Related::Op(id), Related::Revision(revision)]));
        }
        Ok(())
    }

    /// Checks the response of an operation that saw a replayed revision and changed nothing, or of a revoke request.
    pub(super) fn verify_seen(&mut self, done: &Done) -> Verdict {
        if done.revision < self.model.oldest() {
            return Ok(()); // The model has discarded this revision.
        }
        if let Request::LeaseRevoke { lease } = done.op.request {
            return self.verify_revoke(done, lease);
        }
        self.check_seen(done)
    }

    /// Checks that the response matches the model at its revision and that the operation should have changed nothing.
    pub(super) fn check_seen(&self, done: &Done) -> Verdict {
        if done.revision < self.model.oldest() {
            return Ok(()); // The model has discarded this revision.
        }
        let effect = self.check_body(done, done.revision)?;
        if effect.writes.is_empty() {
            return Ok(());
        }
        let message = format!("{} changed nothing at {}, but it should have changed a key", done.op.id, done.revision);
        Err(fail(done.returned, message).with([Related::Op(done.op.id)]))
    }

    /// Checks a revoke request, whose response does not say whether keys were deleted. Either the request created its
    /// revision, or the lease had no keys.
    fn verify_revoke(&mut self, done: &Done, lease: LeaseId) -> Verdict {
        let revision = done.revision;
        let id = done.op.id;
        if self.made_by_revoke(done, lease)
            && let Some(place) = self.place(revision)
        {
            let past = &mut self.past[place];
            if matches!(*past, Owner::Somebody | Owner::Ended) || *past == Owner::Named(id) {
                let is_certain = *past != Owner::Somebody;
                if !is_certain {
                    self.unattributed.remove(revision);
                }
                *past = if is_certain { Owner::Answered(id) } else { Owner::Revoked(id) };
                self.spent.remove(&id);
                return Ok(());
            }
        }
        self.check_revoked(done, lease)
    }

    /// Returns whether this revoke request could have created the revision in its response.
    pub(super) fn made_by_revoke(&self, done: &Done, lease: LeaseId) -> bool {
        let revision = done.revision;
        let too_late = (revision, Side::Made) < done.op.floor.position;
        if too_late || revision <= Revision::FIRST || self.model.attached(lease, revision.prev()).next().is_none() {
            return false;
        }
        let effect = self.model.evaluate(revision.prev(), &Request::LeaseRevoke { lease }, None);
        effect.is_some_and(|effect| effect.writes == self.model.writes(revision))
    }

    pub(super) fn check_revoked(&self, done: &Done, lease: LeaseId) -> Verdict {
        let Some(key) = self.model.attached(lease, done.revision).next() else { return Ok(()) };
        let id = done.op.id;
        let revision = done.revision;
        let message = format!(
            "{id} revoked {lease} and returned {revision}, but {key:?} is still attached to the lease at that revision"
        );
        Err(fail(done.returned, message).with([Related::Op(id), Related::Lease(lease)]))
    }

    /// Recomputes a response in the state at revision `before`, and compares it with the received one.
    fn check_body(&self, done: &Done, before: Revision) -> Verdict<Effect> {
        match self.model.evaluate(before, &done.op.request, Some(&done.body)) {
            Some(effect) if effect.body == done.body => Ok(effect),
            effect => {
                let id = done.op.id;
                let message = format!(
                    "{id} returned a wrong result at {}: {}; the request was: {}",
                    done.revision,
                    difference(effect.as_ref().map(|effect| &effect.body), &done.body),
                    done.op.request
                );
                Err(fail(done.returned, message).with([Related::Op(id), Related::Revision(done.revision)]))
            }
        }
    }
}

impl Slot {
    pub fn known(&self) -> bool {
        self.answered.is_some() || self.named.is_some() || self.ended.is_some() || self.writes.is_some()
    }
}

/// Returns whether the client library may have made these writes on its own. Its requests are not in the history, and
/// [`crate::locks`] checks their effect.
fn is_of_locks(writes: &[Write]) -> bool {
    writes.iter().all(|write| write.key.starts_with(crate::locks::PREFIX.as_bytes()))
}

pub(super) fn two_owners(at: Moment, revision: Revision, one: OpId, other: OpId) -> Box<Violation> {
    let message = format!("{one} and {other} both created {revision}");
    fail(at, message).with([Related::Op(one), Related::Op(other), Related::Revision(revision)])
}

/// Describes how a received response differs from the computed one.
pub(super) fn difference(expected: Option<&Body>, got: &Body) -> String {
    match (expected, got) {
        (None, _) => "the request should have been rejected".to_string(),
        (Some(Body::Range(expected)), Body::Range(got)) => {
            if expected.count != got.count {
                return format!("count is {} instead of {}", got.count, expected.count);
            }
            if expected.more != got.more {
                return format!("the flag `more` is {} instead of {}", got.more, expected.more);
            }
            let n = expected.kvs.iter().zip(&got.kvs).take_while(|(a, b)| a == b).count();
            format!("row {n} is {} instead of {}", show(&OrNone(got.kvs.get(n))), show(&OrNone(expected.kvs.get(n))))
        }
        (Some(expected), got) => format!("{} instead of {}", show(got), show(expected)),
    }
}

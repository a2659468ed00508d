//! The warnings about writes: a write that was applied twice, and a write that relies on a lock that was lost.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::effects::Effects;
use super::history::*;
use super::locks::{Lock, is_zero};
use super::reads::{Knowledge, Read};
use super::words::{change, key};
use super::{ACTS_AS, Finding, Findings, LOST_UPDATE, REPEATED_WRITE, UNFENCED_WRITE};
use crate::history::*;
use crate::ids::*;

/// The applied writes of each process to each key, as revisions and calls, in the order of the revisions.
type Writers<'a> = BTreeMap<(&'a Bytes, usize), Vec<(Revision, &'a Call)>>;

const FENCE: &str = "Write in a transaction that compares the create revision of the lock key.";

pub(super) fn check(
    history: &History,
    effects: &Effects,
    knowledge: &Knowledge<'_>,
    locks: &[Lock<'_>],
    found: &mut Findings,
) {
    let mut writers = Writers::new();
    for (revision, index) in effects {
        let call = &history.calls[*index];
        for write in history.store.model().writes(*revision) {
            writers.entry((&write.key, call.process)).or_default().push((*revision, call));
        }
    }
    for ((written, process), writes) in &writers {
        repeated(history, written, writes, found);
        let is_shared = (0..history.processes.len())
            .any(|other| history.name(other) != history.name(*process) && writers.contains_key(&(*written, other)));
        let own = Vec::from_iter(locks.iter().filter(|lock| lock.process == *process));
        // A key that the process wrote before it had any lock is not protected by one.
        let is_protected = is_shared && own.iter().any(|lock| lock.precedes(writes[0].1));
        for (place, &(revision, call)) in writes.iter().enumerate().filter(|_| !own.is_empty()) {
            let write = LockedWrite { history, effects, locks, own: &own, written, revision, call };
            let previous = place.checked_sub(1).map_or(Revision(0), |before| writes[before].0);
            let lost_update = is_shared.then(|| write.lost_update(&knowledge.0[*process], previous)).flatten();
            let role = write.role();
            let (list, check, message) = match (lost_update, role) {
                (Some(message), Some(_)) => (&mut found.failures, ACTS_AS, message),
                (Some(message), None) => (&mut found.warnings, LOST_UPDATE, message),
                (None, Some(prefix)) if let Some(message) = write.after_successor(&prefixed(prefix)) => {
                    (&mut found.failures, ACTS_AS, message)
                }
                _ if is_protected && let Some(message) = write.unfenced() => {
                    (&mut found.warnings, UNFENCED_WRITE, message)
                }
                _ => continue,
            };
            let at = history.store.time_of(revision);
            let keys = KeyRange::one((*written).clone());
            list.push(Finding { check, process: *process, at, keys, message });
        }
    }
}

fn repeated(history: &History, written: &Bytes, writes: &[(Revision, &Call)], found: &mut Findings) {
    let equal = || writes.array_windows().filter(|[one, other]| one.1.request() == other.1.request());
    // A program that also repeats an acknowledged write, such as a heartbeat, does so on purpose.
    if equal().any(|[one, other]| one.1.received().is_some_and(|(at, _)| at < other.1.sent)) {
        return;
    }
    for [(first, one), (second, other)] in equal().filter(|pair| pair.iter().any(|(_, it)| it.error.is_some())) {
        let between = history.store.changes(*first, second.prev()).rfind(|(_, write)| write.key == written);
        let (list, effect) = match between {
            Some((revision, write)) => (&mut found.warnings, format!("That undid {}", change(revision, write))),
            None => (&mut found.notes, "That is harmless unless each change of the key has an effect".to_owned()),
        };
        let message = format!(
            "{} wrote {} twice: with {one} at revision {}, and with {other} at revision {}. {effect}. \
             A call without a response may have been applied, so make the write conditional on the key's revision.",
            history.name(one.process),
            key(written),
            first.0,
            second.0,
        );
        let at = history.store.time_of(*second);
        let keys = KeyRange::one(written.clone());
        list.push(Finding { check: REPEATED_WRITE, process: one.process, at, keys, message });
    }
}

/// An applied write of a process that uses locks.
struct LockedWrite<'a> {
    history: &'a History,
    effects: &'a Effects,
    locks: &'a [Lock<'a>],
    own: &'a [&'a Lock<'a>],
    written: &'a Bytes,
    revision: Revision,
    call: &'a Call,
}

impl LockedWrite<'_> {
    /// The comparisons that can protect the write. It is no protection that the written key exists.
    fn compares(&self) -> impl Iterator<Item = &Compare> {
        let all = if let Some(Request::Txn(txn)) = self.call.request() { &txn.compares[..] } else { &[] };
        let tests_existence =
            |it: &Compare| matches!(it.relation, Relation::Greater | Relation::NotEqual) && is_zero(&it.target);
        all.iter().filter(move |it| !(it.keys.contains(self.written) && tests_existence(it)))
    }

    /// The prefix of the role in which the write was made.
    fn role(&self) -> Option<&Bytes> {
        let mut own =
            self.history.statements.iter().filter(|it| it.process == self.call.process && it.at < self.call.sent);
        own.find_map(|it| match &it.assertion {
            Assertion::ActsAs { prefix, .. } if self.written.starts_with(prefix) => Some(prefix),
            _ => None,
        })
    }

    /// Returns the lock under which `call` was sent and the revision of its deletion, if that precedes the write. A lock
    /// that the process gave up before it sent the write was not lost.
    fn lost_lock(&self, call: &Call) -> Option<(&Lock<'_>, Revision)> {
        let newest = self.own.iter().rfind(|lock| lock.precedes(call))?;
        // The newest lock may be nested in others.
        let mut held =
            self.own.iter().rev().filter(|lock| lock.covers(call) && lock.exists_at(newest.live.created.next()));
        held.find_map(|lock| {
            let deleted = lock.deleted.filter(|deleted| *deleted < self.revision && lock.key != self.written)?;
            let was_released =
                |it: &Call| it.sent < self.call.sent && it.sent.nanos <= self.history.store.time_of(deleted);
            (!lock.release.is_some_and(was_released)).then_some((*lock, deleted))
        })
    }

    /// Returns the last change of `keys` after a revision that another contender for the lock has made before this write.
    fn rival_write(&self, lock: &Lock<'_>, keys: &KeyRange, after: Revision) -> Option<(Revision, &Call)> {
        let changes = self.history.store.changes(after, self.revision.prev()).rev();
        let changes =
            changes.filter(|(_, it)| keys.contains(&it.key) && self.locks.iter().all(|lock| *lock.key != it.key));
        let mut calls =
            changes.filter_map(|(revision, _)| Some((revision, &self.history.calls[*self.effects.get(&revision)?])));
        let contends = |call: &Call| self.locks.iter().any(|it| it.name() == lock.name() && it.covers(call));
        calls.find(|(_, call)| call.process != lock.process && contends(call))
    }

    fn describe(&self, lock: &Lock<'_>, deleted: Revision) -> String {
        format!(
            "{}'s {} changed {} at revision {}, but its lock key {} was deleted at revision {}",
            self.history.name(lock.process),
            self.call,
            key(self.written),
            self.revision.0,
            key(lock.key),
            deleted.0,
        )
    }

    /// `previous` is the revision of the process's previous write to the key.
    fn lost_update(&self, reads: &[Read<'_>], previous: Revision) -> Option<String> {
        if self.compares().any(|it| it.keys.contains(self.written)) {
            return None;
        }
        let earlier = &reads[..reads.partition_point(|read| read.call.sent < self.call.sent)];
        let read = earlier.iter().rfind(|read| read.shows(self.written))?;
        // A delayed write can be overtaken by its author's next one, which is then the previous write.
        if read.revision < previous && self.history.calls[self.effects[&previous]].sent < self.call.sent {
            return None;
        }
        let (lock, deleted) = self.lost_lock(read.call)?;
        let (revision, rival) =
            self.rival_write(lock, &KeyRange::one(self.written.clone()), read.revision.max(deleted))?;
        let is_watched =
            |it: &Watch| it.process == lock.process && it.events.contains(&(revision, self.written.clone()));
        if self.history.store.time_of(revision) < self.call.sent.nanos && self.history.watches.iter().any(is_watched) {
            return None;
        }
        let advice = match self.lost_lock(self.call) {
            Some(_) => FENCE,
            None => "After losing a lock, read the key again, or compare its revision in the write.",
        };
        Some(format!(
            "{}. It had read the key under that lock at revision {}, so it overwrote {}'s {rival} of revision {}. {advice}",
            self.describe(lock, deleted),
            read.revision.0,
            self.history.name(rival.process),
            revision.0,
        ))
    }

    /// Returns the lost lock of a write that has neither a comparison nor another lock.
    fn unprotected(&self) -> Option<(&Lock<'_>, Revision)> {
        let is_held = |lock: &&Lock<'_>| lock.precedes(self.call) && lock.exists_at(self.revision);
        self.lost_lock(self.call).filter(|_| self.compares().next().is_none() && !self.own.iter().any(is_held))
    }

    fn after_successor(&self, keys: &KeyRange) -> Option<String> {
        let (lock, deleted) = self.unprotected()?;
        let (revision, rival) = self.rival_write(lock, keys, deleted)?;
        let write = self.describe(lock, deleted);
        let name = self.history.name(rival.process);
        Some(format!("{write}. {name} had taken over, and its {rival} was applied at revision {}. {FENCE}", revision.0))
    }

    fn unfenced(&self) -> Option<String> {
        let (lock, deleted) = self.unprotected()?;
        let is_rival =
            |it: &&Lock<'_>| it.process != lock.process && it.name() == lock.name() && it.exists_at(self.revision);
        match self.locks.iter().find(is_rival).map(|rival| self.history.name(rival.process)) {
            Some(rival) => Some(format!("{}, and {rival} has the lock. {FENCE}", self.describe(lock, deleted))),
            None => self.after_successor(&KeyRange::one(self.written.clone())),
        }
    }
}

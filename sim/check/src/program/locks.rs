//! Recognizes the locks of a program, and warns about one that its waiters can never get.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::effects::{Effects, has_written};
use super::history::*;
use super::words::key;
use super::{Finding, LAG_NANOS, LOCK_STUCK};
use crate::history::*;
use crate::ids::*;
use crate::model::Live;

/// A key with a lease that a process created in order to hold a lock or to wait for one.
pub(super) struct Lock<'a> {
    pub process: usize,
    pub key: &'a Bytes,
    pub live: &'a Live,
    /// The call that created it.
    pub call: &'a Call,
    pub deleted: Option<Revision>,
    /// The first call with which its process tried to give it up.
    pub release: Option<&'a Call>,
}

impl Lock<'_> {
    pub fn exists_at(&self, revision: Revision) -> bool {
        self.live.created < revision && self.deleted.is_none_or(|deleted| revision <= deleted)
    }

    /// Whether the process had requested the lock, and not given it up, when it sent `call`.
    pub fn covers(&self, call: &Call) -> bool {
        self.precedes(call) && self.release.is_none_or(|release| call.sent <= release.sent)
    }

    pub fn precedes(&self, call: &Call) -> bool {
        self.process == call.process && self.call.ended.is_some_and(|ended| ended < call.sent)
    }

    /// The part of the key that all contenders have in common.
    pub fn name(&self) -> &[u8] {
        &self.key[..self.key.iter().rposition(|byte| *byte == b'/').unwrap_or(self.key.len())]
    }

    /// A candidate's key has a value, and a mutex's has none.
    fn is_mutex(&self) -> bool {
        self.is_queued() && self.live.value.is_empty()
    }

    /// Whether the key is a place in a queue, which etcd's recipes name after the lease.
    fn is_queued(&self) -> bool {
        self.key.ends_with(format!("/{:x}", self.live.lease.0).as_bytes())
    }
}

/// Returns the keys that a call creates only if they are absent.
fn claimed(call: &Call) -> impl Iterator<Item = &Bytes> {
    let compares = if let Some(Request::Txn(txn)) = call.request() { &txn.compares[..] } else { &[] };
    compares.iter().filter(|it| it.relation == Relation::Equal && is_zero(&it.target)).map(|it| &it.keys.key)
}

/// Whether only a missing key equals this.
pub(super) fn is_zero(target: &Target) -> bool {
    matches!(target, Target::Created(Revision(0)) | Target::Modified(Revision(0)) | Target::Version(0))
}

fn releases(call: &Call, key: &Bytes, lease: LeaseId) -> bool {
    match &call.operation {
        Operation::Release(released) => released == key,
        Operation::Store(Request::LeaseRevoke { lease: revoked }) => *revoked == lease,
        Operation::Store(Request::DeleteRange(delete)) => delete.keys.contains(key),
        Operation::Store(Request::Txn(txn)) => {
            txn.success.iter().any(|op| matches!(op, TxnOp::DeleteRange(it) if it.keys.contains(key)))
        }
        _ => false,
    }
}

/// Returns the locks in the order of their calls.
pub(super) fn all<'a>(history: &'a History, effects: &Effects) -> Vec<Lock<'a>> {
    let store = &history.store;
    let model = history.store.model();
    let created = BTreeMap::from_iter(effects.iter().map(|(revision, index)| (*index, *revision)));
    let lock = |(index, call): (usize, &'a Call)| {
        let (key, live) = match created.get(&index) {
            Some(revision) => (claimed(call).filter_map(|key| Some((key, model.get(key, *revision)?.1))))
                .find(|(_, live)| live.lease != LeaseId::NONE && live.created == *revision)?,
            None => {
                let Response { revision, lock_key: Some(key), .. } = call.response.as_ref()? else { return None };
                (key, model.get(key, *revision)?.1)
            }
        };
        let deleted = store.changes(live.created, model.head()).find(|(_, it)| it.key == key && it.live.is_none());
        let release =
            history.calls[index + 1..].iter().find(|it| it.process == call.process && releases(it, key, live.lease));
        Some(Lock { process: call.process, key, live, call, deleted: deleted.map(|it| it.0), release })
    };
    history.calls.iter().enumerate().filter_map(lock).collect()
}

/// Finds a lock that is abandoned or part of a deadlock. A leader may keep its role forever, so waiting alone is no sign.
pub(super) fn stuck(history: &History, locks: &[Lock<'_>]) -> Option<Finding> {
    let settled = history.end.saturating_sub(LAG_NANOS);
    let remaining = Vec::from_iter(locks.iter().filter(|it| it.deleted.is_none() && it.call.sent.nanos < settled));
    let is_behind = |waiter: &Lock<'_>, holder: &Lock<'_>| {
        holder.is_queued()
            && waiter.is_queued()
            && waiter.name() == holder.name()
            && holder.live.created < waiter.live.created
    };
    let holders = Vec::from_iter(remaining.iter().filter(|it| !remaining.iter().any(|other| is_behind(it, other))));
    let waiters = |holder: &Lock<'_>| {
        let queued = remaining.iter().filter(|it| is_behind(it, holder) && it.release.is_none()).map(|it| it.call);
        let is_waiting = |call: &&Call| match &call.operation {
            Operation::Acquire(name) => call.ended.is_none() && name == holder.name(),
            _ => settled <= call.sent.nanos && claimed(call).any(|key| key == holder.key) && !holder.is_queued(),
        };
        let all = queued.chain(history.calls.iter().filter(is_waiting));
        Vec::from_iter(all.filter(|call| history.due(call.process).is_some()))
    };
    let mutexes = holders.iter().filter(|it| it.is_mutex());
    let mut waits = Vec::from_iter(mutexes.flat_map(|it| waiters(it).into_iter().map(move |call| (call, **it))));
    // A process that still writes has independent tasks, and one of them may simply stand by.
    let writes_after = |wait: &Call| {
        history.calls.iter().any(|it| it.process == wait.process && wait.sent < it.sent && has_written(it))
    };
    waits.retain(|(wait, _)| !writes_after(wait));
    holders.iter().filter(|it| history.due(it.process).is_some()).find_map(|holder| {
        let waiting = waiters(holder);
        let name = history.name(holder.process);
        let mut own = history.calls.iter().filter(|it| it.process == holder.process && holder.call.sent <= it.sent);
        let last = own.rfind(|it| it.keys().iter().any(|keys| keys.contains(holder.key)) || is_acquire(it, holder))?;
        let why = if last.error.is_some() && last.sent.nanos < settled && !waiting.is_empty() && is_final(last, holder)
        {
            format!(
                "{name} keeps that key's lease alive after its {last} has failed. Repeat the call, or close the session"
            )
        } else if let Some(failed) = abandoned_after(history, locks, holder).filter(|it| it.sent.nanos < settled) {
            format!("{name} has done nothing since its {failed} failed. Release the lock after an error too")
        } else if deadlock(&waits, holder, settled)?.key == holder.key {
            "that key is its own. Release the lock, or close its session, before taking it again".to_owned()
        } else {
            let other = deadlock(&waits, holder, settled)?;
            format!("{name} waits for {} in turn. Take locks in one order", key(other.name()))
        };
        let waiter = waiting.first()?;
        let message = format!("{} still waits behind {}, and {why}.", history.name(waiter.process), key(holder.key));
        let keys = KeyRange::one(holder.key.clone());
        Some(Finding { check: LOCK_STUCK, process: holder.process, at: history.end, keys, message })
    })
}

/// Returns the holder's last call if that has failed, and if the mutex is of a kind that its holders release.
fn abandoned_after<'a>(history: &'a History, locks: &[Lock<'_>], holder: &Lock<'_>) -> Option<&'a Call> {
    let is_released = |it: &Lock<'_>| it.name() == holder.name() && it.release.is_some_and(|it| !it.keys().is_empty());
    let last = history.calls.iter().rfind(|it| holder.precedes(it) && !it.keys().is_empty())?;
    (last.error.is_some() && holder.is_mutex() && locks.iter().any(is_released)).then_some(last)
}

fn is_acquire(call: &Call, lock: &Lock<'_>) -> bool {
    matches!(&call.operation, Operation::Acquire(name) if name == lock.name())
}

/// Whether a process for which this call has failed does not regard itself as the holder.
fn is_final(call: &Call, lock: &Lock<'_>) -> bool {
    call.op == lock.call.op || releases(call, lock.key, lock.live.lease)
}

/// Returns the lock that the holder waits for, if the waits lead back to its own.
fn deadlock<'a>(waits: &[(&Call, &'a Lock<'a>)], holder: &Lock<'_>, settled: u64) -> Option<&'a Lock<'a>> {
    let awaited = |process: usize| {
        let is_own = |(call, _): &&(&Call, &Lock<'_>)| call.process == process && call.sent.nanos < settled;
        waits.iter().find(is_own).map(|(_, lock)| *lock)
    };
    let mut chain = std::iter::successors(awaited(holder.process), |lock| awaited(lock.process)).take(waits.len());
    awaited(holder.process).filter(|_| chain.any(|lock| lock.key == holder.key))
}

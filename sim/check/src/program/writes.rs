//! The warnings about writes: a write that was applied twice, and an unfenced write after a lost lock.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::effects::Effects;
use super::history::*;
use super::words::key;
use super::{Finding, REPEATED_WRITE, UNFENCED_WRITE};
use crate::history::*;
use crate::ids::*;

/// The applied writes of each process to each key, as revisions and calls, in the order of the revisions.
type Writers<'a> = BTreeMap<(&'a Bytes, usize), Vec<(Revision, &'a Call)>>;

pub(super) fn warnings(history: &History, effects: &Effects) -> Vec<Finding> {
    let mut writers = Writers::new();
    for (revision, index) in effects {
        let call = &history.calls[*index];
        for write in history.store.model().writes(*revision) {
            writers.entry((&write.key, call.process)).or_default().push((*revision, call));
        }
    }
    let locks = locks(history, effects);
    let mut warnings = Vec::new();
    for ((written, process), writes) in &writers {
        warnings.extend(repeated(history, written, writes));
        let is_shared = (0..history.processes.len())
            .any(|other| history.name(other) != history.name(*process) && writers.contains_key(&(*written, other)));
        // A key that the process wrote before it had any lock is not protected by one.
        if is_shared && locks.iter().any(|lock| lock.process == *process && lock.acquired < writes[0].1.sent) {
            warnings.extend(writes.iter().find_map(|write| unfenced(history, &locks, written, *write)));
        }
    }
    warnings
}

fn repeated(history: &History, written: &Bytes, writes: &[(Revision, &Call)]) -> Option<Finding> {
    let equal = || writes.windows(2).filter(|pair| pair[0].1.request() == pair[1].1.request());
    // A program that also repeats an acknowledged write, such as a heartbeat, does so on purpose.
    if equal().any(|pair| pair[0].1.received().is_some_and(|(at, _)| at < pair[1].1.sent)) {
        return None;
    }
    let [(first, one), (second, other)] = equal().find(|pair| pair.iter().any(|(_, it)| it.error.is_some()))? else {
        return None;
    };
    let message = format!(
        "{} wrote {} twice: with {one} at revision {}, and with {other} at revision {}. \
         A call without a response may have been applied, so make the write conditional on the key's revision.",
        history.name(one.process),
        key(written),
        first.0,
        second.0,
    );
    let (at, keys) = (history.store.time_of(*second), KeyRange::one(written.clone()));
    Some(Finding { check: REPEATED_WRITE, process: one.process, at, keys, message })
}

/// A key with a lease that a process created in order to hold a lock or to wait for one.
struct Lock {
    process: usize,
    key: Bytes,
    /// When the process learned that it had the key.
    acquired: Moment,
    /// The revision at which the key was created, and the one at which it was deleted.
    lifetime: (Revision, Option<Revision>),
}

/// Returns the locks in the order of their calls.
fn locks(history: &History, effects: &Effects) -> Vec<Lock> {
    let (store, model) = (&history.store, history.store.model());
    let creating: BTreeSet<usize> = effects.values().copied().collect();
    let mut locks = Vec::new();
    for (index, call) in history.calls.iter().enumerate() {
        let Some((acquired, response)) = call.received() else { continue };
        let key = match call.request() {
            Some(Request::Txn(txn)) if creating.contains(&index) => {
                let is_absent = |it: &&Compare| matches!(it.target, Target::Created(Revision(0)) | Target::Version(0));
                let is_leased = |key: &&Bytes| {
                    let live = model.get(key, response.revision).map(|(_, live)| live);
                    live.is_some_and(|live| live.lease != LeaseId::NONE && live.created == response.revision)
                };
                txn.compares.iter().filter(is_absent).map(|it| &it.keys.key).find(is_leased)
            }
            _ => response.lock_key.as_ref(),
        };
        let Some((key, (_, live))) = key.and_then(|key| Some((key, model.get(key, response.revision)?))) else {
            continue;
        };
        let deleted = store.changes(live.created, model.head()).find(|(_, it)| it.key == key && it.live.is_none());
        let lifetime = (live.created, deleted.map(|(revision, _)| revision));
        locks.push(Lock { process: call.process, key: key.clone(), acquired, lifetime });
    }
    locks
}

fn unfenced(
    history: &History,
    locks: &[Lock],
    written: &Bytes,
    (revision, call): (Revision, &Call),
) -> Option<Finding> {
    if matches!(call.request()?, Request::Txn(txn) if !txn.compares.is_empty()) {
        return None;
    }
    let exists = |lock: &&Lock| lock.lifetime.0 < revision && lock.lifetime.1.is_none_or(|deleted| revision <= deleted);
    let own = || locks.iter().filter(|lock| lock.process == call.process && lock.acquired < call.sent);
    let lock = own().next_back().filter(|_| !own().any(|lock| exists(&lock)))?;
    let lost = lock.lifetime.1?;
    let directory = |key: &Bytes| key.slice(..key.iter().rposition(|byte| *byte == b'/').unwrap_or(key.len()));
    let rival = (locks.iter().filter(exists))
        .find(|other| other.process != call.process && directory(&other.key) == directory(&lock.key))?;
    let lease = history.store.model().get(&lock.key, lock.lifetime.0)?.1.lease;
    let releases = |other: &Call| {
        let is_meant = match &other.operation {
            Operation::Release(key) => *key == lock.key,
            Operation::Store(Request::LeaseRevoke { lease: revoked }) => *revoked == lease,
            Operation::Store(Request::DeleteRange(delete)) => delete.keys.contains(&lock.key),
            Operation::Store(Request::Txn(txn)) => {
                txn.success.iter().any(|op| matches!(op, TxnOp::DeleteRange(it) if it.keys.contains(&lock.key)))
            }
            _ => false,
        };
        is_meant && other.process == call.process && (lock.acquired..call.sent).contains(&other.sent)
    };
    if history.calls.iter().any(releases) {
        return None;
    }
    let message = format!(
        "{}'s {call} changed {} at revision {}, but its lock key {} was deleted at revision {}, and {} has the lock. \
         Write in a transaction that compares the create revision of the lock key.",
        history.name(call.process),
        key(written),
        revision.0,
        key(&lock.key),
        lost.0,
        history.name(rival.process),
    );
    let (at, keys) = (history.store.time_of(revision), KeyRange::one(written.clone()));
    Some(Finding { check: UNFENCED_WRITE, process: call.process, at, keys, message })
}

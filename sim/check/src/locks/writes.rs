//! The specification of the writes that the client library, or the Lock and Election services, make for a client.
//!
//! Each changes one key, which a client has asked for. A put stores a value that this client has given, and attaches the
//! lease that the key is named after.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::{NAME, PREFIX};
use crate::excuses::{self, Excuses};
use crate::history::{KeyRange, Outcome, Request, TxnOp};
use crate::ids::*;
use crate::model::Write;
use crate::observation::{Applied, Cause};
use crate::violation::{Related, Verdict, Violation};

#[derive(Clone, Debug, Default)]
pub(crate) struct Writes {
    /// The values that clients have given for each key.
    values: BTreeMap<Bytes, BTreeSet<Bytes>>,
    /// The keys that a client deletes directly. Such a request can take effect at any later time.
    evicted: BTreeSet<Bytes>,
    /// The keys of queues that operations of the history may still put.
    puts: BTreeMap<OpId, Vec<Bytes>>,
    /// The keys that such an operation with a successful outcome may have put.
    overwritten: BTreeSet<Bytes>,
    /// The ranges with such keys that operations of the history may still delete.
    deletes: BTreeMap<OpId, Vec<KeyRange>>,
    /// The keys that such an operation has deleted since they were last put.
    deleted: BTreeSet<Bytes>,
    /// The newest revision that has been checked. Other members apply it later, when its operation may have returned.
    pub(super) checked: Revision,
    pub(crate) excuses: Excuses,
}

impl Writes {
    /// Records a request that is not in the history.
    pub fn announce(&mut self, request: &Request) {
        match request {
            Request::Put(put) => _ = self.values.entry(put.key.clone()).or_default().insert(put.value.clone()),
            Request::DeleteRange(delete) => _ = self.evicted.insert(delete.keys.key.clone()),
            _ => {}
        }
    }

    /// Records a request of the history.
    pub fn called(&mut self, op: OpId, request: &Request) {
        let prefix = PREFIX.as_bytes();
        request.visit_puts(&mut |put| {
            if put.key.starts_with(prefix) {
                self.puts.entry(op).or_default().push(put.key.clone());
            }
        });
        let mut deletes = |keys: &KeyRange| {
            if keys.contains(prefix) || keys.key.starts_with(prefix) {
                self.deletes.entry(op).or_default().push(keys.clone());
            }
        };
        match request {
            Request::DeleteRange(delete) => deletes(&delete.keys),
            Request::Txn(txn) => txn.visit(&mut |op| {
                if let TxnOp::DeleteRange(delete) = op {
                    deletes(&delete.keys);
                }
            }),
            _ => {}
        }
    }

    /// Records the outcome of such a request.
    pub fn returned(&mut self, op: OpId, outcome: &Outcome) {
        if matches!(outcome, Outcome::Unknown(_)) {
            return;
        }
        self.deletes.remove(&op);
        let keys = self.puts.remove(&op).filter(|_| matches!(outcome, Outcome::Ok(..)));
        self.overwritten.extend(keys.into_iter().flatten());
    }

    fn may_be_put(&self, key: &Bytes) -> bool {
        self.puts.values().flatten().any(|put| put == key)
    }

    /// Whether only a release or the end of its lease may delete the key of a holder.
    pub fn is_protected(&self, key: &Bytes) -> bool {
        let is_foreign = [&self.evicted, &self.overwritten, &self.deleted].iter().any(|keys| keys.contains(key));
        self.values.contains_key(key) && !is_foreign && !self.may_be_put(key)
    }

    /// Records a write to a queue, and returns whether an operation of the history may have made it.
    fn is_foreign(&mut self, write: &Write) -> bool {
        if write.live.is_some() {
            self.deleted.remove(&write.key);
            return self.may_be_put(&write.key);
        }
        let is_covered = self.deletes.values().flatten().any(|keys| keys.contains(&write.key));
        self.deleted.extend(is_covered.then(|| write.key.clone()));
        is_covered
    }

    /// Checks the writes of an entry, if the clients announce their requests.
    pub fn applied(&mut self, at: Moment, applied: &Applied) -> Verdict {
        let Some(writes) = applied.writes.as_deref().filter(|_| self.checked < applied.revision) else { return Ok(()) };
        if self.values.is_empty() || matches!(applied.cause, Cause::LeaseRevoked(_)) {
            return Ok(());
        }
        let of_queues = || writes.iter().filter(|write| write.key.starts_with(PREFIX.as_bytes()));
        let Some(write) = of_queues().next() else { return Ok(()) };
        self.checked = applied.revision;
        let foreign = of_queues().filter(|write| self.is_foreign(write)).count();
        if !self.excuses.judges("locks: writes", (0 < foreign).then_some(excuses::Cause::ForeignWrite)) {
            return Ok(());
        }
        let wrong = match (self.values.get(&write.key), &write.live) {
            (None, _) => "no client has asked for that key".to_owned(),
            _ if 1 < writes.len() => "also another key".to_owned(),
            (Some(values), Some(live)) if !values.contains(&live.value) => {
                format!("its client has not given the value {:?}", live.value)
            }
            (_, Some(live)) if !write.key.ends_with(format!("/{:x}", live.lease.0).as_bytes()) => {
                format!("the key has {} instead of the lease in its name", live.lease)
            }
            _ => return Ok(()),
        };
        let message =
            format!("a call of a lock or an election changes {:?} at {}, but {wrong}", write.key, applied.revision);
        Err(Violation::new(NAME, at, message).with([Related::Revision(applied.revision)]))
    }
}

//! The specification of the writes that the client library, or the Lock and Election services, make for a client.
//!
//! Each changes one key, which a client has asked for. A put stores a value that this client has given, and attaches the
//! lease that the key is named after.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::{NAME, PREFIX};
use crate::history::{KeyRange, Request, TxnOp};
use crate::ids::*;
use crate::observation::{Applied, Cause};
use crate::violation::{Related, Verdict, Violation};

#[derive(Clone, Debug, Default)]
pub(crate) struct Writes {
    /// The values that clients have given for each key.
    values: BTreeMap<Bytes, BTreeSet<Bytes>>,
    /// The keys that a client deletes directly. Such a request can take effect at any later time.
    evicted: BTreeSet<Bytes>,
    /// Whether an operation of the history puts a key of a queue, and whether one can delete such keys.
    has_other_writers: bool,
    has_other_deleters: bool,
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
    pub fn recorded(&mut self, request: &Request) {
        let prefix = PREFIX.as_bytes();
        request.visit_puts(&mut |put| self.has_other_writers |= put.key.starts_with(prefix));
        let mut deletes = |keys: &KeyRange| {
            self.has_other_deleters |= keys.contains(prefix) || keys.key.starts_with(prefix);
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

    /// Whether only a release or the end of its lease may delete the key of a holder.
    pub fn is_protected(&self, key: &Bytes) -> bool {
        self.values.contains_key(key)
            && !self.evicted.contains(key)
            && !self.has_other_writers
            && !self.has_other_deleters
    }

    /// Checks the writes of an entry, if the clients announce their requests.
    pub fn applied(&self, at: Moment, applied: &Applied) -> Verdict {
        if self.values.is_empty() || self.has_other_writers || matches!(applied.cause, Cause::LeaseRevoked(_)) {
            return Ok(());
        }
        let writes = applied.writes.as_deref().unwrap_or_default();
        let Some(write) = writes.iter().find(|write| write.key.starts_with(PREFIX.as_bytes())) else { return Ok(()) };
        let wrong = match (self.values.get(&write.key), &write.live) {
            (_, None) if self.has_other_deleters => return Ok(()),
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

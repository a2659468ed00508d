//! Checks that every acknowledged change has a record in the audit log of some member.
//!
//! A member writes the record before it responds, and the simulated log loses nothing, so a crash is no excuse.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::history::{Body, Request, Txn, TxnOp, TxnOpReply, TxnReply};
use crate::ids::*;
use crate::violation::{Related, Verdict, Violation};

/// The name of this check.
pub const NAME: &str = "audit";

/// What a record says about a change that has succeeded.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Change {
    operation: String,
    /// The lease of a grant or a revocation, and otherwise the revision.
    number: i64,
    /// `put` or `delete`, and the first key, for each write in order.
    writes: Vec<(String, Bytes)>,
}

impl Change {
    /// Describes a record. `keys` are its operations on keys, each with its name.
    pub fn new(operation: &str, number: i64, keys: impl IntoIterator<Item = (String, Bytes)>) -> Change {
        // The keys of a lease are not in the request.
        let writes = keys.into_iter().filter(|(name, _)| name != "read" && operation != "LeaseRevoke").collect();
        Change { operation: operation.to_owned(), number, writes }
    }

    /// Returns the record that a successful call needs, if it has changed anything.
    fn of(request: &Request, revision: Revision, body: &Body) -> Option<Change> {
        Some(match (request, body) {
            (Request::Put(put), _) => Change::new("Put", revision.0, [("put".into(), put.key.clone())]),
            (Request::DeleteRange(it), _) => {
                Change::new("DeleteRange", revision.0, [("delete".into(), it.keys.key.clone())])
            }
            (Request::Txn(txn), Body::Txn(reply)) => {
                Some(Change::new("Txn", revision.0, writes(txn, reply))).filter(|change| !change.writes.is_empty())?
            }
            (Request::Compact { revision }, _) => Change::new("Compact", revision.0, []),
            (_, Body::LeaseGrant { lease, .. }) => Change::new("LeaseGrant", lease.0, []),
            (Request::LeaseRevoke { lease }, _) => Change::new("LeaseRevoke", lease.0, []),
            _ => return None,
        })
    }
}

/// Returns the writes of the branch that has run.
fn writes(txn: &Txn, reply: &TxnReply) -> Vec<(String, Bytes)> {
    let branch = if reply.succeeded { &txn.success } else { &txn.failure };
    let of = |operation: (&TxnOp, &TxnOpReply)| match operation {
        (TxnOp::Put(put), _) => vec![("put".into(), put.key.clone())],
        (TxnOp::DeleteRange(delete), _) => vec![("delete".into(), delete.keys.key.clone())],
        (TxnOp::Txn(nested), TxnOpReply::Txn(reply)) => writes(nested, reply),
        _ => Vec::new(),
    };
    branch.iter().zip(&reply.replies).flat_map(of).collect()
}

/// The state of the check.
#[derive(Clone, Debug, Default)]
pub(crate) struct Audit {
    requests: BTreeMap<OpId, Request>,
    /// The number of equal records that no response has matched.
    records: BTreeMap<Change, u64>,
}

impl Audit {
    pub fn called(&mut self, op: OpId, request: &Request) {
        self.requests.insert(op, request.clone());
    }

    pub fn recorded(&mut self, change: Change) {
        *self.records.entry(change).or_default() += 1;
    }

    /// Ends a call, and returns the record that it needs.
    pub fn returned(&mut self, op: OpId, response: Option<(Revision, &Body)>) -> Option<Change> {
        let (request, (revision, body)) = self.requests.remove(&op).zip(response)?;
        Change::of(&request, revision, body)
    }

    /// Uses up the record of an acknowledged change.
    pub fn take(&mut self, at: Moment, op: OpId, change: Change) -> Verdict {
        match self.records.remove(&change) {
            Some(1) => {}
            Some(count) => _ = self.records.insert(change, count - 1),
            None => {
                let Change { operation, number, writes } = change;
                let message =
                    format!("{op} was acknowledged, but no audit log has {operation} {number} with {writes:?}");
                return Err(Violation::new(NAME, at, message).with([Related::Op(op)]));
            }
        }
        Ok(())
    }
}

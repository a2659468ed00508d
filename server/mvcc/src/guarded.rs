//! Fast path for the transaction that Kubernetes sends: if a key has a given `mod_revision`, put or delete it, and
//! otherwise optionally get it.
//!
//! This shape does not need the three passes of the general evaluator. One key lookup selects the branch, and its
//! single operation performs its own checks. The responses, events and state are the same as with [`crate::txn`].

use crate::command::{Compare, CompareResult, CompareTarget, Op, Response, Txn};
use crate::error::Error;
use crate::interval::End;
use crate::revision::Revision;
use crate::value::Values;
use crate::write::Writer;
use alloc::vec::Vec;

/// A transaction with one `mod_revision` comparison and at most one operation in each branch.
pub(crate) struct Guarded<'a> {
    key: &'a [u8],
    modified: i64,
    success: Option<&'a Op>,
    failure: Option<&'a Op>,
}

impl<'a> Guarded<'a> {
    pub fn of(txn: &'a Txn) -> Option<Guarded<'a>> {
        let [Compare { interval, result: CompareResult::Equal, target: CompareTarget::Mod(modified) }] =
            &txn.compare[..]
        else {
            return None;
        };
        let only = |ops: &'a [Op]| match ops {
            [] => Some(None),
            [op @ (Op::Put(_) | Op::DeleteRange(_))] => Some(Some(op)),
            // Other revisions are checked more strictly in a transaction than in a standalone range.
            [op @ Op::Range(query)] if query.revision == 0 => Some(Some(op)),
            _ => None,
        };
        let success = only(&txn.success)?;
        let failure = only(&txn.failure)?;
        (interval.end == End::Single).then_some(Guarded { key: &interval.start, modified: *modified, success, failure })
    }
}

impl Writer<'_> {
    /// Executes the transaction. After an error, the writer must be rolled back.
    pub(crate) fn guarded<V: Values>(
        &mut self,
        txn: &Guarded<'_>,
        values: &V,
    ) -> Result<Result<Response, Error>, V::Error> {
        let live = self
            .store
            .keys
            .get_before_write(txn.key)
            .map(|history| history.latest())
            .filter(|latest| latest.version.is_live());
        let succeeded = live.map_or(0, |live| live.at.main) == txn.modified;
        let response = match if succeeded { txn.success } else { txn.failure } {
            None => return Ok(Ok(Response::Txn { succeeded, responses: Vec::new() })),
            Some(Op::Put(put)) => self.put(put),
            Some(Op::DeleteRange(delete)) => self.delete_range(delete),
            Some(Op::Range(query)) => self.store.range(query, values)?.map(Response::Range),
            Some(Op::Txn(_)) => unreachable!("the fast path excludes nested transactions"),
        };
        Ok(response
            .map(|response| Response::Txn { succeeded, responses: alloc::vec![(response, Revision(self.seen()))] }))
    }
}

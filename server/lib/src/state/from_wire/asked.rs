//! Validates and normalizes a client's transaction before it is served or proposed.
//!
//! The meaning of a Raft entry cannot change, because older builds apply the same log. etcd gives a meaning to enum
//! values that the protocol does not define, so the member that receives the request rewrites those into an equivalent
//! form that every build understands.

use evenkeel_mvcc::{Error, Store, Txn};
use evenkeel_proto::etcdserverpb as pb;

use super::{PbOp, PbResult, PbTarget, TargetUnion, delete_range, put, range_query, txn, unplaced};

/// Converts `request`, or returns the error that etcd would return. It also normalizes `request` in place, so that
/// every build interprets it the same way.
pub fn validate_txn(request: &mut pb::TxnRequest, max_ops: usize) -> Result<Txn, Error> {
    remaining_operations(request, max_ops)?;
    spell_out(request);
    let txn = txn(request, &unplaced).or_else(|fault| first_fault(request, max_ops).and(Err(fault)))?;
    Store::check_txn(&txn, max_ops)?;
    Ok(txn)
}

/// How many operations remain for a nested transaction.
fn remaining_operations(request: &pb::TxnRequest, max_ops: usize) -> Result<usize, Error> {
    let ops = request.compare.len().max(request.success.len()).max(request.failure.len());
    max_ops.checked_sub(ops).ok_or(Error::TooManyOps)
}

/// Finds the first error, in etcd's order, in a request that cannot be converted for the store. Another error may
/// precede the part that failed to convert.
fn first_fault(request: &pb::TxnRequest, max_ops: usize) -> Result<(), Error> {
    let left = remaining_operations(request, max_ops)?;
    if request.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(Error::EmptyKey);
    }
    request.success.iter().chain(&request.failure).try_for_each(|op| match &op.request {
        Some(PbOp::RequestRange(range)) => range_query(range).map(drop),
        Some(PbOp::RequestPut(request)) => Store::check_put(&put(request, &unplaced)),
        Some(PbOp::RequestDeleteRange(request)) => Store::check_delete(&delete_range(request)),
        Some(PbOp::RequestTxn(nested)) => first_fault(nested, left),
        None => Err(Error::KeyNotFound),
    })
}

/// Rewrites comparisons with unknown enum values. In etcd, an unknown target compares as equal, and an unknown result
/// is true except for the value of a missing key. The keys are kept, so the required permissions do not change.
fn spell_out(request: &mut pb::TxnRequest) {
    const ALWAYS: (PbResult, i64) = (PbResult::Greater, -1);
    const NEVER: (PbResult, i64) = (PbResult::Less, 0);
    const EXISTS: (PbResult, i64) = (PbResult::Greater, 0);
    for compare in &mut request.compare {
        let (result, version) = match (PbResult::try_from(compare.result), PbTarget::try_from(compare.target)) {
            (Ok(_), Ok(_)) => continue,
            (Err(_), Ok(PbTarget::Value)) => EXISTS,
            (Err(_), _) | (Ok(PbResult::Equal), Err(_)) => ALWAYS,
            (Ok(_), Err(_)) => NEVER,
        };
        compare.set_result(result);
        compare.set_target(PbTarget::Version);
        compare.target_union = Some(TargetUnion::Version(version));
    }
    for op in request.success.iter_mut().chain(&mut request.failure) {
        if let Some(PbOp::RequestTxn(nested)) = &mut op.request {
            spell_out(nested);
        }
    }
}

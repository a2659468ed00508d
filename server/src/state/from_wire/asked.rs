//! A transaction as a client asks for it, before it is answered or proposed.
//!
//! What an entry means cannot change: older builds apply the same log. So where etcd gives a meaning to numbers that the
//! protocol lacks, the member that takes the request says the same in terms that every build knows.

use evenkeel_mvcc::{Error, Store, Txn};
use evenkeel_proto::etcdserverpb as pb;

use super::{PbOp, PbResult, PbTarget, TargetUnion, delete_range, put, range_query, txn, unplaced};

/// What `request` means, or the fault that etcd would name. Afterwards it means that to every build.
pub fn asked_txn(request: &mut pb::TxnRequest, max_ops: usize) -> Result<Txn, Error> {
    room_inside(request, max_ops)?;
    spell_out(request);
    let txn = txn(request, &unplaced).or_else(|fault| first_fault(request, max_ops).and(Err(fault)))?;
    Store::check_txn(&txn, max_ops)?;
    Ok(txn)
}

/// How many operations are left for a nested transaction.
fn room_inside(request: &pb::TxnRequest, max_ops: usize) -> Result<usize, Error> {
    let ops = request.compare.len().max(request.success.len()).max(request.failure.len());
    max_ops.checked_sub(ops).ok_or(Error::TooManyOps)
}

/// Of a request that the store cannot be asked about, for a part of it has no meaning: another fault may stand before that.
fn first_fault(request: &pb::TxnRequest, max_ops: usize) -> Result<(), Error> {
    let left = room_inside(request, max_ops)?;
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

/// To etcd an unknown target is equal to anything, and an unknown result holds, but not for the value of a missing key.
/// The keys stay, and with them the permissions that it takes.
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

//! Converts protobuf requests into the store's commands and queries.
//!
//! This module only translates. An invalid request, such as one with an unknown sort order or an empty operation, is an
//! error. The services never propose one, but if a Raft entry contains one, it becomes a command that the store
//! rejects.
//!
//! The values in a decoded entry are slices of its payload, so a value's WAL location is the payload's location plus
//! the slice's offset (see [`value_ref`]). `to_wire` does the reverse conversion.

mod asked;

use bytes::Bytes;
use evenkeel_mvcc::{
    Command, Compare, CompareResult, CompareTarget, DeleteRange, Error, Interval, Key, LeaseCheckpoint, LeaseId, Op,
    Put, RangeQuery, Revision, SortOrder, SortTarget, Txn, ValueRef,
};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_storage::ValueLocation;
use pb::compare::{CompareResult as PbResult, CompareTarget as PbTarget, TargetUnion};
use pb::request_op::Request as PbOp;

pub use asked::validate_txn;

/// Computes the WAL location of `value`, given the `payload` that it was decoded from and the payload's location.
///
/// Panics if `value` is not a slice of `payload`. That would mean that the decoder copied it and the location is wrong.
pub fn value_ref(place: ValueLocation, payload: &Bytes, value: &Bytes) -> ValueRef {
    if value.is_empty() {
        return ValueRef::EMPTY;
    }
    assert_eq!(place.len as usize, payload.len(), "the location must have the payload's length");
    let offset = (value.as_ptr() as usize).wrapping_sub(payload.as_ptr() as usize);
    let inside = offset.checked_add(value.len()).is_some_and(|end| end <= payload.len());
    assert!(inside, "a value is a slice of its payload");
    ValueRef {
        segment: place.segment,
        offset: place.offset + offset as u32, // The offset fits, because the payload's length does.
        len: value.len() as u32,
        crc: evenkeel_storage::value_crc(value),
    }
}

/// A reference to a value that has no WAL location yet. It is sufficient to validate a request before proposing it.
pub fn unplaced(value: &Bytes) -> ValueRef {
    ValueRef { len: u32::try_from(value.len()).unwrap_or(u32::MAX), ..ValueRef::EMPTY }
}

/// The store command in a Raft entry, or `None` if the entry does not concern keys or leases.
pub fn command(request: &pb::InternalRaftRequest, place: impl Fn(&Bytes) -> ValueRef) -> Option<Command> {
    if let Some(request) = &request.put {
        return Some(Command::Put(put(request, &place)));
    }
    if let Some(request) = &request.delete_range {
        return Some(Command::DeleteRange(delete_range(request)));
    }
    if let Some(request) = &request.txn {
        return Some(txn(request, &place).map_or_else(|_| refused(), Command::Txn));
    }
    if let Some(request) = &request.compaction {
        return Some(Command::Compact { revision: Revision(request.revision) });
    }
    if let Some(request) = &request.lease_grant {
        return Some(Command::LeaseGrant { id: LeaseId(request.id), ttl_seconds: request.ttl });
    }
    let granted_at = request.lease_granted_at;
    if let Some(request) = &request.lease_revoke {
        return Some(Command::LeaseRevoke { id: LeaseId(request.id), granted_at: index(granted_at) });
    }
    if let Some(request) = &request.lease_checkpoint {
        let checkpoints = request.checkpoints.iter().map(|checkpoint| LeaseCheckpoint {
            id: LeaseId(checkpoint.id),
            remaining_seconds: checkpoint.remaining_ttl,
            granted_at: index(checkpoint.granted_at),
        });
        return Some(Command::LeaseCheckpoint(checkpoints.collect()));
    }
    None
}

/// Converts an optional log index from the wire, where 0 means none.
fn index(index: u64) -> Option<u64> {
    (index != 0).then_some(index)
}

/// A command that the store always rejects: a put without a key.
fn refused() -> Command {
    Command::Put(put(&pb::PutRequest::default(), &unplaced))
}

/// Converts a put request.
pub fn put(request: &pb::PutRequest, place: &impl Fn(&Bytes) -> ValueRef) -> Put {
    Put {
        key: Key::from(&*request.key),
        value: place(&request.value),
        lease: LeaseId(request.lease),
        prev_kv: request.prev_kv,
        ignore_value: request.ignore_value,
        ignore_lease: request.ignore_lease,
    }
}

/// Converts a delete request.
pub fn delete_range(request: &pb::DeleteRangeRequest) -> DeleteRange {
    DeleteRange { interval: Interval::from_wire(&request.key, &request.range_end), prev_kv: request.prev_kv }
}

/// Converts a range request. As in etcd, the key is validated before the sort order.
pub fn range_query(request: &pb::RangeRequest) -> Result<RangeQuery, Error> {
    if request.key.is_empty() {
        return Err(Error::EmptyKey);
    }
    Ok(RangeQuery {
        interval: Interval::from_wire(&request.key, &request.range_end),
        revision: request.revision,
        limit: request.limit,
        order: SortOrder::from_wire(request.sort_order)?,
        target: SortTarget::from_wire(request.sort_target)?,
        keys_only: request.keys_only,
        count_only: request.count_only,
        min_mod: request.min_mod_revision,
        max_mod: request.max_mod_revision,
        min_create: request.min_create_revision,
        max_create: request.max_create_revision,
    })
}

/// Converts a transaction.
pub fn txn(request: &pb::TxnRequest, place: &impl Fn(&Bytes) -> ValueRef) -> Result<Txn, Error> {
    let ops = |ops: &[pb::RequestOp]| ops.iter().map(|request| op(request, place)).collect::<Result<Vec<_>, _>>();
    Ok(Txn {
        compare: request.compare.iter().map(compare).collect(),
        success: ops(&request.success)?,
        failure: ops(&request.failure)?,
    })
}

fn op(request: &pb::RequestOp, place: &impl Fn(&Bytes) -> ValueRef) -> Result<Op, Error> {
    Ok(match &request.request {
        Some(PbOp::RequestRange(request)) => Op::Range(range_query(request)?),
        Some(PbOp::RequestPut(request)) => Op::Put(put(request, place)),
        Some(PbOp::RequestDeleteRange(request)) => Op::DeleteRange(delete_range(request)),
        Some(PbOp::RequestTxn(request)) => Op::Txn(txn(request, place)?),
        None => return Err(Error::KeyNotFound), // etcd's error for an empty operation.
    })
}

/// Converts a comparison. As in etcd, an operand that is missing or of the wrong type counts as zero. An unknown result
/// means "equal" and an unknown target means the version, but only entries from older builds have those (see
/// [`validate_txn`]).
fn compare(request: &pb::Compare) -> Compare {
    let result = match PbResult::try_from(request.result) {
        Ok(PbResult::Equal) | Err(_) => CompareResult::Equal,
        Ok(PbResult::Greater) => CompareResult::Greater,
        Ok(PbResult::Less) => CompareResult::Less,
        Ok(PbResult::NotEqual) => CompareResult::NotEqual,
    };
    let operand = &request.target_union;
    let target = match PbTarget::try_from(request.target) {
        Ok(PbTarget::Version) | Err(_) => CompareTarget::Version(match operand {
            Some(TargetUnion::Version(version)) => *version,
            _ => 0,
        }),
        Ok(PbTarget::Create) => CompareTarget::Create(match operand {
            Some(TargetUnion::CreateRevision(revision)) => *revision,
            _ => 0,
        }),
        Ok(PbTarget::Mod) => CompareTarget::Mod(match operand {
            Some(TargetUnion::ModRevision(revision)) => *revision,
            _ => 0,
        }),
        Ok(PbTarget::Value) => CompareTarget::Value(match operand {
            Some(TargetUnion::Value(value)) => value.to_vec(),
            _ => Vec::new(),
        }),
        Ok(PbTarget::Lease) => CompareTarget::Lease(match operand {
            Some(TargetUnion::Lease(lease)) => *lease,
            _ => 0,
        }),
    };
    Compare { interval: Interval::from_wire(&request.key, &request.range_end), result, target }
}

/// Whether all operations of the transaction are serializable ranges, which a member can serve locally.
pub fn is_serializable(request: &pb::TxnRequest) -> bool {
    request.success.iter().chain(&request.failure).all(|op| match &op.request {
        Some(PbOp::RequestRange(range)) => range.serializable,
        _ => false,
    })
}

#[cfg(test)]
mod tests;

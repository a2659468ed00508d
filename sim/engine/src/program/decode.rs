//! Decodes the protobuf messages of a program's calls into the types of the history.

use bytes::Bytes;
use evenkeel_check::history::*;
use evenkeel_check::program::{Operation, Response};
use evenkeel_check::{LeaseId, Revision};
use evenkeel_proto::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};
use evenkeel_scenario::verb::CallKind;
use prost::Message;

use crate::cluster::convert;

/// Decodes the request of a method such as `Put`. A request that is invalid counts as one of an unknown method.
pub(super) fn operation(method: &str, message: Bytes) -> Operation {
    known_operation(method, message).unwrap_or_else(|| Operation::Other(method.to_owned()))
}

fn of<M: Message + Default>(message: Bytes) -> Option<M> {
    M::decode(message).ok()
}

fn known_operation(method: &str, message: Bytes) -> Option<Operation> {
    Some(Operation::Store(match method {
        "Range" | "RangeStream" => Request::Range(range(of(message)?)),
        "Put" => Request::Put(put(of(message)?)),
        "DeleteRange" => Request::DeleteRange(delete(of(message)?)),
        "Txn" => Request::Txn(txn(of(message)?)?),
        "Compact" => Request::Compact { revision: Revision(of::<pb::CompactionRequest>(message)?.revision) },
        "LeaseGrant" => {
            of(message).map(|it: pb::LeaseGrantRequest| Request::LeaseGrant { lease: LeaseId(it.id), ttl: it.ttl })?
        }
        "LeaseRevoke" => Request::LeaseRevoke { lease: LeaseId(of::<pb::LeaseRevokeRequest>(message)?.id) },
        "LeaseKeepAlive" => Request::LeaseKeepAlive { lease: LeaseId(of::<pb::LeaseKeepAliveRequest>(message)?.id) },
        "Lock" => return Some(Operation::Acquire(of::<lock::LockRequest>(message)?.name)),
        "Campaign" => return Some(Operation::Acquire(of::<election::CampaignRequest>(message)?.name)),
        "Unlock" => return Some(Operation::Release(of::<lock::UnlockRequest>(message)?.key)),
        "Resign" => return Some(Operation::Release(of::<election::ResignRequest>(message)?.leader?.key)),
        _ => return None,
    }))
}

/// Returns the kind by which a step selects a call.
pub(super) fn kind(operation: &Operation) -> CallKind {
    match operation {
        Operation::Store(Request::Put(_)) => CallKind::Put,
        Operation::Store(Request::Range(_)) => CallKind::Get,
        Operation::Store(Request::DeleteRange(_)) => CallKind::Delete,
        Operation::Store(Request::Txn(_)) => CallKind::Txn,
        Operation::Store(Request::LeaseGrant { .. }) => CallKind::LeaseGrant,
        Operation::Store(Request::LeaseRevoke { .. }) => CallKind::LeaseRevoke,
        Operation::Store(Request::LeaseKeepAlive { .. }) => CallKind::KeepAlive,
        Operation::Acquire(_) => CallKind::Lock,
        _ => CallKind::Other,
    }
}

/// Returns whether the operation is a put, a delete, or a transaction that contains one.
pub(super) fn is_write(operation: &Operation) -> bool {
    matches!(operation, Operation::Store(request) if request.may_write() && kind(operation) != CallKind::LeaseRevoke)
}

/// Decodes a successful response from its messages. Only `RangeStream` has more than one.
pub(super) fn response(method: &str, messages: &[Bytes]) -> Option<Response> {
    let message = messages.first()?.clone();
    let mut body = None;
    let mut lock_key = None;
    let mut with = |header: Option<pb::ResponseHeader>, decoded| {
        body = Some(decoded);
        header
    };
    let header = match method {
        "Range" => of(message).map(|it: pb::RangeResponse| with(it.header, Body::Range(convert::range_reply(it))))?,
        "RangeStream" => {
            let mut all = pb::RangeResponse::default();
            for chunk in messages {
                all.merge(&of::<pb::RangeStreamResponse>(chunk.clone())?.range_response?.encode_to_vec()[..]).ok()?;
            }
            with(all.header, Body::Range(convert::range_reply(all)))
        }
        "Put" => of(message).map(|it: pb::PutResponse| with(it.header, Body::Put(convert::put_reply(it))))?,
        "DeleteRange" => of(message)
            .map(|it: pb::DeleteRangeResponse| with(it.header, Body::DeleteRange(convert::delete_reply(it))))?,
        "Txn" => {
            of(message).and_then(|it: pb::TxnResponse| Some(with(it.header, Body::Txn(convert::txn_reply(it)?))))?
        }
        "LeaseGrant" => of(message).map(|it: pb::LeaseGrantResponse| {
            with(it.header, Body::LeaseGrant { lease: LeaseId(it.id), ttl: it.ttl })
        })?,
        "LeaseKeepAlive" => {
            of(message).map(|it: pb::LeaseKeepAliveResponse| with(it.header, Body::LeaseKeepAlive { ttl: it.ttl }))?
        }
        "Lock" => {
            let response: lock::LockResponse = of(message)?;
            lock_key = Some(response.key);
            response.header
        }
        "Campaign" => {
            let response: election::CampaignResponse = of(message)?;
            lock_key = response.leader.map(|leader| leader.key);
            response.header
        }
        _ => None,
    };
    Some(Response { revision: Revision(header.unwrap_or_default().revision), body, lock_key })
}

/// Converts a request to create a watch.
pub(super) fn watch(request: pb::WatchCreateRequest) -> WatchRequest {
    use pb::watch_create_request::FilterType;
    let has = |filter: FilterType| request.filters.contains(&(filter as i32));
    // An empty key means the smallest key.
    let key = if request.key.is_empty() { Bytes::from_static(b"\0") } else { request.key.clone() };
    WatchRequest {
        filters: WatchFilters { no_put: has(FilterType::Noput), no_delete: has(FilterType::Nodelete) },
        keys: KeyRange::span(key, request.range_end),
        start: Revision(request.start_revision),
        prev_kv: request.prev_kv,
        progress_notify: request.progress_notify,
        fragment: request.fragment,
    }
}

fn range(request: pb::RangeRequest) -> Range {
    use pb::range_request::{SortOrder as O, SortTarget as T};
    Range {
        sort_order: match request.sort_order() {
            O::None => SortOrder::None,
            O::Ascend => SortOrder::Ascend,
            O::Descend => SortOrder::Descend,
        },
        sort_target: match request.sort_target() {
            T::Key => SortTarget::Key,
            T::Version => SortTarget::Version,
            T::Create => SortTarget::Created,
            T::Mod => SortTarget::Modified,
            T::Value => SortTarget::Value,
        },
        keys: KeyRange::span(request.key, request.range_end),
        limit: request.limit,
        revision: Revision(request.revision),
        serializable: request.serializable,
        keys_only: request.keys_only,
        count_only: request.count_only,
        min_modified: Revision(request.min_mod_revision),
        max_modified: Revision(request.max_mod_revision),
        min_created: Revision(request.min_create_revision),
        max_created: Revision(request.max_create_revision),
    }
}

fn put(request: pb::PutRequest) -> Put {
    Put {
        key: request.key,
        value: if request.ignore_value { Put::KEEP_VALUE } else { request.value },
        lease: if request.ignore_lease { LeaseId::KEEP } else { LeaseId(request.lease) },
        prev_kv: request.prev_kv,
    }
}

fn delete(request: pb::DeleteRangeRequest) -> DeleteRange {
    DeleteRange { keys: KeyRange::span(request.key, request.range_end), prev_kv: request.prev_kv }
}

fn txn(request: pb::TxnRequest) -> Option<Txn> {
    use pb::request_op::Request as R;
    let op = |op: pb::RequestOp| {
        Some(match op.request? {
            R::RequestRange(it) => TxnOp::Range(range(it)),
            R::RequestPut(it) => TxnOp::Put(put(it)),
            R::RequestDeleteRange(it) => TxnOp::DeleteRange(delete(it)),
            R::RequestTxn(it) => TxnOp::Txn(Box::new(txn(it)?)),
        })
    };
    let [success, failure] =
        [request.success, request.failure].map(|ops| ops.into_iter().map(op).collect::<Option<_>>());
    Some(Txn { compares: request.compare.into_iter().map(compare).collect(), success: success?, failure: failure? })
}

/// Converts a comparison. As in etcd, a missing operand, or one of another type than the target, counts as zero.
fn compare(compare: pb::Compare) -> Compare {
    use pb::compare::{CompareResult as R, CompareTarget as K, TargetUnion as U};
    let relation = match compare.result() {
        R::Equal => Relation::Equal,
        R::Greater => Relation::Greater,
        R::Less => Relation::Less,
        R::NotEqual => Relation::NotEqual,
    };
    let target = match (compare.target(), compare.target_union) {
        (K::Version, Some(U::Version(it))) => Target::Version(it),
        (K::Create, Some(U::CreateRevision(it))) => Target::Created(Revision(it)),
        (K::Mod, Some(U::ModRevision(it))) => Target::Modified(Revision(it)),
        (K::Value, Some(U::Value(it))) => Target::Value(it),
        (K::Lease, Some(U::Lease(it))) => Target::Lease(LeaseId(it)),
        (K::Version, _) => Target::Version(0),
        (K::Create, _) => Target::Created(Revision(0)),
        (K::Mod, _) => Target::Modified(Revision(0)),
        (K::Value, _) => Target::Value(Bytes::new()),
        (K::Lease, _) => Target::Lease(LeaseId::NONE),
    };
    Compare { keys: KeyRange::span(compare.key, compare.range_end), relation, target }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decoding_reverses_the_encoding_of_the_simulators_own_clients() {
        let keys = KeyRange::span("a", "b");
        let range = Range {
            limit: 3,
            revision: Revision(4),
            sort_order: SortOrder::Descend,
            sort_target: SortTarget::Created,
            serializable: true,
            keys_only: true,
            min_modified: Revision(1),
            max_modified: Revision(2),
            min_created: Revision(5),
            max_created: Revision(6),
            ..Range::of(keys.clone())
        };
        let targets = [Target::Version(1), Target::Created(Revision(2)), Target::Modified(Revision(3))];
        let targets = targets.into_iter().chain([Target::Value("v".into()), Target::Lease(LeaseId(4))]);
        let relations = [Relation::Equal, Relation::Greater, Relation::Less, Relation::NotEqual].into_iter().cycle();
        let compares =
            targets.zip(relations).map(|(target, relation)| Compare { keys: keys.clone(), relation, target });
        let put = Put { key: "a".into(), value: Put::KEEP_VALUE, lease: LeaseId::KEEP, prev_kv: true };
        let inner = Txn { success: vec![TxnOp::Put(put)], ..Txn::default() };
        let txn = Txn {
            compares: compares.collect(),
            success: vec![TxnOp::Range(range), TxnOp::Txn(Box::new(inner))],
            failure: vec![TxnOp::DeleteRange(DeleteRange { keys: keys.clone(), prev_kv: true })],
        };
        let decoded = operation("Txn", convert::txn(&txn).encode_to_vec().into());
        assert!(matches!(&decoded, Operation::Store(Request::Txn(it)) if *it == txn), "{decoded:?}");
    }
}

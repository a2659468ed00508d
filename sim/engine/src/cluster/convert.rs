//! Conversions between the history's requests and responses and etcd's protobuf messages.

use bytes::Bytes;
use evenkeel_check::access::PermissionType;
use evenkeel_check::history::*;
use evenkeel_check::{LeaseId, MemberId, Revision, Term};
use evenkeel_proto::authpb::permission::Type;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_proto::mvccpb;
use evenkeel_types::error::RequestError;

/// Converts a range request to protobuf.
pub fn range(range: &Range) -> pb::RangeRequest {
    let mut request = pb::RangeRequest {
        key: range.keys.key.clone(),
        range_end: range.keys.end.clone(),
        limit: range.limit,
        revision: range.revision.0,
        serializable: range.serializable,
        keys_only: range.keys_only,
        count_only: range.count_only,
        min_mod_revision: range.min_modified.0,
        max_mod_revision: range.max_modified.0,
        min_create_revision: range.min_created.0,
        max_create_revision: range.max_created.0,
        ..Default::default()
    };
    use pb::range_request::{SortOrder as O, SortTarget as T};
    request.set_sort_order(match range.sort_order {
        SortOrder::None => O::None,
        SortOrder::Ascend => O::Ascend,
        SortOrder::Descend => O::Descend,
    });
    request.set_sort_target(match range.sort_target {
        SortTarget::Key => T::Key,
        SortTarget::Version => T::Version,
        SortTarget::Created => T::Create,
        SortTarget::Modified => T::Mod,
        SortTarget::Value => T::Value,
    });
    request
}

/// Converts a put request to protobuf.
pub fn put(put: &Put) -> pb::PutRequest {
    let ignore_value = put.value == Put::KEEP_VALUE;
    pb::PutRequest {
        key: put.key.clone(),
        value: if ignore_value { Bytes::new() } else { put.value.clone() },
        lease: put.named_lease().unwrap_or_default().0,
        prev_kv: put.prev_kv,
        ignore_value,
        ignore_lease: put.lease == LeaseId::KEEP,
    }
}

/// Converts a delete request to protobuf.
pub fn delete(delete: &DeleteRange) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest { key: delete.keys.key.clone(), range_end: delete.keys.end.clone(), prev_kv: delete.prev_kv }
}

/// Converts a transaction to protobuf.
pub fn txn(txn: &Txn) -> pb::TxnRequest {
    pb::TxnRequest {
        compare: txn.compares.iter().map(compare).collect(),
        success: txn.success.iter().map(op).collect(),
        failure: txn.failure.iter().map(op).collect(),
    }
}

fn op(op: &TxnOp) -> pb::RequestOp {
    use pb::request_op::Request as R;
    let request = match op {
        TxnOp::Put(p) => R::RequestPut(put(p)),
        TxnOp::Range(r) => R::RequestRange(range(r)),
        TxnOp::DeleteRange(d) => R::RequestDeleteRange(delete(d)),
        TxnOp::Txn(t) => R::RequestTxn(txn(t)),
    };
    pb::RequestOp { request: Some(request) }
}

/// Converts a comparison to protobuf.
pub fn compare(compare: &Compare) -> pb::Compare {
    use pb::compare::{CompareResult as R, CompareTarget as K, TargetUnion as U};
    let (kind, value) = match &compare.target {
        Target::Version(v) => (K::Version, U::Version(*v)),
        Target::Created(v) => (K::Create, U::CreateRevision(v.0)),
        Target::Modified(v) => (K::Mod, U::ModRevision(v.0)),
        Target::Value(v) => (K::Value, U::Value(v.clone())),
        Target::Lease(v) => (K::Lease, U::Lease(v.0)),
    };
    let result = match compare.relation {
        Relation::Equal => R::Equal,
        Relation::Greater => R::Greater,
        Relation::Less => R::Less,
        Relation::NotEqual => R::NotEqual,
    };
    pb::Compare {
        result: result as i32,
        target: kind as i32,
        key: compare.keys.key.clone(),
        range_end: compare.keys.end.clone(),
        target_union: Some(value),
    }
}

/// Converts a watch request to protobuf.
pub fn watch(request: &WatchRequest) -> pb::WatchCreateRequest {
    use pb::watch_create_request::FilterType;
    let mut filters = Vec::new();
    if request.filters.no_put {
        filters.push(FilterType::Noput as i32);
    }
    if request.filters.no_delete {
        filters.push(FilterType::Nodelete as i32);
    }
    pb::WatchCreateRequest {
        key: request.keys.key.clone(),
        range_end: request.keys.end.clone(),
        start_revision: request.start.0,
        progress_notify: request.progress_notify,
        filters,
        prev_kv: request.prev_kv,
        watch_id: 0,
        fragment: request.fragment,
    }
}

/// Converts a key-value pair from protobuf.
pub fn key_value(kv: mvccpb::KeyValue) -> KeyValue {
    KeyValue {
        key: kv.key,
        value: kv.value,
        created: Revision(kv.create_revision),
        modified: Revision(kv.mod_revision),
        version: kv.version,
        lease: LeaseId(kv.lease),
    }
}

/// Converts a range response from protobuf.
pub fn range_reply(reply: pb::RangeResponse) -> RangeReply {
    RangeReply { kvs: reply.kvs.into_iter().map(key_value).collect(), more: reply.more, count: reply.count }
}

/// Converts a put response from protobuf.
pub fn put_reply(reply: pb::PutResponse) -> PutReply {
    PutReply { prev_kv: reply.prev_kv.map(key_value) }
}

/// Converts a delete response from protobuf.
pub fn delete_reply(reply: pb::DeleteRangeResponse) -> DeleteReply {
    DeleteReply { deleted: reply.deleted, prev_kvs: reply.prev_kvs.into_iter().map(key_value).collect() }
}

/// Converts a transaction's response from protobuf. Returns `None` if the response to an operation is empty.
pub fn txn_reply(reply: pb::TxnResponse) -> Option<TxnReply> {
    use pb::response_op::Response as R;
    let mut replies = Vec::with_capacity(reply.responses.len());
    for op in reply.responses {
        replies.push(match op.response? {
            R::ResponsePut(r) => TxnOpReply::Put(put_reply(r)),
            R::ResponseRange(r) => TxnOpReply::Range(range_reply(r)),
            R::ResponseDeleteRange(r) => TxnOpReply::DeleteRange(delete_reply(r)),
            R::ResponseTxn(r) => TxnOpReply::Txn(txn_reply(r)?),
        });
    }
    Some(TxnReply { succeeded: reply.succeeded, replies })
}

/// Converts a permission type from protobuf.
pub fn rights_of(kind: Type) -> Vec<PermissionType> {
    match kind {
        Type::Read => vec![PermissionType::Read],
        Type::Write => vec![PermissionType::Write],
        Type::Readwrite => vec![PermissionType::Read, PermissionType::Write],
    }
}

/// Converts a watch event from protobuf.
pub fn event(event: mvccpb::Event) -> Event {
    let deleted = event.r#type() == mvccpb::event::EventType::Delete;
    Event { deleted, kv: event.kv.map(key_value).unwrap_or_default(), prev_kv: event.prev_kv.map(key_value) }
}

/// Converts a response header from protobuf. `member` returns the number of the member that sent it.
pub fn header(header: Option<&pb::ResponseHeader>, member: impl Fn(&pb::ResponseHeader) -> MemberId) -> Header {
    let header = header.cloned().unwrap_or_default();
    let revision = Revision(header.revision);
    let term = Term(header.raft_term);
    Header { member: member(&header), id: header.member_id, revision, term }
}

/// Classifies an error: either the operation certainly had no effect, or its outcome is unknown.
pub fn failed(status: &tonic::Status) -> Outcome {
    use tonic::Code;
    let text = status.message();
    match status.code() {
        Code::OutOfRange if text.contains("compacted") => Outcome::DefinitelyNot(Rejection::Compacted),
        Code::OutOfRange if text.contains("future revision") => Outcome::DefinitelyNot(Rejection::FutureRevision),
        Code::NotFound if text.contains("lease not found") => Outcome::DefinitelyNot(Rejection::LeaseNotFound),
        Code::FailedPrecondition if text.contains("lease already exists") => {
            Outcome::DefinitelyNot(Rejection::LeaseExists)
        }
        Code::FailedPrecondition if text.contains("not supported for learner") => {
            Outcome::DefinitelyNot(Rejection::NotAllowed)
        }
        Code::PermissionDenied => Outcome::DefinitelyNot(Rejection::Denied),
        _ if RequestError::from_text(text).is_some_and(RequestError::is_about_the_caller) => {
            Outcome::DefinitelyNot(Rejection::NotLoggedIn)
        }
        Code::InvalidArgument => Outcome::DefinitelyNot(Rejection::Invalid),
        Code::ResourceExhausted if text.contains("space exceeded") => Outcome::DefinitelyNot(Rejection::NoSpace),
        Code::ResourceExhausted => Outcome::DefinitelyNot(Rejection::Overloaded),
        Code::Unavailable if text.contains("leader changed") => Outcome::Unknown(UnknownReason::LeaderChanged),
        Code::Unavailable if text.contains("timed out") => Outcome::Unknown(UnknownReason::Timeout),
        Code::Unavailable if text.contains("stopped") => Outcome::Unknown(UnknownReason::Stopped),
        Code::Unavailable if text.contains("connect") => Outcome::Unknown(UnknownReason::ConnectionReset),
        // Only etcd returns this, during a leadership transfer.
        Code::Unknown if text == "raft proposal dropped" => Outcome::Unknown(UnknownReason::Unavailable),
        Code::Unavailable => Outcome::Unknown(UnknownReason::Unavailable),
        Code::DeadlineExceeded => Outcome::Unknown(UnknownReason::Timeout),
        Code::Cancelled => Outcome::Unknown(UnknownReason::Cancelled),
        _ => Outcome::Unknown(UnknownReason::Other),
    }
}

/// Returns a value that is unique in the run and identifies its writer, padded with dots to `size` bytes.
pub fn unique_value(client: u64, sequence: u64, size: usize) -> Bytes {
    let mut value = format!("c{client}:{sequence}").into_bytes();
    value.resize(value.len().max(size), b'.');
    value.into()
}

//! Describes a request in a span, with etcd's names for the span and its attributes. Values and passwords are left out.

use evenkeel_proto::etcdserverpb::request_op::Request;
use evenkeel_proto::etcdserverpb::watch_request::RequestUnion;
use evenkeel_proto::{etcdserverpb as pb, v3electionpb, v3lockpb};
use opentelemetry::KeyValue;
use prost::Message;

/// A longer key is truncated, which bounds the memory of the export queue and the size of a batch.
const KEY_BYTES_MAX: usize = 1 << 10;

/// Returns the name and the attributes of the span for an encoded request of a method such as `KV/Put`, if it has one.
pub(super) fn describe(method: &str, request: &[u8]) -> Option<(&'static str, Vec<KeyValue>)> {
    Some(match method {
        "KV/Range" => {
            let it: pb::RangeRequest = decode(request)?;
            ("range", [range(&it), vec![KeyValue::new("keys_only", it.keys_only)]].concat())
        }
        "KV/RangeStream" => ("range_streaming", range(&decode(request)?)),
        "KV/Put" => ("put", vec![key("key", &decode::<pb::PutRequest>(request)?.key)]),
        "KV/DeleteRange" => {
            let it: pb::DeleteRangeRequest = decode(request)?;
            ("delete_range", vec![key("range_begin", &it.key), key("range_end", &it.range_end)])
        }
        "KV/Txn" => ("txn", txn(&decode(request)?)),
        "KV/Compact" => {
            let it: pb::CompactionRequest = decode(request)?;
            ("compact", vec![KeyValue::new("is_physical", it.physical), KeyValue::new("rev", it.revision)])
        }
        "Lease/LeaseGrant" => {
            let it: pb::LeaseGrantRequest = decode(request)?;
            ("lease_grant", vec![KeyValue::new("id", it.id), KeyValue::new("ttl", it.ttl)])
        }
        "Lease/LeaseRevoke" => {
            ("lease_revoke", vec![KeyValue::new("id", decode::<pb::LeaseRevokeRequest>(request)?.id)])
        }
        "Lease/LeaseKeepAlive" => {
            ("lease_renew", vec![KeyValue::new("id", decode::<pb::LeaseKeepAliveRequest>(request)?.id)])
        }
        "Watch/Watch" => match decode::<pb::WatchRequest>(request)?.request_union? {
            RequestUnion::CreateRequest(it) => ("watch", watch(&it)),
            _ => return None,
        },
        // etcd names these keys in the spans of the requests that implement the call.
        "Lock/Lock" => ("lock", vec![key("key", &decode::<v3lockpb::LockRequest>(request)?.name)]),
        "Lock/Unlock" => ("unlock", vec![key("key", &decode::<v3lockpb::UnlockRequest>(request)?.key)]),
        "Election/Campaign" => ("campaign", vec![key("key", &decode::<v3electionpb::CampaignRequest>(request)?.name)]),
        "Election/Proclaim" => {
            ("proclaim", vec![key("key", &decode::<v3electionpb::ProclaimRequest>(request)?.leader?.key)])
        }
        "Election/Resign" => ("resign", vec![key("key", &decode::<v3electionpb::ResignRequest>(request)?.leader?.key)]),
        "Election/Leader" | "Election/Observe" => {
            ("leader", vec![key("key", &decode::<v3electionpb::LeaderRequest>(request)?.name)])
        }
        _ => return None,
    })
}

fn decode<M: Message + Default>(request: &[u8]) -> Option<M> {
    M::decode(request).ok()
}

/// OTLP requires UTF-8, so other bytes are replaced.
fn key(name: &'static str, key: &[u8]) -> KeyValue {
    let mark = if KEY_BYTES_MAX < key.len() { "…" } else { "" };
    KeyValue::new(name, String::from_utf8_lossy(&key[..key.len().min(KEY_BYTES_MAX)]).into_owned() + mark)
}

fn range(it: &pb::RangeRequest) -> Vec<KeyValue> {
    vec![
        key("range_begin", &it.key),
        key("range_end", &it.range_end),
        KeyValue::new("rev", it.revision),
        KeyValue::new("limit", it.limit),
        KeyValue::new("count_only", it.count_only),
    ]
}

fn watch(it: &pb::WatchCreateRequest) -> Vec<KeyValue> {
    vec![
        key("key", &it.key),
        key("range_end", &it.range_end),
        KeyValue::new("start_rev", it.start_revision),
        KeyValue::new("progress_notify", it.progress_notify),
        KeyValue::new("prev_kv", it.prev_kv),
        KeyValue::new("fragment", it.fragment),
    ]
}

fn txn(it: &pb::TxnRequest) -> Vec<KeyValue> {
    let success = || {
        it.success.iter().flat_map(|operation| &operation.request).map(|request| match request {
            Request::RequestRange(it) => ("range", Some(&it.key[..]), None),
            Request::RequestPut(it) => ("put", Some(&it.key[..]), Some(it.lease)),
            Request::RequestDeleteRange(it) => ("delete_range", Some(&it.key[..]), None),
            Request::RequestTxn(_) => ("txn", None, None),
        })
    };
    let is_read = |operation: &pb::RequestOp| matches!(operation.request, Some(Request::RequestRange(_)));
    vec![
        key("compare_first_key", it.compare.first().map(|first| &first.key[..]).unwrap_or_default()),
        key("success_first_key", success().find_map(|(_, key, _)| key).unwrap_or_default()),
        KeyValue::new("success_first_type", success().next().map_or("", |(kind, ..)| kind)),
        KeyValue::new("success_first_lease", success().find_map(|(.., lease)| lease).unwrap_or(-1)),
        KeyValue::new("compare_len", it.compare.len() as i64),
        KeyValue::new("success_len", it.success.len() as i64),
        KeyValue::new("failure_len", it.failure.len() as i64),
        KeyValue::new("read_only", it.success.iter().chain(&it.failure).all(is_read)),
    ]
}

//! Sends the requests of the history through the client library's typed API, as an application does. The checkers then cover
//! its builders, its choice of which calls to retry, and its response types.

use bytes::Bytes;
use evenkeel_check::history::*;
use evenkeel_check::{LeaseId, Revision};
use evenkeel_client as api;
use evenkeel_client::{Client, Error};
use evenkeel_proto::etcdserverpb as pb;
use tonic::Status;

use crate::cluster::convert;

/// The smallest key, which as the end of a range means that there is no upper bound.
const ZERO: &[u8] = &[0];

/// The most specific way in which the typed API can express a key range.
pub(super) enum Shape {
    Key,
    All,
    From,
    Prefix,
    Until(Vec<u8>),
}

impl Shape {
    pub fn of(key: &[u8], end: &[u8]) -> Shape {
        let is_prefix = matches!((key.split_last(), end.split_last()),
            (Some((last, start)), Some((next, same))) if start == same && last.checked_add(1) == Some(*next));
        match (key, end) {
            (_, []) => Shape::Key,
            (ZERO, ZERO) => Shape::All,
            (_, ZERO) => Shape::From,
            _ if is_prefix => Shape::Prefix,
            _ => Shape::Until(end.into()),
        }
    }
}

/// Sets the key range of a builder. `$until` is its method for an explicit end.
macro_rules! over {
    ($builder:expr, $key:expr, $end:expr, $until:ident) => {
        match Shape::of(&$key, &$end) {
            Shape::Key => $builder,
            Shape::All => $builder.with_all_keys(),
            Shape::From => $builder.with_from_key(),
            Shape::Prefix => $builder.with_prefix(),
            Shape::Until(end) => $builder.$until(end),
        }
    };
}
pub(super) use over;

/// Applies `option` to a builder if `is_set`.
pub(super) fn with<T>(builder: T, is_set: bool, option: impl FnOnce(T) -> T) -> T {
    if is_set { option(builder) } else { builder }
}

fn put(put: &Put) -> (Bytes, Bytes, Option<api::PutOptions>) {
    let request = convert::put(put);
    let options = with(api::PutOptions::new().with_lease(request.lease), request.prev_kv, |it| it.with_prev_key());
    let options = with(options, request.ignore_value, |it| it.with_ignore_value());
    (request.key, request.value, Some(with(options, request.ignore_lease, |it| it.with_ignore_lease())))
}

fn get(range: &Range) -> Option<api::GetOptions> {
    let request = convert::range(range);
    let options = over!(api::GetOptions::new(), request.key, request.range_end, with_range)
        .with_limit(request.limit)
        .with_revision(request.revision)
        .with_sort(request.sort_target(), request.sort_order())
        .with_min_mod_revision(request.min_mod_revision)
        .with_max_mod_revision(request.max_mod_revision)
        .with_min_create_revision(request.min_create_revision)
        .with_max_create_revision(request.max_create_revision);
    let options = with(options, request.serializable, |it| it.with_serializable());
    let options = with(options, request.keys_only, |it| it.with_keys_only());
    Some(with(options, request.count_only, |it| it.with_count_only()))
}

fn delete(delete: &DeleteRange) -> Option<api::DeleteOptions> {
    let options = over!(api::DeleteOptions::new(), delete.keys.key, delete.keys.end, with_range);
    Some(with(options, delete.prev_kv, |it| it.with_prev_key()))
}

fn compare(compare: &Compare) -> api::Compare {
    let KeyRange { key, end } = &compare.keys;
    let op = convert::compare(compare).result();
    let single = match &compare.target {
        Target::Version(version) => api::Compare::version(&key[..], op, *version),
        Target::Created(revision) => api::Compare::create_revision(&key[..], op, revision.0),
        Target::Modified(revision) => api::Compare::mod_revision(&key[..], op, revision.0),
        Target::Value(value) => api::Compare::value(&key[..], op, &value[..]),
        Target::Lease(lease) => api::Compare::lease(&key[..], op, lease.0),
    };
    match Shape::of(key, end) {
        Shape::Key => single,
        Shape::Prefix => single.with_prefix(),
        _ => single.with_range(&end[..]),
    }
}

fn txn(request: &Txn) -> api::Txn {
    let operation = |operation: &TxnOp| match operation {
        TxnOp::Put(request) => {
            let (key, value, options) = put(request);
            api::TxnOp::put(key, value, options)
        }
        TxnOp::Range(request) => api::TxnOp::get(&request.keys.key[..], get(request)),
        TxnOp::DeleteRange(request) => api::TxnOp::delete(&request.keys.key[..], delete(request)),
        TxnOp::Txn(request) => api::TxnOp::txn(txn(request)),
    };
    let [success, failure] = [&request.success, &request.failure].map(|it| Vec::from_iter(it.iter().map(operation)));
    api::Txn::new().when(Vec::from_iter(request.compares.iter().map(compare))).and_then(success).or_else(failure)
}

/// Converts a key-value pair of the typed API.
pub fn key_value(kv: api::KeyValue) -> KeyValue {
    let created = Revision(kv.create_revision());
    let modified = Revision(kv.mod_revision());
    let version = kv.version();
    let lease = LeaseId(kv.lease());
    let (key, value) = kv.into_key_value();
    KeyValue { key: key.into(), value: value.into(), created, modified, version, lease }
}

fn put_reply(mut response: api::PutResponse) -> PutReply {
    PutReply { prev_kv: response.take_prev_key().map(key_value) }
}

fn range_reply(mut response: api::GetResponse) -> RangeReply {
    let kvs = response.take_kvs().into_iter().map(key_value).collect();
    RangeReply { kvs, more: response.more(), count: response.count() }
}

fn delete_reply(response: &api::DeleteResponse) -> DeleteReply {
    DeleteReply { deleted: response.deleted(), prev_kvs: response.prev_kvs().iter().cloned().map(key_value).collect() }
}

fn txn_reply(response: &api::TxnResponse) -> TxnReply {
    let reply = |response| match response {
        api::TxnOpResponse::Put(response) => TxnOpReply::Put(put_reply(response)),
        api::TxnOpResponse::Get(response) => TxnOpReply::Range(range_reply(response)),
        api::TxnOpResponse::Delete(response) => TxnOpReply::DeleteRange(delete_reply(&response)),
        api::TxnOpResponse::Txn(response) => TxnOpReply::Txn(txn_reply(&response)),
    };
    TxnReply { succeeded: response.succeeded(), replies: response.op_responses().into_iter().map(reply).collect() }
}

/// Converts a response header of the typed API.
pub fn header(header: Option<&api::ResponseHeader>) -> pb::ResponseHeader {
    let header = header.cloned().unwrap_or_default();
    let cluster_id = header.cluster_id();
    let member_id = header.member_id();
    pb::ResponseHeader { cluster_id, member_id, revision: header.revision(), raft_term: header.raft_term() }
}

/// Sends a request, and returns the header and the body of its response.
pub(super) async fn send(client: &Client, request: &Request) -> Result<(pb::ResponseHeader, Body), Error> {
    Ok(match request {
        Request::Put(request) => {
            let (key, value, options) = put(request);
            let response = client.put(key, value, options).await?;
            (header(response.header()), Body::Put(put_reply(response)))
        }
        Request::Range(request) => {
            let response = client.get(&request.keys.key[..], get(request)).await?;
            (header(response.header()), Body::Range(range_reply(response)))
        }
        Request::DeleteRange(request) => {
            let response = client.delete(&request.keys.key[..], delete(request)).await?;
            (header(response.header()), Body::DeleteRange(delete_reply(&response)))
        }
        Request::Txn(request) => {
            let response = client.txn(txn(request)).await?;
            (header(response.header()), Body::Txn(txn_reply(&response)))
        }
        Request::Compact { revision } => {
            let options = api::CompactionOptions::new().with_physical();
            (header(client.compact(revision.0, Some(options)).await?.header()), Body::Compact)
        }
        Request::LeaseGrant { lease, ttl } => {
            let response = client.lease_grant(*ttl, Some(api::LeaseGrantOptions::new().with_id(lease.0))).await?;
            (header(response.header()), Body::LeaseGrant { lease: LeaseId(response.id()), ttl: response.ttl() })
        }
        Request::LeaseRevoke { lease } => (header(client.lease_revoke(lease.0).await?.header()), Body::LeaseRevoke),
        Request::LeaseKeepAlive { lease } => {
            // This renews the lease twice, so an error does not show that it was not renewed.
            let unknown = |_| Error::InDoubt(Status::cancelled("a renewal has failed"));
            let (keeper, mut responses) = client.lease_keep_alive(lease.0).await.map_err(unknown)?;
            keeper.keep_alive().await.map_err(unknown)?;
            let response = responses.message().await?.filter(|it| it.id() == keeper.id()).expect("it was just queued");
            (header(response.header()), Body::LeaseKeepAlive { ttl: response.ttl() })
        }
        Request::LeaseTimeToLive { lease, keys } => {
            let options = with(api::LeaseTimeToLiveOptions::new(), *keys, |it| it.with_keys());
            let response = client.lease_time_to_live(lease.0, Some(options)).await?;
            let keys = response.keys().iter().cloned().map(Bytes::from).collect();
            let body = Body::LeaseTimeToLive { ttl: response.ttl(), granted: response.granted_ttl(), keys };
            (header(response.header()), body)
        }
        Request::LeaseLeases => {
            let response = client.leases().await?;
            let leases = response.leases().iter().map(|lease| LeaseId(lease.id())).collect();
            (header(response.header()), Body::LeaseLeases { leases })
        }
    })
}

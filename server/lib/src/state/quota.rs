//! Size accounting for the space quota and for the request size limit.
//!
//! The quota counts logical data (all stored versions and leases), not disk usage. A compaction therefore frees quota
//! immediately, and deleted keys count until they are compacted.

use evenkeel_mvcc::Store;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_proto::etcdserverpb::request_op::Request;
use prost::Message;

use super::published::Published;

/// The cost of a put in addition to its key and value, as in etcd.
pub const PUT_OVERHEAD_BYTES: u64 = 256;
/// The cost of a lease, as in etcd.
const LEASE_BYTES: u64 = 64;
/// The cost of a stored version in addition to its key and value. This is its minimum size in memory.
pub const VERSION_BYTES: u64 = 64;

/// The bytes that a request would add to the store, or `None` for requests that the quota never rejects.
pub fn cost(request: &pb::InternalRaftRequest) -> Option<u64> {
    if let Some(put) = &request.put {
        return Some(put_cost(put));
    }
    if let Some(txn) = &request.txn {
        return Some(txn_cost(txn)).filter(|cost| 0 < *cost);
    }
    request.lease_grant.as_ref().map(|_| LEASE_BYTES)
}

fn put_cost(put: &pb::PutRequest) -> u64 {
    put.key.len() as u64 + put.value.len() as u64 + PUT_OVERHEAD_BYTES
}

/// The cost of the more expensive branch, including nested transactions.
fn txn_cost(txn: &pb::TxnRequest) -> u64 {
    let branch = |ops: &[pb::RequestOp]| {
        ops.iter()
            .map(|op| match &op.request {
                Some(Request::RequestPut(put)) => put_cost(put),
                Some(Request::RequestTxn(txn)) => txn_cost(txn),
                _ => 0,
            })
            .sum::<u64>()
    };
    branch(&txn.success).max(branch(&txn.failure))
}

/// The size that the entry would have in etcd, given that it has `bytes` here. Evenkeel's header is larger, but the
/// same requests must fit the size limit.
pub fn entry_bytes(request: &pb::InternalRaftRequest, bytes: usize, published: &Published) -> usize {
    let Some(ours) = &request.header else { return bytes };
    let mut etcds = pb::RequestHeader { id: ours.id, ..Default::default() };
    if !ours.username.is_empty()
        && let Some(users) = published.auth().filter(|users| users.is_enabled())
    {
        (etcds.username, etcds.auth_revision) = (ours.username.clone(), users.revision());
    }
    let framed = |len| prost::length_delimiter_len(len) + len;
    bytes - framed(ours.encoded_len()) + framed(etcds.encoded_len())
}

/// The number of bytes that count against the quota.
pub fn used_bytes(store: &Store) -> u64 {
    store.live_bytes() + VERSION_BYTES * store.usage().versions + LEASE_BYTES * store.lease_count() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(bytes: usize) -> pb::PutRequest {
        pb::PutRequest { key: "k".into(), value: vec![0; bytes].into(), ..Default::default() }
    }

    fn op(request: Request) -> pb::RequestOp {
        pb::RequestOp { request: Some(request) }
    }

    #[test]
    fn a_transaction_costs_its_dearer_branch_with_nested_ones() {
        let nested = pb::TxnRequest { success: vec![op(Request::RequestPut(put(1000)))], ..Default::default() };
        let txn = pb::TxnRequest {
            success: vec![op(Request::RequestPut(put(10)))],
            failure: vec![op(Request::RequestTxn(nested))],
            ..Default::default()
        };
        let request = pb::InternalRaftRequest { txn: Some(txn), ..Default::default() };
        assert_eq!(cost(&request), Some(1 + 1000 + PUT_OVERHEAD_BYTES));
    }

    #[test]
    fn deletes_compactions_and_reads_cost_nothing() {
        let delete = pb::InternalRaftRequest { delete_range: Some(Default::default()), ..Default::default() };
        let compact = pb::InternalRaftRequest { compaction: Some(Default::default()), ..Default::default() };
        let txn = pb::InternalRaftRequest { txn: Some(Default::default()), ..Default::default() };
        for request in [delete, compact, txn] {
            assert_eq!(cost(&request), None);
        }
    }
}

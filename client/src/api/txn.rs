//! Transactions. A transaction that contains no write, in either branch and at any depth, is retried like a read.

use bytes::Bytes;
use evenkeel_proto::etcdserverpb as pb;
pub use pb::compare::CompareResult as CompareOp;
use pb::compare::{CompareTarget, TargetUnion};
use pb::request_op::Request;
use pb::response_op::Response;

use super::kv::{DeleteOptions, DeleteResponse, GetOptions, GetResponse, PutOptions, PutResponse};
use super::range::Range;
use super::{Client, FromWire, ResponseHeader, bytes, read, write};
use crate::error::Result;

const PATH: &str = "/etcdserverpb.KV/Txn";

impl Client {
    /// Evaluates the comparisons and then runs one of two lists of operations, all atomically.
    pub async fn txn(&self, txn: Txn) -> Result<TxnResponse> {
        if let ([compare, ..], [], []) = (&txn.0.compare[..], &txn.0.success[..], &txn.0.failure[..]) {
            // The server treats a transaction without operations as serializable, so a lagging member could report that
            // a lost lock is still held. Adding a read makes the transaction linearizable.
            let barrier = TxnOp::get(&compare.key[..], Some(GetOptions::new().with_count_only()));
            let answer: TxnResponse = self.call(read(PATH), txn.and_then([barrier]).0).await?;
            return Ok(TxnResponse { responses: Vec::new(), ..answer });
        }
        let call = match only_reads(&txn.0, |_| true) {
            true => read(PATH).with_leader(!only_reads(&txn.0, |range| range.serializable)),
            false => write(PATH),
        };
        self.call(call, txn.0).await
    }
}

fn only_reads(txn: &pb::TxnRequest, counts: fn(&pb::RangeRequest) -> bool) -> bool {
    txn.success.iter().chain(&txn.failure).all(|operation| match &operation.request {
        Some(Request::RequestRange(range)) => counts(range),
        Some(Request::RequestTxn(inner)) => only_reads(inner, counts),
        _ => false,
    })
}

/// A transaction for [`Client::txn`]. Each builder method appends to what earlier calls added.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Txn(pb::TxnRequest);

impl Txn {
    /// Creates an empty transaction.
    pub fn new() -> Txn {
        Txn::default()
    }

    /// Adds comparisons.
    pub fn when(mut self, compares: impl Into<Vec<Compare>>) -> Txn {
        self.0.compare.extend(compares.into().into_iter().map(|compare| compare.0));
        self
    }

    /// Adds operations that run if all comparisons are true.
    pub fn and_then(mut self, operations: impl Into<Vec<TxnOp>>) -> Txn {
        append(&mut self.0.success, operations.into());
        self
    }

    /// Adds operations that run if any comparison is false.
    pub fn or_else(mut self, operations: impl Into<Vec<TxnOp>>) -> Txn {
        append(&mut self.0.failure, operations.into());
        self
    }
}

fn append(branch: &mut Vec<pb::RequestOp>, operations: Vec<TxnOp>) {
    branch.extend(operations.into_iter().map(|operation| pb::RequestOp { request: Some(operation.0) }));
}

/// A condition on a key. If the key does not exist, its version, revisions and lease are 0, and every comparison of its
/// value is false.
#[derive(Clone, Debug)]
#[must_use]
pub struct Compare(pb::Compare);

impl Compare {
    fn new(key: Bytes, op: CompareOp, target: CompareTarget, with: TargetUnion) -> Compare {
        Compare(pb::Compare {
            key,
            result: op.into(),
            target: target.into(),
            target_union: Some(with),
            range_end: Bytes::new(),
        })
    }

    /// Compares the key's version, which is the number of puts since its creation.
    pub fn version(key: impl Into<Vec<u8>>, op: CompareOp, version: i64) -> Compare {
        Compare::new(bytes(key), op, CompareTarget::Version, TargetUnion::Version(version))
    }

    /// Compares the revision at which the key was created.
    pub fn create_revision(key: impl Into<Vec<u8>>, op: CompareOp, revision: i64) -> Compare {
        Compare::new(bytes(key), op, CompareTarget::Create, TargetUnion::CreateRevision(revision))
    }

    /// Compares the revision at which the key was last modified.
    pub fn mod_revision(key: impl Into<Vec<u8>>, op: CompareOp, revision: i64) -> Compare {
        Compare::new(bytes(key), op, CompareTarget::Mod, TargetUnion::ModRevision(revision))
    }

    /// Compares the key's value.
    pub fn value(key: impl Into<Vec<u8>>, op: CompareOp, value: impl Into<Vec<u8>>) -> Compare {
        Compare::new(bytes(key), op, CompareTarget::Value, TargetUnion::Value(bytes(value)))
    }

    /// Compares the key's lease ID.
    pub fn lease(key: impl Into<Vec<u8>>, op: CompareOp, lease: i64) -> Compare {
        Compare::new(bytes(key), op, CompareTarget::Lease, TargetUnion::Lease(lease))
    }

    /// Requires the condition for every key from the key (inclusive) to `end` (exclusive).
    pub fn with_range(self, end: impl Into<Vec<u8>>) -> Compare {
        self.over(Range::Until(bytes(end)))
    }

    /// Requires the condition for every key that has the key as a prefix.
    pub fn with_prefix(self) -> Compare {
        self.over(Range::Prefix)
    }

    fn over(mut self, range: Range) -> Compare {
        (self.0.key, self.0.range_end) = range.around(self.0.key);
        self
    }
}

/// An operation of a transaction.
#[derive(Clone, Debug)]
pub struct TxnOp(Request);

impl TxnOp {
    /// Creates a put operation, like [`Client::put`].
    pub fn put(key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>, options: Option<PutOptions>) -> TxnOp {
        TxnOp(Request::RequestPut(options.unwrap_or_default().for_pair(bytes(key), bytes(value))))
    }

    /// Creates a read operation, like [`Client::get`].
    pub fn get(key: impl Into<Vec<u8>>, options: Option<GetOptions>) -> TxnOp {
        TxnOp(Request::RequestRange(options.unwrap_or_default().for_key(bytes(key))))
    }

    /// Creates a delete operation, like [`Client::delete`].
    pub fn delete(key: impl Into<Vec<u8>>, options: Option<DeleteOptions>) -> TxnOp {
        TxnOp(Request::RequestDeleteRange(options.unwrap_or_default().for_key(bytes(key))))
    }

    /// Creates a nested transaction, like [`Client::txn`].
    pub fn txn(txn: Txn) -> TxnOp {
        TxnOp(Request::RequestTxn(txn.0))
    }
}

/// The response of one operation in a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnOpResponse {
    /// The response of [`TxnOp::put`].
    Put(PutResponse),
    /// The response of [`TxnOp::get`].
    Get(GetResponse),
    /// The response of [`TxnOp::delete`].
    Delete(DeleteResponse),
    /// The response of [`TxnOp::txn`].
    Txn(TxnResponse),
}

/// The response of [`Client::txn`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnResponse {
    pub(super) header: Option<ResponseHeader>,
    succeeded: bool,
    responses: Vec<TxnOpResponse>,
}

impl TxnResponse {
    /// Returns the response header.
    pub fn header(&self) -> Option<&ResponseHeader> {
        self.header.as_ref()
    }

    /// Returns whether all comparisons were true.
    pub fn succeeded(&self) -> bool {
        self.succeeded
    }

    /// Returns one response for each operation of the branch that ran.
    pub fn op_responses(&self) -> Vec<TxnOpResponse> {
        self.responses.clone()
    }
}

impl From<pb::TxnResponse> for TxnResponse {
    fn from(wire: pb::TxnResponse) -> TxnResponse {
        let responses =
            wire.responses.into_iter().filter_map(|operation| operation.response).map(|response| match response {
                Response::ResponsePut(put) => TxnOpResponse::Put(put.into()),
                Response::ResponseRange(get) => TxnOpResponse::Get(get.into()),
                Response::ResponseDeleteRange(delete) => TxnOpResponse::Delete(delete.into()),
                Response::ResponseTxn(txn) => TxnOpResponse::Txn(txn.into()),
            });
        TxnResponse { header: wire.header.map(Into::into), succeeded: wire.succeeded, responses: responses.collect() }
    }
}

impl FromWire for TxnResponse {
    type Wire = pb::TxnResponse;
}

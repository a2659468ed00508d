//! Converts rows and results from the store into protobuf messages, reading their values from the WAL.
//!
//! A response's values are fetched first, with the disk reads batched, and the message is then built from them.
//! Building therefore never waits, and reading blocks no thread.

use bytes::Bytes;
use evenkeel_mvcc::{Key, Response, Revision, Row, ValueRef, VersionKind, VersionRow};
use evenkeel_proto::{etcdserverpb as pb, mvccpb};
use evenkeel_storage::{Purpose, ValueError};
use evenkeel_types::thresholds;
use pb::response_op::Response as PbOp;
use prost::Message;

use super::shared::Shared;
use crate::env;
use crate::error::RequestError;

/// The suffix of a tombstone's key in etcd's bucket.
pub const TOMBSTONE: u8 = b't';

/// Runs `work` on `rows` rows. If there are many, it does so without blocking other tasks on this thread.
pub fn block_in_place<A>(shared: &Shared, rows: usize, work: impl FnOnce() -> A) -> A {
    env::block_in_place(shared.clock(), thresholds::CONVERTED_ROWS_PER_TURN.get() < rows, work)
}

/// Identifies a value that a response includes: the one that `key` was given at revision `modified`.
#[derive(Clone, Copy, Debug)]
pub struct ValueRequest<'a> {
    /// The key.
    pub key: &'a Key,
    /// The revision that wrote the value.
    pub modified: Revision,
    /// The value's last known location.
    pub at: &'a ValueRef,
}

impl<'a> From<&'a Row> for ValueRequest<'a> {
    fn from(row: &'a Row) -> ValueRequest<'a> {
        ValueRequest { key: &row.key, modified: row.modified, at: &row.value }
    }
}

/// A source of values. A value that cannot be read fails the request.
pub trait Fetch: Sync {
    /// Fetches the values, in order.
    fn fetch(&self, shown: &[ValueRequest<'_>]) -> impl Future<Output = Result<Vec<Bytes>, RequestError>> + Send;

    /// Runs `work`, which processes this many rows without needing their values.
    fn work<A>(&self, _rows: usize, work: impl FnOnce() -> A) -> A {
        work()
    }
}

impl Fetch for Shared {
    fn work<A>(&self, rows: usize, work: impl FnOnce() -> A) -> A {
        block_in_place(self, rows, work)
    }

    async fn fetch(&self, shown: &[ValueRequest<'_>]) -> Result<Vec<Bytes>, RequestError> {
        if let Some(values) = self.values().recall_all(shown.iter().map(|shown| shown.at)) {
            return Ok(values);
        }
        // Boxed so that this rarely needed future does not increase the size of every call's future.
        Box::pin(from_disk(self, shown)).await
    }
}

/// For a directory in which no value moves, because no member runs on it.
impl Fetch for super::values::ValueReader {
    async fn fetch(&self, shown: &[ValueRequest<'_>]) -> Result<Vec<Bytes>, RequestError> {
        let values = self.read(&Vec::from_iter(shown.iter().map(|shown| *shown.at)), Purpose::PassOn).await;
        values.into_iter().map(|value| value.map_err(|error| unreadable(&error))).collect()
    }
}

async fn from_disk(shared: &Shared, shown: &[ValueRequest<'_>]) -> Result<Vec<Bytes>, RequestError> {
    let places: Vec<ValueRef> = shown.iter().map(|shown| *shown.at).collect();
    let mut values = Vec::with_capacity(shown.len());
    for (shown, found) in shown.iter().zip(shared.values().read(&places, Purpose::Serve).await) {
        values.push(match found {
            Ok(value) => value,
            Err(error) => find_again(shared, shown, &error).await?,
        });
    }
    Ok(values)
}

/// Retries a failed read using the latest state. A pinned state does not pin the WAL, so the value may have been
/// relocated or compacted in the meantime.
pub(super) async fn find_again(
    shared: &Shared,
    shown: &ValueRequest<'_>,
    error: &ValueError,
) -> Result<Bytes, RequestError> {
    let (store, _hold) = shared.held_view();
    match store.get(shown.key, shown.modified.max(store.compacted()).0) {
        Some(now) if now.modified == shown.modified && now.value != *shown.at => {
            let found = shared.values().read(&[now.value], Purpose::Serve).await.pop().expect("an outcome for each");
            found.map_err(|error| unreadable(&error))
        }
        Some(now) if now.modified == shown.modified => Err(unreadable(error)),
        _ if shown.modified < store.compacted() => Err(RequestError::Compacted),
        _ => Err(unreadable(error)),
    }
}

/// Logs an unreadable value, and returns the error that reports data loss to the client.
pub fn unreadable(error: &ValueError) -> RequestError {
    tracing::error!(%error, "a value cannot be read; a member with peers repairs it automatically, so act only if this error persists");
    RequestError::Corrupt
}

/// Like [`unreadable`], but for an older pinned state. A segment is freed only when no stored version needs it, so a
/// missing segment means that the pinned revision has been compacted.
pub fn unreadable_pinned(error: &ValueError) -> RequestError {
    match error {
        ValueError::Gone { .. } => RequestError::Compacted,
        error => unreadable(error),
    }
}

/// The values of a response, in the order in which they appear in it.
struct Values(std::vec::IntoIter<Bytes>);

impl Values {
    async fn of(shown: &[ValueRequest<'_>], source: &impl Fetch) -> Result<Values, RequestError> {
        let mut values = Vec::new();
        for (turn, shown) in shown.chunks(thresholds::CONVERTED_ROWS_PER_TURN.get()).enumerate() {
            if turn > 0 {
                tokio::task::yield_now().await;
            }
            match turn {
                0 => values = source.fetch(shown).await?,
                _ => values.extend(source.fetch(shown).await?),
            }
        }
        Ok(Values(values.into_iter()))
    }

    fn next(&mut self, row: &Row) -> Bytes {
        let value = self.0.next().expect("a value for each row");
        assert_eq!(value.len(), row.value.len as usize, "the values are in the order of the rows");
        value
    }
}

/// Copies a key for a response.
pub fn key(key: &Key) -> Bytes {
    Bytes::copy_from_slice(key)
}

/// One version of a key.
fn key_value(row: &Row, values: &mut Values) -> mvccpb::KeyValue {
    mvccpb::KeyValue {
        key: key(&row.key),
        create_revision: row.create.0,
        mod_revision: row.modified.0,
        version: row.version,
        value: values.next(row),
        lease: row.lease.0,
    }
}

type Header = Option<pb::ResponseHeader>;

/// Builds the response to a transaction.
pub async fn txn(
    succeeded: bool,
    responses: &[(Response, Revision)],
    header: Header,
    shared: &Shared,
) -> Result<pb::TxnResponse, RequestError> {
    let mut shown = Vec::new();
    show(responses, &mut shown);
    let mut values = Values::of(&shown, shared).await?;
    Ok(block_in_place(shared, shown.len(), || txn_response(succeeded, responses, header, &mut values)))
}

/// Collects the values that the responses include, in the order in which [`response_op`] uses them.
fn show<'a>(responses: &'a [(Response, Revision)], shown: &mut Vec<ValueRequest<'a>>) {
    for (response, _) in responses {
        match response {
            Response::Range(result) => shown.extend(result.rows.iter().map(ValueRequest::from)),
            Response::Put { prev } => shown.extend(prev.iter().map(ValueRequest::from)),
            Response::DeleteRange { prev, .. } => shown.extend(prev.iter().map(ValueRequest::from)),
            Response::Txn { responses, .. } => show(responses, shown),
            _ => {}
        }
    }
}

fn txn_response(
    succeeded: bool,
    responses: &[(Response, Revision)],
    header: Header,
    values: &mut Values,
) -> pb::TxnResponse {
    let responses = responses.iter().map(|(response, revision)| response_op(response, *revision, values)).collect();
    pb::TxnResponse { header, succeeded, responses }
}

/// Builds the response to one operation of a transaction. Its header has only a revision, and that of a nested
/// transaction is empty.
fn response_op(response: &Response, revision: Revision, values: &mut Values) -> pb::ResponseOp {
    let header = Some(pb::ResponseHeader { revision: revision.0, ..Default::default() });
    let mut kvs = |rows: &[Row]| rows.iter().map(|row| key_value(row, values)).collect();
    let response = match response {
        Response::Range(result) => PbOp::ResponseRange(pb::RangeResponse {
            header,
            kvs: kvs(&result.rows),
            more: result.more,
            count: result.count,
        }),
        Response::Put { prev } => {
            PbOp::ResponsePut(pb::PutResponse { header, prev_kv: prev.as_ref().map(|row| key_value(row, values)) })
        }
        Response::DeleteRange { deleted, prev } => {
            PbOp::ResponseDeleteRange(pb::DeleteRangeResponse { header, deleted: *deleted, prev_kvs: kvs(prev) })
        }
        Response::Txn { succeeded, responses } => {
            PbOp::ResponseTxn(txn_response(*succeeded, responses, Some(pb::ResponseHeader::default()), values))
        }
        other => unreachable!("{other:?} is not a response to a transaction's operation"),
    };
    pb::ResponseOp { response: Some(response) }
}

/// Appends a version as a row of etcd's bucket: the revision as the key, then the encoded `KeyValue`. Returns the
/// offset of the `KeyValue` in `out`.
pub fn bucket_row(version: &VersionRow, value: Bytes, out: &mut Vec<u8>) -> usize {
    let kv = begin_bucket_row(version, value, out);
    let begins = out.len();
    kv.encode(out).expect("a Vec grows");
    begins
}

/// Appends only the key of a [`bucket_row`], and returns its `KeyValue`.
pub fn begin_bucket_row(version: &VersionRow, value: Bytes, out: &mut Vec<u8>) -> mvccpb::KeyValue {
    let mut kv = mvccpb::KeyValue { key: key(&version.key), ..Default::default() };
    bucket_revision(version.main, version.sub, out);
    match &version.kind {
        VersionKind::Tombstone => out.push(TOMBSTONE),
        VersionKind::Put(_) => {
            kv.create_revision = version.create.0;
            kv.mod_revision = version.main.0;
            kv.version = version.version;
            kv.value = value;
            kv.lease = version.lease.0;
        }
    }
    kv
}

/// Appends a main revision and sub-revision in the encoding of etcd's buckets.
pub fn bucket_revision(main: Revision, sub: u32, out: &mut Vec<u8>) {
    out.extend_from_slice(&main.0.to_be_bytes());
    out.push(b'_');
    out.extend_from_slice(&i64::from(sub).to_be_bytes());
}

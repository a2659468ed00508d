//! Keys: put, get, delete, compact.

use bytes::Bytes;
use evenkeel_proto::{etcdserverpb as pb, mvccpb};
pub use pb::range_request::{SortOrder, SortTarget};

use super::{Client, bytes, read, text, write};
use crate::error::Result;

impl Client {
    /// Sets a key.
    pub async fn put(
        &self,
        key: impl Into<Vec<u8>>,
        value: impl Into<Vec<u8>>,
        options: Option<PutOptions>,
    ) -> Result<PutResponse> {
        self.call(write("/etcdserverpb.KV/Put"), options.unwrap_or_default().for_pair(bytes(key), bytes(value))).await
    }

    /// Reads a key, or a range of keys.
    pub async fn get(&self, key: impl Into<Vec<u8>>, options: Option<GetOptions>) -> Result<GetResponse> {
        let request = options.unwrap_or_default().for_key(bytes(key));
        self.call(read("/etcdserverpb.KV/Range").with_leader(!request.serializable), request).await
    }

    /// Deletes a key, or a range of keys.
    pub async fn delete(&self, key: impl Into<Vec<u8>>, options: Option<DeleteOptions>) -> Result<DeleteResponse> {
        self.call(write("/etcdserverpb.KV/DeleteRange"), options.unwrap_or_default().for_key(bytes(key))).await
    }

    /// Forgets the history before a revision.
    pub async fn compact(&self, revision: i64, options: Option<CompactionOptions>) -> Result<CompactionResponse> {
        let request = pb::CompactionRequest { revision, ..options.unwrap_or_default().request };
        self.call(write("/etcdserverpb.KV/Compact"), request).await
    }
}

options! {
    /// For [`Client::put`].
    PutOptions(pb::PutRequest) {
        /// The key ends with this lease.
        with_lease(lease: i64) => lease = lease;
        /// Tells what was there before.
        with_prev_key() => prev_kv = true;
        /// Keeps the value of the key, which must exist.
        with_ignore_value() => ignore_value = true;
        /// Keeps the lease of the key, which must exist.
        with_ignore_lease() => ignore_lease = true;
    }

    /// For [`Client::get`].
    GetOptions(pb::RangeRequest) + range {
        /// So many keys at most.
        with_limit(limit: i64) => limit = limit;
        /// As it was at this revision.
        with_revision(revision: i64) => revision = revision;
        /// In another order than by key.
        with_sort(target: SortTarget, order: SortOrder) => sort_target = target.into(), sort_order = order.into();
        /// Answered by one member alone, without a leader too. May be stale, even older than the last such answer.
        with_serializable() => serializable = true;
        /// Without values.
        with_keys_only() => keys_only = true;
        /// The count alone.
        with_count_only() => count_only = true;
        /// Keys last changed at this revision or later.
        with_min_mod_revision(revision: i64) => min_mod_revision = revision;
        /// Keys last changed at this revision or earlier.
        with_max_mod_revision(revision: i64) => max_mod_revision = revision;
        /// Keys created at this revision or later.
        with_min_create_revision(revision: i64) => min_create_revision = revision;
        /// Keys created at this revision or earlier.
        with_max_create_revision(revision: i64) => max_create_revision = revision;
    }

    /// For [`Client::delete`].
    DeleteOptions(pb::DeleteRangeRequest) + range {
        /// Tells what was deleted.
        with_prev_key() => prev_kv = true;
    }

    /// For [`Client::compact`].
    CompactionOptions(pb::CompactionRequest) {
        /// Answers only when the old versions are gone from storage.
        with_physical() => physical = true;
    }
}

impl PutOptions {
    pub(super) fn for_pair(self, key: Bytes, value: Bytes) -> pb::PutRequest {
        pb::PutRequest { key, value, ..self.request }
    }
}

views! {
    /// One version of a key. It shares the memory of the answer that brought it.
    KeyValue(mvccpb::KeyValue) {
        key: bytes,
        value: bytes,
        create_revision: i64,
        mod_revision: i64,
        /// Counts from 1, and anew after a deletion.
        version: i64,
        /// 0 is none.
        lease: i64,
    }
}

answers! {
    /// Of [`Client::put`].
    PutResponse(pb::PutResponse) { prev_key = prev_kv: (KeyValue) }
    /// Of [`Client::get`].
    GetResponse(pb::RangeResponse) {
        kvs: [KeyValue],
        /// The limit cut the answer short.
        more: bool,
        /// Keys in the whole range, whatever the limit and the filters.
        count: i64,
    }
    /// Of [`Client::delete`].
    DeleteResponse(pb::DeleteRangeResponse) { deleted: i64, prev_kvs: [KeyValue] }
    /// Of [`Client::compact`].
    CompactionResponse(pb::CompactionResponse) {}
}

impl KeyValue {
    /// The key, if it is UTF-8.
    pub fn key_str(&self) -> Result<&str> {
        text(&self.key)
    }

    /// The value, if it is UTF-8.
    pub fn value_str(&self) -> Result<&str> {
        text(&self.value)
    }

    /// Both, in memory of their own.
    pub fn into_key_value(self) -> (Vec<u8>, Vec<u8>) {
        (self.key.to_vec(), self.value.to_vec())
    }
}

impl PutResponse {
    /// Moves the earlier version out.
    pub fn take_prev_key(&mut self) -> Option<KeyValue> {
        self.prev_key.take()
    }
}

impl GetResponse {
    /// Moves the keys out.
    pub fn take_kvs(&mut self) -> Vec<KeyValue> {
        std::mem::take(&mut self.kvs)
    }
}

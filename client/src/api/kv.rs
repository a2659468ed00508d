//! The KV service: put, get, delete and compact.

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

    /// Compacts the store, which discards the history before `revision`.
    pub async fn compact(&self, revision: i64, options: Option<CompactionOptions>) -> Result<CompactionResponse> {
        let request = pb::CompactionRequest { revision, ..options.unwrap_or_default().request };
        self.call(write("/etcdserverpb.KV/Compact"), request).await
    }
}

options! {
    /// Options for [`Client::put`].
    PutOptions(pb::PutRequest) {
        /// Attaches the key to a lease. The key is deleted when the lease ends.
        with_lease(lease: i64) => lease = lease;
        /// Returns the previous key-value pair in the response.
        with_prev_key() => prev_kv = true;
        /// Keeps the value of the key, which must exist.
        with_ignore_value() => ignore_value = true;
        /// Keeps the lease of the key, which must exist.
        with_ignore_lease() => ignore_lease = true;
    }

    /// Options for [`Client::get`].
    GetOptions(pb::RangeRequest) + range {
        /// Returns at most `limit` keys.
        with_limit(limit: i64) => limit = limit;
        /// Reads the keys as they were at this revision.
        with_revision(revision: i64) => revision = revision;
        /// Sorts the result. By default it is sorted by key.
        with_sort(target: SortTarget, order: SortOrder) => sort_target = target.into(), sort_order = order.into();
        /// Makes the read serializable: one member serves it locally, even without a leader. The result can be stale,
        /// and even older than that of an earlier serializable read.
        with_serializable() => serializable = true;
        /// Returns the keys without their values.
        with_keys_only() => keys_only = true;
        /// Returns only the number of keys.
        with_count_only() => count_only = true;
        /// Returns only keys that were last modified at this revision or later.
        with_min_mod_revision(revision: i64) => min_mod_revision = revision;
        /// Returns only keys that were last modified at this revision or earlier.
        with_max_mod_revision(revision: i64) => max_mod_revision = revision;
        /// Returns only keys that were created at this revision or later.
        with_min_create_revision(revision: i64) => min_create_revision = revision;
        /// Returns only keys that were created at this revision or earlier.
        with_max_create_revision(revision: i64) => max_create_revision = revision;
    }

    /// Options for [`Client::delete`].
    DeleteOptions(pb::DeleteRangeRequest) + range {
        /// Returns the deleted key-value pairs in the response.
        with_prev_key() => prev_kv = true;
    }

    /// Options for [`Client::compact`].
    CompactionOptions(pb::CompactionRequest) {
        /// Makes the call wait until the compacted revisions have been removed from storage.
        with_physical() => physical = true;
    }
}

impl PutOptions {
    pub(super) fn for_pair(self, key: Bytes, value: Bytes) -> pb::PutRequest {
        pb::PutRequest { key, value, ..self.request }
    }
}

views! {
    /// A key-value pair at one revision. It shares its memory with the response that contained it.
    KeyValue(mvccpb::KeyValue) {
        key: bytes,
        value: bytes,
        create_revision: i64,
        mod_revision: i64,
        /// The version starts at 1, increases with each put, and starts at 1 again after a deletion.
        version: i64,
        /// The value 0 means that the key has no lease.
        lease: i64,
    }
}

responses! {
    /// The response of [`Client::put`].
    PutResponse(pb::PutResponse) { prev_key = prev_kv: (KeyValue) }
    /// The response of [`Client::get`].
    GetResponse(pb::RangeResponse) {
        kvs: [KeyValue],
        /// It is true if the limit truncated the result.
        more: bool,
        /// It is the number of keys in the range, regardless of the limit and the filters.
        count: i64,
    }
    /// The response of [`Client::delete`].
    DeleteResponse(pb::DeleteRangeResponse) { deleted: i64, prev_kvs: [KeyValue] }
    /// The response of [`Client::compact`].
    CompactionResponse(pb::CompactionResponse) {}
}

impl KeyValue {
    /// Returns the key as a string. Fails if it is not UTF-8.
    pub fn key_str(&self) -> Result<&str> {
        text(&self.key)
    }

    /// Returns the value as a string. Fails if it is not UTF-8.
    pub fn value_str(&self) -> Result<&str> {
        text(&self.value)
    }

    /// Returns copies of the key and the value that do not share memory with the response.
    pub fn into_key_value(self) -> (Vec<u8>, Vec<u8>) {
        (self.key.to_vec(), self.value.to_vec())
    }
}

impl PutResponse {
    /// Takes the previous key-value pair out of the response.
    pub fn take_prev_key(&mut self) -> Option<KeyValue> {
        self.prev_key.take()
    }
}

impl GetResponse {
    /// Takes the key-value pairs out of the response.
    pub fn take_kvs(&mut self) -> Vec<KeyValue> {
        std::mem::take(&mut self.kvs)
    }
}

//! etcd's `HashKV`: a hash of the key history between the compact revision and a given revision.
//!
//! The hash is the CRC32C of the bucket name `key`, followed by the rows of etcd's bucket in revision order. A row is
//! an 8-byte big-endian main revision, `_`, an 8-byte sub-revision and, for a tombstone, `t`, followed by the encoded
//! `mvccpb.KeyValue` (only the key for a tombstone). The same history has the same hash in Evenkeel and in etcd.
//!
//! A version at or below the compact revision is included only if it is still live at the requested revision, and such
//! tombstones are never included. If no key is live at that revision, etcd skips the liveness rule and includes all
//! those versions, and so does Evenkeel. The hashes of recent compactions are cached after their history is gone; see
//! `cache`. The row of a revision bump ([`Bump`]) counts as a live key.

mod cache;
mod combine;

use bytes::Bytes;
use evenkeel_mvcc::{Interval, LeaseId, RangeQuery, Revision, Store, ValueRef, VersionKind, VersionRow};
use evenkeel_types::thresholds;
use prost::encoding::{self, WireType};

use super::Bump;
use super::lookup::NoValues;
use super::to_wire::{self, Fetch, ValueRequest};
use crate::error::RequestError;
use crate::member::Context;
pub(crate) use cache::CompactionHashCache;

const BUCKET: &[u8] = b"key";
/// The last two fields of a `mvccpb.KeyValue`.
const VALUE_FIELD: u32 = 5;
const LEASE_FIELD: u32 = 6;

/// A hash and the range of revisions that it covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HashKv {
    pub hash: u32,
    pub compacted: Revision,
    pub revision: Revision,
}

/// Hashes the history of `store` up to `revision`, or up to the current revision if that is 0.
pub(crate) async fn hash_kv(
    store: &Store,
    bump: Bump,
    revision: i64,
    values: &impl Fetch,
) -> Result<HashKv, RequestError> {
    let compacted = store.compacted();
    if 0 < revision && revision < compacted.0 {
        return Err(RequestError::Compacted);
    }
    if store.revision().0 < revision {
        return Err(RequestError::FutureRevision);
    }
    let revision = if revision == 0 { store.revision() } else { Revision(revision) };
    let in_order = || (live_keys(store, revision) == 0, store.versions_by_revision(Revision(0), revision));
    let (nothing_lives, mut versions) = values.work(store.usage().versions as usize, in_order);
    let nothing_lives = nothing_lives && !bump.exists_at(revision);
    let mut hasher = Hasher::new(bump);
    loop {
        let some: Vec<VersionRow> = versions.by_ref().take(thresholds::HASHED_VERSIONS_PER_TURN.get()).collect();
        if some.is_empty() {
            break;
        }
        let counting: Vec<&VersionRow> = some
            .iter()
            .filter(|version| counts(store, version, || nothing_lives || is_newest_at(store, version, revision)))
            .collect();
        let shown: Vec<ValueRequest<'_>> = counting.iter().map(|version| shown(version)).collect();
        for (version, value) in counting.into_iter().zip(values.fetch(&shown).await?) {
            hasher.version(version, value);
        }
        if some.len() == thresholds::HASHED_VERSIONS_PER_TURN.get() {
            tokio::task::yield_now().await;
        }
    }
    hasher.reach(revision);
    Ok(HashKv { hash: hasher.crc, compacted, revision })
}

/// Hashes the whole history of `store` at a low priority. It reads no value, because the index has their checksums.
pub(crate) async fn in_background(
    context: &Context,
    store: &Store,
    bump: Bump,
    values: &impl Fetch,
) -> Result<HashKv, RequestError> {
    match store.key_count() {
        // Only then does the hash of a compaction cover other versions.
        0 => hash_kv(store, bump, 0, values).await,
        _ => Ok(cache::of_compaction(context, store, bump, store.revision(), || false).await),
    }
}

fn counts<K>(store: &Store, version: &VersionRow<K>, is_newest_at: impl Fn() -> bool) -> bool {
    store.compacted() < version.main || matches!(version.kind, VersionKind::Put(_)) && is_newest_at()
}

fn shown(version: &VersionRow) -> ValueRequest<'_> {
    let at = match &version.kind {
        VersionKind::Tombstone => &ValueRef::EMPTY,
        VersionKind::Put(at) => at,
    };
    ValueRequest { key: &version.key, modified: version.main, at }
}

/// Whether the version is the newest one of its key at `revision`.
fn is_newest_at(store: &Store, version: &VersionRow, revision: Revision) -> bool {
    store.get(&version.key, revision.0).is_some_and(|row| row.modified == version.main)
}

fn live_keys(store: &Store, revision: Revision) -> i64 {
    let everything = RangeQuery::all(Interval::from_wire(b"\0", b"\0"));
    let query = RangeQuery { revision: revision.0, count_only: true, ..everything };
    match store.range(&query, &NoValues) {
        Ok(Ok(result)) => result.count,
        Ok(Err(error)) => unreachable!("the revision was checked: {error}"),
        Err(never) => match never {},
    }
}

/// The running hash.
struct Hasher {
    crc: u32,
    buffer: Vec<u8>,
    bump: Bump,
}

impl Hasher {
    fn new(bump: Bump) -> Hasher {
        Hasher { crc: crc32c::crc32c(BUCKET), buffer: Vec::new(), bump }
    }

    /// Hashes the row of the revision bump, if it is due at `revision`.
    fn reach(&mut self, revision: Revision) {
        if let Some(key) = self.bump.take_at(revision) {
            self.crc = crc32c::crc32c_append(self.crc, &key);
        }
    }

    /// Hashes a version and its value, which is empty for a tombstone.
    fn version(&mut self, version: &VersionRow, value: Bytes) {
        self.reach(version.main);
        self.buffer.clear();
        to_wire::bucket_row(version, value, &mut self.buffer);
        self.crc = crc32c::crc32c_append(self.crc, &self.buffer);
    }

    /// Hashes a version without reading its value. It uses the value's stored CRC instead.
    fn unread(&mut self, version: &VersionRow) {
        let value = shown(version).at;
        if value.is_empty() {
            return self.version(version, Bytes::new());
        }
        self.reach(version.main);
        self.buffer.clear();
        to_wire::bucket_row(&VersionRow { lease: LeaseId::NONE, ..version.clone() }, Bytes::new(), &mut self.buffer);
        encoding::encode_key(VALUE_FIELD, WireType::LengthDelimited, &mut self.buffer);
        encoding::encode_varint(value.len.into(), &mut self.buffer);
        let head = crc32c::crc32c_append(self.crc, &self.buffer);
        self.crc = combine::concatenated(head, value.crc, value.len);
        if version.lease != LeaseId::NONE {
            self.buffer.clear();
            encoding::int64::encode(LEASE_FIELD, &version.lease.0, &mut self.buffer);
            self.crc = crc32c::crc32c_append(self.crc, &self.buffer);
        }
    }
}

#[cfg(test)]
mod tests;

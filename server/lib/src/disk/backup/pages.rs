//! Encodes a state that no longer changes as etcd's database file, or as a snapshot file.

use bytes::Bytes;
use evenkeel_mvcc::{ByRevision, Store, ValueRef, VersionKind};
use evenkeel_storage::bbolt::{Layout, Writer};
use evenkeel_storage::{Purpose, ValueError};
use evenkeel_types::thresholds;
use prost::Message;
use sha2::{Digest, Sha256};

use super::schema::{self, KeylessRows, Rows};
use crate::member::incarnation::Record;
use crate::state::values::ValueReader;
use crate::state::{State, to_wire};

/// The versions are sorted by revision in at most this many slices, each of which requires a scan of the key index.
const SLICES_MAX: usize = 16;

/// The pages of a database file, in order.
pub(crate) struct Pages<'a> {
    store: &'a Store,
    values: &'a ValueReader,
    writer: Writer,
    /// `None` after the last page.
    versions: Option<ByRevision>,
    keyless: KeylessRows,
    /// The layout that the first pages state, and after the last page the true one.
    pub layout: Layout,
}

impl<'a> Pages<'a> {
    /// Begins a file, which has the bucket `extra` in addition to etcd's.
    pub fn new(state: &'a State, values: &'a ValueReader, layout: Layout, extra: Option<(&'static str, Rows)>) -> Self {
        let store = &state.store;
        let mut writer = Writer::new(layout);
        // etcd would keep renewing a lease by its remaining TTL, unless it runs with lease checkpoints.
        let lease = |id: i64, ttl| (id.to_be_bytes().into(), schema::Lease { id, ttl, remaining: 0 }.encode_to_vec());
        let leases = store.lease_records().map(|it| lease(it.id.0, it.ttl_seconds)).collect();
        for (name, rows) in schema::small_buckets(state).into_iter().chain([(schema::LEASE, leases)]).chain(extra) {
            rows.iter().for_each(|(key, value)| writer.put(key, value));
            writer.close_bucket(name);
        }
        let slice = thresholds::EXPORT_SLICE_VERSIONS.get().max(store.version_count() as usize / SLICES_MAX);
        let versions = Some(ByRevision::new(store.revision(), slice));
        Pages { store, values, writer, versions, keyless: KeylessRows::of(state), layout }
    }

    /// Returns the next pages, or `None` at the end.
    pub async fn next_pages(&mut self) -> Result<Option<Bytes>, ValueError> {
        let Some(versions) = &mut self.versions else { return Ok(None) };
        versions.scan(self.store, usize::MAX);
        let mut rows = Vec::new();
        let mut places = Vec::new();
        let mut bytes = 0;
        let mut encoded = Vec::new();
        while bytes < thresholds::EXPORT_STEP_BYTES.get()
            && let Some(row) = versions.take()
        {
            let place = if let VersionKind::Put(at) = row.kind { at } else { ValueRef::EMPTY };
            bytes += row.key.len() + place.len as usize;
            places.push(place);
            rows.push(row);
        }
        for (row, value) in rows.iter().zip(self.values.read(&places, Purpose::PassOn).await) {
            self.keyless.before(row.main, &mut self.writer);
            encoded.clear();
            let key_bytes = to_wire::bucket_row(row, value?, &mut encoded);
            self.writer.put(&encoded[..key_bytes], &encoded[key_bytes..]);
        }
        if versions.is_done() {
            self.keyless.finish(&mut self.writer);
            self.writer.close_bucket(schema::KEY);
            (self.layout, self.versions) = (self.writer.finish(), None);
        }
        Ok(Some(self.writer.take()))
    }
}

/// The bytes of a snapshot file, in order.
pub struct SnapshotFile<'a> {
    pages: Pages<'a>,
    sha: Option<Sha256>,
}

impl<'a> SnapshotFile<'a> {
    /// Computes the layout, for which it reads all values.
    pub async fn begin(state: &'a State, values: &'a ValueReader) -> Result<Self, ValueError> {
        SnapshotFile::of_incarnation(state, values, None).await
    }

    /// Begins a file that names the incarnation of its data.
    pub async fn of_incarnation(
        state: &'a State,
        values: &'a ValueReader,
        record: Option<&Record>,
    ) -> Result<Self, ValueError> {
        let extra = record.map(|record| (schema::EXPORTED, schema::incarnation(record)));
        let mut trial = Pages::new(state, values, Layout::default(), extra.clone());
        while trial.next_pages().await?.is_some() {}
        Ok(SnapshotFile { pages: Pages::new(state, values, trial.layout, extra), sha: Some(Sha256::new()) })
    }

    /// The size of the file without its checksum.
    pub fn bytes(&self) -> u64 {
        self.pages.layout.bytes()
    }

    /// Returns the next bytes, or `None` at the end.
    pub async fn next_bytes(&mut self) -> Result<Option<Bytes>, ValueError> {
        let Some(pages) = self.pages.next_pages().await? else {
            return Ok(self.sha.take().map(|sha| Bytes::copy_from_slice(&sha.finalize())));
        };
        self.sha.iter_mut().for_each(|sha| sha.update(&pages));
        Ok(Some(pages))
    }
}

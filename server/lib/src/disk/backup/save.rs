//! Streams a point-in-time backup while the member continues to accept writes.
//!
//! Pinning the key index costs memory for every page that later writes modify, up to the size of the whole index.
//! However, the versions written by a revision never change. The backup therefore moves its pin to the newest index at
//! each step, and keeps an old index only after a compaction.
//!
//! The versions are visited twice, in revision order. The first pass computes the page layout without reading values,
//! and the second reads the values and sends the pages.

use std::sync::Arc;

use bytes::Bytes;
use evenkeel_mvcc::{ByRevision, Revision, Store, ValueRef, VersionKind, VersionRow};
use evenkeel_raft::mutant;
use evenkeel_storage::bbolt::{Layout, Writer};
use evenkeel_storage::{Hold, Purpose};
use evenkeel_types::thresholds;
use prost::Message;

use super::schema::{self, KeylessRows, Lease, Rows};
use crate::env::Occasion;
use crate::error::RequestError;
use crate::member::Context;
use crate::state::shared::Shared;
use crate::state::{State, to_wire};
use crate::util::blocking_drop::BlockingDrop;

/// Each slice of versions requires a scan of the key index, so the store is split into at most this many slices.
const SLICES_MAX: usize = 16;
/// The approximate size of a row, excluding its key and value.
const ROW_BYTES: usize = 64;

/// Freeing an old copy of the index that differs by more changes than this takes over a millisecond.
const QUICKLY_FREED_CHANGES: u64 = 1_024;

/// A backup that is being streamed. It does not include the trailing SHA-256.
pub struct Backup {
    context: Arc<Context>,
    shared: Arc<Shared>,
    /// Contains all versions up to `revision`, and possibly later ones.
    pinned: BlockingDrop<(Store, Hold)>,
    revision: Revision,
    keyless: KeylessRows,
    version: Option<&'static str>,
    small: Vec<(&'static str, Rows)>,
    leases: Vec<Lease>,
    /// Computed by the first pass, which reads no values.
    layout: Option<Layout>,
    writer: Writer,
    next: Next,
}

enum Next {
    Small,
    Leases(usize),
    Versions(ByRevision),
    Done(Layout),
}

impl Backup {
    /// Starts a backup of `state`. `hold` keeps its values from being freed.
    pub async fn begin(
        context: &Arc<Context>,
        shared: &Arc<Shared>,
        state: State,
        hold: Hold,
    ) -> Result<Backup, RequestError> {
        state.show(context, Occasion::BackedUp);
        if let Err(why) = schema::check_names(&state) {
            tracing::warn!("restore this snapshot only with Evenkeel: {why}");
        }
        let leases = state.store.lease_records();
        let mut leases: Vec<_> =
            leases.map(|it| Lease { id: it.id.0, ttl: it.ttl_seconds, remaining: it.remaining_seconds }).collect();
        leases.sort_by_key(|lease| lease.id.to_be_bytes());
        let keyless = KeylessRows::of(&state);
        let mut backup = Backup {
            context: context.clone(),
            shared: shared.clone(),
            revision: state.store.revision(),
            version: schema::storage_version(&state),
            small: [
                schema::small_buckets(&state),
                vec![(schema::EXPORTED, schema::incarnation(&context.incarnation.record()))],
            ]
            .concat(),
            leases,
            pinned: shared.drop_off_thread((state.store, hold)),
            keyless,
            layout: None,
            writer: Writer::new(Layout::default()),
            next: Next::Small,
        };
        loop {
            if let Next::Done(layout) = backup.next {
                let writer = Writer::new(layout);
                return Ok(Backup { layout: Some(layout), writer, keyless, next: Next::Small, ..backup });
            }
            backup.next_pages().await?;
        }
    }

    /// The total size of the backup's pages.
    pub fn bytes(&self) -> u64 {
        self.layout.unwrap_or_default().bytes()
    }

    /// The newest revision in the backup.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The oldest etcd version that can read the backup, or `None` for 3.5.
    pub fn version(&self) -> Option<&'static str> {
        self.version
    }

    /// Performs one step and returns the pages it completed, which may be empty. Returns `None` after the last step.
    pub async fn next_pages(&mut self) -> Result<Option<Bytes>, RequestError> {
        tokio::task::yield_now().await;
        self.move_pin();
        match &mut self.next {
            Next::Small => {
                for (name, rows) in &self.small {
                    rows.iter().for_each(|(key, value)| self.writer.put(key, value));
                    self.writer.close_bucket(name);
                }
                self.next = Next::Leases(0);
            }
            Next::Leases(done) if *done < self.leases.len() => {
                for lease in self.leases[*done..].iter().take(thresholds::BACKUP_LEASES_PER_TURN.get()) {
                    self.writer.put(&lease.id.to_be_bytes(), &lease.encode_to_vec());
                    *done += 1;
                }
            }
            Next::Leases(_) => {
                self.writer.close_bucket(schema::LEASE);
                let slice =
                    self.context.config.backup_slice_versions.max(self.pinned.0.version_count() as usize / SLICES_MAX);
                self.next = Next::Versions(ByRevision::new(self.revision, slice));
            }
            Next::Versions(versions) if !versions.is_done() => {
                versions.scan(&self.pinned.0, thresholds::BACKUP_KEYS_PER_TURN.get());
                let mut rows = Vec::new();
                let mut bytes = 0;
                while bytes < self.context.config.snapshot_piece_bytes
                    && let Some(row) = versions.take()
                {
                    bytes += ROW_BYTES + row.key.len() + value(&row).len as usize;
                    mutant!(self.context.config.mutants, BackupWithoutDeletions,
                        differs row.kind == VersionKind::Tombstone => continue);
                    rows.push(row);
                }
                self.put(&rows).await?;
            }
            Next::Versions(_) => {
                self.keyless.finish(&mut self.writer);
                self.writer.close_bucket(schema::KEY);
                let layout = self.writer.finish();
                assert!(self.layout.is_none_or(|told| told == layout), "both passes see the same versions");
                self.next = Next::Done(layout);
            }
            Next::Done(_) => return Ok(None),
        }
        Ok(Some(self.writer.take()))
    }

    /// Moves the pin to the newest index unless there was a compaction. The new hold covers everything the old one did.
    fn move_pin(&mut self) {
        let newest = self.shared.held_view();
        let was_compacted = newest.0.compacted() != self.pinned.0.compacted();
        mutant!(self.context.config.mutants, BackupPassedByCompaction, when was_compacted => let was_compacted = false);
        if !was_compacted {
            // The two copies can differ greatly after a client has stalled. This count omits versions swept in the
            // meantime.
            let changes = newest.0.version_count().abs_diff(self.pinned.0.version_count());
            let old = std::mem::replace(&mut *self.pinned, newest);
            drop(BlockingDrop::new(&self.context.env.clock, QUICKLY_FREED_CHANGES < changes || !old.0.is_swept(), old));
        }
    }

    async fn put(&mut self, rows: &[VersionRow]) -> Result<(), RequestError> {
        let places: Vec<ValueRef> = rows.iter().map(value).collect();
        let values = if self.layout.is_some() {
            self.shared.values().read_ahead(&places);
            self.shared.values().read(&places, Purpose::PassOn).await
        } else {
            let zeros = Bytes::from(vec![0; places.iter().map(|at| at.len as usize).max().unwrap_or(0)]);
            places.iter().map(|at| Ok(zeros.slice(..at.len as usize))).collect()
        };
        let mut encoded = Vec::new();
        for (row, value) in rows.iter().zip(values) {
            self.keyless.before(row.main, &mut self.writer);
            encoded.clear();
            let value = value.map_err(|error| to_wire::unreadable(&error))?;
            if self.layout.is_some() {
                let key_bytes = to_wire::bucket_row(row, value, &mut encoded);
                self.writer.put(&encoded[..key_bytes], &encoded[key_bytes..]);
            } else {
                let len = to_wire::begin_bucket_row(row, value, &mut encoded).encoded_len();
                self.writer.put_length(&encoded, len);
            }
        }
        Ok(())
    }
}

fn value(row: &VersionRow) -> ValueRef {
    match row.kind {
        VersionKind::Put(at) => at,
        VersionKind::Tombstone => ValueRef::EMPTY,
    }
}

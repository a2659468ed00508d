//! Loads etcd's database file in one pass: the values go into a WAL, and the versions into a key index.
//!
//! Three stages run concurrently: while one batch is read, the previous one is written and the one before it is indexed.

use std::mem::take;

use bytes::Bytes;
use evenkeel_mvcc::{
    Command, LEASE_TTL_SECONDS_MAX, LeaseId, LeaseRecord, Loader, Revision, Store, ValueRef, VersionKind, VersionRow,
};
use evenkeel_storage::bbolt::Source;
use evenkeel_storage::{Batch, RECORD_BYTES_MAX, Wal, WalError, value_crc};
use tokio::task::JoinHandle;

use super::read::{self, Contents, Fault, Versions};
use crate::state::lookup::NoValues;

/// Bytes of keys and values that are written with one fsync. With their record headers, they usually fit one batch.
const BATCH_BYTES: usize = 3 << 20;

/// Why a file could not be loaded.
pub enum LoadError {
    /// The file is invalid.
    File(Fault),
    /// The WAL cannot be written.
    Wal(WalError),
}

impl From<Fault> for LoadError {
    fn from(fault: Fault) -> LoadError {
        LoadError::File(fault)
    }
}

/// The size at which a batch for a WAL with segments of `segment_bytes` is written.
pub fn batch_bytes(segment_bytes: u32) -> usize {
    BATCH_BYTES.min(segment_bytes as usize / 16)
}

/// Validates all rows of `file`, and copies the values into `wal`.
pub async fn copy(file: &dyn Source, wal: Wal, segment_bytes: u32) -> Result<(Contents, Loader, Wal), LoadError> {
    let (contents, copy) = Copy::begin(file, wal, segment_bytes).await?;
    let (versions, wal) = copy.finish().await?;
    Ok((contents, versions, wal))
}

/// Builds the store with this revision and compact revision, as of the entry `applied`. Leases have their full TTL.
pub fn index(
    contents: &Contents,
    versions: Loader,
    (revision, compacted): (Revision, Option<Revision>),
    applied: (u64, u64),
    warnings: &mut Vec<String>,
) -> Result<Store, Fault> {
    let lease = |(id, ttl): (LeaseId, i64)| LeaseRecord {
        id,
        ttl_seconds: ttl.clamp(1, LEASE_TTL_SECONDS_MAX),
        remaining_seconds: 0,
        granted_at: applied.0,
    };
    // Bugs in etcd have left keys attached to leases that no longer exist, and etcd never expires those keys.
    let missing = |id| lease((id, LEASE_TTL_SECONDS_MAX));
    let store = versions.finish(revision, contents.leases.iter().copied().map(lease), missing);
    let mut store = store.map_err(|error| Fault::Contents(error.to_string()))?;
    if let lost @ 1.. = store.lease_count() - contents.leases.len() {
        warnings.push(format!(
            "keys are attached to {lost} leases that are missing from the snapshot; these leases \
            are recreated with a TTL of 285 years"
        ));
    }
    match compacted {
        Some(_) if applied.0 == 0 => return Err(Fault::Contents("it is compacted, but has no applied index".into())),
        Some(revision) => {
            let Ok(outcome) = store.apply(applied.0, applied.1, &Command::Compact { revision }, &NoValues);
            assert!(outcome.result.is_ok(), "the compact revision must not be above the current revision");
        }
        None if applied.0 == 0 => {}
        None => store.note_applied(applied.0, applied.1),
    }
    Ok(store)
}

/// Copies values into the WAL in batches.
pub struct Copy {
    /// The task that writes the previous batch, or `None` after a write has failed.
    writing: Option<JoinHandle<Result<Writer, LoadError>>>,
    /// The versions of the next batch, and those of their values that are not empty.
    rows: Vec<VersionRow>,
    values: Vec<Bytes>,
    bytes: usize,
    batch_max: usize,
}

impl Copy {
    /// Takes all versions of `file`. Newer ones may follow.
    pub async fn begin(file: &dyn Source, wal: Wal, segment_bytes: u32) -> Result<(Contents, Copy), LoadError> {
        let (rows, values) = Default::default();
        let indexing = tokio::spawn(async { Ok(Loader::default()) });
        let writing = Some(tokio::spawn(async { Ok(Writer { wal, indexing }) }));
        let mut copy = Copy { writing, rows, values, bytes: 0, batch_max: batch_bytes(segment_bytes) };
        let contents = read::read(file, &mut copy).await;
        // After an error, the caller removes the files, so no write may remain in flight.
        if let Some(writing) = copy.writing.take_if(|_| contents.is_err()) {
            joined(writing).await?;
        }
        Ok((contents?, copy))
    }

    /// Writes and indexes the last batch.
    pub async fn finish(self) -> Result<(Loader, Wal), LoadError> {
        let writer = joined(self.writing.expect("no write has failed")).await?;
        let Writer { wal, indexing } = writer.write(self.rows, self.values).await?;
        Ok((joined(indexing).await?, wal))
    }
}

impl Versions for Copy {
    type Error = LoadError;

    async fn take(&mut self, mut row: VersionRow, value: Bytes) -> Result<(), LoadError> {
        if RECORD_BYTES_MAX < value.len() {
            return Err(Fault::Contents(format!("a value of {} bytes is too large", value.len())).into());
        }
        self.bytes += row.key.len() + value.len();
        if let VersionKind::Put(at) = &mut row.kind
            && !value.is_empty()
        {
            at.crc = value_crc(&value);
            self.values.push(value);
        }
        self.rows.push(row);
        if self.batch_max <= self.bytes {
            let writer = joined(self.writing.take().expect("no write has failed")).await?;
            self.writing = Some(tokio::spawn(writer.write(take(&mut self.rows), take(&mut self.values))));
            self.bytes = 0;
        }
        Ok(())
    }
}

struct Writer {
    wal: Wal,
    /// The task that adds the previous batch to the key index.
    indexing: JoinHandle<Result<Loader, Fault>>,
}

impl Writer {
    async fn write(self, mut rows: Vec<VersionRow>, values: Vec<Bytes>) -> Result<Writer, LoadError> {
        let Writer { mut wal, indexing } = self;
        let written = wal.commit(Batch { carries: &values, ..Batch::default() }).await;
        let mut places = written.map_err(LoadError::Wal)?.carry_places.into_iter();
        for row in &mut rows {
            if let VersionKind::Put(at) = &mut row.kind
                && !at.is_empty()
            {
                let place = places.next().expect("the WAL returns a location for each value");
                *at = ValueRef { segment: place.segment, offset: place.offset, ..*at };
            }
        }
        let mut versions = joined(indexing).await?;
        let indexing = tokio::spawn(async move {
            versions.extend(rows).map_err(|error| Fault::Contents(error.to_string()))?;
            Ok(versions)
        });
        Ok(Writer { wal, indexing })
    }
}

async fn joined<T>(task: JoinHandle<T>) -> T {
    task.await.expect("loading does not panic")
}

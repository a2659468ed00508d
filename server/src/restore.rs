//! Restores a snapshot file to the data of one initial member of a new cluster.
//!
//! The result is the data of a member that has installed a Raft snapshot at index 1: the values are in the WAL and the
//! key index is in a checkpoint.
//!
//! The cluster ID is derived from the members, as usual, and also from the snapshot file. Members that were restored
//! from different files, members that were not restored, and survivors of the old cluster therefore reject each other.
//! With the same cluster ID, they would agree on every new entry but serve different data.

pub mod hash;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use evenkeel_auth::Auth;
use evenkeel_mvcc::{
    Command, Header, LEASE_TTL_SECONDS_MAX, LeaseId, LeaseRecord, Revision, Store, ValueRef, VersionKind, VersionRow,
};
use evenkeel_raft::{HardState, Index, Term, mutant};
use evenkeel_storage::bbolt::Source;
use evenkeel_storage::{Batch, Disk, Wal, guard, value_crc};

use crate::boot;
use crate::cluster::{bootstrap, cluster_id};
use crate::config::Config;
use crate::disk::backup::read::{self, Contents, Fault, Versions};
use crate::disk::checkpoint;
use crate::member::Ids;
use crate::release::{Release, Version};
use crate::state::State;
use crate::state::auth::stored;
use crate::state::lookup::NoValues;

/// The Raft log position that the restored data represents.
const ENTRY: (Index, Term) = (Index(1), Term(1));
/// Bytes of keys and values that are written with one fsync.
const BATCH_BYTES: usize = 4 << 20;

/// How to restore.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Accept a file whose SHA-256 hash is missing or wrong.
    pub skip_hash_check: bool,
    /// Add this number to the revision. Unless it is 0, all history is also compacted.
    pub bump_revision: u64,
}

/// What was restored.
#[derive(Debug)]
pub struct Restored {
    /// The new cluster ID and member ID.
    pub ids: Ids,
    /// The revision of the restored store.
    pub revision: i64,
    /// The number of keys.
    pub keys: u64,
    /// How the restored data differs from the snapshot file.
    pub warnings: Vec<String>,
}

/// Why a restore failed. Whatever was written to the disk until then is unusable.
#[derive(Debug)]
pub enum RestoreError {
    /// The flags conflict with each other or with the snapshot file.
    Config(String),
    /// The snapshot file is unusable.
    Backup(Fault),
    /// The data cannot be written.
    Disk(String),
}

impl From<Fault> for RestoreError {
    fn from(fault: Fault) -> RestoreError {
        RestoreError::Backup(fault)
    }
}

impl fmt::Display for RestoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RestoreError::Config(text) | RestoreError::Disk(text) => f.write_str(text),
            RestoreError::Backup(fault) => fault.fmt(f),
        }
    }
}

impl std::error::Error for RestoreError {}

fn unwritten(error: impl fmt::Display) -> RestoreError {
    RestoreError::Disk(error.to_string())
}

/// Restores `file` to an empty `disk` for the member that `config` describes. The file is read three times: to verify
/// its SHA-256 hash, to validate every row, and to copy the data.
pub async fn restore(
    config: &Config,
    disk: &Arc<dyn Disk>,
    file: &dyn Source,
    options: Options,
) -> Result<Restored, RestoreError> {
    let (founder, cluster) =
        bootstrap::initial_members(config).map_err(|error| RestoreError::Config(error.to_string()))?;
    if !options.skip_hash_check {
        read::verify(file)?;
    }
    let contents = read::read(file, &mut SizeCheck).await?;
    mutant!(config.mutants, RestoreForgetsTtl => let contents = Contents {
        leases: contents.leases.iter().map(|(id, _)| (*id, 5)).collect(),
        ..contents
    });
    if contents.version.parse::<Version>().is_ok_and(|version| Release::NEWEST.version() < version) {
        let (theirs, ours) = (&contents.version, Release::NEWEST.cluster());
        return Err(Fault::Contents(format!(
            "it has storage version {theirs}; downgrade its cluster to {ours} and save a new snapshot"
        ))
        .into());
    }
    let auth = stored::from_proto(contents.auth.clone())
        .map_err(|why| Fault::Contents(format!("its users and roles are invalid: {why}")))?;
    mutant!(config.mutants, RestoreDisablesAuth =>
        let auth = auth.apply(&evenkeel_auth::Change::Disable).unwrap_or(auth));
    let revision = contents.revision.max(contents.compacted.map_or(0, |floor| floor.0)).max(Revision::EMPTY_STORE.0);
    let revision = revision.checked_add_unsigned(options.bump_revision).filter(|bumped| *bumped <= Revision::MAX.0 / 2);
    let revision = revision.ok_or_else(|| {
        RestoreError::Config(
            "--bump-revision is too large and leaves too few revisions; a typical value is 1000000000".into(),
        )
    })?;
    let floor = if 0 < options.bump_revision { Some(Revision(revision)) } else { contents.compacted };

    // Older builds keep the grants that this build drops. Members restored by them have different data, so they must
    // get a different cluster ID.
    let backup = u64::from(contents.hash) | (contents.dropped_grants.len() as u64) << 32;
    let ids = Ids { cluster: cluster_id([founder.cluster, backup, revision.unsigned_abs()]), ..founder };
    guard::install(&**disk).await.map_err(unwritten)?;
    let wal = Wal::create(disk.clone(), boot::options(config, ids)).await.map_err(unwritten)?;
    let batch_max = BATCH_BYTES.min(config.wal_segment_bytes as usize / 16);
    let mut copy = Copy { wal, rows: Vec::new(), placed: 0, values: Vec::new(), bytes: 0, batch_max };
    if read::read(file, &mut copy).await?.hash != contents.hash {
        return Err(
            Fault::Contents("it changed while it was being read; stop the process that writes to it".into()).into()
        );
    }
    copy.flush().await?;

    let left_out = contents.alarms.iter().map(|alarm| alarm.alarm().as_str_name());
    let mut warnings = contents.dropped_grants.clone();
    warnings.extend(left_out.map(|kind| format!("the alarm {kind} was active in the old cluster and is not restored")));
    let mut state = State::new(index(&contents, copy.rows, Revision(revision), floor, &mut warnings)?, cluster);
    if auth != Auth::default() {
        state.set_auth(auth);
    }
    checkpoint::write_initial(disk, ids, &state, copy.wal.values().log_start(ENTRY.0, ENTRY.1))
        .await
        .map_err(unwritten)?;
    let hard_state = Some(HardState { term: ENTRY.1, ..HardState::default() });
    copy.wal.commit(Batch { hard_state, snapshot: Some(ENTRY), ..Batch::default() }).await.map_err(unwritten)?;
    copy.wal.sync_end_file().await.map_err(unwritten)?;
    Ok(Restored { ids, revision, keys: state.store.key_count(), warnings })
}

/// Builds the store. Leases restart with their full TTL, because their holders need time to find the new cluster.
fn index(
    contents: &Contents,
    mut rows: Vec<VersionRow>,
    revision: Revision,
    floor: Option<Revision>,
    warnings: &mut Vec<String>,
) -> Result<Store, Fault> {
    rows.sort_unstable_by(|a, b| (&a.key, a.main, a.sub).cmp(&(&b.key, b.main, b.sub)));
    let mut leases: BTreeMap<LeaseId, i64> = contents.leases.iter().copied().collect();
    // Bugs in etcd have left keys attached to leases that no longer exist, and etcd never expires those keys.
    for newest in rows.chunk_by(|a, b| a.key == b.key).flat_map(<[_]>::last).filter(|row| row.lease != LeaseId::NONE) {
        leases.entry(newest.lease).or_insert(LEASE_TTL_SECONDS_MAX);
    }
    if let lost @ 1.. = leases.len() - contents.leases.len() {
        warnings.push(format!(
            "keys are attached to {lost} leases that are missing from the snapshot; these leases \
            are recreated with a TTL of 285 years"
        ));
    }
    let leases = leases.into_iter().map(|(id, ttl)| LeaseRecord {
        id,
        ttl_seconds: ttl.clamp(1, LEASE_TTL_SECONDS_MAX),
        remaining_seconds: 0,
        granted_at: ENTRY.0.0,
    });
    let header = Header { revision, compacted: Revision::NEVER_COMPACTED, applied_index: 0, applied_term: 0 };
    let mut store = evenkeel_mvcc::restore(header, leases, rows).map_err(|error| Fault::Contents(error.to_string()))?;
    match floor {
        Some(revision) => {
            let Ok(outcome) = store.apply(ENTRY.0.0, ENTRY.1.0, &Command::Compact { revision }, &NoValues);
            assert!(outcome.result.is_ok(), "the compact revision must not be above the current revision");
        }
        None => store.note_applied(ENTRY.0.0, ENTRY.1.0),
    }
    Ok(store)
}

/// Rejects a value that is too large for a WAL record, before anything is written.
struct SizeCheck;

impl Versions for SizeCheck {
    type Error = Fault;

    async fn take(&mut self, _: VersionRow, value: Bytes) -> Result<(), Fault> {
        let fits = value.len() <= evenkeel_storage::RECORD_BYTES_MAX;
        if fits { Ok(()) } else { Err(Fault::Contents(format!("a value of {} bytes is too large", value.len()))) }
    }
}

/// Copies values into the WAL in batches.
struct Copy {
    wal: Wal,
    rows: Vec<VersionRow>,
    /// The number of rows whose values have a WAL location. The non-empty values of the remaining rows wait in
    /// `values`.
    placed: usize,
    values: Vec<Bytes>,
    bytes: usize,
    batch_max: usize,
}

impl Versions for Copy {
    type Error = RestoreError;

    async fn take(&mut self, row: VersionRow, value: Bytes) -> Result<(), RestoreError> {
        self.bytes += row.key.len() + value.len();
        self.rows.push(row);
        self.values.extend(Some(value).filter(|value| !value.is_empty()));
        if self.batch_max <= self.bytes { self.flush().await } else { Ok(()) }
    }
}

impl Copy {
    async fn flush(&mut self) -> Result<(), RestoreError> {
        let written = self.wal.commit(Batch { carries: &self.values, ..Batch::default() }).await.map_err(unwritten)?;
        let mut places = written.carry_places.into_iter().zip(self.values.drain(..));
        for row in &mut self.rows[self.placed..] {
            if let VersionKind::Put(at) = &mut row.kind
                && !at.is_empty()
            {
                let (place, value) = places.next().expect("the WAL returns a location for each value");
                *at = ValueRef { segment: place.segment, offset: place.offset, len: place.len, crc: value_crc(&value) };
            }
        }
        (self.placed, self.bytes) = (self.rows.len(), 0);
        Ok(())
    }
}

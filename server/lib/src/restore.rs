//! Restores a snapshot file to the data of one initial member of a new cluster.
//!
//! The result is the data of a member that has installed a Raft snapshot at index 1: the values are in the WAL and the
//! key index is in a checkpoint.
//!
//! The cluster ID is derived from the members, as usual, and also from the snapshot file. Members that were restored
//! from different files, members that were not restored, and survivors of the old cluster therefore reject each other.
//! With the same cluster ID, they would agree on every new entry but serve different data.

pub mod forward;
pub mod hash;

use std::fmt;
use std::sync::Arc;

use evenkeel_auth::Auth;
use evenkeel_mvcc::Revision;
use evenkeel_raft::{HardState, Index, Term, mutant};
use evenkeel_storage::bbolt::Source;
use evenkeel_storage::{Batch, Disk, Wal, guard};

use crate::boot;
use crate::cluster::{bootstrap, cluster_id};
use crate::config::Config;
use crate::disk::backup::load::{self, LoadError};
use crate::disk::backup::read::{self, Fault};
use crate::disk::checkpoint;
use crate::member::Ids;
use crate::member::incarnation::{Record, files};
use crate::release::{Release, Version};
use crate::state::{Bump, State};

/// The Raft log position that the restored data represents.
const ENTRY: (Index, Term) = (Index(1), Term(1));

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
    /// How the restored data differs from the snapshot file, apart from the alarms.
    pub warnings: Vec<String>,
    /// One warning for each alarm in the snapshot file, because alarms are not restored.
    pub alarm_warnings: Vec<String>,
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

impl From<LoadError> for RestoreError {
    fn from(error: LoadError) -> RestoreError {
        match error {
            LoadError::File(fault) => RestoreError::Backup(fault),
            LoadError::Wal(error) => unwritten(error),
        }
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

/// Restores `file` to an empty `disk` for the member that `config` describes. One pass over the file validates and
/// copies its rows. Verifying the SHA-256 hash takes another, which a caller can instead run on its own thread.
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
    let contents = read::read_metadata(file)?;
    if contents.version.parse::<Version>().is_ok_and(|version| Release::NEWEST.version() < version) {
        let theirs = &contents.version;
        let ours = Release::NEWEST.cluster();
        return Err(Fault::Contents(format!(
            "it has storage version {theirs}; downgrade its cluster to {ours} and save a new snapshot"
        ))
        .into());
    }
    let auth = contents.users()?;
    mutant!(config.mutants, RestoreDisablesAuth =>
        let auth = auth.apply(&evenkeel_auth::Change::Disable).unwrap_or(auth));
    guard::install(&**disk).await.map_err(unwritten)?;
    // The cluster ID depends on all rows, so the WAL gets it at the end.
    let wal = Wal::create(disk.clone(), boot::options(config, founder)).await.map_err(unwritten)?;
    let (contents, versions, mut wal) = load::copy(file, wal, config.wal_segment_bytes).await?;
    mutant!(config.mutants, RestoreForgetsTtl => let contents = read::Contents {
        leases: contents.leases.iter().map(|(id, _)| (*id, 5)).collect(),
        ..contents
    });
    let revision = contents.newest().0.checked_add_unsigned(options.bump_revision);
    let revision = revision.filter(|bumped| *bumped <= Revision::MAX.0 / 2);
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
    wal.relabel(boot::options(config, ids).identity).await.map_err(unwritten)?;
    let record = Record::restored(ids.cluster, None, contents.incarnation().as_ref());
    files::write(&**disk, &record.with_source(contents.served_peer_urls())).await.map_err(unwritten)?;

    let left_out = contents.alarms.iter().map(|alarm| alarm.alarm().as_str_name());
    let alarm_warnings = Vec::from_iter(
        left_out.map(|kind| format!("the alarm {kind} was active in the old cluster and is not restored")),
    );
    let mut warnings = contents.dropped_grants.clone();
    // Leases restart with their full TTL, because their holders need time to find the new cluster.
    let store = load::index(&contents, versions, (Revision(revision), floor), (ENTRY.0.0, ENTRY.1.0), &mut warnings)?;
    let mut state = State::new(store, cluster);
    state.bump = if 0 < options.bump_revision { Bump(revision) } else { contents.bump };
    if auth != Auth::default() {
        state.set_auth(auth);
    }
    checkpoint::write_initial(disk, ids, &state, wal.values().log_start(ENTRY.0, ENTRY.1)).await.map_err(unwritten)?;
    let hard_state = Some(HardState { term: ENTRY.1, ..HardState::default() });
    wal.commit(Batch { hard_state, snapshot: Some(ENTRY), ..Batch::default() }).await.map_err(unwritten)?;
    wal.sync_end_file().await.map_err(unwritten)?;
    let keys = state.store.key_count();
    // Freeing a large index takes a second, during which the caller can sync the files.
    tokio::spawn(async move { drop(state) });
    Ok(Restored { ids, revision, keys, warnings, alarm_warnings })
}

//! From a backup to the data of one founding member of a new cluster.
//!
//! The data are those of a member that has received a snapshot of entry 1: values in the log, the index in a checkpoint.
//!
//! The id of the cluster is made of the members, as always, and of the backup. So members that were restored from different
//! backups, or not at all, and survivors of the old cluster, refuse each other. With one id they would agree on every new entry,
//! and serve different data.

pub mod hash;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use evenkeel_auth::Auth;
use evenkeel_mvcc::{
    Command, Header, LEASE_TTL_SECONDS_MAX, LeaseId, LeaseRecord, Revision, Store, ValueRef, VersionKind, VersionRow,
};
use evenkeel_raft::{HardState, Index, Term};
use evenkeel_storage::bbolt::Source;
use evenkeel_storage::{Batch, Disk, Wal, guard, value_crc};

use crate::boot;
use crate::cluster::{cluster_id, founding};
use crate::config::Config;
use crate::disk::backup::read::{self, Contents, Fault, Versions};
use crate::disk::checkpoint;
use crate::env::Ids;
use crate::release::{Release, Version};
use crate::state::State;
use crate::state::auth::stored;
use crate::state::lookup::NoValues;

/// The entry that the backup stands for.
const ENTRY: (Index, Term) = (Index(1), Term(1));
/// Of keys and values, written with one sync.
const BATCH_BYTES: usize = 4 << 20;

/// How to restore.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Take a file without a SHA-256, or with a wrong one.
    pub skip_hash_check: bool,
    /// Go on so many revisions later, and, unless this is 0, with all history compacted.
    pub bump_revision: u64,
}

/// What was restored.
#[derive(Debug)]
pub struct Restored {
    /// Who the member is.
    pub ids: Ids,
    /// Where it goes on.
    pub revision: i64,
    /// How many keys there are.
    pub keys: u64,
    /// What is not as in the backup.
    pub warnings: Vec<String>,
}

/// Why nothing was restored. What is on the disk by then is of no use.
#[derive(Debug)]
pub enum RestoreError {
    /// The flags contradict each other, or the backup.
    Config(String),
    /// Take another backup.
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

/// Fills an empty `disk` for the member that `config` describes. The file is read three times: for its SHA-256, to check
/// every row, and to copy.
pub async fn restore(
    config: &Config,
    disk: &Arc<dyn Disk>,
    file: &dyn Source,
    options: Options,
) -> Result<Restored, RestoreError> {
    let (founder, cluster) = founding::founders(config).map_err(|error| RestoreError::Config(error.to_string()))?;
    if !options.skip_hash_check {
        read::verify(file)?;
    }
    let contents = read::read(file, &mut SizeCheck).await?;
    if contents.version.parse::<Version>().is_ok_and(|version| Release::NEWEST.version() < version) {
        let (theirs, ours) = (&contents.version, Release::NEWEST.cluster());
        return Err(Fault::Contents(format!(
            "it has storage version {theirs}; downgrade its cluster to {ours}, and save anew"
        ))
        .into());
    }
    let auth = stored::from_proto(contents.auth.clone())
        .map_err(|why| Fault::Contents(format!("its users and roles: {why}")))?;
    let revision = contents.revision.max(contents.compacted.map_or(0, |floor| floor.0)).max(Revision::EMPTY_STORE.0);
    let revision = revision.checked_add_unsigned(options.bump_revision).filter(|bumped| *bumped <= Revision::MAX.0 / 2);
    let revision = revision
        .ok_or_else(|| RestoreError::Config("--bump-revision leaves too few revisions; 1000000000 is usual".into()))?;
    let floor = if 0 < options.bump_revision { Some(Revision(revision)) } else { contents.compacted };

    // Older builds keep the dropped grants. Members that they restore have other data, and must not join these.
    let backup = u64::from(contents.hash) | (contents.dropped_grants.len() as u64) << 32;
    let ids = Ids { cluster: cluster_id([founder.cluster, backup, revision.unsigned_abs()]), ..founder };
    guard::install(&**disk).await.map_err(unwritten)?;
    let wal = Wal::create(disk.clone(), boot::options(config, ids)).await.map_err(unwritten)?;
    let batch_max = BATCH_BYTES.min(config.wal_segment_bytes as usize / 16);
    let mut copy = Copy { wal, rows: Vec::new(), placed: 0, values: Vec::new(), bytes: 0, batch_max };
    if read::read(file, &mut copy).await?.hash != contents.hash {
        return Err(Fault::Contents("it has changed while it was read; stop whatever writes it".into()).into());
    }
    copy.flush().await?;

    let left_out = contents.alarms.iter().map(|alarm| alarm.alarm().as_str_name());
    let mut warnings = contents.dropped_grants.clone();
    warnings.extend(left_out.map(|kind| format!("the alarm {kind} was raised in the old cluster; it is left out")));
    let mut state = State::new(index(&contents, copy.rows, Revision(revision), floor, &mut warnings)?, cluster);
    if auth != Auth::default() {
        state.set_auth(auth);
    }
    checkpoint::found(disk, ids, &state, copy.wal.values().log_start(ENTRY.0, ENTRY.1)).await.map_err(unwritten)?;
    let hard_state = Some(HardState { term: ENTRY.1, ..HardState::default() });
    copy.wal.commit(Batch { hard_state, snapshot: Some(ENTRY), ..Batch::default() }).await.map_err(unwritten)?;
    copy.wal.sync_end_file().await.map_err(unwritten)?;
    Ok(Restored { ids, revision, keys: state.store.key_count(), warnings })
}

/// Leases begin anew: their holders need time to find the new cluster.
fn index(
    contents: &Contents,
    mut rows: Vec<VersionRow>,
    revision: Revision,
    floor: Option<Revision>,
    warnings: &mut Vec<String>,
) -> Result<Store, Fault> {
    rows.sort_unstable_by(|a, b| (&a.key, a.main, a.sub).cmp(&(&b.key, b.main, b.sub)));
    let mut leases: BTreeMap<LeaseId, i64> = contents.leases.iter().copied().collect();
    // etcd has had bugs that leave such keys, and keeps them for ever.
    for newest in rows.chunk_by(|a, b| a.key == b.key).flat_map(<[_]>::last).filter(|row| row.lease != LeaseId::NONE) {
        leases.entry(newest.lease).or_insert(LEASE_TTL_SECONDS_MAX);
    }
    if let lost @ 1.. = leases.len() - contents.leases.len() {
        warnings.push(format!("keys hang on {lost} leases that the backup lacks; these are granted for 285 years"));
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
            assert!(outcome.result.is_ok(), "the floor lies between none and the revision");
        }
        None => store.note_applied(ENTRY.0.0, ENTRY.1.0),
    }
    Ok(store)
}

/// Refuses a value that the log cannot hold, before anything is written.
struct SizeCheck;

impl Versions for SizeCheck {
    type Error = Fault;

    async fn take(&mut self, _: VersionRow, value: Bytes) -> Result<(), Fault> {
        let fits = value.len() <= evenkeel_storage::RECORD_BYTES_MAX;
        if fits { Ok(()) } else { Err(Fault::Contents(format!("a value of {} bytes is too large", value.len()))) }
    }
}

/// Values on their way into the log.
struct Copy {
    wal: Wal,
    rows: Vec<VersionRow>,
    /// So many of them know where their values are. Those of the others wait here, but for empty ones.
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
                let (place, value) = places.next().expect("a place for each value");
                *at = ValueRef { segment: place.segment, offset: place.offset, len: place.len, crc: value_crc(&value) };
            }
        }
        (self.placed, self.bytes) = (self.rows.len(), 0);
        Ok(())
    }
}

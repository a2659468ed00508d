//! Compares the state that an import has reached from a backup with etcd's database file, at the same index.
//!
//! Reading all keys would take as long as importing them, so only a sample is compared. Everything else is compared
//! completely. A backup of another cluster differs in nearly every sample, and an entry with a different outcome in
//! etcd changes the revision, the leases or the users.

use bytes::Bytes;
use evenkeel_mvcc::{LEASE_TTL_SECONDS_MAX, Revision, Store, VersionKind, VersionRow};
use evenkeel_storage::value_crc;

use super::source::Database;
use crate::disk::backup::read::{self, Fault};
use crate::state::State;
use crate::state::auth::stored;

/// The number of revisions that are compared, evenly spread over all revisions.
const SAMPLES: i64 = 128;

/// Returns what differs, if anything does.
pub fn difference(state: &State, database: &Database) -> Result<Option<&'static str>, Fault> {
    let (store, contents) = (&state.store, &database.contents);
    let (revision, compacted) = (store.revision(), store.compacted());
    let first_from = |revision| Ok::<_, Fault>(read::versions_from(&*database.file, revision, 1)?.pop());
    let has_no_row = revision <= compacted.max(Revision::EMPTY_STORE);
    if first_from(Revision(revision.0 + 1))?.is_some() || !has_no_row && first_from(revision)?.is_none() {
        return Ok(Some("the revision"));
    }
    // Before 3.5.16, a compaction also removes the tombstones at its own revision.
    let at_floor = store.versions_by_revision(compacted, compacted).count();
    let stored_at_floor = read::versions_from(&*database.file, compacted, at_floor)?;
    if contents.compacted.unwrap_or(Revision::NEVER_COMPACTED) != compacted
        || stored_at_floor.iter().filter(|(row, _)| row.main == compacted).count() != at_floor
    {
        return Ok(Some("the compaction"));
    }
    for sample in 0..=SAMPLES {
        let at = Revision((i128::from(revision.0) * i128::from(sample) / i128::from(SAMPLES)) as i64);
        if first_from(at)?.is_some_and(|(row, value)| !has_version(store, &row, &value)) {
            return Ok(Some("the keys"));
        }
    }
    let is_stored = |&(id, ttl): &(_, i64)| store.lease(id).is_some_and(|lease| lease.ttl_seconds == ttl);
    // The load recreates missing leases with the highest TTL.
    let ordinary = store.leases().filter(|(_, lease)| lease.ttl_seconds != LEASE_TTL_SECONDS_MAX).count();
    let stored_ordinary = contents.leases.iter().filter(|(_, ttl)| *ttl != LEASE_TTL_SECONDS_MAX).count();
    if !contents.leases.iter().all(is_stored) || ordinary != stored_ordinary {
        return Ok(Some("the leases"));
    }
    if state.auth().map(|auth| stored::comparable(auth))
        != Some(stored::comparable(&contents.users()?.without_history()))
    {
        return Ok(Some("the users and roles"));
    }
    let alarms = contents.alarms.iter().map(|alarm| (alarm.member_id, alarm.alarm)).collect();
    Ok((state.cluster().alarms != alarms).then_some("the alarms"))
}

/// Returns whether the store agrees with a version in the file. The file may still have compacted versions.
fn has_version(store: &Store, row: &VersionRow, value: &Bytes) -> bool {
    let found = store.get(&row.key, row.main.max(store.compacted()).0).filter(|found| found.modified <= row.main);
    match (found, row.kind) {
        (None, VersionKind::Put(_)) => row.main < store.compacted(),
        (found, VersionKind::Tombstone) => found.is_none(),
        (Some(found), VersionKind::Put(_)) => {
            let crc = if value.is_empty() { 0 } else { value_crc(value) };
            (found.modified, found.version, found.lease, found.value.crc) == (row.main, row.version, row.lease, crc)
        }
    }
}

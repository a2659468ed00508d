//! Verifies that the backup of a prepared import is one of this member's data.
//!
//! IDs and terms cannot show that, because a cluster that is bootstrapped again with the same flags repeats them. The
//! preparation therefore compares all versions with the running member's database file ([`compare_with_live`]).
//!
//! The import then compares the state that it has reached with that file, at the same index ([`difference`]). It has
//! time for only a sample of the keys, but compares everything else completely. An entry with a different outcome in
//! etcd changes the revision, the leases or the users.

use std::collections::BTreeMap;

use bytes::Bytes;
use evenkeel_mvcc::{LEASE_TTL_SECONDS_MAX, Revision, VersionKind, VersionRow};
use evenkeel_storage::value_crc;
use evenkeel_types::thresholds;

use super::source::Database;
use super::{DATABASE, Files};
use crate::disk::backup::read::{self, Fault};
use crate::state::State;
use crate::state::auth::stored;

/// The number of revisions that are compared, evenly spread over all revisions.
const SAMPLES: i64 = 128;
/// How often a chunk is read before a difference counts.
const ATTEMPTS_MAX: usize = 8;

/// Fails if the database file of a running member has a version that `backup` should have, but lacks.
pub fn compare_with_live(backup: &Database, files: &dyn Files) -> Result<(), String> {
    let chunk = |file: &super::File, start: &[u8]| {
        read::rows_from(&**file, start, |_, bytes| thresholds::VERIFIED_BYTES.get() <= bytes)
            .map_err(|fault| fault.to_string())
    };
    let differs = |Revision(revision)| format!("the snapshot differs from member/{DATABASE} at revision {revision}");
    let compacted = backup.contents.compacted.unwrap_or(Revision::NEVER_COMPACTED);
    // The keys whose last version so far is missing from the backup. A later version must explain its compaction.
    let mut start = Vec::new();
    let mut missing = BTreeMap::new();
    loop {
        let saved = chunk(&backup.file, &start)?;
        let attempt = || {
            let live = chunk(&files.open(DATABASE).map_err(|error| format!("member/{DATABASE}: {error}"))?, &start)?;
            let Some(end) = saved.last().zip(live.last()).map(|((a, _), (b, _))| a.min(b).clone()) else {
                return Ok(None);
            };
            let mut rows = Vec::new();
            for (key, value) in live.into_iter().take_while(|(key, _)| *key <= end) {
                let found = saved.binary_search_by(|(saved, _)| saved.cmp(&key)).ok().map(|at| &saved[at].1);
                let (row, _) = read::version_of(&key, value.clone()).map_err(|fault| fault.to_string())?;
                if found.map_or(compacted < row.main, |saved| *saved != value) {
                    return Err(differs(row.main));
                }
                rows.push((row, found.is_some()));
            }
            if end < start {
                Err(format!("the rows of member/{DATABASE} are out of order"))
            } else {
                Ok(Some((end, rows)))
            }
        };
        let Some((end, rows)) = (1..ATTEMPTS_MAX).fold(attempt(), |read, _| read.or_else(|_| attempt()))? else {
            break;
        };
        for (row, is_saved) in rows.into_iter().filter(|(row, _)| row.main <= compacted && !row.key.is_empty()) {
            match row.kind {
                VersionKind::Put(_) if !is_saved => missing.insert(row.key, row.main),
                VersionKind::Put(_) | VersionKind::Tombstone => missing.remove(&row.key),
            };
        }
        start = [&end[..], &[0]].concat();
    }
    missing.into_values().min().map_or(Ok(()), |revision| Err(differs(revision)))
}

/// Returns what differs, if anything does.
pub fn difference(state: &State, database: &Database) -> Result<Option<&'static str>, Fault> {
    let store = &state.store;
    let contents = &database.contents;
    let revision = store.revision();
    let compacted = store.compacted();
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
        if first_from(at)?.is_some_and(|(row, value)| !has_version(state, &row, &value)) {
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
fn has_version(State { store, bump, .. }: &State, row: &VersionRow, value: &Bytes) -> bool {
    if row.key.is_empty() {
        return row.kind == VersionKind::Tombstone || row.main.0 <= bump.0;
    }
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

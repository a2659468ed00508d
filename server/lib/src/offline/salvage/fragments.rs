//! Uses the remains of a corrupt checkpoint, and the intact deltas after one.
//!
//! A checkpoint is sorted by key, so each run of corrupt blocks loses one range of keys. That range is filled from the entries
//! that were replayed so far, and from the records that can still be decoded in those blocks. The checksum in such a record
//! confirms its value but not its key, so the key is reported as uncertain. Users and roles are never taken from a corrupt block.
//!
//! A delta has all users, leases and members, and the keys that have changed since its predecessor.

use std::collections::BTreeMap;

use evenkeel_auth::Auth;
use evenkeel_mvcc::{End, Header, Interval, Key, LeaseRecord, Revision, VersionKind, VersionRow, codec};
use evenkeel_proto::store as storepb;
use evenkeel_raft::Index;
use evenkeel_storage::checkpoint::remains::{Remains, possible_records};
use evenkeel_storage::{Purpose, RECORD_BYTES_MAX};
use prost::Message;

use super::replay::Replay;
use crate::disk::backup::partial;
use crate::disk::records::{AUTH, CLUSTER, HEADER, LEASE, LEASE_WITHOUT_TIME, VERSION};
use crate::state::auth::stored;
use crate::state::{Cluster, format};

const IN_CORRUPT_BLOCK: &str = "its part of the checkpoint is corrupt";

/// The decoded records of one checkpoint.
#[derive(Default)]
pub(super) struct Fragments {
    pub index: Index,
    is_delta: bool,
    format: Option<u32>,
    cluster: Option<Cluster>,
    revision: Option<Revision>,
    auth: Option<Auth>,
    leases: Vec<LeaseRecord>,
    /// The last version of each key in the intact blocks, and in the corrupt ones.
    verified: BTreeMap<Key, VersionRow>,
    unverified: BTreeMap<Key, VersionRow>,
    lost_ranges: Vec<Interval>,
}

impl Fragments {
    pub fn of(index: Index, file: &Remains) -> Fragments {
        let mut found = Fragments { index, format: file.header.map(|header| header.format), ..Fragments::default() };
        for part in &file.parts {
            match part {
                Ok(block) => block.records().for_each(|(kind, record)| _ = found.take(kind, record)),
                Err(bytes) => found.search(bytes),
            }
        }
        // If all checksums match although the state hash does not, any record may be the wrong one.
        if found.lost_ranges.is_empty() {
            found = Fragments { index, format: found.format, unverified: found.verified, ..Fragments::default() };
            found.search(&[]);
        }
        found
    }

    /// Decodes an intact delta.
    pub fn of_delta(index: Index, file: &Remains) -> Fragments {
        let format = file.header.map(|header| header.format);
        let mut found = Fragments { index, is_delta: true, format, ..Fragments::default() };
        for (kind, record) in file.parts.iter().flatten().flat_map(|block| block.records()) {
            found.take(kind, record);
        }
        found
    }

    pub fn is_empty(&self) -> bool {
        self.revision.is_none() && self.verified.is_empty() && self.unverified.is_empty()
    }

    fn take(&mut self, kind: u8, mut record: &[u8]) -> Option<()> {
        match kind {
            CLUSTER => self.cluster = Some(Cluster::from_proto(storepb::CheckpointMeta::decode(record).ok()?)),
            HEADER => self.revision = Some(codec::decode_header(&mut record).ok()?.revision),
            AUTH => self.auth = stored::from_proto(storepb::Auth::decode(record).ok()?).ok(),
            LEASE => self.leases.push(codec::decode_lease(&mut record).ok()?),
            LEASE_WITHOUT_TIME => self.leases.push(codec::decode_lease_without_time(&mut record).ok()?),
            _ => {
                let row = version(kind, record)?;
                if let Some(range) = self.lost_ranges.last_mut().filter(|range| range.end == End::Open) {
                    range.end = End::Before(row.key.clone());
                }
                self.verified.insert(row.key.clone(), row);
            }
        }
        Some(())
    }

    fn search(&mut self, corrupt: &[u8]) {
        if self.lost_ranges.last().is_none_or(|range| range.end != End::Open) {
            // The range includes the previous key, which may have had further versions.
            let start = self.verified.keys().next_back().cloned().unwrap_or_default();
            self.lost_ranges.push(Interval { start, end: End::Open });
        }
        let rows = possible_records(corrupt).filter_map(|(kind, record)| version(kind, record));
        self.unverified.extend(rows.map(|row| (row.key.clone(), row)));
    }

    /// Improves a replay that has reached this checkpoint's index.
    pub async fn add_to(&self, replay: &mut Replay<'_>) {
        if !replay.report.is_approximate {
            return;
        }
        // The users follow the counters in the same block.
        let has_no_users = self.format.map_or(self.revision.is_some(), |format| format == format::FIRST);
        if let Some(auth) = &self.auth {
            replay.state.set_auth(auth.clone());
        }
        replay.may_need_auth = self.auth.is_none() && !has_no_users && (replay.may_need_auth || self.format.is_some());
        if self.is_empty() || replay.stops_at_gap {
            return;
        }
        if let Some(cluster) = &self.cluster {
            replay.report.has_other_members = 1 < cluster.members.len();
            replay.state.change_cluster(|old| old.clone_from(cluster));
        }
        if self.is_delta { self.update_keys(replay) } else { self.replace_keys(replay).await }
    }

    /// Replaces the keys that a delta has.
    fn update_keys(&self, replay: &mut Replay<'_>) {
        let Replay { state, report, renumbered_after, .. } = replay;
        let mut rows = self.verified.clone();
        for row in partial::current(&state.store).filter(|row| !self.verified.contains_key(&row.key)) {
            let is_estimate = renumbered_after.is_some_and(|last| last < row.main);
            rows.insert(row.key.clone(), if is_estimate { without_revision(row) } else { row });
        }
        report.uncertain_keys.retain(|key, _| !self.verified.contains_key(key));
        self.install(replay, rows, self.leases.clone());
    }

    /// Gives the replay a store with these versions and leases.
    fn install(&self, replay: &mut Replay<'_>, mut rows: BTreeMap<Key, VersionRow>, leases: Vec<LeaseRecord>) {
        let store = &mut replay.state.store;
        let revision = self.verified.values().map(|row| row.main).chain(self.revision).fold(store.revision(), Ord::max);
        rows.retain(|_, row| row.kind != VersionKind::Tombstone);
        rows.values_mut().filter(|row| row.main == Revision::EMPTY_STORE).zip(0..).for_each(|(row, sub)| row.sub = sub);
        *store = partial::store_of(Header { revision, ..store.header() }, leases, rows.into_values().collect());
        replay.renumbered_after = Some(revision);
    }

    async fn replace_keys(&self, replay: &mut Replay<'_>) {
        let Replay { state, report, values, .. } = replay;
        let lost_ranges = Vec::from_iter(self.lost_ranges.iter().filter(|range| !range.is_empty()).cloned());
        let is_lost = |key: &Key| lost_ranges.iter().any(|range| range.contains(key));
        let replayed = partial::current(&state.store).filter(|row| is_lost(&row.key));
        let (doubted, certain): (Vec<_>, Vec<_>) = replayed.partition(|row| report.doubts(&state.store, &row.key));
        let unverified = self.unverified.values().filter(|row| is_lost(&row.key));
        let mut rows = self.verified.clone();
        rows.extend(unverified.map(|row| (row.key.clone(), without_revision(row.clone()))));
        // A record may be an earlier version than the checkpoint's last one, so it must not hide a readable value.
        for row in doubted {
            let is_needed = match rows.get(&row.key).map(|found| found.kind) {
                Some(VersionKind::Put(at)) => values.read(&[at], Purpose::PassOn).await.iter().any(Result::is_err),
                Some(VersionKind::Tombstone) => false,
                None => true,
            };
            rows.extend(is_needed.then(|| (row.key.clone(), without_revision(row))));
        }
        for row in certain.iter().cloned() {
            rows.insert(row.key.clone(), without_revision(row));
        }
        let exists = |row: &&VersionRow| row.kind != VersionKind::Tombstone && is_lost(&row.key);
        report.uncertain_keys = rows.values().filter(exists).map(|row| (row.key.clone(), IN_CORRUPT_BLOCK)).collect();
        certain.iter().for_each(|row| _ = report.uncertain_keys.remove(&row.key));
        (report.lost_entries, report.outdated_up_to, report.lost_ranges) = (Vec::new(), None, lost_ranges);
        let leases = state.store.lease_records().chain(self.leases.iter().cloned()).collect();
        self.install(replay, rows, leases);
    }
}

/// No write has the revision of the empty store, so the rows whose revisions are unknown get that one.
fn without_revision(row: VersionRow) -> VersionRow {
    VersionRow { main: Revision::EMPTY_STORE, create: Revision::EMPTY_STORE, version: 1, ..row }
}

fn version(kind: u8, mut record: &[u8]) -> Option<VersionRow> {
    let row = (kind == VERSION).then(|| codec::decode_version(&mut record))?.ok()?;
    let is_too_long = matches!(row.kind, VersionKind::Put(at) if RECORD_BYTES_MAX < at.len as usize);
    (record.is_empty() && !row.key.is_empty() && !is_too_long).then_some(row)
}

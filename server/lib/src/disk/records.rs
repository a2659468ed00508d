//! Encodes and decodes the state as a stream of records. Checkpoint files and Raft snapshots share this format.
//!
//! A checkpoint refers to values by their location in this member's WAL. A Raft snapshot includes the values, and the
//! receiver substitutes the locations at which it stores them. Each value either follows its version directly, or comes later
//! ([`in_wal_order`]).

mod rebuild;

use std::fmt;

use bytes::{BufMut, Bytes};
use evenkeel_auth::Auth;
use evenkeel_mvcc::{Header, Key, LeaseRecord, Revision, ValueRef, VersionKind, VersionRow, codec};
use evenkeel_raft::{Mutants, mutant};
use evenkeel_types::thresholds;
use prost::Message;

use crate::env::{Clock, block_in_place};
use crate::release::Release;
use crate::state::auth::stored;
use crate::state::{State, feature_gates};
pub use rebuild::{Arrived, Rebuild};

pub(crate) const CLUSTER: u8 = 1;
pub(crate) const HEADER: u8 = 2;
pub(crate) const LEASE: u8 = 3;
pub(crate) const VERSION: u8 = 4;
/// A version and its value: the length of the version record (4 bytes), that record, and then the value.
pub(crate) const VERSION_AND_VALUE: u8 = 5;
/// A lease without its remaining TTL, as storage version 3.5 stores it.
pub(crate) const LEASE_WITHOUT_TIME: u8 = 6;
/// All users and roles. Requires data format 2 or later.
pub(crate) const AUTH: u8 = 7;
/// A version whose value follows in a later record. Releases up to 0.3.0 know neither this kind nor the next.
pub(crate) const VERSION_BEFORE_VALUE: u8 = 8;
/// The number of a version among all versions of the stream (4 bytes, wrapping), and then its value.
const VALUE: u8 = 9;
/// The first record of a [delta](super::delta), which names the checkpoint that it follows.
pub(crate) const PREDECESSOR: u8 = 10;

/// Sorting more values than this takes long enough to delay heartbeats.
const MANY_VALUES: usize = 16_384;

/// The error for a record stream that does not describe a valid state.
#[derive(Debug)]
pub struct BadRecords(String);

impl fmt::Display for BadRecords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for BadRecords {}

fn bad(text: impl fmt::Display) -> BadRecords {
    BadRecords(text.to_string())
}

/// One record about to be written.
pub struct Record<'a> {
    part: Part<'a>,
    level: Release,
}

enum Part<'a> {
    Cluster(&'a State),
    Header(Header),
    Auth(&'a Auth),
    Lease(LeaseRecord),
    Version(VersionRow<&'a Key>),
    VersionBeforeValue(VersionRow<&'a Key>),
    Value(u32, ValueRef),
}

/// The number of records that precede the auth, lease and version records.
pub const HEAD: usize = 2;

/// Returns all records of `state` at storage version `level`, in the order in which they are read back. `level` must
/// not be below the cluster version, or data would be lost.
pub fn of(state: &State, level: Release) -> impl Iterator<Item = Record<'_>> {
    with_versions(state, level, state.store.borrowed_versions())
}

/// Like [`of`], but without the versions up to `revision`.
pub(super) fn after(state: &State, level: Release, revision: Revision) -> impl Iterator<Item = Record<'_>> {
    with_versions(state, level, state.store.versions_after(revision))
}

fn with_versions<'a>(
    state: &'a State,
    level: Release,
    versions: impl Iterator<Item = VersionRow<&'a Key>>,
) -> impl Iterator<Item = Record<'a>> {
    assert!(state.cluster().level() <= level, "the storage version must not be below the cluster version");
    let head: [_; HEAD] = [Part::Cluster(state), Part::Header(state.store.header())];
    let leases = state.store.lease_records().map(Part::Lease);
    let versions = versions.map(Part::Version);
    let auth = state.auth().map(|auth| Part::Auth(auth));
    head.into_iter().chain(auth).chain(leases).chain(versions).map(move |part| Record { part, level })
}

/// Like [`of`], for a Raft snapshot in which each group of versions is followed by their values in the order of the WAL. The sender
/// can then read many values at once, whereas in key order they are scattered.
pub fn in_wal_order<'a>(
    state: &'a State,
    level: Release,
    clock: &'a dyn Clock,
    mutants: Mutants,
) -> impl Iterator<Item = Record<'a>> {
    let mut records = of(state, level).fuse();
    let mut number = 0_u32;
    let mut versions = 0;
    let mut group = Vec::<(u32, ValueRef)>::new();
    let mut sorted = Vec::new().into_iter();
    std::iter::from_fn(move || {
        loop {
            if let Some((number, at)) = sorted.next() {
                return Some(Record { part: Part::Value(number, at), level });
            }
            if versions < thresholds::SNAPSHOT_GROUP.get()
                && let Some(record) = records.next()
            {
                let at = record.value();
                let Part::Version(row) = record.part else { return Some(record) };
                group.extend((!at.is_empty()).then_some((number, at)));
                (number, versions) = (number.wrapping_add(1), versions + 1);
                return Some(Record { part: Part::VersionBeforeValue(row), level });
            }
            if std::mem::take(&mut versions) == 0 {
                return None;
            }
            block_in_place(clock, MANY_VALUES < group.len(), || {
                group.sort_unstable_by_key(|(_, at)| u64::from(at.segment) << 32 | u64::from(at.offset));
            });
            mutant!(mutants, SnapshotSkipsSharedValue, differs group.windows(2).any(|pair| pair[0].1 == pair[1].1) =>
                group.dedup_by_key(|(_, at)| *at));
            sorted = std::mem::take(&mut group).into_iter();
        }
    })
}

impl Record<'_> {
    /// Encodes the record, referring to its value by WAL location. Returns the record's kind.
    pub fn encode(&self, out: &mut Vec<u8>) -> u8 {
        match &self.part {
            Part::Cluster(state) => {
                let mut meta = state.cluster().to_proto();
                if feature_gates::STORAGE_VERSION <= self.level {
                    meta.storage_version = self.level.cluster().to_owned();
                }
                meta.revision_bump = state.bump.0;
                meta.state_hash = Bytes::copy_from_slice(&state.hash().to_le_bytes());
                meta.encode(out).expect("a vector has room");
                CLUSTER
            }
            Part::Header(header) => {
                codec::encode_header(header, out);
                HEADER
            }
            Part::Auth(auth) => {
                stored::to_proto(auth).encode(out).expect("a vector has room");
                AUTH
            }
            Part::Lease(lease) if feature_gates::LEASE_TIME <= self.level => {
                codec::encode_lease(lease, out);
                LEASE
            }
            Part::Lease(lease) => {
                codec::encode_lease_without_time(lease, out);
                LEASE_WITHOUT_TIME
            }
            Part::Version(row) => {
                codec::encode_version(row, out);
                VERSION
            }
            Part::VersionBeforeValue(row) => {
                codec::encode_version(row, out);
                VERSION_BEFORE_VALUE
            }
            Part::Value(..) => unreachable!("a checkpoint has no values"),
        }
    }

    /// The location of the record's value, or the empty reference if it has none.
    pub fn value(&self) -> ValueRef {
        match &self.part {
            Part::Version(VersionRow { kind: VersionKind::Put(value), .. }) | Part::Value(_, value) => *value,
            _ => ValueRef::EMPTY,
        }
    }

    /// Encodes the record with its value inline. Returns the record's kind.
    pub fn encode_with_value(&self, value: &[u8], out: &mut Vec<u8>) -> u8 {
        if let Part::Value(number, _) = self.part {
            out.put_u32_le(number);
            out.extend_from_slice(value);
            return VALUE;
        }
        let Part::Version(row) = &self.part else { return self.encode(out) };
        let at = out.len();
        out.put_u32_le(0);
        codec::encode_version(row, out);
        let length = (out.len() - at - 4) as u32;
        out[at..at + 4].copy_from_slice(&length.to_le_bytes());
        out.extend_from_slice(value);
        VERSION_AND_VALUE
    }
}

#[cfg(test)]
mod tests;

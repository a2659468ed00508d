//! Encodes and decodes the state as a stream of records. Checkpoint files and Raft snapshots share this format.
//!
//! A checkpoint refers to values by their location in this member's WAL. A Raft snapshot includes the values, and the
//! receiver substitutes the locations at which it stores them.

use std::fmt;

use bytes::{BufMut, Bytes};
use evenkeel_auth::Auth;
use evenkeel_mvcc::{Header, Key, LeaseRecord, Restore, Revision, ValueRef, VersionKind, VersionRow, codec};
use evenkeel_proto::store as storepb;
use evenkeel_storage::{ValueLocation, value_crc};
use prost::Message;

use crate::release::{Release, Version};
use crate::state::auth::stored;
use crate::state::{Bump, Cluster, State, feature_gates};

pub(crate) const CLUSTER: u8 = 1;
pub(crate) const HEADER: u8 = 2;
pub(crate) const LEASE: u8 = 3;
pub(crate) const VERSION: u8 = 4;
/// A version and its value: the length of the version record (4 bytes), that record, and then the value.
const VERSION_AND_VALUE: u8 = 5;
/// A lease without its remaining TTL, as storage version 3.5 stores it.
pub(crate) const LEASE_WITHOUT_TIME: u8 = 6;
/// All users and roles. Requires data format 2 or later.
pub(crate) const AUTH: u8 = 7;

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
}

/// The number of records that precede the auth, lease and version records.
pub const HEAD: usize = 2;

/// Returns all records of `state` at storage version `level`, in the order in which they are read back. `level` must
/// not be below the cluster version, or data would be lost.
pub fn of(state: &State, level: Release) -> impl Iterator<Item = Record<'_>> {
    assert!(state.cluster().level() <= level, "the storage version must not be below the cluster version");
    let head: [_; HEAD] = [Part::Cluster(state), Part::Header(state.store.header())];
    let leases = state.store.lease_records().map(Part::Lease);
    let versions = state.store.borrowed_versions().map(Part::Version);
    let auth = state.auth().map(|auth| Part::Auth(auth));
    head.into_iter().chain(auth).chain(leases).chain(versions).map(move |part| Record { part, level })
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
        }
    }

    /// The location of the record's value, or the empty reference if it has none.
    pub fn value(&self) -> ValueRef {
        match &self.part {
            Part::Version(VersionRow { kind: VersionKind::Put(value), .. }) => *value,
            _ => ValueRef::EMPTY,
        }
    }

    /// Encodes the record with its value inline. Returns the record's kind.
    pub fn encode_with_value(&self, value: &[u8], out: &mut Vec<u8>) -> u8 {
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

/// Rebuilds a state from its records.
#[derive(Default)]
pub struct Rebuild {
    cluster: Option<storepb::CheckpointMeta>,
    auth: Option<Auth>,
    restore: Option<Restore>,
    /// Versions that are buffered because their value, or an earlier version's value, has no WAL location yet.
    held: Vec<VersionRow>,
    /// The values that need a WAL location, in the order of their versions.
    arrived: Vec<Arrived>,
}

impl Rebuild {
    /// Consumes one record from another member. Rejects records that refer to locations in the sender's WAL.
    pub fn take_from_peer(&mut self, kind: u8, record: &[u8]) -> Result<(), BadRecords> {
        if kind == VERSION {
            return Err(bad("a version without its value"));
        }
        self.take(kind, record)
    }

    /// Consumes one record.
    pub fn take(&mut self, kind: u8, mut record: &[u8]) -> Result<(), BadRecords> {
        let input = &mut record;
        match kind {
            CLUSTER => self.cluster = Some(storepb::CheckpointMeta::decode(record).map_err(bad)?),
            HEADER => self.restore = Some(Restore::new(codec::decode_header(input).map_err(bad)?).map_err(bad)?),
            AUTH => self.auth = Some(stored::from_proto(storepb::Auth::decode(record).map_err(bad)?).map_err(bad)?),
            LEASE => {
                let lease = codec::decode_lease(input).map_err(bad)?;
                self.restore()?.lease(lease).map_err(bad)?;
            }
            LEASE_WITHOUT_TIME => {
                let lease = codec::decode_lease_without_time(input).map_err(bad)?;
                self.restore()?.lease(lease).map_err(bad)?;
            }
            VERSION => {
                let row = codec::decode_version(input).map_err(bad)?;
                self.version(row)?;
            }
            VERSION_AND_VALUE => self.version_and_value(record)?,
            kind => return Err(bad(format!("a record of unknown kind {kind}"))),
        }
        Ok(())
    }

    fn restore(&mut self) -> Result<&mut Restore, BadRecords> {
        self.restore.as_mut().ok_or_else(|| bad("a record before the header"))
    }

    fn version(&mut self, row: VersionRow) -> Result<(), BadRecords> {
        if self.arrived.is_empty() {
            self.restore()?.version(row).map_err(bad)
        } else {
            self.held.push(row);
            Ok(())
        }
    }

    fn version_and_value(&mut self, record: &[u8]) -> Result<(), BadRecords> {
        let short = || bad("a version record is cut short");
        let (length, rest) = record.split_at_checked(4).ok_or_else(short)?;
        let length = u32::from_le_bytes(length.try_into().expect("four bytes")) as usize;
        let (mut version, value) = rest.split_at_checked(length).ok_or_else(short)?;
        let row = codec::decode_version(&mut version).map_err(bad)?;
        if let VersionKind::Put(at) = &row.kind {
            if at.len as usize != value.len() || (at.len > 0 && value_crc(value) != at.crc) {
                return Err(bad("a value is not the one its version names"));
            }
            if at.len > 0 {
                let bytes = Bytes::copy_from_slice(value);
                self.arrived.push(Arrived { change: (row.main, row.sub), value: *at, bytes });
            }
        }
        self.version(row)
    }

    /// The values received since the last call to [`Rebuild::placed`]. Each needs a location in the local WAL.
    pub fn arrived(&self) -> &[Arrived] {
        &self.arrived
    }

    /// Supplies the WAL locations of the values in [`Rebuild::arrived`], in the same order.
    pub fn placed(&mut self, places: &[ValueLocation]) -> Result<(), BadRecords> {
        assert_eq!(places.len(), self.arrived.len(), "a place for each value");
        self.arrived.clear();
        let mut places = places.iter();
        for mut row in std::mem::take(&mut self.held) {
            if let VersionKind::Put(at) = &mut row.kind
                && at.len > 0
            {
                let place = places.next().expect("a place for each value");
                assert_eq!(at.len, place.len, "the location must have the value's length");
                *at = ValueRef { segment: place.segment, offset: place.offset, ..*at };
            }
            self.version(row)?;
        }
        Ok(())
    }

    /// The storage version that the records were written at.
    pub fn storage(&self) -> Result<Version, BadRecords> {
        let cluster = self.cluster.as_ref().ok_or_else(|| bad("no record about the cluster"))?;
        match cluster.storage_version.as_str() {
            "" => Ok(Release::V3_5.version()),
            text => text.parse().map_err(|_| bad(format!("storage version {text:?} is none"))),
        }
    }

    /// Returns the state, after verifying that it is complete and that its hash matches the recorded one.
    pub fn finish(self) -> Result<State, BadRecords> {
        let said = self.cluster.as_ref().map(|cluster| cluster.state_hash.clone()).unwrap_or_default();
        let state = self.unverified()?;
        if said[..] != state.hash().to_le_bytes() {
            return Err(bad("the state's hash is not the one it was written with"));
        }
        Ok(state)
    }

    /// Returns the state without verifying its hash. Fuzzers use this to compute the hash that they need to write.
    pub fn unverified(self) -> Result<State, BadRecords> {
        let cluster = self.cluster.ok_or_else(|| bad("no record about the cluster"))?;
        let restore = self.restore.ok_or_else(|| bad("no header record"))?;
        let bump = Bump(cluster.revision_bump);
        let mut state = State::new(restore.finish().map_err(bad)?, Cluster::from_proto(cluster));
        state.bump = bump;
        if let Some(auth) = self.auth {
            state.set_auth(auth);
        }
        Ok(state)
    }
}

/// A value received in a Raft snapshot, with the information that identifies it.
pub struct Arrived {
    /// The main revision and sub-revision of the change that wrote the value.
    pub change: (Revision, u32),
    /// Only the length and checksum are meaningful. The location refers to the sender's WAL.
    pub value: ValueRef,
    /// The value.
    pub bytes: Bytes,
}

#[cfg(test)]
mod tests;

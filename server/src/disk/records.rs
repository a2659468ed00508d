//! The state as a stream of records: what a checkpoint file and a snapshot on the wire have in common.
//!
//! A checkpoint refers to values by their place in this member's log. A snapshot for another member carries them
//! along, and the receiver puts its own places in.

use std::fmt;

use bytes::{BufMut, Bytes};
use evenkeel_auth::Auth;
use evenkeel_mvcc::{Header, Key, LeaseRecord, Restore, Revision, ValueRef, VersionKind, VersionRow, codec};
use evenkeel_proto::store as storepb;
use evenkeel_storage::{Place, value_crc};
use prost::Message;

use crate::release::{Release, Version};
use crate::state::auth::stored;
use crate::state::{Cluster, State, level};

const CLUSTER: u8 = 1;
const HEADER: u8 = 2;
const LEASE: u8 = 3;
const VERSION: u8 = 4;
/// A version with its value behind it: length of the version's record (4 bytes), that record, the value.
const VERSION_AND_VALUE: u8 = 5;
/// A lease as 3.5 stores it.
const LEASE_WITHOUT_TIME: u8 = 6;
/// All users and roles. From data format 2 on.
const AUTH: u8 = 7;

/// Why a stream of records is not a state.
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

/// So many records come before those of users, leases and versions.
pub const HEAD: usize = 2;

/// All records of a state as a level stores them, in the order in which they are read back. Never lower than the
/// cluster version: what that stores would be lost.
pub fn of(state: &State, level: Release) -> impl Iterator<Item = Record<'_>> {
    assert!(state.cluster().level() <= level, "a level stores what the cluster version turns on");
    let head: [_; HEAD] = [Part::Cluster(state), Part::Header(state.store.header())];
    let leases = state.store.lease_records().map(Part::Lease);
    let versions = state.store.borrowed_versions().map(Part::Version);
    let auth = state.auth().map(|auth| Part::Auth(auth));
    head.into_iter().chain(auth).chain(leases).chain(versions).map(move |part| Record { part, level })
}

impl Record<'_> {
    /// Encodes the record with values by their place. Returns its kind.
    pub fn encode(&self, out: &mut Vec<u8>) -> u8 {
        match &self.part {
            Part::Cluster(state) => {
                let mut meta = state.cluster().to_proto();
                if level::STORAGE_VERSION <= self.level {
                    meta.storage_version = self.level.cluster().to_owned();
                }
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
            Part::Lease(lease) if level::LEASE_TIME <= self.level => {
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

    /// Where the value is that the record refers to; the empty one for a record without any.
    pub fn value(&self) -> ValueRef {
        match &self.part {
            Part::Version(VersionRow { kind: VersionKind::Put(value), .. }) => *value,
            _ => ValueRef::EMPTY,
        }
    }

    /// Encodes the record with its value in it. Returns its kind.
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

/// A state being put together from its records.
#[derive(Default)]
pub struct Rebuild {
    cluster: Option<storepb::CheckpointMeta>,
    auth: Option<Auth>,
    restore: Option<Restore>,
    /// Versions held back since the first of them whose value waits for a place.
    held: Vec<VersionRow>,
    /// The values that wait, in the order of their versions.
    arrived: Vec<Arrived>,
}

impl Rebuild {
    /// Takes one record of another member's state. Places in its log mean nothing here.
    pub fn take_from_peer(&mut self, kind: u8, record: &[u8]) -> Result<(), BadRecords> {
        if kind == VERSION {
            return Err(bad("a version without its value"));
        }
        self.take(kind, record)
    }

    /// Takes one record.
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

    /// The values that came along since the last call of [`Rebuild::placed`]; each needs a place in our log.
    pub fn arrived(&self) -> &[Arrived] {
        &self.arrived
    }

    /// The places of [`Rebuild::arrived`], in their order.
    pub fn placed(&mut self, places: &[Place]) -> Result<(), BadRecords> {
        assert_eq!(places.len(), self.arrived.len(), "a place for each value");
        self.arrived.clear();
        let mut places = places.iter();
        for mut row in std::mem::take(&mut self.held) {
            if let VersionKind::Put(at) = &mut row.kind
                && at.len > 0
            {
                let place = places.next().expect("a place for each value");
                assert_eq!(at.len, place.len, "a place of the value's length");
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

    /// The state, when it is whole and its hash is the one it was written with.
    pub fn finish(self) -> Result<State, BadRecords> {
        let said = self.cluster.as_ref().map(|cluster| cluster.state_hash.clone()).unwrap_or_default();
        let state = self.unverified()?;
        if said[..] != state.hash().to_le_bytes() {
            return Err(bad("the state's hash is not the one it was written with"));
        }
        Ok(state)
    }

    /// The state, whatever its hash: a fuzzer has to know the one to write.
    pub fn unverified(self) -> Result<State, BadRecords> {
        let cluster = self.cluster.ok_or_else(|| bad("no record about the cluster"))?;
        let restore = self.restore.ok_or_else(|| bad("no header record"))?;
        let mut state = State::new(restore.finish().map_err(bad)?, Cluster::from_proto(cluster));
        if let Some(auth) = self.auth {
            state.set_auth(auth);
        }
        Ok(state)
    }
}

/// A value that came along, and what it is known by.
pub struct Arrived {
    /// The revision of the change that wrote it, and its place among the changes of that revision.
    pub change: (Revision, u32),
    /// Length and checksum count; where it lay in the sender's log does not.
    pub value: ValueRef,
    /// The value.
    pub bytes: Bytes,
}

#[cfg(test)]
mod tests;

//! Rebuilds a state from the records of a checkpoint or a Raft snapshot.

use std::collections::VecDeque;

use bytes::Bytes;
use evenkeel_auth::Auth;
use evenkeel_mvcc::{
    LeaseRecord, Patch, Restore, RestoreError, Revision, Store, ValueRef, VersionKind, VersionRow, codec,
};
use evenkeel_proto::store as storepb;
use evenkeel_storage::{ValueLocation, value_crc};
use prost::Message;

use super::{
    AUTH, BadRecords, CLUSTER, HEADER, LEASE, LEASE_WITHOUT_TIME, VALUE, VERSION, VERSION_AND_VALUE,
    VERSION_BEFORE_VALUE, bad,
};
use crate::release::{Release, Version};
use crate::state::auth::stored;
use crate::state::{Bump, Cluster, State};

/// What has become of the value of a version.
#[derive(Clone, Copy, PartialEq)]
enum Stage {
    Awaited,
    Arrived,
    /// It has a location in the local WAL, or needs none.
    Placed,
}

/// Splits a record into its first four bytes and the rest.
fn split_number(record: &[u8]) -> Result<(u32, &[u8]), BadRecords> {
    let (number, rest) = record.split_first_chunk().ok_or_else(|| bad("a record is cut short"))?;
    Ok((u32::from_le_bytes(*number), rest))
}

/// The store that is being built.
enum Target {
    New(Box<Restore>),
    Patched(Box<Patch>),
}

impl Target {
    fn lease(&mut self, lease: LeaseRecord) -> Result<(), RestoreError> {
        match self {
            Target::New(restore) => restore.lease(lease),
            Target::Patched(patch) => patch.lease(lease),
        }
    }

    fn version(&mut self, row: VersionRow) -> Result<(), RestoreError> {
        match self {
            Target::New(restore) => restore.version(row),
            Target::Patched(patch) => patch.version(row),
        }
    }

    fn finish(self) -> Result<Store, RestoreError> {
        match self {
            Target::New(restore) => restore.finish(),
            Target::Patched(patch) => patch.finish(),
        }
    }
}

/// Rebuilds a state from its records.
#[derive(Default)]
pub struct Rebuild {
    cluster: Option<storepb::CheckpointMeta>,
    auth: Option<Auth>,
    /// The store that a delta follows, until the header arrives.
    base: Option<Store>,
    restore: Option<Target>,
    /// Versions that are buffered because their value, or an earlier version's value, has no WAL location yet.
    held: VecDeque<(VersionRow, Stage)>,
    /// The number of the first held version.
    first_held: u32,
    /// The values that need a WAL location.
    arrived: Vec<Arrived>,
}

impl Rebuild {
    /// Expects the records of a delta that follows `base`.
    pub(crate) fn after(base: Store) -> Rebuild {
        Rebuild { base: Some(base), ..Rebuild::default() }
    }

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
            HEADER => {
                let header = codec::decode_header(input).map_err(bad)?;
                self.restore = Some(match self.base.take() {
                    Some(base) => Target::Patched(Patch::new(base, header).map_err(bad)?.into()),
                    None => Target::New(Restore::new(header).map_err(bad)?.into()),
                });
            }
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
                self.restore()?.version(row).map_err(bad)?;
            }
            VERSION_AND_VALUE => self.version_and_value(record)?,
            VERSION_BEFORE_VALUE => _ = self.hold(record)?,
            VALUE => split_number(record).and_then(|(number, value)| self.value(number, value))?,
            kind => return Err(bad(format!("a record of unknown kind {kind}"))),
        }
        Ok(())
    }

    fn restore(&mut self) -> Result<&mut Target, BadRecords> {
        self.restore.as_mut().ok_or_else(|| bad("a record before the header"))
    }

    /// Buffers a version. Returns its number if it has a value.
    fn hold(&mut self, mut record: &[u8]) -> Result<Option<u32>, BadRecords> {
        let row = codec::decode_version(&mut record).map_err(bad)?;
        let has_value = matches!(row.kind, VersionKind::Put(at) if !at.is_empty());
        let number = self.first_held.wrapping_add(self.held.len() as u32);
        self.held.push_back((row, if has_value { Stage::Awaited } else { Stage::Placed }));
        Ok(has_value.then_some(number))
    }

    fn held(&mut self, number: u32) -> Option<&mut (VersionRow, Stage)> {
        self.held.get_mut(number.wrapping_sub(self.first_held) as usize)
    }

    fn value(&mut self, number: u32, value: &[u8]) -> Result<(), BadRecords> {
        let crc = value_crc(value);
        let Some((VersionRow { main, sub, kind: VersionKind::Put(at), .. }, stage @ Stage::Awaited)) =
            self.held(number)
        else {
            return Err(bad("a value that no version waits for"));
        };
        if (at.len as usize, at.crc) != (value.len(), crc) {
            return Err(bad("a value is not the one its version names"));
        }
        *stage = Stage::Arrived;
        let arrived = Arrived { change: (*main, *sub), value: *at, bytes: Bytes::copy_from_slice(value), number };
        self.arrived.push(arrived);
        Ok(())
    }

    fn version_and_value(&mut self, record: &[u8]) -> Result<(), BadRecords> {
        let (length, rest) = split_number(record)?;
        let (version, value) = rest.split_at_checked(length as usize).ok_or_else(|| bad("a record is cut short"))?;
        match self.hold(version)? {
            Some(number) => self.value(number, value),
            None if value.is_empty() => Ok(()),
            None => Err(bad("a value that no version waits for")),
        }
    }

    /// The values received since the last call to [`Rebuild::placed`]. Each needs a location in the local WAL.
    pub fn arrived(&self) -> &[Arrived] {
        &self.arrived
    }

    /// Supplies the WAL locations of the values in [`Rebuild::arrived`], in the same order.
    pub fn placed(&mut self, places: &[ValueLocation]) {
        assert_eq!(places.len(), self.arrived.len(), "a place for each value");
        for (arrived, place) in std::mem::take(&mut self.arrived).into_iter().zip(places) {
            assert_eq!(arrived.value.len, place.len, "the location must have the value's length");
            let (row, stage) = self.held(arrived.number).expect("a version is held until its value has a place");
            row.kind = VersionKind::Put(ValueRef { segment: place.segment, offset: place.offset, ..arrived.value });
            *stage = Stage::Placed;
        }
    }

    /// Moves up to `most` buffered versions into the key index. Returns whether more may be ready for that.
    pub fn index(&mut self, most: usize) -> Result<bool, BadRecords> {
        for _ in 0..most {
            let Some((row, _)) = self.held.pop_front_if(|(_, stage)| *stage == Stage::Placed) else { return Ok(false) };
            self.first_held = self.first_held.wrapping_add(1);
            self.restore()?.version(row).map_err(bad)?;
        }
        Ok(true)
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
    pub fn unverified(mut self) -> Result<State, BadRecords> {
        self.index(usize::MAX)?;
        if !self.held.is_empty() {
            return Err(bad("a version without its value"));
        }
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
    /// The number of its version.
    number: u32,
}

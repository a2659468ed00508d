//! The compact binary encoding of store records, used in checkpoints and Raft snapshots.
//!
//! Numbers are LEB128 varints, with zigzag encoding if they are signed. A key is its length followed by its bytes. A
//! checksum is four bytes, little endian. Records have no length, type or checksum of their own, because the containing
//! file provides them. Each decoder consumes one record from the front of its input. For any input it returns a record
//! or an error, and never allocates more than the input's length.
//!
//! ```text
//! header   revision compacted applied_index applied_term
//! lease    id ttl_seconds remaining_seconds granted_at
//! version  key main sub kind …
//!            kind 0  tombstone
//!            kind 1  first version without a lease: value
//!            kind 2  any other put: create version lease value
//! value    segment offset len crc
//! ```

use crate::dump::{Header, LeaseRecord, VersionRow};
use crate::history::VersionKind;
use crate::interval::Key;
use crate::revision::{LeaseId, Revision};
use crate::value::ValueRef;
use crate::varint::{signed, take_signed, take_u32, take_unsigned, unsigned};
use alloc::vec::Vec;
use core::fmt;

/// The reason why a record could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CodecError {
    /// The input ends inside the record.
    Truncated,
    /// A number does not fit its field.
    TooLarge,
    /// The version has an unknown kind.
    UnknownKind,
}

impl fmt::Display for CodecError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            CodecError::Truncated => "the record is cut short",
            CodecError::TooLarge => "a number is too large for its field",
            CodecError::UnknownKind => "the kind of version is unknown",
        })
    }
}

impl core::error::Error for CodecError {}

const TOMBSTONE: u8 = 0;
const PUT_FIRST: u8 = 1;
const PUT: u8 = 2;

/// Appends a header.
pub fn encode_header(header: &Header, out: &mut Vec<u8>) {
    signed(header.revision.0, out);
    signed(header.compacted.0, out);
    unsigned(header.applied_index, out);
    unsigned(header.applied_term, out);
}

/// Decodes a header from the front of `input`.
pub fn decode_header(input: &mut &[u8]) -> Result<Header, CodecError> {
    Ok(Header {
        revision: Revision(take_signed(input)?),
        compacted: Revision(take_signed(input)?),
        applied_index: take_unsigned(input)?,
        applied_term: take_unsigned(input)?,
    })
}

/// Appends a lease.
pub fn encode_lease(lease: &LeaseRecord, out: &mut Vec<u8>) {
    signed(lease.id.0, out);
    signed(lease.ttl_seconds, out);
    signed(lease.remaining_seconds, out);
    unsigned(lease.granted_at, out);
}

/// Appends a lease without its remaining TTL, for stores that do not persist it.
pub fn encode_lease_without_time(lease: &LeaseRecord, out: &mut Vec<u8>) {
    signed(lease.id.0, out);
    signed(lease.ttl_seconds, out);
    unsigned(lease.granted_at, out);
}

/// Decodes a lease without a remaining TTL from the front of `input`.
pub fn decode_lease_without_time(input: &mut &[u8]) -> Result<LeaseRecord, CodecError> {
    Ok(LeaseRecord {
        id: LeaseId(take_signed(input)?),
        ttl_seconds: take_signed(input)?,
        remaining_seconds: 0,
        granted_at: take_unsigned(input)?,
    })
}

/// Decodes a lease from the front of `input`.
pub fn decode_lease(input: &mut &[u8]) -> Result<LeaseRecord, CodecError> {
    Ok(LeaseRecord {
        id: LeaseId(take_signed(input)?),
        ttl_seconds: take_signed(input)?,
        remaining_seconds: take_signed(input)?,
        granted_at: take_unsigned(input)?,
    })
}

/// Appends a version.
pub fn encode_version<K: AsRef<[u8]>>(row: &VersionRow<K>, out: &mut Vec<u8>) {
    unsigned(row.key.as_ref().len() as u64, out);
    out.extend_from_slice(row.key.as_ref());
    signed(row.main.0, out);
    unsigned(u64::from(row.sub), out);
    match row.kind {
        VersionKind::Tombstone => out.push(TOMBSTONE),
        VersionKind::Put(value) if row.version == 1 && row.create == row.main && row.lease == LeaseId::NONE => {
            out.push(PUT_FIRST);
            encode_value(&value, out);
        }
        VersionKind::Put(value) => {
            out.push(PUT);
            signed(row.create.0, out);
            signed(row.version, out);
            signed(row.lease.0, out);
            encode_value(&value, out);
        }
    }
}

/// Decodes a version from the front of `input`.
#[inline]
pub fn decode_version(input: &mut &[u8]) -> Result<VersionRow, CodecError> {
    let len = usize::try_from(take_unsigned(input)?).map_err(|_| CodecError::TooLarge)?;
    let key = Key::from(input.split_off(..len).ok_or(CodecError::Truncated)?);
    let main = Revision(take_signed(input)?);
    let sub = take_u32(input)?;
    let (create, version, lease, kind) = match *input.split_off_first().ok_or(CodecError::Truncated)? {
        TOMBSTONE => (Revision(0), 0, LeaseId::NONE, VersionKind::Tombstone),
        PUT_FIRST => (main, 1, LeaseId::NONE, VersionKind::Put(decode_value(input)?)),
        PUT => {
            let create = Revision(take_signed(input)?);
            let version = take_signed(input)?;
            (create, version, LeaseId(take_signed(input)?), VersionKind::Put(decode_value(input)?))
        }
        _ => return Err(CodecError::UnknownKind),
    };
    Ok(VersionRow { key, main, sub, create, version, lease, kind })
}

#[inline]
pub(crate) fn encode_value(value: &ValueRef, out: &mut Vec<u8>) {
    unsigned(u64::from(value.segment), out);
    unsigned(u64::from(value.offset), out);
    unsigned(u64::from(value.len), out);
    out.extend_from_slice(&value.crc.to_le_bytes());
}

#[inline]
pub(crate) fn decode_value(input: &mut &[u8]) -> Result<ValueRef, CodecError> {
    let segment = take_u32(input)?;
    let offset = take_u32(input)?;
    let len = take_u32(input)?;
    let crc = input.split_off(..4).and_then(|crc| crc.try_into().ok()).ok_or(CodecError::Truncated)?;
    Ok(ValueRef { segment, offset, len, crc: u32::from_le_bytes(crc) })
}

//! Packs consecutive versions of one key into about 17 bytes each.
//!
//! Apart from the value, little changes from one version to the next, so the other numbers are delta-encoded against
//! the pack's first version. This format is used only in memory.

use super::{Stored, Version, VersionKind};
use crate::codec::{CodecError, decode_value, encode_value};
use crate::revision::At;
use crate::varint::{make_room, signed, take_signed, take_unsigned, unsigned};
use alloc::vec::Vec;

/// The base for the deltas of the first version.
const ZERO: Stored = Stored { at: At { main: 0, sub: 0 }, version: Version::TOMBSTONE };
const USUAL_BYTES: usize = 32;

/// Appends a version to a pack.
pub fn push(pack: &mut Vec<u8>, Stored { at, version }: &Stored) {
    let first = unpack(pack).next().unwrap_or(ZERO);
    make_room(USUAL_BYTES, pack);
    unsigned(at.main.wrapping_sub(first.at.main).cast_unsigned(), pack);
    unsigned(u64::from(at.sub) << 1 | u64::from(version.is_live()), pack);
    if let VersionKind::Put(value) = &version.kind {
        signed(version.create.wrapping_sub(first.version.create), pack);
        signed(version.version.wrapping_sub(first.version.version), pack);
        signed(version.lease.wrapping_sub(first.version.lease), pack);
        encode_value(value, pack);
    }
}

pub fn pack(versions: impl Iterator<Item = Stored>) -> Vec<u8> {
    let mut pack = Vec::new();
    versions.for_each(|version| push(&mut pack, &version));
    pack
}

/// Iterates over the versions of a pack, oldest first.
pub(super) fn unpack(pack: &[u8]) -> Unpacked<'_> {
    Unpacked { rest: pack, first: None }
}

pub(super) struct Unpacked<'a> {
    rest: &'a [u8],
    first: Option<Stored>,
}

impl Iterator for Unpacked<'_> {
    type Item = Stored;

    #[inline]
    fn next(&mut self) -> Option<Stored> {
        if self.rest.is_empty() {
            return None;
        }
        evenkeel_thresholds::steps::count();
        let next = take(&mut self.rest, self.first.as_ref().unwrap_or(&ZERO)).expect("packs are well-formed");
        self.first.get_or_insert(next);
        Some(next)
    }
}

#[inline]
fn take(pack: &mut &[u8], first: &Stored) -> Result<Stored, CodecError> {
    let main = first.at.main.wrapping_add(take_unsigned(pack)?.cast_signed());
    let sub_and_kind = take_unsigned(pack)?;
    let version = match sub_and_kind & 1 {
        0 => Version::TOMBSTONE,
        _ => Version {
            create: first.version.create.wrapping_add(take_signed(pack)?),
            version: first.version.version.wrapping_add(take_signed(pack)?),
            lease: first.version.lease.wrapping_add(take_signed(pack)?),
            kind: VersionKind::Put(decode_value(pack)?),
        },
    };
    Ok(Stored { at: At { main, sub: (sub_and_kind >> 1) as u32 }, version })
}

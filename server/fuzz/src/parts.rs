//! Structured fuzz inputs. An input is a list of parts, each with a kind and a byte string, encoded like protobuf
//! `bytes` fields.
//!
//! Many parts contain protobuf messages, so one mutator handles both levels: it changes a field at any depth and keeps
//! all enclosing lengths correct.

use evenkeel_storage_fixtures::Chance;
use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};
use prost_reflect::{DescriptorPool, DynamicMessage};

#[derive(Clone)]
enum Field {
    Number(u64),
    Bytes(Vec<u8>),
}

/// Parses the fields at the start of `input`. Also returns whether the whole input was consumed.
fn fields(mut input: &[u8]) -> (Vec<(u32, Field)>, bool) {
    let mut take = || {
        let (tag, wire) = decode_key(&mut input).ok()?;
        let field = match (wire, decode_varint(&mut input).ok()?) {
            (WireType::Varint, number) => Field::Number(number),
            (WireType::LengthDelimited, len) => Field::Bytes(input.split_off(..len as usize)?.to_vec()),
            _ => return None,
        };
        Some((tag, field))
    };
    (std::iter::from_fn(&mut take).collect(), input.is_empty())
}

fn written(fields: impl IntoIterator<Item = (u32, Field)>) -> Vec<u8> {
    let mut out = Vec::new();
    for (tag, field) in fields {
        let (wire, number, bytes) = match field {
            Field::Number(number) => (WireType::Varint, number, Vec::new()),
            Field::Bytes(bytes) => (WireType::LengthDelimited, bytes.len() as u64, bytes),
        };
        encode_key(tag, wire, &mut out);
        encode_varint(number, &mut out);
        out.extend(bytes);
    }
    out
}

pub(crate) fn split(input: &[u8]) -> impl Iterator<Item = (u32, Vec<u8>)> {
    fields(input).0.into_iter().map(|(kind, field)| match field {
        Field::Number(number) => (kind, number.to_le_bytes().into()),
        Field::Bytes(bytes) => (kind, bytes),
    })
}

pub(crate) fn join(parts: impl IntoIterator<Item = (u32, Vec<u8>)>) -> Vec<u8> {
    written(parts.into_iter().map(|(kind, bytes)| (kind, Field::Bytes(bytes))))
}

/// Returns a small number, or one near the boundary of an integer type.
fn number(chance: &mut Chance) -> u64 {
    match chance.below(3) {
        0 => [0, 1 << 31, 1 << 32, 1 << 62, 1u64 << 63][chance.below(5) as usize].wrapping_sub(chance.below(3)),
        _ => chance.below(10),
    }
}

/// Replaces eight bytes with a little-endian number, or one byte with a varint.
fn with_number(input: &[u8], chance: &mut Chance) -> Vec<u8> {
    let (before, after) = input.split_at(chance.below(input.len().max(1) as u64) as usize);
    let mut out = before.to_vec();
    if chance.one_in(2) {
        out.extend(number(chance).to_le_bytes().iter().chain(after.iter().skip(8)));
    } else {
        encode_varint(number(chance), &mut out);
        out.extend(after.iter().skip(1));
    }
    out
}

/// Applies one mutation to a list of fields, to a number, or to raw bytes. `blindly` mutates raw bytes.
pub fn mutate(input: &[u8], seed: u64, blindly: &mut dyn FnMut(&[u8]) -> Vec<u8>) -> Vec<u8> {
    let chance = &mut Chance::new(seed);
    let (mut fields, is_whole) = fields(input);
    if !is_whole || chance.one_in(8) {
        return if chance.one_in(4) { with_number(input, chance) } else { blindly(input) };
    }
    let gap = chance.below(fields.len() as u64 + 1) as usize;
    if fields.is_empty() || chance.one_in(10) {
        let field = if chance.one_in(2) { Field::Number(number(chance)) } else { Field::Bytes(Vec::new()) };
        fields.insert(gap, (1 + chance.below(15) as u32, field));
        return written(fields);
    }
    let at = chance.below(fields.len() as u64) as usize;
    match (chance.below(12), &mut fields[at].1) {
        (0, _) => drop(fields.remove(at)),
        (1, _) => fields.insert(gap, fields[at].clone()),
        (_, Field::Number(old)) => *old = number(chance),
        (_, Field::Bytes(old)) => *old = mutate(old, chance.below(u64::MAX), blindly),
    }
    written(fields)
}

/// XORs `bytes` with `mask`.
pub(crate) fn flip(bytes: &mut [u8], mask: &[u8]) {
    bytes.iter_mut().zip(mask).for_each(|(byte, mask)| *byte ^= mask);
}

/// Corrupts a file. `corrupt` is a two-byte offset followed by an XOR mask to apply there. If the mask is empty, the
/// file is truncated at the offset.
pub(crate) fn corrupt(file: &mut Vec<u8>, damage: &[u8]) {
    let Some((at, mask)) = damage.split_first_chunk() else { return };
    let at = file.len().min(u16::from_le_bytes(*at).into());
    if mask.is_empty() { file.truncate(at) } else { flip(&mut file[at..], mask) }
}

/// Returns a function that encodes a message of the named type from protobuf text format.
pub(crate) fn encoder(name: &str) -> impl Fn(&str) -> Vec<u8> {
    let pool = DescriptorPool::decode(evenkeel_proto::DESCRIPTORS).expect("the build generates valid descriptors");
    let message = pool.get_message_by_name(name).expect(name);
    move |text| DynamicMessage::parse_text_format(message.clone(), text).expect(text).encode_to_vec()
}

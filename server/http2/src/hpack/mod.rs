//! HPACK (RFC 7541): header lists to blocks and back.
//!
//! It is our own because of what it has to do for every call: unpack into one reused buffer, stop at a size, take a new
//! `grpc-timeout` into the table without allocating, and check a field's spelling once, not each time that it is named.
//! That ties the table to [`Headers`]; and `h2`, which has the best-kept HPACK, does not export it. `loona-hpack`
//! takes 20 µs for a block with one string in Huffman's code, as each call of Go's has: more than all the rest of a put.
//!
//! The encoder writes no Huffman code: what repeats costs one byte anyway, and the rest is not worth the time.

mod huffman;
mod table;

use crate::Error;
use crate::headers::{Headers, Kind};
use table::{TABLE_BYTES_MAX, Table};

/// A longer field would push too many others out of the table.
const INDEXED_FIELD_BYTES_MAX: usize = 256;

// How a representation begins. Its number takes the bits below the mark, or the low four.
const INDEXED: u8 = 0x80;
const TO_INDEX: u8 = 0x40;
const RESIZE: u8 = 0x20;
const SECRET: u8 = 0x10;
const NOT_TO_INDEX: u8 = 0;
const HUFFMAN: u8 = 0x80;

#[derive(Default)]
pub(crate) struct Decoder {
    table: Table,
}

impl Decoder {
    /// Replaces `list`. Gives up at the field that takes it over `bytes_max`. After an error the table is of no use.
    pub fn decode(&mut self, mut block: &[u8], list: &mut Headers, bytes_max: usize) -> Result<(), Error> {
        list.clear();
        while let Some(&first) = block.first() {
            match first {
                INDEXED.. => {
                    let (name, value, kind) = self.table.get(take_number(&mut block, 7)?).ok_or(Error::Compression)?;
                    list.text.extend_from_slice(name);
                    list.text.extend_from_slice(value);
                    list.end_field(value.len(), kind);
                }
                RESIZE..TO_INDEX => match take_number(&mut block, 5)? {
                    capacity @ ..=TABLE_BYTES_MAX if list.size() == 0 => self.table.resize(capacity),
                    _ => return Err(Error::Compression),
                },
                _ => self.take_literal(&mut block, TO_INDEX <= first, list)?,
            }
            if bytes_max < list.size() {
                return Err(Error::HeadersTooLarge);
            }
        }
        Ok(())
    }

    fn take_literal(&mut self, block: &mut &[u8], to_index: bool, list: &mut Headers) -> Result<(), Error> {
        let start = list.text.len();
        match take_number(block, if to_index { 6 } else { 4 })? {
            0 => take_string(block, &mut list.text)?,
            index => list.text.extend_from_slice(self.table.get(index).ok_or(Error::Compression)?.0),
        }
        let name_len = list.text.len() - start;
        take_string(block, &mut list.text)?;
        let (name, value) = list.text[start..].split_at(name_len);
        let kind = Kind::of(name, value);
        if to_index {
            self.table.insert(name, value, kind);
        }
        list.end_field(value.len(), kind);
        Ok(())
    }
}

fn take_number(block: &mut &[u8], bits: u32) -> Result<usize, Error> {
    let mut next = || block.split_off_first().map(|byte| u64::from(*byte)).ok_or(Error::Compression);
    let full = (1 << bits) - 1;
    let mut number = next()? & full;
    if number < full {
        return Ok(number as usize);
    }
    for shift in (0..63).step_by(7) {
        let byte = next()?;
        number += (byte & 0x7f) << shift;
        if byte < 0x80 {
            return usize::try_from(number).map_err(|_| Error::Compression);
        }
    }
    Err(Error::Compression)
}

fn take_string(block: &mut &[u8], out: &mut Vec<u8>) -> Result<(), Error> {
    let is_coded = block.first().is_some_and(|first| first & HUFFMAN != 0);
    let len = take_number(block, 7)?;
    let string = block.split_off(..len).ok_or(Error::Compression)?;
    if is_coded {
        return huffman::decode(string, out);
    }
    out.extend_from_slice(string);
    Ok(())
}

#[derive(Default)]
pub(crate) struct Encoder {
    table: Table,
    /// The table's least capacity since the last block, if it changed: the peer must evict what we did.
    least_capacity: Option<usize>,
}

impl Encoder {
    /// The peer's table holds so much.
    pub fn allow(&mut self, bytes: usize) {
        let capacity = bytes.min(TABLE_BYTES_MAX);
        if capacity != self.table.capacity() {
            self.table.resize(capacity);
            self.least_capacity = Some(self.least_capacity.map_or(capacity, |least| least.min(capacity)));
        }
    }

    /// Blocks must reach the peer in the order in which they were made.
    pub fn encode(&mut self, fields: &[(&[u8], &[u8])], out: &mut Vec<u8>) {
        if let Some(least) = self.least_capacity.take() {
            if least < self.table.capacity() {
                put_number(RESIZE, 5, least, out);
            }
            put_number(RESIZE, 5, self.table.capacity(), out);
        }
        for &(name, value) in fields {
            match name {
                // In a table, a secret could be guessed from the sizes of later blocks.
                b"token" | b"authorization" | b"proxy-authorization" | b"cookie" | b"set-cookie" => {
                    put_literal(SECRET, 4, name, value, out);
                }
                b"grpc-timeout" | b"content-length" | b"date" => put_literal(NOT_TO_INDEX, 4, name, value, out),
                _ if INDEXED_FIELD_BYTES_MAX < name.len() + value.len() => {
                    put_literal(NOT_TO_INDEX, 4, name, value, out)
                }
                _ => match self.table.find(name, value) {
                    Some(index) => put_number(INDEXED, 7, index, out),
                    None => {
                        put_literal(TO_INDEX, 6, name, value, out);
                        self.table.insert(name, value, Kind::Plain);
                    }
                },
            }
        }
    }
}

fn put_number(mark: u8, bits: u32, number: usize, out: &mut Vec<u8>) {
    let full = (1 << bits) - 1;
    out.push(mark | number.min(full) as u8);
    let Some(mut rest) = number.checked_sub(full) else { return };
    while 0x80 <= rest {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

fn put_literal(mark: u8, bits: u32, name: &[u8], value: &[u8], out: &mut Vec<u8>) {
    let index = Table::find_fixed_name(name);
    put_number(mark, bits, index.unwrap_or(0), out);
    for string in index.is_none().then_some(name).into_iter().chain([value]) {
        put_number(0, 7, string.len(), out);
        out.extend_from_slice(string);
    }
}

//! HPACK (RFC 7541): encodes header lists as header blocks and decodes them.
//!
//! The crate has its own implementation because HPACK runs for every RPC. It must decode into one reused buffer, stop
//! at a size limit, insert each new `grpc-timeout` into the dynamic table without allocating, and validate a field once
//! instead of on every reference. These requirements tie the table to [`Headers`]. `h2` has the best-maintained
//! implementation but does not export it. `loona-hpack` takes 20 µs for a block with one Huffman-coded string, which
//! every request from a Go client contains; that is more than all the other work of a put.
//!
//! The encoder does not use Huffman coding. Repeated fields already cost one byte each, and compressing the rest is not
//! worth the CPU time.

mod huffman;
mod table;

use crate::Error;
use crate::headers::{Headers, Kind};
use table::{TABLE_BYTES_MAX, Table};

/// Longer fields are not indexed, because they would evict too many others from the dynamic table.
const INDEXED_FIELD_BYTES_MAX: usize = 256;

// The bit patterns that start each representation. The integer that follows uses the bits below the pattern, or the low
// four bits.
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
    /// Decodes `block` into `list`, replacing its contents. Fails at the first field that makes the list larger than
    /// `bytes_max`. After an error, the decoder must not be used again.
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
    /// The table's minimum capacity since the last block, if the capacity changed. The peer must evict the same entries
    /// as we did.
    least_capacity: Option<usize>,
}

impl Encoder {
    /// Applies the peer's `SETTINGS_HEADER_TABLE_SIZE`.
    pub fn allow(&mut self, bytes: usize) {
        let capacity = bytes.min(TABLE_BYTES_MAX);
        if capacity != self.table.capacity() {
            self.table.resize(capacity);
            self.least_capacity = Some(self.least_capacity.map_or(capacity, |least| least.min(capacity)));
        }
    }

    /// Appends the header block for `fields` to `out`. Blocks must reach the peer in the order in which they were
    /// encoded.
    pub fn encode(&mut self, fields: &[(&[u8], &[u8])], out: &mut Vec<u8>) {
        if let Some(least) = self.least_capacity.take() {
            if least < self.table.capacity() {
                put_number(RESIZE, 5, least, out);
            }
            put_number(RESIZE, 5, self.table.capacity(), out);
        }
        for &(name, value) in fields {
            match name {
                // If a secret were indexed, it could be guessed from the sizes of later blocks.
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

/// Returns a header block that neither uses nor changes the dynamic table.
pub(crate) fn encode_without_table(fields: &[(&[u8], &[u8])]) -> Vec<u8> {
    let mut block = Vec::new();
    fields.iter().for_each(|(name, value)| put_literal(NOT_TO_INDEX, 4, name, value, &mut block));
    block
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

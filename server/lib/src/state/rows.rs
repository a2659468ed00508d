//! Encodes a range response directly from the key index and the WAL. It builds no protobuf structs and copies each
//! value once.
//!
//! Large or scattered values are read from the page cache directly into the response. For small neighbors, and for values that
//! must come from the disk, the values of several hundred rows are read together from contiguous parts of the WAL.

use bytes::Bytes;
use evenkeel_mvcc::{Key, Row};
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_storage::{Purpose, ValueError};
use evenkeel_types::thresholds;
use prost::encoding::{WireType, encoded_len_varint, message};

use super::shared::Shared;
use super::to_wire::{ValueRequest, find_again};
use super::values::wanted;
use crate::error::RequestError;

/// The field of a `RangeResponse` that holds its rows.
pub const KVS: u8 = 2;
/// The other fields of a `RangeResponse`.
const HEADER: u32 = 1;
const MORE: u8 = 3;
const COUNT: u8 = 4;
/// The fields of a `KeyValue`.
const KEY: u8 = 1;
const CREATE_REVISION: u8 = 2;
const MOD_REVISION: u8 = 3;
const VERSION: u8 = 4;
const VALUE: u8 = 5;
const LEASE: u8 = 6;

/// The maximum number of rows to copy while holding the value cache's lock.
const ROWS_PER_LOOKUP: usize = 32;
/// The number of CPU cache lines to prefetch for each value. The hardware prefetcher loads the rest.
const LINES_AHEAD: usize = 8;
const LINE_BYTES: usize = 64;
/// Values count as neighbors if a part of the WAL with this size has, on average, this many of them.
const REGION_BYTES: u32 = 32 << 10;
const VALUES_PER_REGION_MIN: usize = 8;

/// The fields of a range response that precede and follow its rows.
pub struct Frame {
    /// The response header.
    pub header: pb::ResponseHeader,
    /// The number of keys in the range.
    pub count: i64,
    /// Whether the limit truncated the result.
    pub more: bool,
}

impl Frame {
    /// The encoded length of the fields before and after the rows.
    pub fn encoded_len(&self) -> usize {
        message::encoded_len(HEADER, &self.header) + number_len(self.more.into()) + number_len(self.count)
    }

    /// Appends the fields that precede the rows.
    pub fn begin(&self, out: &mut Vec<u8>) {
        message::encode(HEADER, &self.header, out);
    }

    /// Appends the fields that follow the rows.
    pub fn end(&self, out: &mut Vec<u8>) {
        number(MORE, self.more.into(), out);
        number(COUNT, self.count, out);
    }
}

/// The encoded length of a row in a response.
pub fn encoded_len(row: &Row<&Key>) -> usize {
    bytes_len(fields_len(row))
}

fn fields_len(row: &Row<&Key>) -> usize {
    let numbers = [row.create.0, row.modified.0, row.version, row.lease.0].map(number_len);
    bytes_len(row.key.len()) + bytes_len(row.value.len as usize) + numbers.iter().sum::<usize>()
}

/// The encoded length of an integer field. A field with its default value is omitted.
pub(super) fn number_len(number: i64) -> usize {
    if number == 0 { 0 } else { 1 + encoded_len_varint(number.cast_unsigned()) }
}

pub(super) fn bytes_len(len: usize) -> usize {
    number_len(len as i64) + len
}

pub(super) fn number(field: u8, number: i64, out: &mut Vec<u8>) {
    scalar(field << 3 | WireType::Varint as u8, number.cast_unsigned(), out);
}

pub(super) fn begin_bytes(field: u8, len: usize, out: &mut Vec<u8>) {
    scalar(field << 3 | WireType::LengthDelimited as u8, len as u64, out);
}

/// Encodes a tag and a varint. prost's encoder checks the buffer's capacity for every byte, which takes a tenth of the
/// time of a large range request. This one checks once for most numbers.
#[inline(always)]
fn scalar(tag: u8, mut number: u64, out: &mut Vec<u8>) {
    let group = |nth: u32| (number >> (7 * nth)) as u8;
    match number {
        0 => {}
        0x1..0x80 => out.extend_from_slice(&[tag, group(0)]),
        0x80..0x4000 => out.extend_from_slice(&[tag, group(0) | 0x80, group(1)]),
        0x4000..0x20_0000 => out.extend_from_slice(&[tag, group(0) | 0x80, group(1) | 0x80, group(2)]),
        _ => {
            out.extend_from_slice(&[tag, group(0) | 0x80, group(1) | 0x80, group(2) | 0x80]);
            number >>= 21;
            while 0x80 <= number {
                out.push(number as u8 | 0x80);
                number >>= 7;
            }
            out.push(number as u8);
        }
    }
}

/// Appends the fields of a row that precede its value.
#[inline(always)]
fn begin_row(field: u8, row: &Row<&Key>, out: &mut Vec<u8>) {
    begin_bytes(field, fields_len(row), out);
    begin_bytes(KEY, row.key.len(), out);
    out.extend_from_slice(row.key);
    number(CREATE_REVISION, row.create.0, out);
    number(MOD_REVISION, row.modified.0, out);
    number(VERSION, row.version, out);
    begin_bytes(VALUE, row.value.len as usize, out);
}

pub(super) fn append(field: u8, row: &Row<&Key>, value: &[u8], out: &mut Vec<u8>) {
    assert_eq!(value.len(), row.value.len as usize, "the value must have the row's length");
    begin_row(field, row, out);
    out.extend_from_slice(value);
    number(LEASE, row.lease.0, out);
}

/// How much of a response is encoded together.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    Whole,
    /// A part may have only a few large values, but caching those of every part would flush the cache.
    Part,
}

/// Appends any number of rows as the repeated `field`, yielding to other tasks periodically.
pub async fn encode_as(
    field: u8,
    rows: &[Row<&Key>],
    extent: Extent,
    out: &mut Vec<u8>,
    shared: &Shared,
) -> Result<(), RequestError> {
    for (fill_number, mut rest) in rows.chunks(thresholds::ROWS_PER_FILL.get()).enumerate() {
        if 0 < fill_number
            && fill_number.is_multiple_of(thresholds::ROWS_PER_TURN.get().div_ceil(thresholds::ROWS_PER_FILL.get()))
        {
            tokio::task::yield_now().await;
        }
        if thresholds::LARGE_VALUE_BYTES.get() * rest.len() <= rest.iter().map(|row| row.value.len as usize).sum() {
            Box::pin(append_directly(field, rest, extent, out, shared)).await?;
            continue;
        }
        while let taken @ 1.. = append_from_memory(field, rest, out, shared) {
            rest = &rest[taken..];
        }
        if are_scattered(rest) {
            Box::pin(append_directly(field, rest, extent, out, shared)).await?;
        } else if !rest.is_empty() {
            // Boxed so that this rarely needed future does not increase the size of every call's future.
            Box::pin(append_from_log(field, rest, out, shared)).await?;
        }
    }
    Ok(())
}

/// Whether the values are so far apart that reading neighbors together would save few system calls.
fn are_scattered(rows: &[Row<&Key>]) -> bool {
    if rows.len() < thresholds::SCATTERED_ROWS.get() {
        return false;
    }
    let region = |row: &Row<&Key>| u64::from(row.value.segment) << 32 | u64::from(row.value.offset / REGION_BYTES);
    let neighbors = rows.chunk_by(|one, next| region(one) == region(next));
    let mut regions = Vec::from_iter(neighbors.map(|rows| region(&rows[0])));
    regions.sort_unstable();
    regions.dedup();
    rows.len() < VALUES_PER_REGION_MIN * regions.len()
}

/// Prefetches keys and values, which are scattered in memory. A tight loop lets the CPU overlap the cache misses.
fn fetch<'a>(all: impl Iterator<Item = &'a [u8]>) {
    let lines = all.flat_map(|bytes| bytes.iter().step_by(LINE_BYTES).take(LINES_AHEAD));
    std::hint::black_box(lines.fold(0, |all, byte| all ^ byte));
}

/// Appends rows up to the first one whose value is not in memory, within the batch limits. Returns how many it
/// appended.
fn append_from_memory(field: u8, rows: &[Row<&Key>], out: &mut Vec<u8>, shared: &Shared) -> usize {
    if rows.is_empty() {
        return 0;
    }
    let memory = shared.values().in_memory();
    let end = out.len() + thresholds::BYTES_PER_LOOKUP.get();
    let mut values = [None; ROWS_PER_LOOKUP];
    values.iter_mut().zip(rows).for_each(|(value, row)| *value = memory.get(&row.value));
    fetch(values.iter().flatten().copied());
    let mut taken = 0;
    for (row, value) in rows.iter().zip(values.into_iter().map_while(|value| value)) {
        append(field, row, value, out);
        taken += 1;
        if end <= out.len() {
            break;
        }
    }
    taken
}

/// Appends rows whose values are read one by one. A value that needs the disk leaves a gap, and all gaps are filled at the end.
async fn append_directly(
    field: u8,
    rows: &[Row<&Key>],
    extent: Extent,
    out: &mut Vec<u8>,
    shared: &Shared,
) -> Result<(), RequestError> {
    let mut gaps = Vec::new();
    let mut turn_start = out.len();
    let mut rest = rows;
    while !rest.is_empty() && gaps.len() < thresholds::LARGE_MISSES.get() {
        if thresholds::LARGE_BYTES_PER_TURN.get() <= out.len() - turn_start {
            tokio::task::yield_now().await;
            turn_start = out.len();
        }
        let mut values = Vec::with_capacity(ROWS_PER_LOOKUP);
        let mut bytes = 0;
        for row in rest.iter().take(ROWS_PER_LOOKUP.min(thresholds::LARGE_MISSES.get() - gaps.len())) {
            values.push(wanted(&row.value));
            bytes += row.value.len as usize;
            if thresholds::LARGE_BYTES_PER_LOOKUP.get() <= bytes {
                break;
            }
        }
        let batch = rest.split_off(..values.len()).expect("the values are those of the first rows");
        fetch(batch.iter().map(|row| &row.key[..]));
        let mut lease = 0;
        let missed = shared.values().log().append_cached(&values, out, |next, out| {
            number(LEASE, std::mem::replace(&mut lease, batch[next].lease.0), out);
            begin_row(field, &batch[next], out);
        });
        number(LEASE, lease, out);
        gaps.extend(missed.into_iter().map(|(position, gap)| (&batch[position], gap)));
    }
    for row in rest {
        if thresholds::LARGE_BYTES_PER_TURN.get() <= out.len() - turn_start {
            tokio::task::yield_now().await;
            turn_start = out.len();
        }
        begin_row(field, row, out);
        let gap = out.len()..out.len() + row.value.len as usize;
        out.resize(gap.end, 0);
        gaps.push((row, gap));
        number(LEASE, row.lease.0, out);
    }
    if gaps.is_empty() {
        return Ok(());
    }
    shared.values().read_ahead(gaps.iter().map(|(row, _)| &row.value));
    let wanted = Vec::from_iter(gaps.iter().map(|(row, _)| wanted(&row.value)));
    let are_few = extent == Extent::Whole && gaps.len() <= thresholds::CACHED_MISSES.get();
    let purpose = if are_few { Purpose::List } else { Purpose::PassOn };
    let gathered = shared.values().gather(&wanted, purpose).await;
    // Some file systems, such as tmpfs and overlayfs, refuse every read that must not wait. All their values arrive here.
    if purpose == Purpose::PassOn {
        let read = wanted.iter().enumerate().filter_map(|(number, it)| Some((it.place, gathered.get(number).ok()?)));
        shared.values().log().offer_hot(read);
    }
    for (number, (row, gap)) in gaps.into_iter().enumerate() {
        match gathered.get(number) {
            Ok(value) => out[gap].copy_from_slice(value),
            Err(error) => out[gap].copy_from_slice(&moved_value(row, error, shared).await?),
        }
    }
    Ok(())
}

/// Looks for a value that could not be read at the location that its row names.
pub(super) async fn moved_value(row: &Row<&Key>, error: &ValueError, shared: &Shared) -> Result<Bytes, RequestError> {
    find_again(shared, &ValueRequest { key: row.key, modified: row.modified, at: &row.value }, error).await
}

async fn append_from_log(
    field: u8,
    rows: &[Row<&Key>],
    out: &mut Vec<u8>,
    shared: &Shared,
) -> Result<(), RequestError> {
    let wanted = Vec::from_iter(rows.iter().map(|row| wanted(&row.value)));
    let gathered = shared.values().gather(&wanted, Purpose::List).await;
    fetch(rows.iter().map(|row| &row.key[..]));
    for (number, row) in rows.iter().enumerate() {
        match gathered.get(number) {
            Ok(value) => append(field, row, value, out),
            Err(error) => append(field, row, &moved_value(row, error, shared).await?, out),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use evenkeel_mvcc::{LeaseId, Revision, ValueRef};
    use evenkeel_proto::mvccpb;
    use prost::Message;

    use super::*;

    #[test]
    fn the_bytes_are_those_of_the_generated_message() {
        let limits = (1..9).flat_map(|groups| [(1 << (7 * groups)) - 1, 1 << (7 * groups)]);
        let lens = [0, 1, 127, 128, 20_000, 300].into_iter().cycle();
        for (number, len) in [0, 1, i64::MAX, -1].into_iter().chain(limits).zip(lens) {
            let key = Key::from(vec![b'k'; len + 1]);
            let value = vec![b'v'; len];
            let create = Revision(number);
            let modified = Revision(number ^ 1);
            let at = ValueRef { len: len as u32, ..ValueRef::EMPTY };
            let row = Row { key: &key, create, modified, version: number / 2, lease: LeaseId(number), value: at };
            let header = pb::ResponseHeader { revision: number, ..Default::default() };
            let frame = Frame { header, count: number, more: len % 2 == 1 };
            let mut out = Vec::new();
            frame.begin(&mut out);
            (0..2).for_each(|_| append(KVS, &row, &value, &mut out));
            frame.end(&mut out);
            let kv = mvccpb::KeyValue {
                key: key.to_vec().into(),
                create_revision: number,
                mod_revision: number ^ 1,
                version: number / 2,
                value: value.into(),
                lease: number,
            };
            let expected =
                pb::RangeResponse { header: Some(header), kvs: vec![kv; 2], more: frame.more, count: number };
            assert_eq!(out, expected.encode_to_vec());
            assert_eq!(out.len(), frame.encoded_len() + 2 * encoded_len(&row));
        }
    }
}

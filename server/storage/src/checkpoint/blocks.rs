//! A stream of records in checksummed blocks. It is the format of checkpoint files and of Raft snapshots that are sent
//! to another member.
//!
//! ```text
//! block:  0 4 magic   4 4 CRC32C of (salt, bytes 8..end)   8 4 block number   12 1 kind   13 3 zero
//!        16 4 record count   20 4 payload length   24 payload
//! data block (kind 1): records, each  0 1 kind   1 4 length   5 bytes
//! end block (kind 2):  0 8 records in all   8 4 checksum: CRC32C of all blocks' checksums
//! ```
//!
//! A stream consists of data blocks numbered 0, 1, ... and one end block. Anything else is rejected. The salt
//! identifies the stream that the reader expects, so a block of a different stream fails its checksum.

use std::fmt;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use evenkeel_thresholds::CHECKPOINT_BLOCK_BYTES;

use crate::RECORD_BYTES_MAX;
use crate::bytes_in::{take_u8, take_u32, take_u64};

/// A block is closed once it has this many bytes.
pub const BLOCK_BYTES: usize = evenkeel_thresholds::CHECKPOINT_BLOCK_DEFAULT;

pub(super) const MAGIC: u32 = u32::from_le_bytes(*b"EKcb");
pub(super) const HEADER: usize = 24;
const RECORD_HEADER: usize = 5;
pub(super) const PAYLOAD_BYTES_MAX: usize = BLOCK_BYTES + RECORD_HEADER + RECORD_BYTES_MAX;
const KIND_DATA: u8 = 1;
const KIND_END: u8 = 2;

pub(super) fn block_crc(salt: u64, rest: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&salt.to_le_bytes()), rest)
}

/// Encodes records into blocks.
#[derive(Debug)]
pub struct BlockEncoder {
    salt: u64,
    /// The closed blocks, followed by the open block.
    out: BytesMut,
    open_at: usize,
    open_records: u32,
    blocks: u32,
    records: u64,
    all_crc: u32,
}

impl BlockEncoder {
    /// Starts an empty stream. The decoder must use the same salt.
    pub fn new(salt: u64) -> BlockEncoder {
        let mut out = BytesMut::with_capacity(2 * BLOCK_BYTES);
        out.put_bytes(0, HEADER);
        BlockEncoder { salt, out, open_at: 0, open_records: 0, blocks: 0, records: 0, all_crc: 0 }
    }

    /// Adds a record.
    ///
    /// # Panics
    ///
    /// Panics if the record is longer than [`RECORD_BYTES_MAX`].
    pub fn push(&mut self, kind: u8, record: &[u8]) {
        assert!(record.len() <= RECORD_BYTES_MAX, "a record of {} bytes is too long", record.len());
        if self.open_records == 0 {
            // Growing the buffer in the middle of a block would copy the block.
            self.out.reserve(BLOCK_BYTES + BLOCK_BYTES / 4);
        }
        self.out.put_u8(kind);
        self.out.put_u32_le(record.len() as u32);
        self.out.put_slice(record);
        self.open_records += 1;
        self.records += 1;
        if CHECKPOINT_BLOCK_BYTES.get() <= self.out.len() - self.open_at {
            self.close_block();
        }
    }

    /// Closes the open block, so that its records can be taken. Does nothing if the block is empty.
    pub fn close_block(&mut self) {
        if 0 < self.open_records {
            self.seal(KIND_DATA);
        }
    }

    /// Returns the size of the closed blocks that have not been taken yet.
    pub fn ready_bytes(&self) -> usize {
        self.open_at
    }

    /// Takes the closed blocks.
    pub fn take(&mut self) -> Bytes {
        let ready = self.out.split_to(self.open_at);
        self.open_at = 0;
        ready.freeze()
    }

    /// Ends the stream and returns the bytes that have not been taken yet.
    pub fn finish(mut self) -> Bytes {
        self.close_block();
        self.out.put_u64_le(self.records);
        self.out.put_u32_le(self.all_crc);
        self.seal(KIND_END);
        self.take()
    }

    fn seal(&mut self, kind: u8) {
        let block = &mut self.out[self.open_at..];
        let payload_len = (block.len() - HEADER) as u32;
        let mut header = &mut block[8..HEADER];
        header.put_u32_le(self.blocks);
        header.put_u8(kind);
        header.put_bytes(0, 3);
        header.put_u32_le(self.open_records);
        header.put_u32_le(payload_len);
        let crc = block_crc(self.salt, &block[8..]);
        let mut header = &mut block[..8];
        header.put_u32_le(MAGIC);
        header.put_u32_le(crc);
        self.all_crc = crc32c::crc32c_append(self.all_crc, &crc.to_le_bytes());
        self.blocks += 1;
        self.open_records = 0;
        self.open_at = self.out.len();
        self.out.put_bytes(0, HEADER);
    }
}

/// The error for a corrupt block stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockError {
    /// The offset of the corrupt block in the stream.
    pub offset: u64,
    /// What is wrong with the block.
    pub what: &'static str,
}

impl fmt::Display for BlockError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the block at offset {} is damaged: {}", self.offset, self.what)
    }
}

impl std::error::Error for BlockError {}

/// A verified block's records.
#[derive(Clone, Debug)]
pub struct Block {
    payload: Bytes,
}

impl Block {
    /// Verifies the block at the start of `bytes` apart from its stream. Returns its number, its length and its records, which
    /// the end block does not have.
    pub(super) fn find(bytes: &[u8], salt: u64) -> Option<(u32, usize, Option<Block>)> {
        let mut fields = bytes.strip_prefix(&MAGIC.to_le_bytes())?;
        let mut field = || take_u32(&mut fields);
        let crc = field()?;
        let number = field()?;
        let kind = field()?;
        let _records = field()?;
        let length = field()?;
        let whole = bytes.get(..HEADER + length as usize).filter(|whole| block_crc(salt, &whole[8..]) == crc)?;
        let records =
            (kind == u32::from(KIND_DATA)).then(|| Block { payload: Bytes::copy_from_slice(&whole[HEADER..]) });
        Some((number, whole.len(), records))
    }

    /// Iterates over the records, each with its kind.
    pub fn records(&self) -> impl Iterator<Item = (u8, &[u8])> {
        let mut rest = &self.payload[..];
        std::iter::from_fn(move || take_record(&mut rest))
    }
}

pub(super) fn take_record<'a>(rest: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
    let kind = take_u8(rest)?;
    let len = take_u32(rest)? as usize;
    let (record, after) = rest.split_at_checked(len)?;
    *rest = after;
    Some((kind, record))
}

/// Decodes and verifies a block stream that arrives in chunks of any size.
#[derive(Debug)]
pub struct BlockDecoder {
    salt: u64,
    input: BytesMut,
    offset: u64,
    blocks: u32,
    records: u64,
    all_crc: u32,
    ended: bool,
}

impl BlockDecoder {
    /// Creates a decoder for the stream with this salt.
    pub fn new(salt: u64) -> BlockDecoder {
        BlockDecoder { salt, input: BytesMut::new(), offset: 0, blocks: 0, records: 0, all_crc: 0, ended: false }
    }

    /// Appends the stream's next bytes. Call [`BlockDecoder::next_block`] until it returns `None` before you feed more,
    /// so that at most one incomplete block stays buffered.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
    }

    /// Discards the bytes that have not been decoded, and returns the offset from which the stream must be fed again.
    pub(super) fn rewind(&mut self) -> u64 {
        self.input.clear();
        self.offset
    }

    /// Returns whether the end block has been decoded. A stream that stops before it is truncated.
    pub fn ended(&self) -> bool {
        self.ended
    }

    /// Returns the next verified block, or `None` if more bytes are needed or the stream has ended.
    pub fn next_block(&mut self) -> Result<Option<Block>, BlockError> {
        if self.ended {
            return if self.input.is_empty() { Ok(None) } else { Err(self.bad("there are bytes after the end")) };
        }
        let Some((crc, header)) = self.header()? else { return Ok(None) };
        let total = HEADER + header.payload_len;
        if self.input.len() < total {
            return Ok(None);
        }
        if block_crc(self.salt, &self.input[8..total]) != crc {
            return Err(self.bad("its checksum does not match"));
        }
        if header.number != self.blocks {
            return Err(self.bad("it is not the next one"));
        }
        let payload = &self.input[HEADER..total];
        match header.kind {
            KIND_DATA => {
                let mut rest = payload;
                let records = std::iter::from_fn(|| take_record(&mut rest)).count();
                if !rest.is_empty() || records != header.records as usize {
                    return Err(self.bad("its records are malformed"));
                }
            }
            KIND_END => {
                let mut rest = payload;
                let said = (take_u64(&mut rest), take_u32(&mut rest));
                if said != (Some(self.records), Some(self.all_crc)) || !rest.is_empty() {
                    return Err(self.bad("the totals do not match"));
                }
                self.ended = true;
            }
            _ => return Err(self.bad("it has an unknown kind")),
        }
        self.blocks += 1;
        self.records += u64::from(header.records);
        self.all_crc = crc32c::crc32c_append(self.all_crc, &crc.to_le_bytes());
        self.offset += total as u64;
        let mut block = self.input.split_to(total);
        if self.ended {
            return self.next_block();
        }
        block.advance(HEADER);
        Ok(Some(Block { payload: block.freeze() }))
    }

    /// Parses the next block's header and makes the checks that do not need the complete block.
    fn header(&self) -> Result<Option<(u32, Header)>, BlockError> {
        let Some(mut fields) = self.input.get(..HEADER) else { return Ok(None) };
        let read = (|| {
            let magic = take_u32(&mut fields)?;
            let crc = take_u32(&mut fields)?;
            let number = take_u32(&mut fields)?;
            let kind = take_u32(&mut fields)?;
            let records = take_u32(&mut fields)?;
            let payload_len = take_u32(&mut fields)? as usize;
            Some((magic, crc, Header { number, kind: u8::try_from(kind).unwrap_or(0), records, payload_len }))
        })();
        let (magic, crc, header) = read.expect("the header is complete");
        if magic != MAGIC {
            return Err(self.bad("no block begins here"));
        }
        if PAYLOAD_BYTES_MAX < header.payload_len {
            return Err(self.bad("it is too long"));
        }
        Ok(Some((crc, header)))
    }

    fn bad(&self, what: &'static str) -> BlockError {
        BlockError { offset: self.offset, what }
    }
}

struct Header {
    number: u32,
    kind: u8,
    records: u32,
    payload_len: usize,
}

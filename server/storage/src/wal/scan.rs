//! Reads the batches of one segment in order. After an unreadable batch, it searches for a later one that proves
//! corruption.

use std::sync::Arc;

use bytes::Bytes;
use evenkeel_thresholds::WAL_READ_BYTES;

use super::format::{BATCH_HEADER, BatchHeader, Record, Records, SECTOR, SegmentHeader};
use super::segment::Opened;
use super::{ValueLocation, WalError};
use crate::disk::{File, read_at};

/// A lowered threshold does not split a segment into more reads than this.
const READS_PER_SEGMENT: u64 = 64;

/// An intact batch.
pub(crate) struct RawBatch {
    segment: u32,
    /// Where the payload begins in the file.
    payload_at: u32,
    payload: Bytes,
}

impl RawBatch {
    /// Iterates over the records, each with the location of its payload.
    pub fn records(&self) -> impl Iterator<Item = Result<(ValueLocation, Record<'_>), &'static str>> {
        Records::new(&self.payload).map(|record| {
            let (at, record) = record?;
            let len = match record {
                Record::Entry { payload: Some(payload), .. }
                | Record::Config { body: payload, .. }
                | Record::Value(payload) => payload.len() as u32,
                _ => 0,
            };
            Ok((ValueLocation { segment: self.segment, offset: self.payload_at + at, len }, record))
        })
    }

    /// Where the batch begins in the file.
    pub fn offset(&self) -> u32 {
        self.payload_at - BATCH_HEADER
    }
}

/// The result of reading at the reader's position.
pub(crate) enum Step {
    Batch(RawBatch),
    /// There is no intact batch, for the given reason.
    Nothing(&'static str),
}

/// Reads a segment from its first batch on.
pub(crate) struct BatchReader {
    file: Arc<dyn File>,
    name: String,
    header: SegmentHeader,
    chain: u32,
    offset: u32,
    chunk: Bytes,
    chunk_at: u64,
}

impl BatchReader {
    pub fn new(opened: Opened) -> BatchReader {
        let Opened { file, name, header, chain } = opened;
        BatchReader { file, name, header, chain, offset: SECTOR, chunk: Bytes::new(), chunk_at: 0 }
    }

    pub fn file(&self) -> &Arc<dyn File> {
        &self.file
    }
    pub fn name(&self) -> &str {
        &self.name
    }
    pub fn header(&self) -> &SegmentHeader {
        &self.header
    }
    /// Where the next batch should begin.
    pub fn offset(&self) -> u32 {
        self.offset
    }
    /// The header checksum of the last batch.
    pub fn chain(&self) -> u32 {
        self.chain
    }

    /// Reads the batch at the reader's position and advances past it.
    pub async fn step(&mut self) -> Result<Step, WalError> {
        let at = self.offset;
        let segment = self.header.segment;
        let seed = self.header.seed;
        let room = u64::from(self.header.file_bytes - at);
        if room == 0 {
            return Ok(Step::Nothing("the segment is full"));
        }
        let sector = self.window(u64::from(at), u64::from(SECTOR)).await?;
        let Some((batch, chain)) = BatchHeader::decode(sector, seed, segment, at) else {
            return Ok(Step::Nothing("there is no valid batch header"));
        };
        if batch.total_bytes() > room {
            return Ok(Step::Nothing("the batch is longer than its segment"));
        }
        if batch.previous_chain != self.chain {
            return Ok(Step::Nothing("the batch does not follow the one before it"));
        }
        let whole = self.window(u64::from(at), batch.total_bytes()).await?;
        let after_header = &whole[BATCH_HEADER as usize..];
        if BatchHeader::payload_crc(seed, segment, at, after_header) != batch.payload_crc {
            return Ok(Step::Nothing("the batch's checksum does not match"));
        }
        let payload = Bytes::copy_from_slice(&after_header[..batch.payload_len as usize]);
        self.chain = chain;
        self.offset = at + batch.total_bytes() as u32;
        let raw = RawBatch { segment, payload_at: at + BATCH_HEADER, payload };
        if Records::new(&raw.payload).filter(|record| record.is_ok()).count() != batch.records as usize {
            // The checksums are valid, so this is not a torn write.
            return Err(self.damaged(at, "the batch's records are malformed"));
        }
        Ok(Step::Batch(raw))
    }

    /// Reads the next batch of a segment known to end at `end`.
    pub async fn step_until(&mut self, end: u32) -> Result<Option<RawBatch>, WalError> {
        if self.offset == end {
            return Ok(None);
        }
        match self.step().await? {
            Step::Batch(batch) if self.offset <= end => Ok(Some(batch)),
            Step::Batch(batch) => Err(self.damaged(batch.offset(), "a batch crosses the end of its segment")),
            Step::Nothing(why) => Err(self.damaged(self.offset, why)),
        }
    }

    /// Reads the next batch of a segment whose end is unknown. The segment ends at the first offset that has no intact
    /// batch, unless a later batch proves that there was one.
    pub async fn step_open_ended(&mut self) -> Result<Option<RawBatch>, WalError> {
        match self.step().await? {
            Step::Batch(batch) => Ok(Some(batch)),
            Step::Nothing(why) => match self.find_later_batch().await? {
                None => Ok(None),
                Some(later) => {
                    let what = format!("{why}, but the batch at offset {later} shows that this data had been durable");
                    Err(self.damaged(self.offset, what))
                }
            },
        }
    }

    /// Searches after the reader's position for a batch that was written after the data at this position had become
    /// durable. Returns its offset.
    async fn find_later_batch(&mut self) -> Result<Option<u32>, WalError> {
        let segment = self.header.segment;
        let seed = self.header.seed;
        let bad = self.offset;
        let mut at = u64::from(bad) + u64::from(SECTOR);
        while at < u64::from(self.header.file_bytes) {
            let sector = self.window(at, u64::from(SECTOR)).await?;
            if let Some((batch, _)) = BatchHeader::decode(sector, seed, segment, at as u32)
                && bad < batch.synced_upto
            {
                return Ok(Some(at as u32));
            }
            at += u64::from(SECTOR);
        }
        Ok(None)
    }

    /// Moves to the first intact batch header after `offset`, ignoring the checksum chain. Returns false if there is
    /// none.
    pub async fn skip_to_batch_after(&mut self, offset: u32) -> Result<bool, WalError> {
        let segment = self.header.segment;
        let seed = self.header.seed;
        for at in (offset + SECTOR..self.header.file_bytes).step_by(SECTOR as usize) {
            let sector = self.window(u64::from(at), u64::from(SECTOR)).await?;
            if let Some((batch, _)) = BatchHeader::decode(sector, seed, segment, at) {
                (self.offset, self.chain) = (at, batch.previous_chain);
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether there is an intact batch header of this segment at the reader's position. Headers from an
    /// earlier use of the file do not count.
    pub async fn header_here(&mut self) -> Result<bool, WalError> {
        let segment = self.header.segment;
        let seed = self.header.seed;
        let at = self.offset;
        if at == self.header.file_bytes {
            return Ok(false);
        }
        Ok(BatchHeader::decode(self.window(u64::from(at), u64::from(SECTOR)).await?, seed, segment, at).is_some())
    }

    /// The sector that holds the segment's trailer.
    pub async fn last_sector(&self) -> Result<Bytes, WalError> {
        let end = u64::from(self.header.file_bytes);
        read_at(&*self.file, end - u64::from(SECTOR)..end).await.map_err(WalError::io(&self.name, "reading"))
    }

    pub fn damaged(&self, offset: u32, what: impl Into<String>) -> WalError {
        WalError::Damaged { file: self.name.clone(), offset: u64::from(offset), what: what.into() }
    }

    /// Returns `len` bytes at offset `at`. The range must be inside the file.
    pub async fn window(&mut self, at: u64, len: u64) -> Result<&[u8], WalError> {
        let file_bytes = u64::from(self.header.file_bytes);
        assert!(at + len <= file_bytes, "{len} bytes at {at} reach past the file's {file_bytes}");
        let inside = self.chunk_at <= at && at + len <= self.chunk_at + self.chunk.len() as u64;
        if !inside {
            let chunk =
                (file_bytes / READS_PER_SEGMENT).clamp(WAL_READ_BYTES.get() as u64, WAL_READ_BYTES.default as u64);
            let want = len.max(chunk.min(file_bytes - at));
            self.chunk = Bytes::new();
            let read = read_at(&*self.file, at..at + want).await;
            self.chunk = read.map_err(WalError::io(&self.name, "reading"))?;
            self.chunk_at = at;
        }
        let from = (at - self.chunk_at) as usize;
        Ok(&self.chunk[from..from + len as usize])
    }
}

//! Encodes the state and its values as the chunks of a Raft snapshot.
//!
//! The disk reads the values of the following chunks while one chunk is encoded and sent.
//!
//! The leader sends groups of 524,288 key versions, and reads the values of each group in the order of its WAL. In a
//! store with many such groups, or while any member runs 0.3.0 or earlier, most values need their own read.

use std::collections::VecDeque;

use bytes::BytesMut;
use evenkeel_mvcc::ValueRef;
use evenkeel_raft::Index;
use evenkeel_storage::Purpose;
use evenkeel_storage::checkpoint::BlockEncoder;
use evenkeel_types::thresholds;

use super::window::Chunk;
use crate::disk::records::Record;
use crate::state::values::{ValueReader, wanted};

/// Up to one chunk's worth of records, and the locations of their values.
type Batch<'a> = (Vec<Record<'a>>, Vec<ValueRef>);

/// Encodes the state as a byte stream and splits it into chunks.
pub struct Stream<'a, I> {
    records: std::iter::Fuse<I>,
    /// The batches whose values have been announced to the disk.
    ahead: VecDeque<Batch<'a>>,
    encoder: Option<BlockEncoder>,
    piece_bytes: usize,
    /// Encoded bytes that are not in a chunk yet.
    ready: BytesMut,
    /// The total length of the chunks so far.
    pub offset: u64,
    scratch: Vec<u8>,
}

impl<'a, I: Iterator<Item = Record<'a>>> Stream<'a, I> {
    pub fn new(records: I, index: Index, piece_bytes: usize) -> Stream<'a, I> {
        let ahead = VecDeque::new();
        let encoder = Some(BlockEncoder::new(index.0));
        Stream {
            records: records.fuse(),
            ahead,
            encoder,
            piece_bytes,
            ready: BytesMut::new(),
            offset: 0,
            scratch: Vec::new(),
        }
    }

    /// Returns the next batch, which is empty after the last record.
    fn next_batch(&mut self, reader: &ValueReader) -> Batch<'a> {
        while self.ahead.len() <= thresholds::SNAPSHOT_BATCHES_AHEAD.get() {
            let batch = self.some_records();
            reader.read_ahead(&batch.1);
            self.ahead.push_back(batch);
        }
        self.ahead.pop_front().expect("the queue was just filled")
    }

    fn some_records(&mut self) -> Batch<'a> {
        let mut records = Vec::new();
        let mut places = Vec::new();
        let mut bytes = 0;
        while bytes < self.piece_bytes
            && records.len() < thresholds::SNAPSHOT_RECORDS.get()
            && let Some(record) = self.records.next()
        {
            let value = record.value();
            bytes += value.len as usize;
            records.push(record);
            places.push(value);
        }
        (records, places)
    }

    /// Returns the next chunk, or `None` after the last one. An error identifies the value that cannot be read.
    pub async fn next(&mut self, reader: &ValueReader) -> Result<Option<Chunk>, String> {
        if self.encoder.is_none() && self.ready.is_empty() {
            return Ok(None);
        }
        while self.encoder.is_some() && self.ready.len() < self.piece_bytes {
            let (records, places) = self.next_batch(reader);
            let Some(encoder) = self.encoder.as_mut().filter(|_| !records.is_empty()) else {
                self.ready.extend_from_slice(&self.encoder.take().expect("checked by the loop condition").finish());
                break;
            };
            // Growing the buffer block by block would copy the chunk again.
            self.ready.reserve(2 * self.piece_bytes - self.ready.len());
            let values = reader.gather(&Vec::from_iter(places.iter().map(wanted)), Purpose::PassOn).await;
            for (number, record) in records.iter().enumerate() {
                self.scratch.clear();
                let kind = record.encode_with_value(values.get(number).map_err(|e| e.to_string())?, &mut self.scratch);
                encoder.push(kind, &self.scratch);
                if 0 < encoder.ready_bytes() {
                    self.ready.extend_from_slice(&encoder.take());
                }
            }
        }
        tokio::task::yield_now().await;
        let data = self.ready.split_to(self.piece_bytes.min(self.ready.len())).freeze();
        let offset = self.offset;
        let last = self.encoder.is_none() && self.ready.is_empty();
        self.offset += data.len() as u64;
        Ok(Some(Chunk { offset, data, last }))
    }
}

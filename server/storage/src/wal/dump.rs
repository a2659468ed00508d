//! Dumps every record of every segment in file order, and verifies all checksums.
//!
//! Recovery reads only the segments from the checkpoint on and stops at the first corruption. A dump instead reports
//! corruption and continues with the next intact batch.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use evenkeel_raft::{Entry, HardState, Index, Payload, Term};

use super::end::EndRecord;
use super::format::{Record, SECTOR};
use super::scan::{BatchReader, RawBatch};
use super::segment::Opened;
use super::{ValueLocation, WalError, config_bytes, segment};
use crate::disk::{Disk, OpenMode};

/// One item of a dump.
#[derive(Debug)]
pub enum Dumped {
    /// A segment begins.
    Segment {
        /// The term and the vote at that moment.
        hard_state: HardState,
        /// Whether the segment continues an earlier one.
        has_predecessor: bool,
    },
    /// A term and a vote.
    HardState(HardState),
    /// A snapshot marker: the Raft log restarts after this entry.
    Snapshot(Index, Term),
    /// An entry. A later one with the same or a lower index replaces it.
    Entry(Entry),
    /// A value that belongs to no entry. Garbage collection moved it, or it came from a Raft snapshot or a backup.
    Value(Bytes),
    /// The data at this location is corrupt.
    Corruption(WalError),
}

/// Reads a WAL record by record.
pub struct Dump {
    disk: Arc<dyn Disk>,
    /// The segments that have not been started yet.
    segments: VecDeque<u32>,
    /// The current segment, and its end if its successor states one.
    current: Option<(BatchReader, Option<u32>)>,
    /// The items of the last batch that have not been returned yet.
    ready: VecDeque<(ValueLocation, Dumped)>,
    /// The current segment has the wrong length, which is reported after its last batch.
    wrong_length: Option<(ValueLocation, WalError)>,
    /// The reader of the last segment that was started, if it has stopped without finding corruption there.
    finished: Option<BatchReader>,
}

impl Dump {
    /// Begins at the oldest segment whose number is at least `first`.
    pub async fn open(disk: Arc<dyn Disk>, first: u32) -> Result<Dump, WalError> {
        let segments = segment::list(&*disk).await?.segments.into_iter().filter(|segment| first <= *segment).collect();
        Ok(Dump { disk, segments, current: None, ready: VecDeque::new(), wrong_length: None, finished: None })
    }

    /// Returns the number of segments that have not been started yet.
    pub fn segments_left(&self) -> usize {
        self.segments.len()
    }

    /// Returns the next item with the location of its payload, or `None` at the end. Corruption does not end a dump,
    /// but an I/O error or an unknown format does.
    pub async fn next_item(&mut self) -> Result<Option<(ValueLocation, Dumped)>, WalError> {
        while self.ready.is_empty() {
            if let Some((reader, end)) = self.current.take() {
                self.read_batch(reader, end).await?;
            } else if let Some((at, error)) = self.wrong_length.take() {
                self.report(at, error)?;
            } else if let Some(segment) = self.segments.pop_front() {
                self.begin(segment).await?;
            } else {
                break;
            }
        }
        Ok(self.ready.pop_front())
    }

    /// Compares the place where a complete dump has ended with the end file, and returns the corruption if durable data
    /// is missing there. The items do not include it, because a corrupt last write looks like the end of the WAL.
    pub async fn corrupt_end(&self) -> Result<Option<(ValueLocation, WalError)>, WalError> {
        let Some(reader) = &self.finished else { return Ok(None) };
        let at = ValueLocation { segment: reader.header().segment, offset: reader.offset(), len: 0 };
        let end = EndRecord::read(&*self.disk, reader.header().identity).await?;
        Ok(end.filter(|end| (at.segment, at.offset) < (end.segment, end.durable)).map(|end| {
            let file = segment::path(end.segment);
            let offset = end.durable;
            let what = format!("the readable data ends here, but the WAL was durable up to offset {offset} of {file}");
            (at, reader.damaged(at.offset, what))
        }))
    }

    /// Whether the corruption that was just returned for this location is in a header that could be corrected.
    pub(super) fn has_corrected(&self, at: ValueLocation) -> bool {
        at.offset == 0 && self.current.is_some()
    }

    async fn read_batch(&mut self, mut reader: BatchReader, end: Option<u32>) -> Result<(), WalError> {
        let at = ValueLocation { segment: reader.header().segment, offset: reader.offset(), len: 0 };
        let batch = match end {
            Some(end) => reader.step_until(end).await,
            None => reader.step_open_ended().await,
        };
        match batch {
            Ok(None) => {
                self.finished = Some(reader);
                return Ok(());
            }
            Ok(Some(batch)) => match records(&batch) {
                Ok(records) => self.ready.extend(records),
                Err(what) => self.report(at, reader.damaged(at.offset, what))?,
            },
            Err(error) => {
                self.report(at, error)?;
                if !reader.skip_to_batch_after(at.offset).await? {
                    return Ok(());
                }
            }
        }
        self.current = Some((reader, end));
        Ok(())
    }

    async fn begin(&mut self, segment: u32) -> Result<(), WalError> {
        self.finished = None;
        let name = segment::path(segment);
        let at = ValueLocation { segment, offset: 0, len: 0 };
        let file = self.disk.open(&name, OpenMode::Read).await.map_err(WalError::io(&name, "opening"))?;
        let (mut header, chain, len) = match segment::read_header(&*file, &name, segment).await {
            Ok(found) => found,
            Err(error) => {
                self.report(at, error)?;
                let Some(corrected) = segment::read_corrected_header(&*file, segment).await else { return Ok(()) };
                corrected
            }
        };
        let has_predecessor = header.previous_end != 0;
        self.ready.push_back((at, Dumped::Segment { hard_state: header.hard_state, has_predecessor }));
        if let Err(error) = segment::check_length(&name, &header, len) {
            self.wrong_length = Some((at, error));
            header.file_bytes = u64::from(header.file_bytes).min(len) as u32 / SECTOR * SECTOR;
        }
        let successor = segment::open(&*self.disk, segment.saturating_add(1), OpenMode::Read).await;
        let end = successor.ok().map(|next| next.header.previous_end).filter(|end| *end <= header.file_bytes);
        self.current = Some((BatchReader::new(Opened { file, name, header, chain }), end));
        Ok(())
    }

    fn report(&mut self, at: ValueLocation, error: WalError) -> Result<(), WalError> {
        let WalError::Damaged { .. } = error else { return Err(error) };
        self.ready.push_back((at, Dumped::Corruption(error)));
        Ok(())
    }
}

fn records(batch: &RawBatch) -> Result<Vec<(ValueLocation, Dumped)>, &'static str> {
    let dumped = |record: Record<'_>| -> Result<Dumped, &'static str> {
        Ok(match record {
            Record::HardState(state) => Dumped::HardState(state),
            Record::Snapshot(index, term) => Dumped::Snapshot(index, term),
            Record::Entry { term, index, payload } => {
                let payload = payload.map_or(Payload::Empty, |data| Payload::Data(data.into()));
                Dumped::Entry(Entry { term, index, payload })
            }
            Record::Config { term, index, body } => {
                let config = config_bytes::decode(body).ok_or("a configuration entry is invalid")?;
                Dumped::Entry(Entry { term, index, payload: Payload::Config(config.into()) })
            }
            Record::Value(value) => Dumped::Value(Bytes::copy_from_slice(value)),
        })
    };
    batch.records().map(|record| record.and_then(|(place, record)| Ok((place, dumped(record)?)))).collect()
}

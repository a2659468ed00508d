//! Reads a WAL without changing it. This is the first phase of recovery, and all that read-only offline tools need.
//!
//! Every segment except the last was complete before its successor got its final name, and the successor's header
//! records where it ends. Anything unreadable in such a segment is corruption. In the last segment, reading stops at
//! the first offset without an intact batch. Only one batch is in flight at a time, so an intact later batch header
//! proves corruption at that offset. If there is none, the end records decide (`loss.rs`).

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use evenkeel_raft::{Entry, HardState, Index, MissingEntries, Position, Term, mutant};

use super::end::{EndRecord, newer_vote};
use super::loss::Loss;
use super::replay::{Log, PayloadLimit};
use super::scan::{BatchReader, RawBatch};
use super::segment::{self, Listing};
use super::{LogStart, Options, ValueLocation, Wal, WalError, older};
use crate::disk::{Disk, OpenMode};
use crate::value_log::{SegmentEntry, ValueLog, ValueRequest};

/// The readable contents of a WAL.
pub struct Survey {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) options: Options,
    pub(super) start: LogStart,
    pub(super) listing: Listing,
    pub(super) values: Arc<ValueLog>,
    /// A reader positioned at the readable end.
    pub(super) reader: BatchReader,
    pub(super) log: Log,
    /// The newest batch of the reader's segment.
    pub(super) newest: Option<Range<u64>>,
    /// The log's last entry before it was reconciled with the checkpoint.
    pub(super) last_logged: (Index, Term),
    /// The log ends before the checkpoint or disagrees with it, so all its entries are discarded.
    pub(super) superseded: bool,
    pub(super) hard_state: HardState,
    pub(super) missing: Option<MissingEntries>,
    pub(super) loss: Option<Loss>,
    /// The segment that the end file names.
    end_file_segment: Option<u32>,
    /// The segments before the checkpoint's whose trailers name no later one. See `older.rs`.
    pub(super) unfinished: BTreeSet<u32>,
    has_trailer: bool,
    has_partial_batch: bool,
}

impl Wal {
    /// Reads a WAL from the checkpoint's start position, without changing it. Corruption after the header of the first
    /// segment is not an error here; [`Survey::loss`] reports it.
    pub async fn survey(disk: Arc<dyn Disk>, options: Options, start: LogStart) -> Result<Survey, WalError> {
        Wal::survey_within(disk, options, start, PayloadLimit::NONE).await
    }

    /// Like [`Wal::survey`], with limited memory. The entries that [`Survey::evicted`] lists have empty data, also after
    /// [`Survey::open`].
    pub async fn survey_within(
        disk: Arc<dyn Disk>,
        options: Options,
        start: LogStart,
        limit: PayloadLimit,
    ) -> Result<Survey, WalError> {
        options.check();
        let listing = segment::list(&*disk).await?;
        let Ok(first) = listing.segments.binary_search(&start.segment) else {
            return Err(WalError::MissingSegment { file: segment::path(start.segment) });
        };
        let values = Arc::new(ValueLog::new(disk.clone(), options.cache_bytes));
        let mut unfinished = BTreeSet::new();
        for &older in &listing.segments[..first] {
            let reader = open(&*disk, older, &options).await?;
            register(&values, &reader);
            older::forget_if_salvaged(&mut unfinished, &reader);
            unfinished.extend(older::is_unfinished(&reader).await.then_some(older));
        }
        let reader = open(&*disk, start.segment, &options).await?;
        register(&values, &reader);
        older::forget_if_salvaged(&mut unfinished, &reader);
        let mut survey = Survey {
            disk,
            options,
            start,
            listing,
            values,
            log: Log::begin(reader.header(), limit),
            reader,
            newest: None,
            last_logged: Default::default(),
            superseded: false,
            hard_state: HardState::default(),
            missing: None,
            loss: None,
            end_file_segment: None,
            unfinished,
            has_trailer: false,
            has_partial_batch: false,
        };
        let read = survey.read_segments().await;
        mutant!(options.mutants, MidlogAsTorn,
            when matches!(read, Err(WalError::Damaged { .. })) => let read = Ok(()));
        let unreadable = match read {
            Ok(()) => None,
            Err(error @ (WalError::Damaged { .. } | WalError::MissingSegment { .. })) => Some(error),
            Err(error) => return Err(error),
        };
        survey.conclude(unreadable).await?;
        Ok(survey)
    }
}

impl Survey {
    /// Returns the term and the vote. They may come from an end record if the batch that held them is lost.
    pub fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// Returns the readable entries, each with the location of its payload. The checkpoint may cover the first ones.
    pub fn entries(&self) -> &[(Entry, ValueLocation)] {
        &self.log.entries
    }

    /// Returns the entries whose payloads exceeded the [`PayloadLimit`], each with the request that reads its payload.
    pub fn evicted(&self) -> impl Iterator<Item = (Index, ValueRequest)> {
        self.log.evicted()
    }

    /// Returns the position of the newest entry in the WAL or the checkpoint.
    pub fn last(&self) -> Position {
        Position { term: self.log.last_term(), index: self.log.last() }
    }

    /// Returns whether the log ends before the checkpoint or disagrees with it.
    pub fn is_superseded(&self) -> bool {
        self.superseded
    }

    /// Returns the part of the WAL that cannot be read.
    pub fn loss(&self) -> Option<&Loss> {
        self.loss.as_ref()
    }

    /// Returns the entries that an earlier startup found missing and that have not been received again.
    pub fn missing_entries(&self) -> Option<MissingEntries> {
        self.missing
    }

    /// Returns whether the end file is intact. A directory written by an older build has none.
    pub fn has_end_file(&self) -> bool {
        self.end_file_segment.is_some()
    }

    /// Returns whether the end file names an earlier segment than the checkpoint does. It may only lag after a crash, or it may
    /// belong to an older copy of the directory.
    pub fn has_outdated_end_file(&self) -> bool {
        self.end_file_segment.is_some_and(|segment| segment < self.start.segment)
    }

    /// Returns whether the end file is missing or corrupt, although a trailer shows that a build that writes it has
    /// used this directory.
    pub fn has_lost_end_file(&self) -> bool {
        self.has_trailer && !self.has_end_file()
    }

    /// Returns whether the header of an unreadable batch is at the readable end, as after a torn write.
    pub fn has_partial_batch(&self) -> bool {
        self.has_partial_batch
    }

    /// Returns whether this location is entirely before the readable end.
    pub fn reaches(&self, place: ValueLocation) -> bool {
        (place.segment, place.offset.saturating_add(place.len)) <= self.end()
    }

    /// Returns the value log for the readable segments.
    pub fn values(&self) -> Arc<ValueLog> {
        self.values.clone()
    }

    /// Returns the segment and the offset at which the readable WAL ends.
    pub fn end(&self) -> (u32, u32) {
        (self.reader.header().segment, self.reader.offset())
    }

    async fn read_segments(&mut self) -> Result<(), WalError> {
        let newest = *self.listing.segments.last().expect("the first segment is there");
        for next in self.start.segment + 1..=newest {
            let opened = match self.listing.segments.binary_search(&next) {
                Ok(_) => open(&*self.disk, next, &self.options).await,
                Err(_) => Err(WalError::MissingSegment { file: segment::path(next) }),
            };
            let next = match opened {
                Ok(next) => next,
                Err(error) => return self.read_to_open_end().await.and(Err(error)),
            };
            let end = next.header().previous_end;
            let chain = next.header().previous_chain;
            while let Some(batch) = self.reader.step_until(end).await? {
                self.add(&batch)?;
            }
            if self.reader.chain() != chain {
                return Err(self.reader.damaged(end, "the segment does not end in the batch that its successor names"));
            }
            self.log.check_against(&next)?;
            register(&self.values, &next);
            (self.reader, self.newest) = (next, None);
        }
        self.read_to_open_end().await
    }

    async fn read_to_open_end(&mut self) -> Result<(), WalError> {
        while let Some(batch) = self.reader.step_open_ended().await? {
            self.add(&batch)?;
        }
        Ok(())
    }

    fn add(&mut self, batch: &RawBatch) -> Result<(), WalError> {
        self.newest = Some(u64::from(batch.offset())..u64::from(self.reader.offset()));
        self.log.add(&self.reader, batch)
    }

    /// Reconciles the log with the checkpoint and compares it with the end records.
    async fn conclude(&mut self, unreadable: Option<WalError>) -> Result<(), WalError> {
        let identity = self.options.identity;
        let seed = self.reader.header().seed;
        let end = self.end();
        self.values.set_used(end.0, end.1);
        self.has_partial_batch = self.reader.header_here().await?;
        self.last_logged = (self.log.last(), self.log.last_term());
        self.superseded = self.log.settle(self.start)?;
        let trailer = EndRecord::decode(&self.reader.last_sector().await?, identity, seed);
        let end_file = EndRecord::read(&*self.disk, identity).await?;
        mutant!(self.options.mutants, TailCorruptionAsTorn => let (trailer, end_file) = (None, None));
        mutant!(self.options.mutants, MidlogAsTorn => let (trailer, end_file) = (None, None));
        (self.end_file_segment, self.has_trailer) = (end_file.map(|record| record.segment), trailer.is_some());
        self.loss = Loss::find(end, self.last().index.next(), (trailer, end_file), unreadable);
        self.hard_state = self.log.hard_state;
        for record in trailer.iter().chain(&end_file) {
            // Adopting a vote that never became durable is safe, because the member had already decided on it.
            if end <= (record.segment, record.in_flight) {
                self.hard_state = newer_vote(self.hard_state, record.hard_state);
            }
            let missing = record.missing.filter(|missing| self.last() < missing.last);
            self.missing = MissingEntries::merge(self.missing, missing);
        }
        Ok(())
    }
}

async fn open(disk: &dyn Disk, segment: u32, options: &Options) -> Result<BatchReader, WalError> {
    let opened = segment::open(disk, segment, OpenMode::Read).await?;
    segment::check_identity(&opened.name, opened.header.identity, options.identity)?;
    Ok(BatchReader::new(opened))
}

/// Registers a segment with the value log. Its header also records where the previous segment ends.
fn register(values: &ValueLog, reader: &BatchReader) {
    let header = reader.header();
    if values.newest_segment().is_some_and(|previous| previous + 1 == header.segment) {
        values.set_used(header.segment - 1, header.previous_end);
    }
    let entry = SegmentEntry {
        file: Some(reader.file().clone()),
        given_up: None,
        file_bytes: header.file_bytes,
        used: header.file_bytes,
        next_index: header.next_index,
        live_bytes: 0,
    };
    values.add_segment(header.segment, entry);
}

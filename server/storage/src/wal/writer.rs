//! The WAL's write path. It encodes batches, writes each with one sync, and switches to the next segment.
//!
//! Segments are preallocated, so a full disk cannot fail a write to the current segment. It can only prevent the
//! creation of the next one, which is detected early ([`Wal::lacks_next_segment`]). While no next segment is ready, the last
//! bytes of the current one are reserved for what a member needs to vote and to become leader: terms, votes and entries
//! without data.
//!
//! An error in a write to preallocated space is fatal, even if it reports a full disk. A copy-on-write file system
//! (btrfs, ZFS) can return that error, and the contents of the file are then unknown.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use evenkeel_raft::{Entry, Index, Payload, Term, mutant};
use evenkeel_thresholds::WAL_BATCH_BYTES;

use super::end::{EndRecord, trailer_bytes};
use super::format::{BATCH_HEADER, BatchBuilder, Record, SECTOR, SegmentHeader, sector_up};
use super::space::reserved_for_votes;
use super::spares::Spare;
use super::{Batch, Committed, Current, Identity, ValueLocation, WAL_DIR, Wal, WalError, config_bytes, segment};
use crate::RECORD_BYTES_MAX;
use crate::disk::{Disk, Pending};
use crate::value_log::{SegmentEntry, ValueLog};

impl Wal {
    /// Writes `batch` and returns `Ok` when it is durable.
    ///
    /// A crash before then leaves a prefix of the batch's records, almost always none or all of them. After an error
    /// other than [`WalError::NoRoom`] or [`WalError::TooLarge`], or if the future is dropped, every later write fails.
    ///
    /// # Panics
    ///
    /// Panics if the entries would leave a gap in the log. That is a bug in the caller and must never reach the disk.
    pub async fn commit(&mut self, batch: Batch<'_>) -> Result<Committed, WalError> {
        let configs = config_bodies(&batch);
        let records = || records(&batch, &configs);
        if let Some(bytes) = records().map(|record| record.encoded_bytes()).find(|&b| RECORD_BYTES_MAX as u64 <= b) {
            return Err(WalError::TooLarge { bytes });
        }
        self.check_order(&batch);
        let total: u64 = records().map(|record| record.encoded_bytes()).sum();
        if total == 0 {
            return Ok(Committed::default());
        }
        let has_data = |entry: &Entry| matches!(entry.payload, Payload::Data(_));
        let kept = match self.spares.are_none() && (!batch.carries.is_empty() || batch.entries.iter().any(has_data)) {
            true => reserved_for_votes(self.options.segment_bytes.into()),
            false => 0,
        };
        self.begin()?;
        let changes_membership = !configs.is_empty();
        self.is_only_member &= !changes_membership && batch.snapshot.is_none();
        let committed = async {
            let committed = self.write_records(records(), total, kept, changes_membership).await?;
            // A member that lost a configuration entry would not know which peers to recover it from, so its loss must
            // never be mistaken for a torn write.
            if changes_membership {
                self.write_end_file().await?;
            }
            Ok(committed)
        };
        let committed = committed.await;
        self.end(committed)
    }

    /// Switches to a new segment, unless the current one is empty. Recovery from a checkpoint at [`Wal::last`] or later
    /// then reads nothing that was written before.
    pub async fn rotate_segment(&mut self) -> Result<(), WalError> {
        if self.current.end == SECTOR {
            return Ok(());
        }
        self.begin()?;
        let left = self.next_segment(0).await;
        self.end(left)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `rotate_segment`")]
    pub async fn leave_segment(&mut self) -> Result<(), WalError> {
        self.rotate_segment().await
    }

    /// Returns whether the disk has no space for the next segment. Commits continue as long as the current segment has
    /// space.
    pub fn lacks_next_segment(&self) -> bool {
        self.spares.is_short()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `lacks_next_segment`")]
    pub fn is_short(&self) -> bool {
        self.lacks_next_segment()
    }

    /// Returns whether [`Wal::lacks_next_segment`] is true and less than a quarter of the current segment is free.
    pub fn is_nearly_full(&self) -> bool {
        self.lacks_next_segment() && self.current.file_bytes - self.current.end < self.current.file_bytes / 4
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_nearly_full`")]
    pub fn is_low(&self) -> bool {
        self.is_nearly_full()
    }

    /// Tries to allocate one more chunk of the next segment while [`Wal::lacks_next_segment`] is true. Returns true if that
    /// succeeded, in which case it is worth calling again.
    pub async fn retry_preallocation(&mut self) -> Result<bool, WalError> {
        self.begin()?;
        let found = self.spares.seek(&*self.disk).await;
        self.end(found)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `retry_preallocation`")]
    pub async fn seek_room(&mut self) -> Result<bool, WalError> {
        self.retry_preallocation().await
    }

    /// Frees some of the disk space that spare segments occupy, for a more urgent use.
    pub async fn free_spare(&mut self) -> Result<(), WalError> {
        self.begin()?;
        let given = self.spares.give(&*self.disk).await;
        self.end(given)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `free_spare`")]
    pub async fn give_room(&mut self) -> Result<(), WalError> {
        self.free_spare().await
    }

    async fn write_records<'a>(
        &mut self,
        records: impl Iterator<Item = Record<'a>>,
        mut left: u64,
        kept: u64,
        changes_membership: bool,
    ) -> Result<Committed, WalError> {
        let mut committed = Committed::default();
        let mut building: Option<BatchBuilder> = None;
        for record in records {
            let bytes = record.encoded_bytes();
            if let Some(builder) = building.take_if(|builder| !self.takes(builder, bytes)) {
                committed.add_batch(self.write(builder, changes_membership).await?);
            }
            let builder = match &mut building {
                Some(builder) => builder,
                // Write all remaining records as one batch if possible, even if that wastes the end of a segment.
                None => {
                    building.insert(self.start_batch(bytes.max(left.min(WAL_BATCH_BYTES.get() as u64)), kept).await?)
                }
            };
            let place = builder.push(&record);
            left -= bytes;
            match record {
                Record::HardState(state) => self.hard_state = state,
                Record::Snapshot(index, term) => self.last = (index, term),
                Record::Entry { term, index, .. } | Record::Config { term, index, .. } => {
                    self.last = (index, term);
                    committed.places.push(place);
                }
                Record::Value(_) => committed.carry_places.push(place),
            }
        }
        if let Some(builder) = building {
            committed.add_batch(self.write(builder, changes_membership).await?);
        }
        Ok(committed)
    }

    /// Returns whether a record of `bytes` still fits into this batch.
    fn takes(&self, builder: &BatchBuilder, bytes: u64) -> bool {
        let after = builder.bytes() + bytes;
        after <= WAL_BATCH_BYTES.get() as u64 && sector_up(after) <= self.current.free_bytes()
    }

    /// Starts a batch of `bytes`. Switches to a new segment if the current one cannot hold it and the `kept` reserve.
    async fn start_batch(&mut self, bytes: u64, kept: u64) -> Result<BatchBuilder, WalError> {
        let whole = sector_up(u64::from(BATCH_HEADER) + bytes);
        if self.current.free_bytes() < whole + kept {
            self.next_segment(whole).await?;
        }
        let Current { seed, segment, end, chain, .. } = self.current;
        Ok(BatchBuilder::new(seed, segment, end, chain, whole as usize))
    }

    async fn write(&mut self, builder: BatchBuilder, changes_membership: bool) -> Result<ValueLocation, WalError> {
        let (bytes, chain) = builder.finish();
        let len = bytes.len() as u32;
        // Missing entries that this batch restores still count as missing until the batch is durable.
        let record = EndRecord { changes_membership, missing: self.missing, ..self.end_record() };
        let current = &self.current;
        let end = u64::from(current.end) + u64::from(len);
        let place = ValueLocation { segment: current.segment, offset: current.end, len };
        assert!(u64::from(len) <= current.free_bytes(), "a batch ending at {end} does not fit into its segment");
        let written = self.write_and_sync(bytes, EndRecord { in_flight: end as u32, ..record }).await;
        let current = &mut self.current;
        mutant!(self.options.mutants, FsyncRetry, when written.is_err() => let written = current.file.sync().await);
        written.map_err(WalError::io(&current.name, "writing"))?;
        current.end = end as u32;
        current.chain = chain;
        self.values.set_used(current.segment, current.end);
        self.missing = self.missing_entries();
        self.spares.advance(&*self.disk, u64::from(len)).await?;
        Ok(place)
    }

    /// Writes a batch at the end of the current segment, and waits until it is durable.
    async fn write_and_sync(&mut self, bytes: Bytes, record: EndRecord) -> io::Result<()> {
        let offset = u64::from(self.current.end);
        mutant!(self.options.mutants, enabled SingleNodeAck,
            when self.skips_sync => return self.current.file.write_at(offset, bytes).await);
        if self.is_only_member {
            return self.current.file.write_at_and_sync(offset, bytes).await;
        }
        // Write the batch first, so that a process crash never leaves a trailer without its batch.
        let trailer = self.current.trailer(&record, self.options.identity);
        let trailer = trailer.expect("a segment with room for a batch has a trailer");
        self.current.file.write_both_and_sync((offset, bytes), trailer).await
    }

    /// Switches to a new segment that has space for a batch of `batch_bytes`.
    async fn next_segment(&mut self, batch_bytes: u64) -> Result<(), WalError> {
        mutant!(self.options.mutants, enabled SingleNodeAck, when self.skips_sync => self.sync_planted().await?);
        let file_bytes = file_bytes_for(batch_bytes, self.options.segment_bytes.into());
        let spare = self.spares.take(&*self.disk, file_bytes).await?;
        let before = &self.current;
        let next = before.segment + 1;
        let header = SegmentHeader {
            segment: next,
            identity: self.options.identity,
            file_bytes: file_bytes as u32,
            recycled: spare.recycled,
            seed: SegmentHeader::next_seed(before.seed, before.chain, next),
            next_index: self.last.0.next(),
            previous_term: self.last.1,
            hard_state: self.hard_state,
            previous_end: before.end,
            previous_chain: before.chain,
        };
        let next = Wal::activate(&*self.disk, &self.values, spare, header).await?;
        let finished = std::mem::replace(&mut self.current, next);
        // Before a batch is written to the new segment, a record outside it must show that it exists.
        match finished.write_trailer(&self.end_record(), self.options.identity) {
            Some(written) => written.await.map_err(WalError::io(&finished.name, "writing the trailer")),
            None => self.write_end_file().await,
        }
    }

    /// Turns a spare file into a segment: writes and syncs the header, renames the file and syncs the directory. The
    /// commit that needs the segment waits for all three steps.
    pub(super) async fn activate(
        disk: &dyn Disk,
        values: &Arc<ValueLog>,
        spare: Spare,
        header: SegmentHeader,
    ) -> Result<Current, WalError> {
        let (sector, chain) = header.encode();
        spare.file.write_at_and_sync(0, sector).await.map_err(WalError::io(&spare.name, "writing the header"))?;
        let name = segment::path(header.segment);
        disk.rename(&spare.name, &name).await.map_err(WalError::io(&name, "renaming the spare segment"))?;
        disk.sync_dir(WAL_DIR).await.map_err(WalError::io(WAL_DIR, "syncing the directory"))?;
        values.add_segment(
            header.segment,
            SegmentEntry {
                file: Some(spare.file.clone()),
                given_up: None,
                file_bytes: header.file_bytes,
                used: SECTOR,
                next_index: header.next_index,
                live_bytes: 0,
            },
        );
        Ok(Current {
            file: spare.file,
            name,
            segment: header.segment,
            seed: header.seed,
            file_bytes: header.file_bytes,
            end: SECTOR,
            chain,
        })
    }

    fn check_order(&self, batch: &Batch<'_>) {
        if let Some(state) = batch.hard_state {
            assert!(
                self.hard_state.term <= state.term,
                "the term went back to {} from {:?}",
                state.term,
                self.hard_state
            );
        }
        let mut last: Index = batch.snapshot.map_or(self.last.0, |(index, _)| index);
        for entry in batch.entries {
            assert!(Index(0) < entry.index, "entry 0 does not exist");
            assert!(entry.index <= last.next(), "entry {} would leave a gap after {last}", entry.index);
            assert!(Term(0) < entry.term, "entry {} has no term", entry.index);
            last = entry.index;
        }
    }
}

impl Current {
    /// Returns the space that is still available for batches.
    fn free_bytes(&self) -> u64 {
        let usable = self.file_bytes.saturating_sub(trailer_bytes(self.file_bytes.into()));
        usable.saturating_sub(self.end).into()
    }

    /// The offset and the bytes of the trailer. `None` if an older build has filled the segment to its last sector.
    fn trailer(&self, record: &EndRecord, identity: Identity) -> Option<(u64, Bytes)> {
        let offset = Some(self.file_bytes - SECTOR).filter(|offset| self.end <= *offset)?;
        Some((offset.into(), record.encode(identity, self.seed)))
    }

    /// Writes the trailer, if the segment has one, and syncs the segment.
    pub(super) fn write_trailer(&self, record: &EndRecord, identity: Identity) -> Option<Pending> {
        self.trailer(record, identity).map(|(offset, bytes)| self.file.write_at_and_sync(offset, bytes))
    }
}

/// Returns the length of a segment file for a batch of this size: the configured length, unless the batch needs more.
fn file_bytes_for(batch_bytes: u64, usual: u64) -> u64 {
    let needed = |file_bytes| u64::from(SECTOR) + batch_bytes + u64::from(trailer_bytes(file_bytes));
    if needed(usual) <= usual { usual } else { needed(u64::MAX) }
}

impl Committed {
    fn add_batch(&mut self, place: ValueLocation) {
        self.bytes_written += u64::from(place.len);
        self.batches.push(place);
    }
}

/// The bodies of the batch's configuration entries, in their order.
fn config_bodies(batch: &Batch<'_>) -> Vec<Vec<u8>> {
    let configs = batch.entries.iter().filter_map(|entry| match &entry.payload {
        Payload::Config(config) => Some(config_bytes::encode(config)),
        Payload::Empty | Payload::Data(_) => None,
    });
    configs.collect()
}

fn records<'a>(batch: &Batch<'a>, configs: &'a [Vec<u8>]) -> impl Iterator<Item = Record<'a>> {
    let Batch { hard_state, snapshot, entries, carries } = *batch;
    let mut configs = configs.iter();
    let entries = entries.iter().map(move |entry| {
        let term = entry.term;
        let index = entry.index;
        match &entry.payload {
            Payload::Empty => Record::Entry { term, index, payload: None },
            Payload::Data(data) => Record::Entry { term, index, payload: Some(&data[..]) },
            Payload::Config(_) => Record::Config {
                term,
                index,
                body: configs.next().expect("each configuration entry has an encoded body"),
            },
        }
    });
    (hard_state.map(Record::HardState).into_iter())
        .chain(snapshot.map(|(index, term)| Record::Snapshot(index, term)))
        .chain(entries)
        .chain(carries.iter().map(|bytes| Record::Value(bytes)))
}

//! Rebuilds a usable WAL from a corrupt one after an operator has accepted the data loss.
//!
//! The entries after the checkpoint are kept up to the first unreadable one, and are written to a new segment. The
//! salvage takes effect when the caller then publishes a checkpoint that starts at that segment. The old segments
//! remain because they hold values, but recovery no longer reads their batches. A salvage can be repeated after a
//! crash.

use std::collections::BTreeMap;
use std::sync::Arc;

use evenkeel_raft::{Entry, HardState, Index, Position};

use super::end::{EndRecord, newer_vote};
use super::format::{SECTOR, SegmentHeader, sector_up};
use super::{Batch, Dump, Dumped, Identity, LogStart, Options, WAL_DIR, Wal, WalError, segment};
use crate::disk::{Disk, OpenMode};

/// The part of a WAL that can be salvaged.
pub struct Salvage {
    start: LogStart,
    hard_state: HardState,
    /// The entries after the checkpoint, without a gap.
    entries: Vec<Entry>,
    /// The readable entries that were not kept.
    discarded: Vec<Entry>,
    /// The highest log index for which there is any evidence.
    highest: Index,
    /// The highest segment number for which there is any evidence.
    newest_segment: u32,
}

impl Salvage {
    /// Reads what remains of the WAL after a checkpoint, without changing anything.
    pub async fn read(disk: &Arc<dyn Disk>, identity: Identity, start: LogStart) -> Result<Salvage, WalError> {
        let hard_state = HardState { term: start.term, vote: None };
        let entries = Vec::new();
        let discarded = Vec::new();
        let mut salvage =
            Salvage { start, hard_state, entries, discarded, highest: start.index, newest_segment: start.segment };
        let mut dump = Dump::open(disk.clone(), start.segment).await?;
        // `is_joined`: the next entry is known to follow the kept ones. `is_leftover`: the current segment remains from
        // an interrupted salvage.
        let mut is_joined = true;
        let mut is_leftover = false;
        while let Some((at, item)) = dump.next_item().await? {
            is_joined &= at.segment <= salvage.newest_segment + 1;
            salvage.newest_segment = at.segment;
            match item {
                Dumped::Segment { hard_state, has_predecessor } => {
                    is_leftover = !has_predecessor && start.segment < at.segment;
                    salvage.hard_state = newer_vote(salvage.hard_state, hard_state);
                }
                _ if is_leftover => {}
                Dumped::HardState(state) => salvage.hard_state = newer_vote(salvage.hard_state, state),
                Dumped::Snapshot(..) => (salvage.entries, salvage.highest) = (Vec::new(), start.index),
                Dumped::Entry(entry) => is_joined = salvage.add(entry, is_joined),
                Dumped::Corruption(_) => is_joined &= dump.has_corrected(at),
                Dumped::Value(_) => {}
            }
        }
        if let Some(end) = EndRecord::read(&**disk, identity).await? {
            salvage.hard_state = newer_vote(salvage.hard_state, end.hard_state);
            let missing = end.missing.map(|missing| missing.last.index).unwrap_or_default();
            salvage.highest = salvage.highest.max(end.last.index).max(missing);
            salvage.newest_segment = salvage.newest_segment.max(end.segment);
        }
        Ok(salvage)
    }

    /// Returns the entries after the checkpoint that are kept.
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Returns the entries after [`Salvage::last`] that can be read, but that are not kept.
    pub fn discarded(&self) -> impl Iterator<Item = &Entry> {
        self.discarded.iter().filter(|entry| self.last().index < entry.index)
    }

    /// Discards the entry at `index`, and all later ones.
    pub fn discard_from(&mut self, index: Index) {
        let kept = self.entries.partition_point(|entry| entry.index < index);
        self.discarded.extend(self.entries.drain(kept..));
    }

    /// Returns the position of the newest entry that is kept.
    pub fn last(&self) -> Position {
        let checkpoint = Position { term: self.start.term, index: self.start.index };
        self.entries.last().map_or(checkpoint, |entry| Position { term: entry.term, index: entry.index })
    }

    /// Returns the highest index that the log is known to have reached. The entries after [`Salvage::last`] up to this
    /// index are lost.
    pub fn highest(&self) -> Index {
        self.highest
    }

    /// Keeps an entry if it certainly follows the kept ones. Returns whether the next one will.
    fn add(&mut self, entry: Entry, is_joined: bool) -> bool {
        let checkpoint = self.start;
        let last = self.last();
        self.highest = entry.index.max(checkpoint.index);
        self.hard_state = newer_vote(self.hard_state, HardState { term: entry.term, vote: None });
        if entry.index <= checkpoint.index {
            self.entries.clear();
            return entry.index < checkpoint.index || entry.term == checkpoint.term;
        }
        // Consecutive entries of one term come from the same leader, regardless of what was between them on the disk.
        let continues = entry.index == last.index.next() && entry.term == last.term;
        let follows_checkpoint = entry.index == checkpoint.index.next() && checkpoint.term <= entry.term;
        let is_kept = continues
            || follows_checkpoint
            || is_joined && checkpoint.term <= entry.term && entry.index <= last.index.next();
        if is_kept {
            self.entries.truncate((entry.index.0 - checkpoint.index.0 - 1) as usize);
            self.entries.push(entry);
        } else {
            self.discarded.push(entry);
        }
        is_kept
    }

    /// Writes the new segment, and returns the start position for the checkpoint that the caller must publish next.
    /// `values_end` maps each segment in which that checkpoint has values to the end offset of the last one.
    pub async fn write(
        self,
        disk: &Arc<dyn Disk>,
        options: Options,
        mut values_end: BTreeMap<u32, u32>,
    ) -> Result<LogStart, WalError> {
        let listing = segment::list(&**disk).await?;
        disk.create_dir_all(WAL_DIR).await.map_err(WalError::io(WAL_DIR, "creating"))?;
        segment::remove_spares(&**disk, &listing).await?;
        listing.segments.iter().for_each(|segment| _ = values_end.entry(*segment).or_default());
        // Skip a number, so that the new segment is not mistaken for the continuation of an old one.
        let segment = values_end.keys().copied().fold(self.newest_segment, u32::max) + 2;
        let start = LogStart { segment, ..self.start };
        let mut previous_bytes = 0;
        for (old, end) in values_end {
            let mut header = SegmentHeader::first(&options, LogStart { segment: old, ..start }, self.hard_state);
            (header.file_bytes, header.previous_end) = (end, previous_bytes);
            previous_bytes = make_readable(&**disk, header).await?;
        }
        let mut wal =
            Wal::create_at(disk.clone(), options, start, self.hard_state, super::spares::Zeros::Written).await?;
        wal.has_fence = listing.has_fence;
        wal.commit(Batch { entries: &self.entries, ..Batch::default() }).await?;
        wal.sync_end_file().await?;
        Ok(start)
    }
}

/// Gives an old segment a valid header and length, so that its intact values can be read. `spare` is the header to
/// write if the file has no valid one, and states the minimum length. Returns the file's length.
async fn make_readable(disk: &dyn Disk, mut spare: SegmentHeader) -> Result<u32, WalError> {
    let name = segment::path(spare.segment);
    let failed = || WalError::io(&name, "repairing");
    let file = disk.open(&name, OpenMode::Create).await.map_err(failed())?;
    let mut header = segment::read_header(&*file, &name, spare.segment).await;
    if matches!(header, Err(WalError::Damaged { .. }))
        && let Some(corrected) = segment::read_corrected_header(&*file, spare.segment).await
    {
        file.write_at(0, corrected.0.encode().0).await.map_err(failed())?;
        header = Ok(corrected);
    }
    let file_bytes = match header {
        Ok((header, ..)) => {
            segment::check_identity(&name, header.identity, spare.identity)?;
            header.file_bytes
        }
        Err(WalError::Damaged { .. }) => {
            let len = file.len().await.map_err(failed())?.max(spare.file_bytes.max(SECTOR).into());
            spare.file_bytes = u32::try_from(sector_up(len)).unwrap_or(u32::MAX / SECTOR * SECTOR);
            file.write_at(0, spare.encode().0).await.map_err(failed())?;
            spare.file_bytes
        }
        Err(error) => return Err(error),
    };
    file.set_len(file_bytes.into()).await.map_err(failed())?;
    file.sync().await.map_err(failed())?;
    Ok(file_bytes)
}

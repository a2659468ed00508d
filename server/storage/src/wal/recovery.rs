//! Creates a WAL, or opens one after a shutdown or a crash. `survey.rs` reads the WAL first, and this module makes the
//! changes.
//!
//! An intact last batch is kept even if it was never acknowledged. It is rewritten and synced before the WAL is used.
//! After a process crash, the batch may exist only in the page cache. After a failed sync, the kernel has also marked
//! its pages as clean, so a sync without the rewrite would succeed and write nothing.

use std::sync::Arc;

use bytes::Bytes;
use evenkeel_raft::{HardState, Index, MissingEntries, Term};

use super::end::{END_FILE, EndFile, EndRecord};
use super::format::{SECTOR, SegmentHeader};
use super::scan::BatchReader;
use super::spares::Zeros;
use super::{
    Batch, Current, FIRST_SEGMENT, Health, LogStart, LossKind, Options, Recovered, Repair, Spares, Survey, WAL_DIR,
    Wal, WalError, segment,
};
use crate::disk::{Disk, File, OpenMode};
use crate::value_log::ValueLog;

/// How many bytes after the end of the WAL are searched for the remains of a torn batch, which are overwritten with
/// zeros. Correctness does not require this, because such remains are never accepted as batches. It makes the state
/// after the next crash easier to diagnose.
const REPAIR_BYTES: u64 = 4 << 20;

impl Wal {
    /// Creates a new WAL. Fails with [`WalError::Exists`] if there already is one.
    pub async fn create(disk: Arc<dyn Disk>, options: Options) -> Result<Wal, WalError> {
        Wal::create_with(disk, options, Zeros::Written).await
    }

    /// Like [`Wal::create`], for a WAL that is expected to begin with large commits, such as those of a Raft snapshot. The space of its
    /// first segment is reserved instead of written.
    pub async fn create_for_large_commits(disk: Arc<dyn Disk>, options: Options) -> Result<Wal, WalError> {
        Wal::create_with(disk, options, Zeros::Reserved).await
    }

    async fn create_with(disk: Arc<dyn Disk>, options: Options, zeros: Zeros) -> Result<Wal, WalError> {
        options.check();
        disk.create_dir_all(WAL_DIR).await.map_err(WalError::io(WAL_DIR, "creating"))?;
        let listing = segment::list(&*disk).await?;
        if !listing.segments.is_empty() {
            return Err(WalError::Exists);
        }
        if EndRecord::read(&*disk, options.identity).await?.is_some_and(|end| end.hard_state != HardState::default()) {
            let what =
                format!("the WAL and the checkpoint are missing, but {END_FILE} shows that this member had data");
            return Err(WalError::Damaged { file: WAL_DIR.to_owned(), offset: 0, what });
        }
        segment::remove_spares(&*disk, &listing).await?;
        disk.sync_dir("").await.map_err(WalError::io(WAL_DIR, "syncing the parent directory"))?;
        let mut wal = Wal::create_at(disk, options, LogStart::BEGINNING, HardState::default(), zeros).await?;
        wal.has_fence = listing.has_fence;
        wal.write_end_file().await?;
        Ok(wal)
    }

    /// Starts a WAL with a segment that has no predecessor.
    pub(super) async fn create_at(
        disk: Arc<dyn Disk>,
        options: Options,
        start: LogStart,
        hard_state: HardState,
        zeros: Zeros,
    ) -> Result<Wal, WalError> {
        let values = Arc::new(ValueLog::new(disk.clone(), options.cache_bytes));
        let mut spares = Spares::new(options.segment_bytes);
        spares.zeros = zeros;
        let spare = spares.take(&*disk, u64::from(options.segment_bytes)).await?;
        let current = Wal::activate(&*disk, &values, spare, SegmentHeader::first(&options, start, hard_state)).await?;
        let wal = Wal::new(disk, options, values, spares, current);
        Ok(Wal { hard_state, last: (start.index, start.term), ..wal })
    }

    /// Removes the remainder of an interrupted bootstrap, which is a WAL without any committed batch. Fails for any
    /// other WAL.
    pub async fn discard(disk: &dyn Disk) -> Result<(), WalError> {
        let listing = segment::list(disk).await?;
        if listing.segments.is_empty() && listing.spares.is_empty() {
            return Ok(());
        }
        for &segment in &listing.segments {
            let mut reader = BatchReader::new(segment::open(disk, segment, OpenMode::Read).await?);
            if segment != FIRST_SEGMENT || reader.step_open_ended().await?.is_some() {
                return Err(WalError::NotEmpty { file: segment::path(segment) });
            }
        }
        for &segment in &listing.segments {
            let name = segment::path(segment);
            disk.remove(&name).await.map_err(WalError::io(&name, "removing"))?;
        }
        segment::remove_spares(disk, &listing).await
    }

    /// Opens a WAL at the checkpoint's start position (or [`LogStart::BEGINNING`]) and repairs a torn write. Fails if
    /// data that is known to have been durable is lost. A member with peers can use [`Wal::survey`] to continue in that
    /// case.
    ///
    /// The WAL may end before the checkpoint, or disagree with it about the checkpoint's last entry. This means that
    /// the checkpoint is a Raft snapshot from another member, and that the member crashed before it wrote the snapshot
    /// marker. The WAL's entries are then discarded and the marker is written.
    pub async fn open(disk: Arc<dyn Disk>, options: Options, start: LogStart) -> Result<(Wal, Recovered), WalError> {
        let mut survey = Wal::survey(disk, options, start).await?;
        match survey.loss.take_if(|loss| loss.kind != LossKind::Uncertain) {
            Some(loss) => Err(loss.error()),
            None => survey.open().await,
        }
    }

    fn new(disk: Arc<dyn Disk>, options: Options, values: Arc<ValueLog>, spares: Spares, current: Current) -> Wal {
        Wal {
            disk,
            options,
            values,
            spares,
            freeing: Vec::new(),
            current,
            hard_state: HardState::default(),
            last: (Index(0), Term(0)),
            health: Health::Good,
            #[cfg(feature = "mutants")]
            skips_sync: false,
            end_file: EndFile::default(),
            missing: None,
            has_fence: false,
            is_only_member: false,
        }
    }
}

impl Survey {
    /// Opens the WAL for writing and removes its unreadable tail. Lost entries that may have been acknowledged are
    /// recorded in [`Wal::missing_entries`]. Fails if the loss is [`LossKind::Unbounded`].
    pub async fn open(mut self) -> Result<(Wal, Recovered), WalError> {
        if let Some(loss) = self.loss.take_if(|loss| loss.kind == LossKind::Unbounded) {
            return Err(loss.error());
        }
        let lost = self.loss.as_ref().and_then(|loss| {
            let last = loss.last.filter(|last| self.last() < *last)?;
            Some(MissingEntries { last, is_certain: loss.kind != LossKind::Uncertain })
        });
        self.missing = MissingEntries::merge(self.missing, lost);
        let Survey { disk, options, start, listing, values, mut reader, log, newest, hard_state, missing, .. } = self;
        let name = reader.name().to_owned();
        let file = disk.open(&name, OpenMode::Write).await.map_err(WalError::io(&name, "opening"))?;
        if let Some(batch) = newest {
            let bytes = Bytes::copy_from_slice(reader.window(batch.start, batch.end - batch.start).await?);
            file.write_at(batch.start, bytes).await.map_err(WalError::io(&name, "rewriting the last batch"))?;
        }
        let repaired = erase_after_end(&mut reader, &*file).await?;
        segment::remove_spares(&*disk, &listing).await?;
        let SegmentHeader { segment, seed, file_bytes, .. } = *reader.header();
        let current = Current { file, name, segment, seed, file_bytes, end: reader.offset(), chain: reader.chain() };
        let mut wal = Wal::new(disk, options, values, Spares::new(options.segment_bytes), current);
        (wal.hard_state, wal.last, wal.missing) = (log.hard_state, self.last_logged, missing);
        wal.has_fence = listing.has_fence;
        wal.update_fence().await?;
        // The end records may be the only copies of the vote and of the missing entries, so the new records must
        // include both.
        let record = EndRecord { hard_state, ..wal.end_record() };
        wal.end_file.write(&*wal.disk, options.identity, record).await?;
        if let Some(written) = wal.current.write_trailer(&record, options.identity) {
            written.await.map_err(WalError::io(&wal.current.name, "writing the trailer"))?;
        }
        let batch = Batch {
            hard_state: Some(hard_state).filter(|state| *state != log.hard_state),
            snapshot: self.superseded.then_some((start.index, start.term)),
            ..Batch::default()
        };
        wal.commit(batch).await?;
        let (base, term) = log.base;
        let base = (base, term.expect("Log::settle has determined the base term"));
        Ok((wal, Recovered { hard_state, base, entries: log.entries, repaired }))
    }
}

/// Zeroes the data after the last batch, except for the trailer, and syncs the segment.
async fn erase_after_end(reader: &mut BatchReader, file: &dyn File) -> Result<Option<Repair>, WalError> {
    const STEP: u64 = 64 << 10;
    let from = u64::from(reader.offset());
    // A recycled file also has old batches after the end, so only a batch header of this segment indicates a torn
    // write.
    let torn = !reader.header().recycled || reader.header_here().await?;
    let until = u64::from(reader.header().file_bytes - SECTOR).min(from + REPAIR_BYTES);
    let mut overwritten = 0;
    let mut at = from;
    while at < until {
        let len = STEP.min(until - at);
        if reader.window(at, len).await?.iter().any(|&byte| byte != 0) {
            let zeros = Bytes::from(vec![0; len as usize]);
            file.write_at(at, zeros).await.map_err(WalError::io(reader.name(), "repairing"))?;
            overwritten += len;
        }
        at += len;
    }
    file.sync().await.map_err(WalError::io(reader.name(), "syncing"))?;
    let repair = Repair { file: reader.name().to_owned(), offset: from, bytes: overwritten };
    Ok((torn && overwritten > 0).then_some(repair))
}

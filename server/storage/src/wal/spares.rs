//! Spare segments: freed segments that are kept for reuse, and new files that are preallocated with zeros.
//!
//! Writing 64 MiB of zeros at once would stall the commits behind it. A new spare is therefore filled while the current
//! segment is written, at twice the rate and in chunks that are synced separately. No filling is needed while recycled
//! segments are available.
//!
//! Written zeros save each later commit an update of the file's metadata. For large commits that saves less than writing
//! everything twice costs, so the space that follows them is only reserved.
//!
//! A full disk is detected here first, long before the current segment ends. The partly filled spare is kept, because
//! another writer could otherwise take its space. [`Spares::seek`] retries the chunk that did not fit. The chunks
//! contain only zeros, so a failed write or sync loses no data.
//!
//! Small commits can be slower until that reserved space, at most two segments, is used up.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use evenkeel_thresholds::LARGE_COMMIT_BYTES;

use super::WalError;
use super::segment::spare_path;
use crate::disk::{Disk, File, OpenMode, Pending};

/// How many freed segments are kept for later use.
pub(crate) const SPARES_MAX: usize = 2;
const CHUNK_BYTES_MIN: u64 = 64 << 10;
const CHUNK_BYTES_MAX: u64 = 1 << 20;

/// How a chunk is allocated.
#[derive(Clone, Copy)]
pub(super) enum Zeros {
    Written,
    Reserved,
}

/// The contents of a chunk. The unused atomic places it in `.bss`, where it takes no memory as long as it is only read. A plain
/// array would be stored in the executable, and would stay resident.
static ZEROS: ([u8; CHUNK_BYTES_MAX as usize], AtomicBool) = ([0; CHUNK_BYTES_MAX as usize], AtomicBool::new(false));

/// A file that has been written to its full length.
pub(crate) struct Spare {
    pub file: Arc<dyn File>,
    pub name: String,
    pub recycled: bool,
}

struct Filling {
    file: Arc<dyn File>,
    name: String,
    filled: u64,
    /// The write in flight, and its length.
    pending: Option<(Pending, u64)>,
}

pub(crate) struct Spares {
    segment_bytes: u64,
    next_number: u64,
    ready: Vec<Spare>,
    filling: Option<Filling>,
    /// The bytes of zeros that are still to be written for the commits so far.
    owed: u64,
    /// What suits the latest commit.
    pub(super) zeros: Zeros,
    /// The disk had no space for the next chunk, and no spare has been completed since.
    short: bool,
}

impl Spares {
    pub fn new(segment_bytes: u32) -> Spares {
        let segment_bytes = u64::from(segment_bytes);
        Spares {
            segment_bytes,
            next_number: 0,
            ready: Vec::new(),
            filling: None,
            owed: 0,
            zeros: Zeros::Written,
            short: false,
        }
    }

    pub fn bytes(&self) -> u64 {
        self.ready.len() as u64 * self.segment_bytes + self.filling.as_ref().map_or(0, |filling| filling.filled)
    }

    /// Returns how many more freed segments can be kept.
    pub fn room(&self) -> usize {
        SPARES_MAX - self.ready.len()
    }

    /// Returns whether the disk is known to have no space for the next segment.
    pub fn is_short(&self) -> bool {
        self.short && self.ready.is_empty()
    }

    pub fn next_name(&mut self) -> String {
        self.next_number += 1;
        spare_path(self.next_number)
    }

    /// Returns whether no complete spare is available for the next segment.
    pub fn are_none(&self) -> bool {
        self.ready.is_empty()
    }

    /// Adds a freed segment that has already been renamed. Whether the disk has space for another is tested again after
    /// this one has been used.
    pub fn add(&mut self, spare: Spare) {
        assert!(0 < self.room(), "more than {SPARES_MAX} spare segments");
        self.ready.push(spare);
        self.short = false;
    }

    /// Continues to fill a new spare after a commit of `bytes`, unless a complete spare exists.
    pub async fn advance(&mut self, disk: &dyn Disk, bytes: u64) -> Result<(), WalError> {
        self.zeros = if bytes < LARGE_COMMIT_BYTES.get() as u64 { Zeros::Written } else { Zeros::Reserved };
        if !self.ready.is_empty() || self.short {
            return Ok(());
        }
        self.owed = self.owed.saturating_add(2 * bytes);
        // A large commit needs several chunks. Otherwise the segment would end before the next is ready, and a full
        // disk would be detected late.
        while CHUNK_BYTES_MIN.min(self.segment_bytes / 4) <= self.owed && !self.short {
            let chunk = self.owed.min(CHUNK_BYTES_MAX);
            self.owed -= chunk;
            let filled = self.fill(disk, chunk, self.zeros).await;
            self.noted(filled)?;
        }
        Ok(())
    }

    /// Retries filling the next spare after the disk was full. Returns true if a chunk was written, in which case there
    /// may be more space.
    pub async fn seek(&mut self, disk: &dyn Disk) -> Result<bool, WalError> {
        if !self.is_short() {
            self.short = false;
            return Ok(false);
        }
        let filled = async {
            self.fill(disk, CHUNK_BYTES_MAX, Zeros::Written).await?;
            let filling = self.filling.as_mut().expect("fill has started a spare");
            filling.wait().await?;
            Ok(filling.filled == self.segment_bytes)
        };
        match filled.await {
            Ok(whole) => {
                self.short = !whole;
                Ok(true)
            }
            Err(error) => self.noted(Err(error)).map(|()| false),
        }
    }

    /// Frees disk space by removing the spare that is being filled, or one of several complete spares. The space is not
    /// allocated again until the next [`Spares::seek`], or until the remaining spare has been used.
    pub async fn give(&mut self, disk: &dyn Disk) -> Result<(), WalError> {
        let name = match self.filling.take() {
            Some(filling) => filling.name,
            None if 1 < self.ready.len() => self.ready.pop().expect("there is more than one spare").name,
            None => return Ok(()),
        };
        self.short = self.ready.is_empty();
        disk.remove(&name).await.map_err(WalError::io(&name, "removing"))
    }

    /// Returns a preallocated file of `file_bytes` for a new segment.
    pub async fn take(&mut self, disk: &dyn Disk, file_bytes: u64) -> Result<Spare, WalError> {
        if file_bytes != self.segment_bytes {
            let mut own = self.start(disk).await?;
            let finished = own.finish(file_bytes, self.zeros).await;
            if matches!(finished, Err(WalError::NoRoom { .. })) {
                disk.remove(&own.name).await.map_err(WalError::io(&own.name, "removing"))?;
            }
            return finished.map(|()| own.into_spare());
        }
        if let Some(spare) = self.ready.pop() {
            return Ok(spare);
        }
        let finished = async {
            if self.filling.is_none() {
                self.filling = Some(self.start(disk).await?);
            }
            self.filling.as_mut().expect("started above").finish(file_bytes, self.zeros).await
        };
        let finished = finished.await;
        self.short = matches!(finished, Err(WalError::NoRoom { .. }));
        finished?;
        Ok(self.filling.take().expect("it was just finished").into_spare())
    }

    /// Waits for the previous chunk and starts writing the next.
    async fn fill(&mut self, disk: &dyn Disk, chunk: u64, zeros: Zeros) -> Result<(), WalError> {
        if self.filling.is_none() {
            self.filling = Some(self.start(disk).await?);
        }
        let filling = self.filling.as_mut().expect("started above");
        filling.wait().await?;
        filling.write(chunk.min(self.segment_bytes - filling.filled), zeros);
        Ok(())
    }

    /// Records that the disk is full. Lack of space for a spare is not an error yet.
    fn noted(&mut self, filled: Result<(), WalError>) -> Result<(), WalError> {
        match filled {
            Err(WalError::NoRoom { .. }) => {
                self.short = true;
                Ok(())
            }
            other => other,
        }
    }

    async fn start(&mut self, disk: &dyn Disk) -> Result<Filling, WalError> {
        let name = self.next_name();
        let file = disk.open(&name, OpenMode::Create).await.map_err(WalError::growing(&name, "creating"))?;
        Ok(Filling { file, name, filled: 0, pending: None })
    }
}

impl Filling {
    async fn wait(&mut self) -> Result<(), WalError> {
        let Some((pending, bytes)) = self.pending.take() else { return Ok(()) };
        let written = pending.await;
        if written.is_err() {
            self.filled -= bytes;
        }
        written.map_err(WalError::growing(&self.name, "filling"))
    }

    fn write(&mut self, bytes: u64, zeros: Zeros) {
        if bytes > 0 {
            let chunk = Bytes::from_static(&ZEROS.0[..bytes as usize]);
            let pending = match zeros {
                Zeros::Written => self.file.write_at_and_sync(self.filled, chunk),
                Zeros::Reserved => self.file.reserve_and_sync(self.filled, chunk),
            };
            self.pending = Some((pending, bytes));
            self.filled += bytes;
        }
    }

    async fn finish(&mut self, file_bytes: u64, zeros: Zeros) -> Result<(), WalError> {
        self.wait().await?;
        while self.filled < file_bytes {
            self.write((file_bytes - self.filled).min(CHUNK_BYTES_MAX), zeros);
            self.wait().await?;
        }
        Ok(())
    }

    fn into_spare(self) -> Spare {
        Spare { file: self.file, name: self.name, recycled: false }
    }
}

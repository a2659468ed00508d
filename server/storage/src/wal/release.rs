//! Frees WAL segments. A segment is freed only if none of its entries or values can be needed, now or after a restart.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use evenkeel_raft::Index;

use super::spares::Spare;
use super::{LogStart, WAL_DIR, Wal, WalError, segment};
use crate::disk::{Disk, OpenMode};

/// Describes what must be kept. Recovery may fall back to any checkpoint on the disk, so these fields refer to the
/// *oldest* retained checkpoint, not to the state in memory.
#[derive(Clone, Copy, Debug)]
pub struct Release<'a> {
    /// Entries from this index on are kept for lagging followers.
    pub keep_from: Index,
    /// The start position of the oldest retained checkpoint.
    pub start: LogStart,
    /// The segments that held no live value when that checkpoint's state was captured, as returned by
    /// [`ValueLog::unused_segments`](crate::ValueLog::unused_segments) at that moment.
    pub unused: &'a BTreeSet<u32>,
}

/// What was freed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Released {
    /// Segments whose files are kept for reuse.
    pub recycled: Vec<u32>,
    /// Segments whose files are removed.
    pub removed: Vec<u32>,
}

/// The renaming and removal of freed files in the background. It yields the files that become spare segments.
pub(super) type Freeing = Pin<Box<dyn Future<Output = Result<Vec<Spare>, WalError>> + Send>>;

/// The path of a freed segment, and its new path if it becomes a spare segment.
type Going = (String, Option<String>);

impl Wal {
    /// Frees the segments that are no longer needed. Renaming and removing their files can take seconds, so it
    /// continues in the background. The call waits for it only if the disk has no space for the next segment.
    pub async fn release(&mut self, keep: Release<'_>) -> Result<Released, WalError> {
        self.begin()?;
        let released = self.release_segments(keep);
        let freed = if self.lacks_next_segment() { self.await_freed().await } else { self.take_freed() };
        self.end(freed.map(|()| released))
    }

    fn release_segments(&mut self, keep: Release<'_>) -> Released {
        let mut released = Released::default();
        let mut going: Vec<Going> = Vec::new();
        // Read the holds before the live byte counts. A holder may add the values that it still needs to the counts and
        // then drop its hold.
        let held = self.values.newest_held();
        for segment in self.values.segments() {
            let needed = keep.start.segment <= segment.segment
                || keep.keep_from <= segment.last_index
                || 0 < segment.live_bytes
                || Some(segment.segment) <= held.max(self.values.newest_held())
                || !keep.unused.contains(&segment.segment);
            if needed {
                continue;
            }
            assert_ne!(segment.segment, self.current.segment, "the segment being written is never freed");
            self.values.remove_segment(segment.segment);
            let room = released.recycled.len() < self.spares.room();
            let recycled = room && segment.file_bytes == self.options.segment_bytes;
            going.push((segment::path(segment.segment), recycled.then(|| self.spares.next_name())));
            let freed = if recycled { &mut released.recycled } else { &mut released.removed };
            freed.push(segment.segment);
        }
        if !going.is_empty() {
            self.freeing.push(Box::pin(free(self.disk.clone(), going)));
        }
        released
    }

    /// Polls the background removals without waiting. Every write operation of the WAL does this.
    pub(super) fn take_freed(&mut self) -> Result<(), WalError> {
        self.look_at_freed(&mut Context::from_waker(Waker::noop()))
    }

    fn look_at_freed(&mut self, context: &mut Context<'_>) -> Result<(), WalError> {
        let mut at = 0;
        while at < self.freeing.len() {
            match self.freeing[at].as_mut().poll(context) {
                Poll::Pending => at += 1,
                Poll::Ready(freed) => {
                    drop(self.freeing.remove(at));
                    self.take_in(freed?);
                }
            }
        }
        Ok(())
    }

    /// Returns whether freed files are still being renamed or removed.
    pub fn is_freeing(&self) -> bool {
        !self.freeing.is_empty()
    }

    /// Waits until at least one background removal has completed, which matters when other writers need the space on a
    /// full disk. The future is safe to cancel.
    pub async fn freed(&mut self) -> Result<(), WalError> {
        let before = self.freeing.len();
        let freed = std::future::poll_fn(|context| match self.look_at_freed(context) {
            Ok(()) if self.freeing.len() == before => Poll::Pending,
            outcome => Poll::Ready(outcome),
        });
        match freed.await {
            Ok(()) => Ok(()),
            failed => self.end(failed),
        }
    }

    async fn await_freed(&mut self) -> Result<(), WalError> {
        for freeing in std::mem::take(&mut self.freeing) {
            let spares = freeing.await?;
            self.take_in(spares);
        }
        Ok(())
    }

    fn take_in(&mut self, spares: Vec<Spare>) {
        for spare in spares {
            match self.spares.room() {
                // There are enough spare segments by now. If this removal does not complete, the next startup removes
                // the file.
                0 => drop(self.disk.remove(&spare.name)),
                _ => self.spares.add(spare),
            }
        }
    }
}

async fn free(disk: Arc<dyn Disk>, going: Vec<Going>) -> Result<Vec<Spare>, WalError> {
    let mut spares = Vec::new();
    for (name, spare) in going {
        match spare {
            Some(spare) => {
                let file = disk.open(&name, OpenMode::Write).await.map_err(WalError::io(&name, "opening"))?;
                disk.rename(&name, &spare).await.map_err(WalError::io(&name, "recycling"))?;
                spares.push(Spare { file, name: spare, recycled: true });
            }
            None => disk.remove(&name).await.map_err(WalError::io(&name, "removing"))?,
        }
    }
    // A spare segment may be overwritten only when a crash can no longer restore its old name.
    disk.sync_dir(WAL_DIR).await.map_err(WalError::io(WAL_DIR, "syncing the directory"))?;
    Ok(spares)
}

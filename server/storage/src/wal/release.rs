//! Freeing segments: nobody may still ask for an entry or a value in them, now or after a restart.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use evenkeel_raft::Index;

use super::spares::Spare;
use super::{LogStart, WAL_DIR, Wal, WalError, segment};
use crate::disk::{Disk, OpenMode};

/// What must be kept. A restart may go back to any checkpoint still on the disk, so all of this is about the
/// *oldest* one kept, not about the state in memory.
#[derive(Clone, Copy, Debug)]
pub struct Release<'a> {
    /// Entries from here on stay (for followers that lag).
    pub keep_from: Index,
    /// The start of the oldest checkpoint kept.
    pub start: LogStart,
    /// The segments that held no value when that checkpoint's state was taken:
    /// [`ValueLog::unused_segments`](crate::ValueLog::unused_segments) at that moment.
    pub unused: &'a BTreeSet<u32>,
}

/// What was freed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Released {
    /// Segments kept as files for later use.
    pub recycled: Vec<u32>,
    /// Segments whose files are gone.
    pub removed: Vec<u32>,
}

/// Files on their way out, and those of them that become spares.
pub(super) type Freeing = Pin<Box<dyn Future<Output = Result<Vec<Spare>, WalError>> + Send>>;

/// A segment's file, and the name it gets as a spare.
type Going = (String, Option<String>);

impl Wal {
    /// Frees the segments that nobody needs any more. Their files go while the log goes on: to rename and remove them can
    /// take seconds. Only where the disk has no room for the next segment is it waited for.
    pub async fn release(&mut self, keep: Release<'_>) -> Result<Released, WalError> {
        self.begin()?;
        let released = self.release_segments(keep);
        let freed = if self.is_short() { self.await_freed().await } else { self.take_freed() };
        self.end(freed.map(|()| released))
    }

    fn release_segments(&mut self, keep: Release<'_>) -> Released {
        let mut released = Released::default();
        let mut going: Vec<Going> = Vec::new();
        // Before the counts: who ends a hold meanwhile may have counted in what it still needs.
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

    /// Looks how far the files on their way out have come. Every call of the log looks, and none of them waits.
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

    /// Files are on their way out.
    pub fn is_freeing(&self) -> bool {
        !self.freeing.is_empty()
    }

    /// Waits until some of these are gone: on a disk that is full, others wait for their room. It may be dropped.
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
                // One was made meanwhile. If the name should outlive that, the next start removes it.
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
    // A spare may be overwritten only when its old name cannot come back.
    disk.sync_dir(WAL_DIR).await.map_err(WalError::io(WAL_DIR, "syncing the directory"))?;
    Ok(spares)
}

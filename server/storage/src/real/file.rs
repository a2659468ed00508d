//! The production implementation of [`File`].
//!
//! A small read is first tried on the caller's thread, from the page cache only (`RWF_NOWAIT`). That takes about a
//! microsecond, whereas passing it to another thread takes ten times as long. Even such a read can block, on the file's
//! block map or on a full device queue, so it is not tried while the thread pool finds the disk stalled.
//!
//! A read that overlaps a queued write waits for that write, but not for its sync.

// This module implements `Disk`, which all other code must use instead of `std::fs`.
#![allow(clippy::disallowed_methods, clippy::disallowed_types)]

use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, io};

use bytes::{Bytes, BytesMut};
use futures_channel::oneshot;

use super::Shared;
use super::pool::{Job, Pieces, Pool, QueueEnd};
use crate::disk::{File, Pending, ReadPriority, Reading};

/// The maximum number and total size of ranges that are tried on the caller's thread. For larger reads, the cost of
/// using the pool is small in comparison.
const TRIED_RANGES_MAX: usize = 16;
const TRIED_BYTES_MAX: u64 = 256 << 10;
/// A read that takes longer than this is assumed to have missed the page cache, so other threads may help with the
/// remaining ranges. This is also the time slice after which a job yields to the next.
const QUICK: Duration = Duration::from_micros(200);
/// The most that one system call writes. Linux caches a file in units (folios) as large as the writes that created it, and ext4
/// visits all blocks of a unit for each later write to it. Large writes of zeros would thus slow down every small commit.
const WRITE_BYTES_MAX: usize = 128 << 10;

/// An open file.
pub(super) struct RealFile {
    shared: Arc<Shared>,
    inner: Arc<Inner>,
    /// If true, the pool performs this file's writes, so that they neither wait for other files nor delay them. The
    /// caller must have at most one write in flight, because the pool does not preserve their order.
    is_independent: bool,
}

struct Inner {
    file: Arc<fs::File>,
    /// The byte ranges that queued writes will change.
    queued: Mutex<Vec<Range<u64>>>,
    /// Notified when a queued write completes.
    written: Condvar,
    /// The number of threads that wait for `written`. It changes only under the lock of `queued`, and saves the system call
    /// that a notification costs even if nobody waits.
    waiters: AtomicUsize,
}

fn overlap(one: &Range<u64>, other: &Range<u64>) -> bool {
    one.start < other.end && other.start < one.end
}

impl Inner {
    fn new(file: fs::File) -> Arc<Inner> {
        Arc::new(Inner { file: file.into(), queued: Mutex::default(), written: Condvar::new(), waiters: 0.into() })
    }

    fn queued(&self) -> MutexGuard<'_, Vec<Range<u64>>> {
        self.queued.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn done(&self, range: &Range<u64>) {
        let mut queued = self.queued();
        if let Some(at) = queued.iter().position(|other| other == range) {
            queued.remove(at);
        }
        if 0 < self.waiters.load(Ordering::Relaxed) {
            self.written.notify_all();
        }
    }

    /// Waits until no queued write touches `range`.
    fn settle(&self, range: &Range<u64>) {
        let mut queued = self.queued();
        while queued.iter().any(|other| overlap(other, range)) {
            self.waiters.fetch_add(1, Ordering::Relaxed);
            queued = self.written.wait(queued).unwrap_or_else(PoisonError::into_inner);
            self.waiters.fetch_sub(1, Ordering::Relaxed);
        }
    }

    fn read(&self, range: &Range<u64>, pool: &Pool) -> io::Result<Bytes> {
        let mut buffer = buffer(range)?;
        if !self.try_read(range.start, &mut buffer) {
            let _waiting = pool.wait_for_disk();
            self.settle(range);
            self.file.read_exact_at(&mut buffer, range.start)?;
        }
        Ok(buffer.freeze())
    }

    /// Fills the buffer if that is possible without blocking.
    #[cfg(target_os = "linux")]
    fn try_read(&self, offset: u64, buffer: &mut [u8]) -> bool {
        use rustix::io::{ReadWriteFlags, preadv2};
        let len = buffer.len();
        let range = offset..offset.saturating_add(buffer.len() as u64);
        // The kernel reads from the file position if the offset is -1.
        offset != u64::MAX
            && !self.queued().iter().any(|other| overlap(other, &range))
            && preadv2(&self.file, &mut [io::IoSliceMut::new(buffer)], offset, ReadWriteFlags::NOWAIT) == Ok(len)
    }

    #[cfg(not(target_os = "linux"))]
    fn try_read(&self, _: u64, _: &mut [u8]) -> bool {
        false
    }
}

fn buffer(range: &Range<u64>) -> io::Result<BytesMut> {
    let len = range.end.checked_sub(range.start).and_then(|len| usize::try_from(len).ok());
    Ok(BytesMut::zeroed(len.ok_or(io::ErrorKind::InvalidInput)?))
}

fn write_in_chunks(file: &fs::File, offset: u64, data: &[u8]) -> io::Result<()> {
    let mut chunks = data.chunks(WRITE_BYTES_MAX).zip((offset..).step_by(WRITE_BYTES_MAX));
    chunks.try_for_each(|(chunk, offset)| file.write_all_at(chunk, offset))
}

impl RealFile {
    pub(super) fn new(shared: Arc<Shared>, file: fs::File, is_independent: bool) -> RealFile {
        RealFile { shared, inner: Inner::new(file), is_independent }
    }

    fn change(
        &self,
        range: Range<u64>,
        sync: bool,
        work: impl FnOnce(&Arc<fs::File>) -> io::Result<()> + Send + 'static,
    ) -> Pending {
        self.inner.queued().push(range.clone());
        let shared = self.shared.clone();
        let inner = self.inner.clone();
        let job = move || {
            let result = work(&inner.file);
            inner.done(&range);
            result?;
            if sync { shared.sync(&inner.file) } else { Ok(()) }
        };
        if self.is_independent { self.shared.run_on_pool(move |_| job()) } else { self.shared.submit(job) }
    }

    fn write(&self, offset: u64, data: Bytes, sync: bool) -> Pending {
        let range = offset..offset + data.len() as u64;
        self.change(range, sync, move |file| write_in_chunks(file, offset, &data))
    }

    /// Reads all ranges on the caller's thread if they are few, small and in the page cache.
    fn try_read(&self, ranges: &[Range<u64>]) -> Option<Vec<io::Result<Bytes>>> {
        let bytes = || ranges.iter().map(|range| range.end.saturating_sub(range.start)).sum::<u64>();
        if TRIED_RANGES_MAX < ranges.len() || TRIED_BYTES_MAX < bytes() {
            return None;
        }
        let read = |range: &Range<u64>| {
            let mut buffer = buffer(range).ok()?;
            self.read_cached(range.start, &mut buffer).then(|| Ok(buffer.freeze()))
        };
        ranges.iter().map(read).collect()
    }
}

impl File for RealFile {
    fn len(&self) -> Pending<u64> {
        let inner = self.inner.clone();
        self.shared.run_on_pool(move |_| {
            inner.settle(&(0..u64::MAX));
            Ok(inner.file.metadata()?.len())
        })
    }

    fn read(&self, ranges: Vec<Range<u64>>, reader: ReadPriority) -> Reading {
        if let Some(found) = self.try_read(&ranges) {
            return Box::pin(std::future::ready(found));
        }
        let (reply, outcomes) = oneshot::channel();
        let count = ranges.len();
        let reads = Reads {
            shared: self.shared.clone(),
            inner: self.inner.clone(),
            ranges,
            next: AtomicUsize::new(0),
            slow: AtomicBool::new(false),
            progress: Mutex::new(Progress { left: count, outcomes: Vec::new(), reply: Some(reply) }),
        };
        let place = match reader {
            ReadPriority::All => QueueEnd::Front,
            ReadPriority::One => QueueEnd::Back,
        };
        self.shared.pool.submit(place, Job::Pieces(Arc::new(reads)));
        Box::pin(async move {
            let gone = |_| (0..count).map(|_| Err(io::Error::other("a disk I/O thread has exited"))).collect();
            outcomes.await.unwrap_or_else(gone)
        })
    }

    fn read_cached(&self, offset: u64, buffer: &mut [u8]) -> bool {
        !self.shared.pool.is_stalled() && self.inner.try_read(offset, buffer)
    }

    fn read_ahead(&self, range: Range<u64>) {
        self.shared.read_ahead.add(&self.shared.pool, &self.inner.file, range);
    }

    fn write_at(&self, offset: u64, data: Bytes) -> Pending {
        self.write(offset, data, false)
    }

    fn set_len(&self, len: u64) -> Pending {
        self.change(0..u64::MAX, false, move |file| file.set_len(len))
    }

    fn sync(&self) -> Pending {
        self.change(0..0, true, |_| Ok(()))
    }

    fn write_at_and_sync(&self, offset: u64, data: Bytes) -> Pending {
        self.write(offset, data, true)
    }

    fn write_both_and_sync(&self, first: (u64, Bytes), second: (u64, Bytes)) -> Pending {
        let end = |(offset, data): &(u64, Bytes)| offset + data.len() as u64;
        let shared = self.shared.clone();
        self.change(first.0.min(second.0)..end(&first).max(end(&second)), true, move |file| {
            write_in_chunks(file, first.0, &first.1)?;
            #[cfg(target_os = "linux")]
            if !shared.unsafe_no_fsync {
                let mut direct = shared.direct.lock().unwrap_or_else(PoisonError::into_inner);
                if direct.write(file, first.0..end(&first), second.0, &second.1)? {
                    return Ok(());
                }
            }
            write_in_chunks(file, second.0, &second.1)
        })
    }

    #[cfg(target_os = "linux")]
    fn reserve_and_sync(&self, offset: u64, zeros: Bytes) -> Pending {
        use rustix::fs::{FallocateFlags, fallocate};
        let len = zeros.len() as u64;
        // Not every file system supports the call. Any other cause of a failure, such as a full disk, also fails the write.
        self.change(offset..offset + len, true, move |file| {
            fallocate(file, FallocateFlags::empty(), offset, len).or_else(|_| write_in_chunks(file, offset, &zeros))
        })
    }
}

/// Closes the file on the pool, because closing the last handle of a removed file frees its blocks, which can be slow.
impl Drop for RealFile {
    fn drop(&mut self) {
        let inner = self.inner.clone();
        self.shared.pool.submit(QueueEnd::Back, Job::Once(Box::new(move || drop(inner))));
    }
}

/// Reads that one caller waits for.
struct Reads {
    /// This also keeps the directory locked.
    shared: Arc<Shared>,
    inner: Arc<Inner>,
    ranges: Vec<Range<u64>>,
    /// The index of the first range that no thread has started.
    next: AtomicUsize,
    slow: AtomicBool,
    progress: Mutex<Progress>,
}

struct Progress {
    left: usize,
    /// The results, each with the index of its range.
    outcomes: Vec<(usize, io::Result<Bytes>)>,
    reply: Option<oneshot::Sender<Vec<io::Result<Bytes>>>>,
}

impl Reads {
    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_awaited(&self) -> bool {
        self.progress().reply.as_ref().is_some_and(|reply| !reply.is_canceled())
    }

    fn finish(&self, number: usize, outcome: io::Result<Bytes>) {
        let mut progress = self.progress();
        progress.outcomes.push((number, outcome));
        progress.left -= 1;
        if progress.left == 0
            && let Some(reply) = progress.reply.take()
        {
            let mut outcomes = std::mem::take(&mut progress.outcomes);
            outcomes.sort_unstable_by_key(|(number, _)| *number);
            // The caller may have dropped the future.
            let _ = reply.send(outcomes.into_iter().map(|(_, outcome)| outcome).collect());
        }
    }
}

impl Pieces for Reads {
    fn may_be_shared(&self) -> bool {
        // A shared job is queued again, and a canceled job makes no progress, so sharing it would requeue it forever.
        self.is_awaited() && self.slow.load(Ordering::Relaxed) && self.next.load(Ordering::Relaxed) < self.ranges.len()
    }

    fn go_on(&self) -> bool {
        let began = Instant::now();
        let mut before = began;
        while self.is_awaited() {
            let number = self.next.fetch_add(1, Ordering::Relaxed);
            let Some(range) = self.ranges.get(number) else { return false };
            let outcome = self.inner.read(range, &self.shared.pool);
            let now = Instant::now();
            self.slow.store(QUICK <= now - before, Ordering::Relaxed);
            self.finish(number, outcome);
            if QUICK <= now - began {
                return number + 1 < self.ranges.len();
            }
            before = now;
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::real::RealDisk;

    #[test]
    fn a_read_that_waits_for_a_queued_write_is_woken() {
        let inner = Inner::new(tempfile::tempfile().unwrap());
        inner.queued().push(0..9);
        let reader = inner.clone();
        let (settled, is_settled) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            reader.settle(&(8..20));
            settled.send(())
        });
        assert!(is_settled.recv_timeout(Duration::from_millis(50)).is_err());
        inner.done(&(0..9));
        is_settled.recv_timeout(Duration::from_secs(30)).unwrap();
    }

    #[test]
    fn reserved_space_is_allocated_and_reads_as_zeros_around_later_writes() {
        use evenkeel_storage_fixtures::run;
        use std::os::unix::fs::MetadataExt;
        let dir = tempfile::tempdir().unwrap();
        let mut expected = vec![0; 1 << 20];
        let disk = RealDisk::open(dir.path(), false).unwrap();
        let path = dir.path().join("file");
        let file = RealFile::new(disk.shared.clone(), fs::File::create(&path).unwrap(), false);
        run(file.reserve_and_sync(0, expected.clone().into())).unwrap();
        assert!(1 << 20 <= 512 * path.metadata().unwrap().blocks());
        run(file.write_both_and_sync((5_000, "abc".into()), (5_002, "de".into()))).unwrap();
        expected[5_000..5_004].copy_from_slice(b"abde");
        assert!(fs::read(path).unwrap() == expected);
    }

    #[test]
    fn a_slow_read_that_is_given_up_leaves_the_queue() {
        let dir = tempfile::tempdir().unwrap();
        let file = tempfile::tempfile().unwrap();
        let disk = RealDisk::open(dir.path(), true).unwrap();
        let (reply, awaited) = oneshot::channel();
        let reads = Reads {
            shared: disk.shared.clone(),
            inner: Inner::new(file),
            ranges: vec![0..0; 1_000],
            next: AtomicUsize::new(0),
            slow: AtomicBool::new(true),
            progress: Mutex::new(Progress { left: 1_000, outcomes: Vec::new(), reply: Some(reply) }),
        };
        assert!(reads.may_be_shared());
        drop(awaited);
        assert!(!reads.may_be_shared() && !reads.go_on());
    }
}

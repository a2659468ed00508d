//! The disk I/O interface. All persistent data is read and written through [`Disk`] and [`File`].
//!
//! Paths are relative to the data directory. Every operation that may block returns a future. That includes directory
//! operations, which can take seconds on a busy file system and must not block a runtime thread. Data is not durable
//! until [`File::sync`] has completed. The creation, renaming or removal of a file is not durable until
//! [`Disk::sync_dir`] of its directory has completed.
//!
//! This layer retries nothing. After a failed write or sync the contents of the file are unknown, so the member stops.
//! The exception is a full disk during the write of a file that holds no acknowledged data, which callers may retry.

use std::future::Future;
use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;

/// The future result of a disk operation.
pub type Pending<T = ()> = Pin<Box<dyn Future<Output = io::Result<T>> + Send>>;

/// How [`Disk::open`] treats the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Opens an existing file for reading.
    Read,
    /// Opens an existing file for reading and writing.
    Write,
    /// Opens a file for reading and writing. A missing file is created, and an existing file is not truncated.
    Create,
}

/// A member's data directory. An operation takes effect even if its future is dropped. Await an operation before you
/// start another that depends on it.
pub trait Disk: Send + Sync {
    /// Creates a directory and its parents. Succeeds if the directory exists.
    fn create_dir_all(&self, dir: &str) -> Pending;
    /// Returns the sorted names of the regular files in `dir`. Fails with `NotFound` if the directory does not exist.
    fn list(&self, dir: &str) -> Pending<Vec<String>>;
    /// Opens a file.
    fn open(&self, path: &str, mode: OpenMode) -> Pending<Arc<dyn File>>;
    /// Renames a file atomically, replacing the target. The change is durable after [`Disk::sync_dir`].
    fn rename(&self, from: &str, to: &str) -> Pending;
    /// Removes a file. The change is durable after [`Disk::sync_dir`].
    fn remove(&self, path: &str) -> Pending;
    /// Makes the directory entries of `dir` durable.
    fn sync_dir(&self, dir: &str) -> Pending;
    /// Returns how many WAL segments may be open at the same time.
    fn open_segments_max(&self) -> usize {
        evenkeel_thresholds::OPEN_SEGMENTS.get()
    }
}

/// The priority of a read, expressed as who waits for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadPriority {
    /// The whole member waits for the read, for example to apply an entry. It runs before all other reads.
    All,
    /// One client or a background task waits for the read. Such reads get equal shares of the disk.
    One,
}

#[doc(hidden)]
pub use self::ReadPriority as ReadFor;

/// The future results of several reads, in the order of the requested ranges.
pub type Reading = Pin<Box<dyn Future<Output = Vec<io::Result<Bytes>>> + Send>>;

/// An open file. Writes take effect in the order of the calls, even if their futures are awaited in another order. An
/// operation starts when it is called, not when its future is polled. Dropping the future of a read cancels it.
#[expect(clippy::len_without_is_empty, reason = "no caller needs is_empty")]
pub trait File: Send + Sync {
    /// Returns the file's length in bytes, including writes that are not yet durable.
    fn len(&self) -> Pending<u64>;
    /// Reads these ranges. A range that extends past the end of the file fails with `UnexpectedEof`. The read sees all
    /// writes made before the call, and may see later ones.
    fn read(&self, ranges: Vec<Range<u64>>, reader: ReadPriority) -> Reading;
    /// Fills `buffer` from `offset` if that is possible without waiting for the disk, and returns whether it did. After
    /// a failure of any kind, the contents of `buffer` are unspecified, and [`File::read`] reports the error, if any.
    fn read_cached(&self, _offset: u64, _buffer: &mut [u8]) -> bool {
        false
    }
    /// Announces that this range will be read soon, so that the disk can work on many ranges at once. It never blocks,
    /// and may be ignored.
    fn read_ahead(&self, _range: Range<u64>) {}
    /// Writes `data` at `offset`, extending the file if necessary. The data is visible to reads immediately and durable
    /// after `sync`.
    fn write_at(&self, offset: u64, data: Bytes) -> Pending;
    /// Truncates the file or extends it with zeros. The change is durable after `sync`.
    fn set_len(&self, len: u64) -> Pending;
    /// Makes the file's bytes and length durable.
    fn sync(&self) -> Pending;
    /// Writes and then syncs, with one round trip to the I/O thread instead of two.
    fn write_at_and_sync(&self, offset: u64, data: Bytes) -> Pending;
    /// Like [`File::write_at_and_sync`] for two writes, each with its offset. They take effect in their order.
    fn write_both_and_sync(&self, first: (u64, Bytes), second: (u64, Bytes)) -> Pending {
        let first = self.write_at(first.0, first.1);
        let second = self.write_at_and_sync(second.0, second.1);
        Box::pin(async {
            let synced = second.await;
            first.await.and(synced)
        })
    }
    /// Like [`File::write_at_and_sync`] for `zeros` in a part of the file that has never held other data. The disk may reserve the
    /// space without writing it. The first sync of each of its blocks then also has to update the file's metadata.
    fn reserve_and_sync(&self, offset: u64, zeros: Bytes) -> Pending {
        self.write_at_and_sync(offset, zeros)
    }
}

/// Reads one range of a file at normal priority.
pub(crate) async fn read_at(file: &dyn File, range: Range<u64>) -> io::Result<Bytes> {
    file.read(vec![range], ReadPriority::One).await.pop().expect("a read returns one result for each range")
}

/// Reads a whole file from a failing disk. Pages that cannot be read are returned as zeros.
pub(crate) async fn read_past_errors(file: &dyn File) -> io::Result<Vec<u8>> {
    const CHUNK_BYTES: usize = 1 << 20;
    const PAGE_BYTES: usize = 4 << 10;
    /// No file of a member is this long, unless the file system has corrupted its length.
    const FILE_BYTES_MAX: u64 = 16 << 30;
    let len = file.len().await?.min(FILE_BYTES_MAX) as usize;
    let mut all = Vec::new();
    all.try_reserve_exact(len)?;
    let mut failed_until = 0;
    while all.len() < len {
        let is_retry = all.len() < failed_until;
        let end = len.min(all.len() + if is_retry { PAGE_BYTES } else { CHUNK_BYTES });
        match read_at(file, all.len() as u64..end as u64).await {
            Ok(bytes) => all.extend_from_slice(&bytes),
            Err(_) if is_retry => all.resize(end, 0),
            Err(_) => failed_until = end,
        }
    }
    Ok(all)
}

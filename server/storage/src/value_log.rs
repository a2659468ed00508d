//! The value log, which reads values from WAL segments.
//!
//! All readers share one instance, so every method takes `&self`. Cached values are returned immediately, and the
//! others are read from the disk (`value_log/reads.rs`). A value is returned only if its CRC32C matches the one in its
//! key index entry. A mismatch is an error that names the file and the offset.
//!
//! The value log also counts the *live* bytes of each segment, which are those that the key index still refers to. A
//! segment without live bytes can be freed, and one with few can be rewritten. The caller maintains these counts, which
//! start at 0 after every restart.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::{fmt, io};

use evenkeel_raft::{Index, Term};

use crate::advice::DAMAGED;
use crate::cache::{Cache, HotValues};
use crate::disk::{Disk, File};
use crate::wal::{LogStart, segment};

mod direct;
mod reads;

#[doc(hidden)]
pub use reads::Gathered;
#[doc(hidden)]
pub use reads::Wanted;
pub use reads::{InMemory, Purpose, ValueBatch, ValueRequest};

/// The default of [`Disk::open_segments_max`].
pub const OPEN_SEGMENTS_MAX: usize = evenkeel_thresholds::OPEN_SEGMENTS_DEFAULT;

/// Computes the checksum that a key index entry stores for its value.
pub fn value_crc(value: &[u8]) -> u32 {
    crc32c::crc32c(value)
}

/// Why a value could not be read.
#[derive(Debug)]
pub enum ValueError {
    /// The segment was freed or never existed. A reference to it indicates a bug, or a key index that is older than the
    /// WAL.
    Gone {
        /// The segment.
        segment: u32,
    },
    /// The value is corrupt: its checksum does not match, or it extends past the written part of the segment.
    Damaged {
        /// The file.
        file: String,
        /// The value's offset in the file.
        offset: u32,
        /// The expected length of the value.
        len: u32,
    },
    /// The read failed with an I/O error.
    Io {
        /// The file.
        file: String,
        /// The offset of the read.
        offset: u32,
        /// The underlying I/O error.
        source: io::Error,
    },
}

impl fmt::Display for ValueError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ValueError::Gone { segment } => write!(f, "{}: this WAL segment does not exist", segment::path(*segment)),
            ValueError::Damaged { file, offset, len } => {
                write!(f, "{file}: the value of {len} bytes at offset {offset} is corrupt. {DAMAGED}")
            }
            ValueError::Io { file, offset, source } => write!(f, "{file}: reading at offset {offset} failed: {source}"),
        }
    }
}

impl std::error::Error for ValueError {}

/// The space usage of one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentUse {
    /// The segment.
    pub segment: u32,
    /// The length of the segment's file.
    pub file_bytes: u32,
    /// The bytes written to the segment, or the file's length if that is unknown.
    pub used_bytes: u32,
    /// The total size of the values that the key index refers to.
    pub live_bytes: u64,
    /// The next log index at the time when the segment was started.
    pub next_index: Index,
    /// An upper bound on the index of any entry in the segment that has not been overwritten.
    pub last_index: Index,
}

pub(crate) struct SegmentEntry {
    /// The open file, or `None` if it was closed to stay within the limit of open segments.
    pub file: Option<Arc<dyn File>>,
    /// A weak reference to the closed file, which is reused if a read in flight still has it open.
    pub given_up: Option<Weak<dyn File>>,
    pub file_bytes: u32,
    pub used: u32,
    pub next_index: Index,
    pub live_bytes: u64,
}

/// Reads the values in the WAL and tracks the live bytes of each segment.
pub struct ValueLog {
    disk: Arc<dyn Disk>,
    segments: Mutex<BTreeMap<u32, SegmentEntry>>,
    /// Lock `segments` before this mutex.
    open: Mutex<OpenSegments>,
    cache: Mutex<Cache>,
    hot: Mutex<HotValues>,
    holds: Mutex<Holds>,
}

/// The segments with open files.
#[derive(Default)]
struct OpenSegments {
    uses: u64,
    /// The value of `uses` at the last use of each segment.
    last_use: BTreeMap<u32, u64>,
}

/// The active holds. `upto` maps each hold's number to the newest segment that existed when it was taken.
#[derive(Default)]
struct Holds {
    next: u64,
    upto: BTreeMap<u64, u32>,
}

/// A guard that prevents freeing any segment that existed when it was taken. See [`ValueLog::hold`].
#[must_use = "the segments are released when the hold is dropped"]
pub struct Hold {
    log: Arc<ValueLog>,
    number: u64,
}

impl Drop for Hold {
    fn drop(&mut self) {
        lock(&self.log.holds).upto.remove(&self.number);
    }
}

/// Locks a mutex and ignores poisoning. The tables are consistent after every call, even one that panicked.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ValueLog {
    pub(crate) fn new(disk: Arc<dyn Disk>, cache_bytes: usize) -> ValueLog {
        ValueLog {
            disk,
            segments: Mutex::default(),
            open: Mutex::default(),
            cache: Mutex::new(Cache::new(cache_bytes)),
            hot: Mutex::default(),
            holds: Mutex::default(),
        }
    }

    /// Prevents all current segments from being freed until the returned guard is dropped. Use it to keep reading an
    /// older state.
    pub fn hold(self: &Arc<Self>) -> Hold {
        let newest = self.newest_segment().unwrap_or(0);
        let mut holds = lock(&self.holds);
        holds.next += 1;
        let number = holds.next;
        holds.upto.insert(number, newest);
        Hold { log: Arc::clone(self), number }
    }

    /// Returns the number of active holds, and the number of holds that were ever taken.
    pub fn holds(&self) -> (usize, u64) {
        let holds = lock(&self.holds);
        (holds.upto.len(), holds.next)
    }

    pub(crate) fn newest_segment(&self) -> Option<u32> {
        lock(&self.segments).keys().next_back().copied()
    }

    pub(crate) fn newest_held(&self) -> Option<u32> {
        lock(&self.holds).upto.values().max().copied()
    }

    /// Caches a newly written value, which is likely to be read soon.
    pub fn remember(&self, segment: u32, offset: u32, value: &[u8]) {
        lock(&self.cache).written((segment, offset), value);
    }

    /// Sets aside up to `bytes` for the values that [`Self::append_cached`] reads repeatedly. The default is 0.
    pub fn cache_hot_values(&self, bytes: usize) {
        *lock(&self.hot) = HotValues::new(bytes);
    }

    /// Returns the memory that cached values use, in bytes.
    pub fn cached_bytes(&self) -> usize {
        let (ordinary, hot) = self.bytes_by_cache();
        ordinary + hot
    }

    /// Returns the memory of the ordinary value cache and that of the [hot values](Self::cache_hot_values), in bytes.
    pub fn bytes_by_cache(&self) -> (usize, usize) {
        let hot = lock(&self.hot).bytes();
        (lock(&self.cache).bytes(), hot)
    }

    /// Empties the cache, unless it was used since the last call.
    pub fn clear_cache_if_unused(&self) {
        lock(&self.cache).clear_if_unused();
        let _freed_after_unlocking = lock(&self.hot).clear_if_useless();
    }

    /// Records that the key index refers to `bytes` more bytes in this segment.
    pub fn add_live(&self, segment: u32, bytes: u64) -> Result<(), ValueError> {
        let mut segments = lock(&self.segments);
        segments.get_mut(&segment).ok_or(ValueError::Gone { segment })?.live_bytes += bytes;
        Ok(())
    }

    /// Records that the key index refers to `bytes` fewer bytes in this segment.
    ///
    /// # Panics
    ///
    /// Panics if more bytes are subtracted than were added. The key index and the WAL would then disagree, and a
    /// segment that is in use might be freed.
    pub fn sub_live(&self, segment: u32, bytes: u64) {
        let mut segments = lock(&self.segments);
        let entry = segments.get_mut(&segment).unwrap_or_else(|| panic!("unknown segment {segment:x}"));
        let left = entry.live_bytes.checked_sub(bytes);
        entry.live_bytes = left.unwrap_or_else(|| {
            panic!("cannot subtract {bytes} from the {} live bytes of segment {segment:x}", entry.live_bytes)
        });
    }

    /// Returns the usage of all segments, oldest first.
    pub fn segments(&self) -> Vec<SegmentUse> {
        let segments = lock(&self.segments);
        // A segment has no valid entry after the index that the log had reached when the next segment was started.
        let next = segments.values().skip(1).map(|entry| entry.next_index.prev()).chain([Index(u64::MAX)]);
        (segments.iter().zip(next))
            .map(|((&segment, entry), last_index)| SegmentUse {
                segment,
                file_bytes: entry.file_bytes,
                used_bytes: entry.used,
                live_bytes: entry.live_bytes,
                next_index: entry.next_index,
                last_index,
            })
            .collect()
    }

    /// Returns the finished segments that hold no live value, which excludes the segment being written. Call it at the
    /// same time as you capture a checkpoint's state.
    pub fn unused_segments(&self) -> BTreeSet<u32> {
        let segments = lock(&self.segments);
        let finished = segments.iter().rev().skip(1);
        finished.filter(|(_, entry)| entry.live_bytes == 0).map(|(&segment, _)| segment).collect()
    }

    /// Returns where recovery from a checkpoint at `index` must start: the last segment that was started before the log
    /// went past `index`. All entries after `index` are in that segment or a later one.
    pub fn log_start(&self, index: Index, term: Term) -> LogStart {
        let segments = lock(&self.segments);
        let begun_before = |entry: &SegmentEntry| entry.next_index <= index.next();
        let found = segments.iter().rev().find(|(_, entry)| begun_before(entry)).map(|(&segment, _)| segment);
        let segment = found.or(segments.keys().next().copied()).expect("a WAL has at least one segment");
        LogStart { segment, index, term }
    }

    pub(crate) fn add_segment(&self, segment: u32, entry: SegmentEntry) {
        let mut segments = lock(&self.segments);
        let before = segments.insert(segment, entry);
        assert!(before.is_none(), "segment {segment:x} exists already");
        self.used_now(&mut segments, segment);
    }

    /// Marks a segment as recently used, and closes the least recently used files if too many are open.
    fn used_now(&self, segments: &mut BTreeMap<u32, SegmentEntry>, segment: u32) {
        let OpenSegments { uses, last_use } = &mut *lock(&self.open);
        *uses += 1;
        if last_use.insert(segment, *uses).is_some() {
            return;
        }
        // Never close the segment being written: queued writes are visible only through the writer's own file handle.
        let written = segments.keys().next_back().copied();
        while self.disk.open_segments_max().max(2) < last_use.len() {
            let closable = last_use.iter().filter(|(segment, _)| Some(**segment) != written);
            let oldest = *closable.min_by_key(|(_, used)| **used).expect("only one segment is being written").0;
            last_use.remove(&oldest);
            if let Some(entry) = segments.get_mut(&oldest) {
                entry.given_up = entry.file.take().as_ref().map(Arc::downgrade);
            }
        }
    }

    pub(crate) fn remove_segment(&self, segment: u32) {
        let removed = lock(&self.segments).remove(&segment).expect("only known segments are freed");
        assert_eq!(removed.live_bytes, 0, "segment {segment:x} is in use");
        lock(&self.open).last_use.remove(&segment);
        lock(&self.cache).forget(segment);
        lock(&self.hot).forget(segment);
    }

    pub(crate) fn set_used(&self, segment: u32, used: u32) {
        let mut segments = lock(&self.segments);
        segments.get_mut(&segment).expect("only known segments grow").used = used;
    }
}

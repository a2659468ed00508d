//! Values, read back out of log segments.
//!
//! Shared by everyone who reads: all methods take `&self`. What is in memory is had at once; the rest takes the time that
//! the disk needs (`value_log/reads.rs`).
//! A value is served only if its CRC32C is the one its index entry carries; a mismatch is an error with file and
//! offset, and the caller stops the node.
//!
//! It also knows per segment how many bytes the index still points to (*live*), so that segments without any can be
//! freed and segments with few can be rewritten. The counts are the caller's: they start at 0 at every start.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::{fmt, io};

use evenkeel_raft::{Index, Term};

use crate::advice::DAMAGED;
use crate::cache::Cache;
use crate::disk::{Disk, File};
use crate::wal::{LogStart, segment};

mod reads;

pub use reads::{Gathered, InMemory, Purpose, Wanted};

/// Segments whose files are open at once. A log may have hundreds, and a process few descriptors.
pub const OPEN_SEGMENTS_MAX: usize = 32;

/// The checksum that an index entry carries for its value.
pub fn value_crc(value: &[u8]) -> u32 {
    crc32c::crc32c(value)
}

/// Why a value could not be read.
#[derive(Debug)]
pub enum ValueError {
    /// No such segment: it was freed, or never there. Pointing to it is a bug, or an index older than the log.
    Gone {
        /// The segment.
        segment: u32,
    },
    /// The bytes are not the value: the disk lost or changed them. Stop the node.
    Damaged {
        /// The file.
        file: String,
        /// Where in it.
        offset: u32,
        /// How long the value should be.
        len: u32,
    },
    /// The disk refused. Stop the node.
    Io {
        /// The file.
        file: String,
        /// Where in it.
        offset: u32,
        /// The disk's reason.
        source: io::Error,
    },
}

impl fmt::Display for ValueError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ValueError::Gone { segment } => write!(f, "{}: this log segment is gone", segment::path(*segment)),
            ValueError::Damaged { file, offset, len } => {
                write!(f, "{file}: the value of {len} bytes at offset {offset} is damaged. {DAMAGED}")
            }
            ValueError::Io { file, offset, source } => write!(f, "{file}: reading at offset {offset} failed: {source}"),
        }
    }
}

impl std::error::Error for ValueError {}

/// How a segment is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentUse {
    /// The segment.
    pub segment: u32,
    /// Length of its file.
    pub file_bytes: u32,
    /// Bytes written to it (the file's length, when that is not known).
    pub used_bytes: u32,
    /// Bytes of values the index points to.
    pub live_bytes: u64,
    /// The log's next entry when the segment was begun.
    pub next_index: Index,
    /// No entry in it that still counts lies after this one.
    pub last_index: Index,
}

pub(crate) struct SegmentEntry {
    /// None when it gave way to others.
    pub file: Option<Arc<dyn File>>,
    /// Then whoever still reads from it has it open.
    pub given_up: Option<Weak<dyn File>>,
    pub file_bytes: u32,
    pub used: u32,
    pub next_index: Index,
    pub live_bytes: u64,
}

/// Reader and bookkeeper of the values in the log.
pub struct ValueLog {
    disk: Arc<dyn Disk>,
    segments: Mutex<BTreeMap<u32, SegmentEntry>>,
    /// Those whose files are open, the last used behind the others. Locked after `segments`.
    open: Mutex<Vec<u32>>,
    cache: Mutex<Cache>,
    holds: Mutex<Holds>,
}

/// What is held: by number, the newest segment that existed when the hold was taken.
#[derive(Default)]
struct Holds {
    next: u64,
    upto: BTreeMap<u64, u32>,
}

/// As long as it lives, no segment is freed that existed when it was taken: see [`ValueLog::hold`].
#[must_use = "nothing is held once it is dropped"]
pub struct Hold {
    log: Arc<ValueLog>,
    number: u64,
}

impl Drop for Hold {
    fn drop(&mut self) {
        lock(&self.log.holds).upto.remove(&self.number);
    }
}

/// A panic while a lock was held has ended the work it guarded; the tables themselves are whole after every call.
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
            holds: Mutex::default(),
        }
    }

    /// Keeps every segment there is now, whatever is released, for somebody who goes on reading an older state.
    pub fn hold(self: &Arc<Self>) -> Hold {
        let newest = self.newest_segment().unwrap_or(0);
        let mut holds = lock(&self.holds);
        holds.next += 1;
        let number = holds.next;
        holds.upto.insert(number, newest);
        Hold { log: Arc::clone(self), number }
    }

    pub(crate) fn newest_segment(&self) -> Option<u32> {
        lock(&self.segments).keys().next_back().copied()
    }

    pub(crate) fn newest_held(&self) -> Option<u32> {
        lock(&self.holds).upto.values().max().copied()
    }

    /// Keeps a copy of a value just written, which is likely to be read soon.
    pub fn remember(&self, segment: u32, offset: u32, value: &[u8]) {
        lock(&self.cache).written((segment, offset), value);
    }

    /// Memory that cached values take.
    pub fn cached_bytes(&self) -> usize {
        lock(&self.cache).bytes()
    }

    /// Empties the cache, unless it was used since the last call.
    pub fn clear_cache_if_unused(&self) {
        lock(&self.cache).clear_if_unused();
    }

    /// The index points to `bytes` more in this segment.
    pub fn add_live(&self, segment: u32, bytes: u64) -> Result<(), ValueError> {
        let mut segments = lock(&self.segments);
        segments.get_mut(&segment).ok_or(ValueError::Gone { segment })?.live_bytes += bytes;
        Ok(())
    }

    /// The index points to `bytes` less in this segment.
    ///
    /// # Panics
    ///
    /// When more is taken away than was added: then the index and the log disagree, and a segment in use might be
    /// freed.
    pub fn sub_live(&self, segment: u32, bytes: u64) {
        let mut segments = lock(&self.segments);
        let entry = segments.get_mut(&segment).unwrap_or_else(|| panic!("segment {segment:x} lost bytes it never had"));
        let left = entry.live_bytes.checked_sub(bytes);
        entry.live_bytes =
            left.unwrap_or_else(|| panic!("{bytes} bytes less than {} in {segment:x}", entry.live_bytes));
    }

    /// All segments in order.
    pub fn segments(&self) -> Vec<SegmentUse> {
        let segments = lock(&self.segments);
        // What the log had reached when the next segment was begun, no entry of this one lies behind.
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

    /// Segments that hold no live value at this moment, and will not: the one being written is none of them. Take it
    /// together with a checkpoint's state.
    pub fn unused_segments(&self) -> BTreeSet<u32> {
        let segments = lock(&self.segments);
        let finished = segments.iter().rev().skip(1);
        finished.filter(|(_, entry)| entry.live_bytes == 0).map(|(&segment, _)| segment).collect()
    }

    /// Where a restart from a checkpoint of the state after `index` has to begin: the last segment begun when the
    /// log had not yet gone past `index`. All that follows `index` was written there or later.
    pub fn log_start(&self, index: Index, term: Term) -> LogStart {
        let segments = lock(&self.segments);
        let begun_before = |entry: &SegmentEntry| entry.next_index <= index.next();
        let found = segments.iter().rev().find(|(_, entry)| begun_before(entry)).map(|(&segment, _)| segment);
        let segment = found.or(segments.keys().next().copied()).expect("a log has a segment");
        LogStart { segment, index, term }
    }

    pub(crate) fn add_segment(&self, segment: u32, entry: SegmentEntry) {
        let mut segments = lock(&self.segments);
        let before = segments.insert(segment, entry);
        assert!(before.is_none(), "segment {segment:x} exists already");
        self.used_now(&mut segments, segment);
    }

    /// Closes the files that were not used for longest, when there are too many.
    fn used_now(&self, segments: &mut BTreeMap<u32, SegmentEntry>, segment: u32) {
        let mut open = lock(&self.open);
        if open.last() != Some(&segment) {
            open.retain(|other| *other != segment);
            open.push(segment);
        }
        // Bytes on their way to the segment being written are seen through its writer's file alone.
        let written = segments.keys().next_back().copied();
        while OPEN_SEGMENTS_MAX < open.len() {
            let oldest = open.iter().position(|segment| Some(*segment) != written).expect("only one is written");
            if let Some(entry) = segments.get_mut(&open.remove(oldest)) {
                entry.given_up = entry.file.take().as_ref().map(Arc::downgrade);
            }
        }
    }

    pub(crate) fn remove_segment(&self, segment: u32) {
        let removed = lock(&self.segments).remove(&segment).expect("only known segments are freed");
        assert_eq!(removed.live_bytes, 0, "segment {segment:x} is in use");
        lock(&self.cache).forget(segment);
    }

    pub(crate) fn set_used(&self, segment: u32, used: u32) {
        let mut segments = lock(&self.segments);
        segments.get_mut(&segment).expect("only known segments grow").used = used;
    }
}

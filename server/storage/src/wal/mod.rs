//! The write-ahead log (WAL). Every entry is written here exactly once, and the WAL also serves as the value log.
//!
//! # Terms
//!
//! - A *segment* is a file of fixed length. It is preallocated with zeros, or recycled from an old segment, so a
//!   sync never has to update the file's length.
//! - A *batch* is the unit that [`Wal::commit`] writes and syncs. It survives a crash either completely or not at all.
//! - A *record* is a hard state, a snapshot marker, a Raft entry or a value record. An entry whose index is already in
//!   the log replaces that entry and all later ones.
//! - A *value record* (`carry` in the code) holds bytes that belong to no entry, such as a value that garbage
//!   collection moved or that arrived in a Raft snapshot.
//!
//! # Invariants
//!
//! - At most one batch is in flight. Everything that precedes a batch was durable before the batch was written.
//!   Recovery depends on this.
//! - A segment gets its final name only after its header is durable, and its first batch only after the name is
//!   durable. A `.seg` file with an invalid header is therefore always corrupt, and never the result of a crash.
//! - After a failed or abandoned write, all further writes fail ([`WalError::Poisoned`]). Lack of space for a new
//!   segment does not count as such a failure, because none of the data for that segment has been acknowledged.
//! - Only [`Wal::release`] frees segments, and never while an entry or a value in them may still be read.
//!
//! `format.rs` and `end.rs` describe the on-disk format. `survey.rs` and `loss.rs` describe the rules of recovery.

mod config_bytes;
mod dump;
mod end;
mod error;
mod fence;
pub(crate) mod format;
mod loss;
mod mutants;
mod older;
pub(crate) mod pairing;
mod recovery;
mod relabel;
mod release;
#[doc(hidden)]
pub mod remains;
mod replay;
mod salvage;
pub(crate) mod scan;
pub(crate) mod segment;
mod space;
mod spares;
mod survey;
mod writer;

use std::sync::Arc;

use bytes::Bytes;
use evenkeel_raft::{Entry, HardState, Index, MissingEntries, Mutants, Term};

pub use dump::{Dump, Dumped};
pub use end::{END_FILE, RecordedEnd};
pub use error::{WalError, is_out_of_space};
pub use loss::{Loss, LossKind};
pub use release::{Release, Released};
pub use replay::PayloadLimit;
pub use salvage::Salvage;
pub use segment::path as segment_path;
pub use space::{segment_capacity, space_for_values};
pub use survey::Survey;

use crate::disk::{Disk, File};
use crate::value_log::ValueLog;
use spares::Spares;

/// The name of the WAL directory.
pub const WAL_DIR: &str = "wal";

/// The cluster and member that own a WAL or a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster ID.
    pub cluster_id: u64,
    /// The member ID.
    pub member_id: u64,
}

/// The configuration of a WAL.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The length of a segment file. A record that does not fit gets a longer segment of its own.
    pub segment_bytes: u32,
    /// The cluster and member that own the WAL.
    pub identity: Identity,
    /// The capacity of the value cache in bytes.
    pub cache_bytes: usize,
    /// The enabled mutants (test builds only).
    pub mutants: Mutants,
}

impl Options {
    /// Returns the defaults: 64 MiB segments and a 32 MiB value cache.
    pub fn new(identity: Identity) -> Options {
        Options { segment_bytes: 64 << 20, identity, cache_bytes: 32 << 20, mutants: Mutants::NONE }
    }

    fn check(&self) {
        assert!(self.segment_bytes >= 4096, "a segment of {} bytes is too short", self.segment_bytes);
        assert!(self.segment_bytes <= 1 << 30, "a segment of {} bytes is too long", self.segment_bytes);
        assert_eq!(self.segment_bytes % format::SECTOR, 0, "a segment is a whole number of sectors");
    }
}

/// The position at which recovery starts reading the WAL. A checkpoint stores it; see [`ValueLog::log_start`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogStart {
    /// The first segment to read.
    pub segment: u32,
    /// The last entry the checkpoint covers.
    pub index: Index,
    /// That entry's term.
    pub term: Term,
}

impl LogStart {
    /// The start of a WAL that has no checkpoint.
    pub const BEGINNING: LogStart = LogStart { segment: FIRST_SEGMENT, index: Index(0), term: Term(0) };
}

const FIRST_SEGMENT: u32 = 1;

/// The location of bytes in the WAL. The offset of a value inside a payload is the payload's offset plus the value's
/// offset within the payload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ValueLocation {
    /// The segment.
    pub segment: u32,
    /// Offset in the segment's file.
    pub offset: u32,
    /// Length in bytes.
    pub len: u32,
}

#[doc(hidden)]
pub use self::ValueLocation as Place;

/// The records that one [`Wal::commit`] makes durable, in the order of the fields. Several pending writes from Raft can
/// be combined, but one that contains a snapshot must start a new batch.
#[derive(Clone, Copy, Debug, Default)]
pub struct Batch<'a> {
    /// The term and the vote, if they changed.
    pub hard_state: Option<HardState>,
    /// A snapshot marker: the Raft log restarts after this entry. The snapshot's checkpoint must already be durable.
    pub snapshot: Option<(Index, Term)>,
    /// Entries to append or to replace.
    pub entries: &'a [Entry],
    /// Value records, which belong to no entry.
    pub carries: &'a [Bytes],
}

/// The locations of the data that a commit made durable.
#[derive(Debug, Default)]
pub struct Committed {
    /// The location of each entry's payload. The length is 0 for an empty entry.
    pub places: Vec<ValueLocation>,
    /// The location of each value record.
    pub carry_places: Vec<ValueLocation>,
    /// The location of each batch, including its header and padding. A commit writes one batch, unless it is too large
    /// for one.
    pub batches: Vec<ValueLocation>,
    /// Bytes written, headers and padding included.
    pub bytes_written: u64,
}

/// The state that recovery read from the WAL.
#[derive(Debug)]
pub struct Recovered {
    /// Term and vote.
    pub hard_state: HardState,
    /// The index and term of the entry that precedes `entries`. It is never after [`LogStart::index`]. The checkpoint
    /// already covers the entries up to that index; they are returned so that they can be sent to lagging followers.
    pub base: (Index, Term),
    /// The consecutive entries after `base`, each with the location of its payload.
    pub entries: Vec<(Entry, ValueLocation)>,
    /// The repair that recovery made, if any.
    pub repaired: Option<Repair>,
}

/// Describes the removal of an unreadable last batch. [`Wal::missing_entries`] reports whether the batch may have been
/// acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Repair {
    /// The file.
    pub file: String,
    /// Where the torn batch began.
    pub offset: u64,
    /// How many bytes were overwritten with zeros.
    pub bytes: u64,
}

/// A WAL that is open for writing.
pub struct Wal {
    disk: Arc<dyn Disk>,
    options: Options,
    values: Arc<ValueLog>,
    spares: Spares,
    freeing: Vec<release::Freeing>,
    current: Current,
    hard_state: HardState,
    last: (Index, Term),
    health: Health,
    /// If true, the `SingleNodeAck` mutant writes batches without a sync.
    #[cfg(feature = "mutants")]
    skips_sync: bool,
    end_file: end::EndFile,
    /// Entries that were lost. The value applies only until the log reaches them again: see [`Wal::missing_entries`].
    missing: Option<MissingEntries>,
    /// See `fence.rs`.
    has_fence: bool,
    /// See [`Wal::set_only_member`].
    is_only_member: bool,
}

/// The segment being written.
struct Current {
    file: Arc<dyn File>,
    name: String,
    segment: u32,
    seed: u64,
    file_bytes: u32,
    /// The offset of the next batch.
    end: u32,
    /// The header checksum of the last batch.
    chain: u32,
}

#[derive(Debug)]
enum Health {
    Good,
    /// A write is in flight. If a call finds this state at its start, the future of the previous write was dropped.
    Busy,
    Failed(String),
}

impl Wal {
    /// Returns whether `disk` contains a WAL.
    pub async fn exists(disk: &dyn Disk) -> Result<bool, WalError> {
        Ok(!segment::list(disk).await?.segments.is_empty())
    }

    /// Returns the shared value log.
    pub fn values(&self) -> Arc<ValueLog> {
        self.values.clone()
    }

    /// Returns the index and term of the last entry.
    pub fn last(&self) -> (Index, Term) {
        self.last
    }

    /// Returns the number of the segment being written.
    pub fn current_segment(&self) -> u32 {
        self.current.segment
    }

    /// Returns the total size of the WAL's files, including spare segments.
    pub fn disk_bytes(&self) -> u64 {
        self.values.segments().iter().map(|segment| u64::from(segment.file_bytes)).sum::<u64>() + self.spares.bytes()
    }

    /// Marks the start of a write. If the write fails or its future is dropped, the WAL rejects all later writes.
    fn begin(&mut self) -> Result<(), WalError> {
        match &self.health {
            Health::Good => {
                self.health = Health::Busy;
                let freed = self.take_freed();
                if freed.is_err() { self.end(freed) } else { Ok(()) }
            }
            Health::Busy => Err(WalError::Poisoned { cause: "a write was abandoned before it completed".to_owned() }),
            Health::Failed(cause) => Err(WalError::Poisoned { cause: cause.clone() }),
        }
    }

    fn end<T>(&mut self, result: Result<T, WalError>) -> Result<T, WalError> {
        self.health = match &result {
            Ok(_) | Err(WalError::NoRoom { .. }) => Health::Good,
            Err(error) => Health::Failed(error.to_string()),
        };
        result
    }
}

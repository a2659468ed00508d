//! A member's persistent storage: the write-ahead log (WAL), the values and the checkpoints.
//!
//! - [`disk`] defines the I/O interface. The server uses [`real::RealDisk`], and the simulator has its own
//!   implementation. [`file_system`] is its companion for whole directories, on which [`wal_dir`] finds a separate WAL.
//! - [`wal`] is the WAL. It is written in batches, with one sync for each batch. It stores every entry exactly once,
//!   and therefore also serves as the value log.
//! - [`value_log`] reads values from WAL segments through a bounded cache, and tracks how much garbage each segment
//!   holds.
//! - [`checkpoint`] stores the state machine's key index and metadata as of one applied entry, in one file.
//! - [`guard`] prevents etcd from starting on Evenkeel's files.
//! - [`bbolt`] reads and writes etcd's database format, which is the format of snapshot files (backups).
//!
//! Recovery loads the newest valid checkpoint and then replays the WAL from the segment that the checkpoint names
//! ([`LogStart`]).
//!
//! # Guarantees
//!
//! After a power loss at any moment, in which any unsynced data may be lost or torn, the WAL opens successfully and
//! returns everything that was acknowledged.
//!
//! Corrupt data is never served. Corruption of acknowledged data causes an error with the file and the offset, either
//! at startup or when the data is read. The one exception is the newest batch: until the end file covers it
//! ([`Wal::sync_end_file`]), corruption there looks like a torn write. A member with peers still learns which entries
//! it may have lost ([`Wal::missing_entries`]).
//!
//! # Non-goals
//!
//! This crate does not interpret payloads, starts no threads outside [`real`], and has no global state except the size
//! thresholds. It does not retry I/O. An I/O error is fatal, except that the caller may try again if a
//! new file does not fit on a full disk.

pub mod bbolt;
pub mod checkpoint;
pub mod disk;
pub mod file_system;
pub mod guard;
pub mod real;
pub mod value_log;
pub mod wal;
pub mod wal_dir;

mod advice;
mod bytes_in;
mod cache;
mod crc;

pub use advice::without_advice;
pub use checkpoint::{CheckpointHeader, CheckpointReader, CheckpointWriter};
#[doc(hidden)]
pub use disk::ReadFor;
pub use disk::{Disk, File, OpenMode, Pending, ReadPriority, Reading};
#[doc(hidden)]
pub use value_log::Gathered;
#[doc(hidden)]
pub use value_log::Wanted;
pub use value_log::{
    Hold, InMemory, OPEN_SEGMENTS_MAX, Purpose, SegmentUse, ValueBatch, ValueError, ValueLog, ValueRequest, value_crc,
};
#[doc(hidden)]
pub use wal::Place;
pub use wal::{Batch, Committed, LogStart, Options, Recovered, Release, ValueLocation, Wal, WalError, is_out_of_space};

/// The maximum size of one record in the WAL or in a checkpoint: 256 MiB.
pub const RECORD_BYTES_MAX: usize = 256 << 20;

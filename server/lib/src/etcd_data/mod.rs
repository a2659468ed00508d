//! Converts between etcd's data directory and Evenkeel's, so that a member can change its program in place.
//!
//! The member keeps its IDs, term, vote and Raft log. The two programs cannot exchange messages, so to Raft they are
//! two sides of a partition, and the side with a quorum serves. Every committed entry is on a majority of the voters,
//! and therefore on one member of any majority that has moved. This argument needs four things:
//!
//! - Both programs count the same voters (`configuration`).
//! - The log is converted completely, including entries that are not known to be committed.
//! - The old directory is durably retired before the member sends a message.
//! - No membership change is pending. etcd activates a change when it is applied and Evenkeel when it is appended, so
//!   the two programs would use different quorums.
//!
//! [`source`] reads etcd's directory, [`import`] converts it, and [`export`] converts back. [`wal`], `members` and
//! [`messages`] know etcd's formats. [`translate`] converts single entries, and `origin` preserves the state for which
//! etcd has no place. The file system is reached through [`Files`] and [`export::Output`]. `data_dir`
//! stages and exchanges the directories.

mod configuration;
pub mod export;
pub mod import;
mod members;
pub mod messages;
mod origin;
pub mod source;
pub mod translate;
pub mod verify;
pub mod wal;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use evenkeel_storage::bbolt::Source;

pub use members::snapshot_file;

/// etcd's database file.
pub const DATABASE: &str = "snap/db";
/// The directory of the database file and of the snapshots of the membership.
pub const SNAP_DIR: &str = "snap";

/// An open file of etcd.
pub type File = Arc<dyn Source + Send>;

/// Read access to etcd's files. Paths are relative to its directory `member`.
pub trait Files: Sync {
    /// Returns the names of the files in `dir`, in any order.
    fn list(&self, dir: &str) -> io::Result<Vec<String>>;
    /// Opens a file.
    fn open(&self, path: &str) -> io::Result<File>;
}

/// A directory in memory, for the simulator and the fuzz target.
impl Files for BTreeMap<String, Bytes> {
    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        Ok(self.keys().filter_map(|path| Some(path.strip_prefix(dir)?.strip_prefix('/')?.to_owned())).collect())
    }

    fn open(&self, path: &str) -> io::Result<File> {
        Ok(Arc::new(self.get(path).ok_or(io::ErrorKind::NotFound)?.clone()))
    }
}

/// Parses the two numbers in a file name such as `0000000000000002-00000000000186a1.wal`.
fn numbers_in(name: &str, extension: &str) -> Option<(u64, u64)> {
    let (first, second) = name.strip_suffix(extension)?.split_once('-')?;
    let number = |hex: &str| u64::from_str_radix(hex, 16).ok().filter(|_| hex.len() == 16);
    number(first).zip(number(second))
}

//! Checkpoints. A checkpoint is one file that holds the state machine's key index and metadata as of one applied entry.
//!
//! `checkpoint/INDEX.ckpt` (16 hex digits) is a stream of [`blocks`] whose salt is the log index in its name. The first
//! block holds the [`CheckpointHeader`]. The other blocks hold the caller's records, which this module does not
//! interpret. The file is written under a temporary name, synced and renamed, and then the directory is synced. A crash
//! at any moment therefore leaves either the old state or the new one.
//!
//! A checkpoint is verified completely before any of its records is used. One flipped bit in a block is corrected
//! ([`CheckpointReader::corrected_blocks`]). If the newest checkpoint has worse corruption, [`newest`]
//! falls back to an older one and reports that. The fallback works only if the WAL reaches back far enough; otherwise
//! opening the WAL fails with [`WalError::Gap`](crate::WalError::Gap) or `MissingSegment`.
//!
//! The header ends with an optional byte, which every release before 0.5.0 ignores. It is set if the WAL had the checkpoint's last
//! entry, and so rules out that the file is a Raft snapshot whose installation a crash has interrupted.
//!
//! A *delta*, `INDEX.delta`, has the same layout and holds the changes since the preceding checkpoint or delta. The WAL is
//! never released in reliance on a delta. Releases up to 0.3.0 ignore such files, and can give the WAL another history. At startup,
//! they remove the empty file `deltas.tmp` because of its extension, so its absence shows that the deltas may be stale.

pub mod blocks;
mod correct;
mod error;
mod reader;
#[doc(hidden)]
pub mod remains;
mod writer;

use bytes::BufMut;
use evenkeel_raft::{Index, Term};

pub use blocks::{Block, BlockDecoder, BlockEncoder, BlockError};
pub use error::CheckpointError;
pub use reader::{CheckpointReader, Newest, Rejected, newest, open, open_delta, stored_identity};
pub use writer::{CheckpointWriter, Sealed};

use crate::advice::BadHeader;
use crate::bytes_in::{take_u32, take_u64};
use crate::disk::{Disk, OpenMode};
use crate::wal::{Identity, LogStart};

/// The checkpoints' directory.
pub const CHECKPOINT_DIR: &str = "checkpoint";

/// The end of a delta's file name.
pub const DELTA_SUFFIX: &str = ".delta";
const DELTA_MARKER: &str = "deltas.tmp";

/// The newest data format that this build can read. Formats differ only in the caller's records.
pub const FORMAT_MAX: u32 = 3;
/// The record kind of the header. Callers may use all other kinds.
const KIND_HEADER: u8 = 255;
/// The length of an encoded [`CheckpointHeader`], and the byte that may follow it.
const HEADER_BYTES: usize = 40;
const FOLLOWS_WAL: u8 = 1;

/// Identifies the member that owns a checkpoint and the position at which the WAL continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckpointHeader {
    /// The data format version that the records require, starting at 1.
    pub format: u32,
    /// The cluster and member that own the checkpoint.
    pub identity: Identity,
    /// The last applied entry, its term, and the WAL segment at which recovery starts reading.
    pub start: LogStart,
}

impl CheckpointHeader {
    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_u32_le(self.format);
        out.put_u64_le(self.identity.cluster_id);
        out.put_u64_le(self.identity.member_id);
        out.put_u64_le(self.start.index.0);
        out.put_u64_le(self.start.term.0);
        out.put_u32_le(self.start.segment);
        out
    }

    fn decode(mut bytes: &[u8]) -> Result<CheckpointHeader, BadHeader> {
        const SHORT: &str = "the header is truncated";
        let format = take_u32(&mut bytes).ok_or(SHORT)?;
        if !(1..=FORMAT_MAX).contains(&format) {
            return Err(BadHeader::OtherFormat);
        }
        let mut number = || take_u64(&mut bytes).ok_or(SHORT);
        let identity = Identity { cluster_id: number()?, member_id: number()? };
        let index = Index(number()?);
        let term = Term(number()?);
        let segment = take_u32(&mut bytes).ok_or(SHORT)?;
        Ok(CheckpointHeader { format, identity, start: LogStart { segment, index, term } })
    }
}

fn path(index: Index) -> String {
    format!("{CHECKPOINT_DIR}/{:016x}.ckpt", index.0)
}

fn delta_path(index: Index) -> String {
    format!("{CHECKPOINT_DIR}/{:016x}{DELTA_SUFFIX}", index.0)
}

fn index_of(name: &str, suffix: &str) -> Option<Index> {
    let hex = name.strip_suffix(suffix)?;
    u64::from_str_radix(hex, 16).ok().filter(|index| format!("{index:016x}") == hex).map(Index)
}

fn temporary_path(index: Index) -> String {
    format!("{CHECKPOINT_DIR}/{:016x}.tmp", index.0)
}

#[derive(Default)]
struct Listing {
    /// Oldest first.
    checkpoints: Vec<Index>,
    /// Oldest first.
    deltas: Vec<Index>,
    delta_marker: Option<String>,
    temporary: Vec<String>,
}

async fn list(disk: &dyn Disk) -> Result<Listing, CheckpointError> {
    let names = match disk.list(CHECKPOINT_DIR).await {
        Ok(names) => names,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Listing::default()),
        Err(error) => return Err(CheckpointError::io(CHECKPOINT_DIR, "listing")(error)),
    };
    let mut listing = Listing::default();
    for name in names {
        if let Some(index) = index_of(&name, ".ckpt") {
            listing.checkpoints.push(index);
        } else if let Some(index) = index_of(&name, DELTA_SUFFIX) {
            listing.deltas.push(index);
        } else if name == DELTA_MARKER {
            listing.delta_marker = Some(format!("{CHECKPOINT_DIR}/{name}"));
        } else if name.ends_with(".tmp") {
            listing.temporary.push(format!("{CHECKPOINT_DIR}/{name}"));
        }
    }
    listing.deltas.sort_unstable();
    listing.checkpoints.sort_unstable();
    Ok(listing)
}

/// Returns the indexes of all deltas, oldest first.
pub async fn deltas(disk: &dyn Disk) -> Result<Vec<Index>, CheckpointError> {
    Ok(list(disk).await?.deltas)
}

/// Returns whether there are deltas, and an earlier release may have been started since they were written.
pub async fn may_have_stale_deltas(disk: &dyn Disk) -> Result<bool, CheckpointError> {
    list(disk).await.map(|listing| !listing.deltas.is_empty() && listing.delta_marker.is_none())
}

/// Declares that no delta is stale. Call it before you write a delta, and only if this process has called [`prune`].
pub async fn mark_deltas(disk: &dyn Disk) -> Result<(), CheckpointError> {
    let name = format!("{CHECKPOINT_DIR}/{DELTA_MARKER}");
    disk.open(&name, OpenMode::Create).await.map(drop).map_err(CheckpointError::io(&name, "creating"))
}

/// Removes the deltas other than those after `base` and up to `last`.
pub async fn retain_deltas(disk: &dyn Disk, base: Index, last: Index) -> Result<(), CheckpointError> {
    let others = deltas(disk).await?.into_iter().filter(|index| *index <= base || last < *index);
    remove(disk, others.map(delta_path).collect()).await
}

/// Removes all checkpoints except those in `keep`, all deltas, and the temporary files of unfinished writers. Do not call it while
/// a checkpoint is being written.
///
/// The WAL may be released only up to the oldest remaining checkpoint.
pub async fn prune(disk: &dyn Disk, keep: &[Index]) -> Result<(), CheckpointError> {
    let listing = list(disk).await?;
    let old = listing.checkpoints.iter().filter(|index| !keep.contains(index)).map(|&index| path(index));
    let deltas = listing.deltas.into_iter().map(delta_path).chain(listing.delta_marker);
    remove(disk, old.chain(deltas).chain(listing.temporary).collect()).await
}

/// Removes what a crash can leave behind: temporary files, and checkpoints older than `newest`, which must be intact and
/// durable. Do not call it while a checkpoint is being written.
pub async fn remove_leftovers(disk: &dyn Disk, newest: Index) -> Result<(), CheckpointError> {
    let listing = list(disk).await?;
    let old = listing.checkpoints.iter().filter(|index| **index < newest).map(|&index| path(index));
    remove(disk, old.chain(listing.temporary).collect()).await
}

/// Removes the temporary files of unfinished writers. Do not call it while a checkpoint is being written.
pub async fn remove_temporary_files(disk: &dyn Disk) -> Result<(), CheckpointError> {
    remove(disk, list(disk).await?.temporary).await
}

#[doc(hidden)]
#[deprecated(note = "renamed to `remove_temporary_files`")]
pub async fn tidy(disk: &dyn Disk) -> Result<(), CheckpointError> {
    remove_temporary_files(disk).await
}

async fn remove(disk: &dyn Disk, files: Vec<String>) -> Result<(), CheckpointError> {
    for file in &files {
        disk.remove(file).await.map_err(CheckpointError::io(file, "removing"))?;
    }
    if files.is_empty() {
        return Ok(());
    }
    disk.sync_dir(CHECKPOINT_DIR).await.map_err(CheckpointError::io(CHECKPOINT_DIR, "syncing the directory"))
}

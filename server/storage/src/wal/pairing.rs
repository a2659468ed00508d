//! Compares a WAL directory with the end file of a data directory, before the two are linked.
//!
//! Only headers are compared. Without an intact end file nothing is concluded, and recovery verifies the WAL as usual.

use std::path::Path;

use super::Identity;
use super::end::{END_FILE, EndRecord};
use super::fence::FENCE;
use super::format::{BATCH_HEADER, BatchHeader, SECTOR, SegmentHeader};
use crate::checkpoint::CHECKPOINT_DIR;
use crate::file_system::FileSystem;

/// Why a WAL does not belong with a data directory.
pub(crate) enum Mismatch {
    /// This other member wrote it.
    Foreign(Identity),
    /// It ends before the position in the end file.
    Outdated,
}

/// Compares the WAL in `dir` with the member's directory `root`. `check_end` also reads the newest segment.
pub(crate) fn mismatch(fs: &dyn FileSystem, root: &Path, dir: &Path, check_end: bool) -> Option<Mismatch> {
    // During a rejoin there is no checkpoint, and the end file can still be the predecessor's.
    fs.names(&root.join(CHECKPOINT_DIR)).iter().find(|name| name.ends_with(".ckpt"))?;
    let (identity, end) = EndRecord::decode_any(&fs.read(&root.join(END_FILE), SECTOR.into()).ok()?, 0)?;
    let (path, header) = fs.names(dir).iter().rev().find_map(|name| {
        u32::from_str_radix(name.strip_suffix(".seg")?, 16).ok().filter(|segment| *segment != FENCE)?;
        let sector = fs.read(&dir.join(name), SECTOR.into()).ok()?;
        Some((dir.join(name), SegmentHeader::decode(sector.first_chunk()?).ok()?.0))
    })?;
    if header.identity != identity {
        return Some(Mismatch::Foreign(header.identity));
    }
    if !check_end {
        return None;
    }
    let bytes = fs.read(&path, end.durable.into()).ok()?;
    let mut offset = SECTOR as usize;
    while let Some(sector) = bytes.get(offset..offset + BATCH_HEADER as usize)
        && let Some((batch, _)) = BatchHeader::decode(sector, header.seed, header.segment, offset as u32)
    {
        offset += batch.total_bytes() as usize;
    }
    ((header.segment, offset) < (end.segment, end.durable as usize)).then_some(Mismatch::Outdated)
}

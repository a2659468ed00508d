//! Reads what remains of a corrupt checkpoint. This module is internal, and changes no file.

use evenkeel_raft::Index;

use super::blocks::{Block, take_record};
use super::{CheckpointError, CheckpointHeader, correct, delta_path, list, path};
use crate::advice::BadHeader;
use crate::disk::{Disk, OpenMode, read_past_errors};

/// The contents of one checkpoint file.
#[non_exhaustive]
pub struct Remains {
    /// The file's path.
    pub file: String,
    /// The header, unless the first block is corrupt.
    pub header: Option<CheckpointHeader>,
    /// The intact blocks of records in order, and the raw bytes of the corrupt blocks.
    pub parts: Vec<Result<Block, Vec<u8>>>,
    /// Whether the file has no corruption at all.
    pub is_intact: bool,
}

/// Returns the indexes of all checkpoints, oldest first.
pub async fn indexes(disk: &dyn Disk) -> Result<Vec<Index>, CheckpointError> {
    Ok(list(disk).await?.checkpoints)
}

/// Yields everything in corrupt bytes that has the form of a record, with its kind. Most of it is not a record.
pub fn possible_records(bytes: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    (0..bytes.len()).filter_map(|at| take_record(&mut &bytes[at..]))
}

impl Remains {
    /// Reads a checkpoint into memory. With `corrects`, a block with one flipped bit is corrected and returned as intact.
    pub async fn read(disk: &dyn Disk, index: Index, corrects: bool) -> Result<Remains, CheckpointError> {
        Remains::read_file(disk, path(index), index, corrects).await
    }

    /// Reads a delta into memory, and corrects nothing.
    pub async fn read_delta(disk: &dyn Disk, index: Index) -> Result<Remains, CheckpointError> {
        Remains::read_file(disk, delta_path(index), index, false).await
    }

    async fn read_file(
        disk: &dyn Disk,
        name: String,
        index: Index,
        corrects: bool,
    ) -> Result<Remains, CheckpointError> {
        let file = disk.open(&name, OpenMode::Read).await.map_err(CheckpointError::io(&name, "opening"))?;
        let bytes = read_past_errors(&*file).await.map_err(CheckpointError::io(&name, "reading"))?;
        let mut remains = Remains { file: name, header: None, parts: Vec::new(), is_intact: true };
        let mut at = 0;
        let mut previous_end = 0;
        let mut next_number = 0;
        while at < bytes.len() {
            let mut found = Block::find(&bytes[at..], index.0).filter(|(number, ..)| next_number <= *number);
            remains.is_intact &= found.is_some();
            if found.is_none() && corrects && at == previous_end {
                let corrected = correct::block(&*file, bytes.len() as u64, at as u64, index.0).await;
                found = corrected.ok().flatten().and_then(|block| Block::find(&block, index.0));
            }
            let Some((number, len, block)) = found else {
                at += 1;
                continue;
            };
            if next_number.max(1) < number {
                remains.parts.push(Err(bytes[previous_end..at].to_vec()));
            }
            at += len;
            (previous_end, next_number) = (at, number.saturating_add(1));
            match block {
                None => return Ok(remains),
                Some(block) if 0 < number => remains.parts.push(Ok(block)),
                Some(block) => match block.records().next().map(|(_, header)| CheckpointHeader::decode(header)) {
                    Some(Err(BadHeader::OtherFormat)) => {
                        return Err(CheckpointError::OtherFormat { file: remains.file });
                    }
                    header => remains.header = header.and_then(Result::ok),
                },
            }
        }
        remains.parts.push(Err(bytes[previous_end..].to_vec()));
        Ok(Remains { is_intact: false, ..remains })
    }
}

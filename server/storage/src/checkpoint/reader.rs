//! Finding, verifying and reading checkpoints.

use std::sync::Arc;

use evenkeel_raft::Index;
use evenkeel_thresholds::CHECKPOINT_READ_BYTES;

use super::blocks::{Block, BlockDecoder};
use super::{
    CheckpointError, CheckpointHeader, FOLLOWS_WAL, HEADER_BYTES, KIND_HEADER, correct, delta_path, list, path,
};
use crate::advice::BadHeader;
use crate::disk::{Disk, File, OpenMode, read_at};
use crate::wal::Identity;

/// A checkpoint that cannot be used.
#[derive(Debug)]
pub struct Rejected {
    /// The index of the checkpoint's last applied entry.
    pub index: Index,
    /// Why the checkpoint cannot be used.
    pub error: CheckpointError,
}

/// What [`newest`] found.
pub struct Newest {
    /// The newest intact checkpoint.
    pub reader: Option<CheckpointReader>,
    /// Newer checkpoints that are corrupt, newest first. The caller should log a warning, and the entries that they
    /// covered must be replayed from the WAL.
    pub rejected: Vec<Rejected>,
}

/// Finds the newest intact checkpoint, skipping corrupt ones. Fails on an I/O error, an unknown format, or a checkpoint
/// of another cluster or member.
pub async fn newest(disk: &dyn Disk, identity: Identity) -> Result<Newest, CheckpointError> {
    let mut rejected = Vec::new();
    for &index in list(disk).await?.checkpoints.iter().rev() {
        match open(disk, index, identity).await {
            Ok(reader) => return Ok(Newest { reader: Some(reader), rejected }),
            Err(error @ CheckpointError::Damaged { .. }) => rejected.push(Rejected { index, error }),
            Err(error) => return Err(error),
        }
    }
    Ok(Newest { reader: None, rejected })
}

/// Returns the owner of the data directory, according to the newest checkpoint with an intact header. Returns `None` if
/// there is no checkpoint.
pub async fn stored_identity(disk: &dyn Disk) -> Result<Option<Identity>, CheckpointError> {
    let mut failure = None;
    for &index in list(disk).await?.checkpoints.iter().rev() {
        let name = path(index);
        let file = disk.open(&name, OpenMode::Read).await.map_err(CheckpointError::io(&name, "opening"))?;
        match Blocks::new(file, &name, index).await?.header().await {
            Ok((header, _)) => return Ok(Some(header.identity)),
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    failure.map_or(Ok(None), Err)
}

/// Opens one checkpoint and verifies it from end to end.
pub async fn open(disk: &dyn Disk, index: Index, identity: Identity) -> Result<CheckpointReader, CheckpointError> {
    open_file(disk, path(index), index, identity).await
}

/// Opens one delta and verifies it from end to end.
pub async fn open_delta(
    disk: &dyn Disk,
    index: Index,
    identity: Identity,
) -> Result<CheckpointReader, CheckpointError> {
    open_file(disk, delta_path(index), index, identity).await
}

async fn open_file(
    disk: &dyn Disk,
    name: String,
    index: Index,
    identity: Identity,
) -> Result<CheckpointReader, CheckpointError> {
    let file = disk.open(&name, OpenMode::Read).await.map_err(CheckpointError::io(&name, "opening"))?;
    let (header, follows_wal) = Blocks::new(file.clone(), &name, index).await?.header().await?;
    if header.start.index != index {
        return Err(CheckpointError::Damaged {
            file: name,
            offset: 0,
            what: "the index in the header does not match the file name",
        });
    }
    let found = header.identity;
    if found != identity {
        let what = format!(
            "this checkpoint belongs to member {:x} of cluster {:x}, not to member {:x} of cluster {:x}",
            found.member_id, found.cluster_id, identity.member_id, identity.cluster_id
        );
        return Err(CheckpointError::Foreign { file: name, what });
    }
    let mut verify = Blocks::new(file.clone(), &name, index).await?;
    while verify.next().await?.is_some() {}
    let mut blocks = Blocks::new(file, &name, index).await?;
    blocks.header().await?;
    Ok(CheckpointReader { header, follows_wal, blocks })
}

/// A verified checkpoint.
pub struct CheckpointReader {
    header: CheckpointHeader,
    follows_wal: bool,
    blocks: Blocks,
}

impl CheckpointReader {
    /// Returns the checkpoint's header.
    pub fn header(&self) -> &CheckpointHeader {
        &self.header
    }

    /// Returns whether the writer has declared that the WAL had the checkpoint's last entry. If the WAL ends earlier, it has
    /// then lost entries, or is an older copy.
    pub fn follows_wal(&self) -> bool {
        self.follows_wal
    }

    /// Returns the file's length in bytes.
    pub fn file_bytes(&self) -> u64 {
        self.blocks.len
    }

    /// Returns the offsets of the blocks that have been read so far and had one flipped bit. The file is unchanged. In rare
    /// cases, worse damage looks the same, so the caller must verify the records of such a checkpoint by other means.
    pub fn corrected_blocks(&self) -> &[u64] {
        &self.blocks.corrected
    }

    /// Returns the next block of records, or `None` at the end.
    pub async fn next_block(&mut self) -> Result<Option<Block>, CheckpointError> {
        self.blocks.next().await
    }
}

/// The blocks of a file.
struct Blocks {
    file: Arc<dyn File>,
    name: String,
    len: u64,
    at: u64,
    salt: u64,
    decoder: BlockDecoder,
    corrected: Vec<u64>,
}

impl Blocks {
    async fn new(file: Arc<dyn File>, name: &str, index: Index) -> Result<Blocks, CheckpointError> {
        let len = file.len().await.map_err(CheckpointError::io(name, "reading the file size"))?;
        Ok(Blocks {
            file,
            name: name.to_owned(),
            len,
            at: 0,
            salt: index.0,
            decoder: BlockDecoder::new(index.0),
            corrected: Vec::new(),
        })
    }

    /// Also returns whether the checkpoint [follows the WAL](CheckpointReader::follows_wal).
    async fn header(&mut self) -> Result<(CheckpointHeader, bool), CheckpointError> {
        let bad = |file: &str, what| CheckpointError::Damaged { file: file.to_owned(), offset: 0, what };
        let Some(block) = self.next().await? else { return Err(bad(&self.name, "there is no header")) };
        let mut records = block.records();
        let (Some((KIND_HEADER, bytes)), None) = (records.next(), records.next()) else {
            return Err(bad(&self.name, "the first block is not a header"));
        };
        match CheckpointHeader::decode(bytes) {
            Ok(header) => Ok((header, bytes.get(HEADER_BYTES) == Some(&FOLLOWS_WAL))),
            Err(BadHeader::OtherFormat) => Err(CheckpointError::OtherFormat { file: self.name.clone() }),
            Err(BadHeader::Damaged(what)) => Err(bad(&self.name, what)),
        }
    }

    async fn next(&mut self) -> Result<Option<Block>, CheckpointError> {
        let error = match self.decode_next().await {
            Err(error @ CheckpointError::Damaged { .. }) => error,
            outcome => return outcome,
        };
        self.at = self.decoder.rewind();
        let block = correct::block(&*self.file, self.len, self.at, self.salt).await;
        let block = block.map_err(CheckpointError::io(&self.name, "reading"))?.ok_or(error)?;
        self.corrected.push(self.at);
        self.at += block.len() as u64;
        self.decoder.feed(&block);
        self.decode_next().await
    }

    async fn decode_next(&mut self) -> Result<Option<Block>, CheckpointError> {
        loop {
            let block = self.decoder.next_block();
            let damaged = |offset, what| CheckpointError::Damaged { file: self.name.clone(), offset, what };
            if let Some(block) = block.map_err(|error| damaged(error.offset, error.what))? {
                return Ok(Some(block));
            }
            if self.at == self.len {
                let whole = self.decoder.ended();
                return if whole { Ok(None) } else { Err(damaged(self.len, "the file is truncated")) };
            }
            let end = self.len.min(self.at + CHECKPOINT_READ_BYTES.get() as u64);
            let read = read_at(&*self.file, self.at..end).await;
            self.decoder.feed(&read.map_err(CheckpointError::io(&self.name, "reading"))?);
            self.at = end;
        }
    }
}

//! Writes a checkpoint incrementally.
//!
//! The records go to a temporary file, which is synced and renamed before the directory is synced. The rename is the
//! commit point.

use std::sync::Arc;

use evenkeel_raft::Index;
use evenkeel_thresholds::CHECKPOINT_WRITE_BYTES;

use super::blocks::BlockEncoder;
use super::{
    CHECKPOINT_DIR, CheckpointError, CheckpointHeader, FOLLOWS_WAL, KIND_HEADER, delta_path, path, temporary_path,
};
use crate::disk::{Disk, File, OpenMode};

/// A checkpoint that is being written. If it is dropped before [`CheckpointWriter::finish`], it leaves a temporary file
/// that [`prune`](super::prune) removes.
pub struct CheckpointWriter {
    disk: Arc<dyn Disk>,
    index: Index,
    file: Arc<dyn File>,
    name: String,
    written: u64,
    encoder: BlockEncoder,
}

impl CheckpointWriter {
    /// Begins a checkpoint.
    pub async fn create(disk: Arc<dyn Disk>, header: CheckpointHeader) -> Result<CheckpointWriter, CheckpointError> {
        CheckpointWriter::begin(disk, header.start.index, &header.encode()).await
    }

    /// Begins a checkpoint whose last entry is durable in the WAL. See [`CheckpointReader::follows_wal`](super::CheckpointReader::follows_wal).
    pub async fn following_wal(disk: Arc<dyn Disk>, header: CheckpointHeader) -> Result<Self, CheckpointError> {
        let mut encoded = header.encode();
        encoded.push(FOLLOWS_WAL);
        CheckpointWriter::begin(disk, header.start.index, &encoded).await
    }

    async fn begin(disk: Arc<dyn Disk>, index: Index, header: &[u8]) -> Result<CheckpointWriter, CheckpointError> {
        disk.create_dir_all(CHECKPOINT_DIR).await.map_err(CheckpointError::io(CHECKPOINT_DIR, "creating"))?;
        disk.sync_dir("").await.map_err(CheckpointError::io(CHECKPOINT_DIR, "syncing the parent directory"))?;
        let name = temporary_path(index);
        let file = disk.open(&name, OpenMode::Create).await.map_err(CheckpointError::io(&name, "creating"))?;
        file.set_len(0).await.map_err(CheckpointError::io(&name, "truncating"))?;
        let mut encoder = BlockEncoder::new(index.0);
        encoder.push(KIND_HEADER, header);
        encoder.close_block();
        Ok(CheckpointWriter { disk, index, file, name, written: 0, encoder })
    }

    /// Adds a record. If it returns true, call [`CheckpointWriter::flush`], or the buffer keeps growing.
    #[must_use]
    pub fn push(&mut self, kind: u8, record: &[u8]) -> bool {
        assert_ne!(kind, KIND_HEADER, "this record kind is reserved for the header");
        self.encoder.push(kind, record);
        CHECKPOINT_WRITE_BYTES.get() <= self.encoder.ready_bytes()
    }

    /// Writes and syncs the completed blocks.
    pub async fn flush(&mut self) -> Result<(), CheckpointError> {
        let bytes = self.encoder.take();
        let at = self.written;
        self.written += bytes.len() as u64;
        self.file.write_at_and_sync(at, bytes).await.map_err(CheckpointError::io(&self.name, "writing"))
    }

    /// Makes the checkpoint durable and visible. Returns its length in bytes.
    pub async fn finish(self) -> Result<u64, CheckpointError> {
        self.seal().await?.publish().await
    }

    /// Makes the records durable under the temporary name. Recovery ignores the checkpoint until [`Sealed::publish`].
    pub async fn seal(mut self) -> Result<Sealed, CheckpointError> {
        let at = self.written;
        let encoder = std::mem::replace(&mut self.encoder, BlockEncoder::new(0));
        let bytes = encoder.finish();
        let total = at + bytes.len() as u64;
        self.file.write_at_and_sync(at, bytes).await.map_err(CheckpointError::io(&self.name, "writing"))?;
        Ok(Sealed { disk: self.disk, index: self.index, name: self.name, total })
    }
}

/// A checkpoint that is complete and durable under its temporary name.
pub struct Sealed {
    disk: Arc<dyn Disk>,
    index: Index,
    name: String,
    total: u64,
}

impl Sealed {
    /// Durably renames the checkpoint to its final name. Returns its length in bytes.
    pub async fn publish(self) -> Result<u64, CheckpointError> {
        self.rename(path(self.index)).await
    }

    /// Like [`Sealed::publish`], for the records of a delta.
    pub async fn publish_delta(self) -> Result<u64, CheckpointError> {
        self.rename(delta_path(self.index)).await
    }

    async fn rename(&self, name: String) -> Result<u64, CheckpointError> {
        self.disk.rename(&self.name, &name).await.map_err(CheckpointError::io(&name, "renaming the temporary file"))?;
        let synced = self.disk.sync_dir(CHECKPOINT_DIR).await;
        synced.map_err(CheckpointError::io(CHECKPOINT_DIR, "syncing the directory"))?;
        Ok(self.total)
    }
}

//! Gives a new WAL another identity. A restore needs this, because it derives the cluster ID from the data that it copies.
//!
//! The identity is in each segment header, whose checksum starts the chain of the batch headers. Only those headers
//! and the end records are rewritten. The checksums of the payloads do not depend on the chain.

use std::io;

use bytes::Bytes;

use super::end::EndRecord;
use super::format::{BATCH_HEADER, BatchHeader, SECTOR, SegmentHeader};
use super::{FIRST_SEGMENT, Identity, Wal, WalError, segment};
use crate::disk::{File, OpenMode, read_at};

impl Wal {
    /// Changes the identity of a WAL that was just created. This is not atomic: after a crash, the WAL is unusable.
    pub async fn relabel(&mut self, identity: Identity) -> Result<(), WalError> {
        self.begin()?;
        let relabeled = self.relabel_segments(identity).await;
        self.end(relabeled)
    }

    async fn relabel_segments(&mut self, identity: Identity) -> Result<(), WalError> {
        let mut chain = 0;
        for number in FIRST_SEGMENT..=self.current.segment {
            let segment::Opened { file, name, header, .. } =
                segment::open(&*self.disk, number, OpenMode::Write).await?;
            let rewritten = rewrite(&*file, header, identity, chain).await;
            chain = rewritten.map_err(WalError::io(&name, "changing the cluster ID"))?;
        }
        (self.options.identity, self.current.chain) = (identity, chain);
        self.write_end_file().await
    }
}

/// Rewrites the headers and the trailer of one segment. Returns the checksum of its last batch.
async fn rewrite(file: &dyn File, old: SegmentHeader, identity: Identity, previous_chain: u32) -> io::Result<u32> {
    let (sector, mut chain) = SegmentHeader { identity, previous_chain, ..old }.encode();
    file.write_at(0, sector).await?;
    let mut offset = u64::from(SECTOR);
    let trailer = u64::from(old.file_bytes - SECTOR);
    while offset < trailer {
        let bytes = read_at(file, offset..offset + u64::from(BATCH_HEADER)).await?;
        let Some((batch, _)) = BatchHeader::decode(&bytes, old.seed, old.segment, offset as u32) else { break };
        let header;
        (header, chain) = BatchHeader { previous_chain: chain, ..batch }.encode(old.seed);
        file.write_at(offset, Bytes::copy_from_slice(&header)).await?;
        offset += batch.total_bytes();
    }
    let sector = read_at(file, trailer..old.file_bytes.into()).await?;
    if let Some(record) = EndRecord::decode(&sector, old.identity, old.seed) {
        file.write_at(trailer, record.encode(identity, old.seed)).await?;
    }
    file.sync().await.map(|()| chain)
}

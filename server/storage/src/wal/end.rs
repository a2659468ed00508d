//! End records, which store where the WAL ends separately from the batches that they describe.
//!
//! The batches alone cannot show that the newest ones are missing, and a corrupt last batch looks like a torn write.
//! Recovery therefore compares them with two end records:
//!
//! - The *trailer* is the last sector of the current segment. In a multi-member cluster it is written with every batch,
//!   and the same sync makes both durable. It records the batch's extent, last entry, term and vote. When a segment is
//!   finished, its trailer names the next segment. A single-member cluster does not write a trailer with each batch,
//!   because there is no peer to repair the batch from.
//! - The *end file* is `wal-end`, next to the WAL directory. It is written after the batches that it covers are
//!   durable: soon after a commit, at startup and at shutdown. A batch that it covers cannot be a torn write.
//!
//! Each record is one sector, which a disk writes atomically. Builds that predate end records ignore both. Such a build
//! only appends, so the records that it leaves behind are outdated but still true. A missing or corrupt end record
//! loses no data; it only reduces what recovery can detect.
//!
//! ```text
//!   0  8  magic "EKWALEND"             40  4  end of the batch in flight (or as above)
//!   8  4  version of this layout: 1    48 16  term and index of the last entry, that batch included
//!  12  4  flags, see below             64 16  term and vote, that batch included
//!  16 16  cluster id, member id        80 16  term and index of the newest entry lost earlier (0: none)
//!  32  4  segment                     508  4  CRC32C of (seed, bytes 0..508)
//!  36  4  durable end in that segment
//! ```
//!
//! A trailer uses the seed of its segment, and the end file uses 0.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::{BufMut, Bytes};
use evenkeel_raft::{HardState, Index, MissingEntries, NodeId, Position, Term};

use super::format::SECTOR;
use super::{Identity, Wal, WalError, is_out_of_space};
use crate::bytes_in::{take_u32, take_u64};
use crate::disk::{Disk, File, OpenMode, Pending, read_at};

/// The name of the end file.
pub const END_FILE: &str = "wal-end";

const MAGIC: [u8; 8] = *b"EKWALEND";
const VERSION: u32 = 1;
const FLAG_LOSS_IS_CERTAIN: u32 = 1;
const FLAG_CHANGES_MEMBERSHIP: u32 = 2;
/// The block size of common disks and file systems. One bad block must not destroy both a batch and its trailer.
const BLOCK: u32 = 4096;

/// The content of a trailer or of the end file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct EndRecord {
    pub segment: u32,
    /// Everything before this offset was durable before the record was written.
    pub durable: u32,
    /// The end of the batch that was written together with the record; `durable` if there was none.
    pub in_flight: u32,
    /// Whether that batch contains a configuration entry.
    pub changes_membership: bool,
    pub last: Position,
    pub hard_state: HardState,
    pub missing: Option<MissingEntries>,
}

impl EndRecord {
    pub fn encode(&self, identity: Identity, seed: u64) -> Bytes {
        let mut out = Vec::with_capacity(SECTOR as usize);
        out.put_slice(&MAGIC);
        out.put_u32_le(VERSION);
        let is_certain = self.missing.is_some_and(|missing| missing.is_certain);
        out.put_u32_le(
            u32::from(is_certain) * FLAG_LOSS_IS_CERTAIN + u32::from(self.changes_membership) * FLAG_CHANGES_MEMBERSHIP,
        );
        out.put_u64_le(identity.cluster_id);
        out.put_u64_le(identity.member_id);
        [self.segment, self.durable, self.in_flight, 0].into_iter().for_each(|number| out.put_u32_le(number));
        let missing = self.missing.map(|missing| missing.last).unwrap_or_default();
        let HardState { term, vote } = self.hard_state;
        let vote = vote.map_or(0, |node| node.0);
        for number in [self.last.term.0, self.last.index.0, term.0, vote, missing.term.0, missing.index.0] {
            out.put_u64_le(number);
        }
        out.resize(SECTOR as usize - 4, 0);
        out.put_u32_le(checksum(seed, &out));
        out.into()
    }

    /// Returns `None` unless the sector is an intact record of this member.
    pub fn decode(sector: &[u8], identity: Identity, seed: u64) -> Option<EndRecord> {
        EndRecord::decode_any(sector, seed).filter(|(owner, _)| *owner == identity).map(|(_, record)| record)
    }

    /// Returns an intact record and the member that wrote it.
    pub fn decode_any(sector: &[u8], seed: u64) -> Option<(Identity, EndRecord)> {
        let (body, mut stored) = sector.split_at_checked(SECTOR as usize - 4)?;
        let fields = &mut body.strip_prefix(&MAGIC)?;
        if take_u32(&mut stored)? != checksum(seed, body) || take_u32(fields)? != VERSION {
            return None;
        }
        let flags = take_u32(fields)?;
        let owner = Identity { cluster_id: take_u64(fields)?, member_id: take_u64(fields)? };
        let segment = take_u32(fields)?;
        let durable = take_u32(fields)?;
        let in_flight = take_u32(fields)?;
        take_u32(fields)?;
        let position =
            |fields: &mut &[u8]| Some(Position { term: Term(take_u64(fields)?), index: Index(take_u64(fields)?) });
        let last = position(fields)?;
        let term = Term(take_u64(fields)?);
        let vote = take_u64(fields)?;
        let hard_state = HardState { term, vote: (vote != 0).then_some(NodeId(vote)) };
        let missing = MissingEntries { last: position(fields)?, is_certain: flags & FLAG_LOSS_IS_CERTAIN != 0 };
        let missing = (missing.last != Position::default()).then_some(missing);
        let changes_membership = flags & FLAG_CHANGES_MEMBERSHIP != 0;
        Some((owner, EndRecord { segment, durable, in_flight, changes_membership, last, hard_state, missing }))
    }

    /// Reads the end file.
    pub async fn read(disk: &dyn Disk, identity: Identity) -> Result<Option<EndRecord>, WalError> {
        let read = async { read_at(&*disk.open(END_FILE, OpenMode::Read).await?, 0..u64::from(SECTOR)).await };
        match read.await {
            Ok(sector) => Ok(EndRecord::decode(&sector, identity, 0)),
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof) => Ok(None),
            Err(error) => Err(WalError::io(END_FILE, "reading")(error)),
        }
    }
}

/// What the end file says. The WAL has reached at least this point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordedEnd {
    /// The newest segment.
    pub segment: u32,
    /// The last entry.
    pub last: Position,
    /// The member's term.
    pub term: Term,
}

impl RecordedEnd {
    /// Returns `None` unless the end file is an intact one of this member.
    pub async fn read(disk: &dyn Disk, identity: Identity) -> Result<Option<RecordedEnd>, WalError> {
        let record = EndRecord::read(disk, identity).await?;
        Ok(record.map(|it| RecordedEnd { segment: it.segment, last: it.last, term: it.hard_state.term }))
    }
}

/// Returns the newer of two hard states of one member.
pub(super) fn newer_vote(one: HardState, other: HardState) -> HardState {
    if (one.term, one.vote.is_some()) < (other.term, other.vote.is_some()) { other } else { one }
}

fn checksum(seed: u64, body: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&seed.to_le_bytes()), body)
}

/// Returns how many bytes at the end of a segment of this length are reserved for the trailer. The tiny segments of
/// tests reserve only one sector.
pub(super) fn trailer_bytes(file_bytes: u64) -> u32 {
    if file_bytes < u64::from(16 * BLOCK) { SECTOR } else { BLOCK }
}

/// The end file, open for writing.
#[derive(Default)]
pub(super) struct EndFile {
    /// `None` until the disk has space for the file.
    file: Option<Arc<dyn File>>,
    /// The newest record whose write has been submitted.
    written: Option<EndRecord>,
    in_flight: Option<Pending>,
}

impl EndFile {
    /// Makes `record` durable. A full disk is not an error, because the member must keep running.
    pub async fn write(&mut self, disk: &dyn Disk, identity: Identity, record: EndRecord) -> Result<(), WalError> {
        let written = async {
            if let Some(earlier) = self.in_flight.take() {
                earlier.await?;
            }
            if self.written.replace(record) == Some(record) {
                return Ok(());
            }
            if let Some(file) = &self.file {
                return file.write_at_and_sync(0, record.encode(identity, 0)).await;
            }
            let file = disk.open(END_FILE, OpenMode::Create).await?;
            file.write_at_and_sync(0, record.encode(identity, 0)).await?;
            disk.sync_dir("").await?;
            self.file = Some(file);
            Ok(())
        };
        unless_full(written.await)
    }
}

fn unless_full(written: io::Result<()>) -> Result<(), WalError> {
    match written {
        Err(error) if !is_out_of_space(&error) => Err(WalError::io(END_FILE, "writing")(error)),
        _ => Ok(()),
    }
}

impl Wal {
    /// Returns the entries that this member may have acknowledged but no longer has. They are remembered across
    /// restarts until the log reaches their position again.
    pub fn missing_entries(&self) -> Option<MissingEntries> {
        self.missing.filter(|missing| self.last_position() < missing.last)
    }

    /// Records a loss of entries that a peer has revealed. It becomes durable with the next write of the end file.
    pub fn note_missing(&mut self, missing: MissingEntries) {
        self.missing = MissingEntries::merge(self.missing_entries(), Some(missing));
    }

    /// Declares that this member is the only one in its cluster, so that batches need no trailer. The next membership
    /// change or snapshot marker resets this.
    pub fn set_only_member(&mut self) {
        self.is_only_member = true;
    }

    /// Returns whether the end file is out of date.
    pub fn end_file_lags(&self) -> bool {
        self.end_file.written != Some(self.end_record())
    }

    /// Updates the end file and waits until it is durable. Until then, corruption of the last batch cannot be
    /// distinguished from a torn write.
    pub async fn sync_end_file(&mut self) -> Result<(), WalError> {
        self.begin()?;
        let written = self.write_end_file().await;
        self.end(written)
    }

    /// Like [`Wal::sync_end_file`], but does not wait for the write, so commits can continue. Does nothing while the
    /// previous write is in flight. A later call reports any error of this write.
    pub async fn update_end_file(&mut self) -> Result<(), WalError> {
        let Some(file) = self.end_file.file.clone() else { return self.sync_end_file().await };
        self.begin()?;
        if let Err(error) = self.update_fence().await {
            return self.end(Err(error));
        }
        let earlier = match &mut self.end_file.in_flight {
            Some(earlier) => earlier.as_mut().poll(&mut Context::from_waker(Waker::noop())),
            None => Poll::Ready(Ok(())),
        };
        let Poll::Ready(earlier) = earlier else { return self.end(Ok(())) };
        let record = self.end_record();
        self.end_file.in_flight = Some(file.write_at_and_sync(0, record.encode(self.options.identity, 0)));
        self.end_file.written = Some(record);
        self.end(unless_full(earlier))
    }

    pub(super) async fn write_end_file(&mut self) -> Result<(), WalError> {
        self.update_fence().await?;
        let record = self.end_record();
        self.end_file.write(&*self.disk, self.options.identity, record).await
    }

    /// Returns the end record for the current state of the WAL, with no batch in flight.
    pub(super) fn end_record(&self) -> EndRecord {
        EndRecord {
            segment: self.current.segment,
            durable: self.current.end,
            in_flight: self.current.end,
            changes_membership: false,
            last: self.last_position(),
            hard_state: self.hard_state,
            missing: self.missing_entries(),
        }
    }

    fn last_position(&self) -> Position {
        Position { term: self.last.1, index: self.last.0 }
    }
}

//! Detects an outdated copy of a segment before the checkpoint's. Recovery reads no batch of those, but they hold its values.
//!
//! A copy that was taken before the segment was finished has a valid header, but lacks the later values. It is recognized by two
//! signs, neither of which is enough alone:
//!
//! - The trailer names no later segment. That also holds after a crash, and for the segments of releases without trailers.
//! - The last value that the checkpoint needs is unreadable. That also holds after a flipped bit, with which a member can start.

use std::collections::BTreeSet;

use evenkeel_raft::{HardState, Position};

use super::end::EndRecord;
use super::format::SECTOR;
use super::scan::BatchReader;
use super::segment::{self, Opened};
use super::{LogStart, Salvage, Survey, WalError};
use crate::disk::{Disk, OpenMode, read_at};
use crate::value_log::{ValueRequest, value_crc};

/// Whether the trailer is readable, and names no later segment.
pub(super) async fn is_unfinished(reader: &BatchReader) -> bool {
    let header = reader.header();
    let names_later = |sector: &[u8]| {
        EndRecord::decode(sector, header.identity, header.seed).is_some_and(|end| header.segment < end.segment)
    };
    reader.last_sector().await.is_ok_and(|sector| !names_later(&sector))
}

/// Only a salvage begins a segment that continues no other. An operator has then accepted the state of all earlier ones.
pub(super) fn forget_if_salvaged(unfinished: &mut BTreeSet<u32>, next: &BatchReader) {
    if next.header().previous_end == 0 {
        unfinished.clear();
    }
}

/// Whether a value is wrong. One that occupies the trailer's sector does not count, because no trailer can vouch for that segment.
async fn lacks(segment: &Opened, value: ValueRequest) -> bool {
    let start = u64::from(value.place.offset);
    let end = start + u64::from(value.place.len);
    end <= u64::from(segment.header.file_bytes - SECTOR)
        && read_at(&*segment.file, start..end).await.is_ok_and(|bytes| value_crc(&bytes) != value.crc)
}

impl Survey {
    /// Fails if a segment is missing or is an outdated copy. `last_value` is the last value that the checkpoint needs from it.
    pub async fn check_segment(&self, last_value: ValueRequest) -> Result<(), WalError> {
        let number = last_value.place.segment;
        let offset = last_value.place.offset.into();
        if self.listing.segments.binary_search(&number).is_err() {
            return Err(WalError::MissingSegment { file: segment::path(number) });
        }
        if self.unfinished.contains(&number)
            && lacks(&segment::open(&*self.disk, number, OpenMode::Read).await?, last_value).await
        {
            let what = "the segment lacks its last values, so it is probably an outdated copy".to_owned();
            return Err(WalError::Damaged { file: segment::path(number), offset, what });
        }
        Ok(())
    }
}

impl Salvage {
    /// Makes a segment pass [`Survey::check_segment`], even after the segment `start` of the salvage has been freed.
    pub async fn accept_segment(disk: &dyn Disk, last_value: ValueRequest, start: LogStart) -> Result<(), WalError> {
        let old = segment::open(disk, last_value.place.segment, OpenMode::Write).await?;
        if !lacks(&old, last_value).await {
            return Ok(());
        }
        let record = EndRecord {
            segment: start.segment,
            durable: SECTOR,
            in_flight: SECTOR,
            changes_membership: false,
            last: Position { term: start.term, index: start.index },
            hard_state: HardState::default(),
            missing: None,
        };
        let trailer = record.encode(old.header.identity, old.header.seed);
        let written = old.file.write_at_and_sync((old.header.file_bytes - SECTOR).into(), trailer).await;
        written.map_err(WalError::io(&old.name, "writing the trailer"))
    }
}

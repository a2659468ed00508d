//! Computes how much of a segment is usable, and how much space values need in it.
//!
//! Each batch of writes occupies at least 512 bytes until its segment is freed.

use super::end::trailer_bytes;
use super::format::{BATCH_HEADER, RECORD_HEADER, SECTOR, sector_up};

/// The space for about 2,000 votes.
const VOTES_BYTES: u64 = 1 << 20;

/// Returns the space at the end of a segment that entries and values must leave for votes while there is no next segment.
pub(super) fn reserved_for_votes(file_bytes: u64) -> u64 {
    VOTES_BYTES.min(file_bytes / 8)
}

/// Returns the space that values can always use in a segment of this length. It excludes the header, the trailer and the reserve
/// for votes.
pub fn segment_capacity(file_bytes: u64) -> u64 {
    file_bytes.saturating_sub(u64::from(SECTOR + trailer_bytes(file_bytes)) + reserved_for_votes(file_bytes))
}

/// Returns an upper bound on the space that `count` values with a total of `bytes` need if they are written in `batches` batches.
pub fn space_for_values(count: u64, bytes: u64, batches: u64) -> u64 {
    let unpadded = bytes + count * u64::from(RECORD_HEADER) + batches * u64::from(BATCH_HEADER);
    sector_up(unpadded) + batches.saturating_sub(1) * u64::from(SECTOR)
}

//! Computes how much of a segment is usable, and how much space values need in it.

use super::end::trailer_bytes;
use super::format::{BATCH_HEADER, RECORD_HEADER, SECTOR, sector_up};

/// Returns the space for batches in a segment of this length, which excludes its header and its trailer.
pub fn segment_capacity(file_bytes: u64) -> u64 {
    file_bytes.saturating_sub(u64::from(SECTOR + trailer_bytes(file_bytes)))
}

/// Returns an upper bound on the space that `count` values with a total of `bytes` need if they are written in `batches` batches.
pub fn space_for_values(count: u64, bytes: u64, batches: u64) -> u64 {
    let unpadded = bytes + count * u64::from(RECORD_HEADER) + batches * u64::from(BATCH_HEADER);
    sector_up(unpadded) + batches.saturating_sub(1) * u64::from(SECTOR)
}

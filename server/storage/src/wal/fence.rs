//! The fence is a file that prevents older builds from starting while the member is missing entries.
//!
//! Builds that predate end records do not know that entries are missing, and could vote for a candidate that lacks
//! them. At startup they read the header of every segment, and they exit without changing anything if one has an
//! unknown format. The fence is such a header, stored under a segment number that is never used.

use bytes::{BufMut, Bytes};

use super::format::{SECTOR, SEGMENT_MAGIC};
use super::{WAL_DIR, Wal, WalError, is_out_of_space, segment};
use crate::disk::OpenMode;

/// The segment number in the fence's file name.
pub(super) const FENCE: u32 = 0;
/// No release will have this format.
const UNKNOWN_FORMAT: u32 = u32::MAX;

impl Wal {
    /// Creates the fence if entries are missing, and removes it when they have been restored. A full disk only
    /// postpones the update.
    pub(super) async fn update_fence(&mut self) -> Result<(), WalError> {
        let is_wanted = self.missing_entries().is_some();
        if is_wanted == self.has_fence {
            return Ok(());
        }
        let name = segment::path(FENCE);
        let updated = async {
            if is_wanted {
                let file = self.disk.open(&name, OpenMode::Create).await?;
                // Even an empty file stops older builds, so it must be removed later.
                self.has_fence = true;
                file.write_at_and_sync(0, header()).await?;
            } else {
                self.disk.remove(&name).await?;
                self.has_fence = false;
            }
            self.disk.sync_dir(WAL_DIR).await
        };
        match updated.await {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound && !is_wanted => self.has_fence = false,
            Err(error) if !is_out_of_space(&error) => return Err(WalError::io(&name, "updating")(error)),
            _ => {}
        }
        Ok(())
    }
}

fn header() -> Bytes {
    let mut out = SEGMENT_MAGIC.to_vec();
    out.put_u32_le(UNKNOWN_FORMAT);
    out.resize(SECTOR as usize - 4, 0);
    out.put_u32_le(crc32c::crc32c(&out));
    out.into()
}

//! Writes the trailer of a WAL segment past the page cache, which would send a whole page to the device for its one sector.
//!
//! Such a write waits for the device, so the write of the batch is started before it. One sync still makes both durable.
//! Wherever direct I/O is refused, as on a device with larger sectors, the caller uses the page cache instead.

#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "this is part of the real `Disk`")]

use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::sync::{Arc, Weak};
use std::{fs, io};

const SECTOR_BYTES: usize = 512;
/// The page cache holds a file in units of up to this size. Direct and cached writes must never meet in one of them.
const UNIT_BYTES_MAX: u64 = 2 << 20;

#[repr(align(4096))]
struct Aligned([u8; SECTOR_BYTES]);

/// A second handle for the file that was last written, or `None` if that file has refused direct I/O.
#[derive(Default)]
pub(super) struct DirectWriter {
    of: Weak<fs::File>,
    direct: Option<fs::File>,
}

impl DirectWriter {
    /// Writes `sector` at `offset`, while the device also writes the range `cached`, which the caller has just changed. Returns false
    /// if the caller must write the sector itself.
    pub fn write(&mut self, file: &Arc<fs::File>, cached: Range<u64>, offset: u64, sector: &[u8]) -> io::Result<bool> {
        let is_apart = cached.end + UNIT_BYTES_MAX <= offset && offset.is_multiple_of(SECTOR_BYTES as u64);
        let Some(sector) = sector.try_into().ok().filter(|_| is_apart).map(Aligned) else { return Ok(false) };
        if self.of.as_ptr() != Arc::as_ptr(file) {
            // The file may have been renamed since it was opened.
            let path = format!("/proc/self/fd/{}", file.as_raw_fd());
            self.direct = fs::OpenOptions::new().write(true).custom_flags(libc::O_DIRECT).open(path).ok();
            self.of = Arc::downgrade(file);
        }
        let Some(direct) = &self.direct else { return Ok(false) };
        start_writeback(file, cached);
        match direct.write_all_at(&sector.0, offset) {
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => self.direct = None,
            written => written?,
        }
        Ok(self.direct.is_some())
    }
}

/// This only gives the device a head start. The sync that follows reports any error.
#[allow(unsafe_code, reason = "no library that this crate uses has the call")]
fn start_writeback(file: &fs::File, range: Range<u64>) {
    let offset = range.start.cast_signed();
    let len = (range.end - range.start).cast_signed();
    // SAFETY: the call takes no pointer, and the descriptor is open.
    unsafe { libc::sync_file_range(file.as_raw_fd(), offset, len, libc::SYNC_FILE_RANGE_WRITE) };
}

#[test]
fn cached_reads_see_each_sector_and_a_near_one_is_left_to_the_caller() {
    // Unlike the temporary directory, the build directory is hardly ever in memory.
    let dir = std::env::current_exe().unwrap().with_file_name("");
    let file = Arc::new(tempfile::tempfile_in(dir).unwrap());
    let offset = 2 * UNIT_BYTES_MAX;
    file.write_all_at(&vec![0; offset as usize + SECTOR_BYTES], 0).unwrap();
    let mut writer = DirectWriter::default();
    let mut read = [0; SECTOR_BYTES];
    for byte in 1..4 {
        let is_written = writer.write(&file, 0..512, offset, &[byte; SECTOR_BYTES]).unwrap();
        file.read_exact_at(&mut read, offset).unwrap();
        assert_eq!(read, [if is_written { byte } else { 0 }; SECTOR_BYTES]);
    }
    assert!(!writer.write(&file, 0..UNIT_BYTES_MAX + 1, offset, &[9; SECTOR_BYTES]).unwrap());
    assert!(!writer.write(&file, 0..512, offset, b"short").unwrap());
}

//! The model's directory operations, reads and writes. They mirror the `Disk` trait but return immediately.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_storage::OpenMode;

use super::Choice;
use super::image::all_zero;
use super::inode::{Change, Inode, SECTOR_BYTES};
use super::names::{Ino, NameChange, Target, ancestors, normal, parent};
use super::store::Store;

/// Only reads of at least this size can return a flipped bit. That includes scans but not reads of typical single
/// values.
const ROT_READ_BYTES: usize = 32 << 10;

/// An open file of one process.
#[derive(Clone, Debug)]
pub struct Handle {
    pub(super) ino: Ino,
    pub(super) path: String,
    pub(super) epoch: u64,
    writable: bool,
}

impl Handle {
    /// Returns whether both handles refer to the same file, even if it has been renamed.
    pub fn is_same_file(&self, other: &Handle) -> bool {
        self.ino == other.ino
    }
}

impl Store {
    /// Creates a directory and its parents. Like files, they are durable only after a sync of their parent directory.
    pub fn create_dir_all(&mut self, epoch: u64, dir: &str) -> io::Result<()> {
        self.enter(epoch)?;
        let dir = normal(dir);
        let mut missing: Vec<&str> = ancestors(dir).filter(|path| self.names.get(path).is_none()).collect();
        missing.reverse();
        for path in missing {
            let seq = self.next_seq();
            self.names.change(seq, NameChange::Link { path: path.to_owned(), target: Target::Dir });
        }
        Ok(())
    }

    /// Returns the sorted names of the regular files in `dir`.
    pub fn list(&mut self, epoch: u64, dir: &str) -> io::Result<Vec<String>> {
        self.enter(epoch)?;
        match self.names.get(normal(dir)) {
            Some(Target::Dir) => Ok(self.names.files_in(normal(dir))),
            _ => Err(io::ErrorKind::NotFound.into()),
        }
    }

    /// Opens a file.
    pub fn open(&mut self, epoch: u64, path: &str, mode: OpenMode) -> io::Result<Handle> {
        self.enter(epoch)?;
        let path = normal(path);
        let ino = match (self.names.get(path), mode) {
            (Some(Target::Dir), _) => return Err(io::ErrorKind::IsADirectory.into()),
            (Some(Target::File(ino)), _) => ino,
            (None, OpenMode::Create) if self.names.get(parent(path)) == Some(Target::Dir) => {
                if self.faults.full {
                    return Err(self.fail(libc::ENOSPC));
                }
                self.last_ino += 1;
                let ino = Ino(self.last_ino);
                let seq = self.next_seq();
                self.inodes.insert(ino, Inode::default());
                self.names.change(seq, NameChange::Link { path: path.to_owned(), target: Target::File(ino) });
                ino
            }
            (None, _) => return Err(io::ErrorKind::NotFound.into()),
        };
        let open = self.inodes.values().filter(|inode| 0 < inode.handles).count();
        if self.files_max <= open {
            // The open-file limit is not a disk fault, so it is not counted as one and does not excuse a member's
            // failure.
            return Err(io::Error::from_raw_os_error(libc::EMFILE));
        }
        self.inode(ino).handles += 1;
        Ok(Handle { ino, path: path.to_owned(), epoch, writable: mode != OpenMode::Read })
    }

    /// Duplicates a handle. Both handles must be closed.
    pub fn share(&mut self, handle: &Handle) -> Handle {
        if handle.epoch == self.epoch {
            self.inode(handle.ino).handles += 1;
        }
        handle.clone()
    }

    /// Draws the total duration of this number of consecutive reads.
    pub fn read_time(&mut self, reads: usize) -> Duration {
        let time = self.faults.slow_read.as_ref().unwrap_or(&self.usual.read);
        (0..reads).map(|_| self.choices.within(Choice::Read, time)).sum()
    }

    /// Returns whether a read at this offset can be served without waiting. That is true for three of four pages, unless
    /// reads are slow.
    pub fn is_cached(&self, offset: u64) -> bool {
        self.faults.slow_read.is_none() && (offset / 4096) % 4 != 3
    }

    /// Draws the duration of a directory operation.
    pub fn name_time(&mut self) -> Duration {
        self.choices.within(Choice::Name, self.faults.slow_name.as_ref().unwrap_or(&self.usual.name))
    }

    /// Reads from the page cache for the simulator's own inspection. It takes no time and ignores all faults.
    pub fn peek(&self, path: &str, offset: u64, len: usize) -> Option<Bytes> {
        let mut bytes = vec![0; len];
        self.inodes[&self.file_of(path)?].view.read(offset, &mut bytes).then(|| bytes.into())
    }

    /// Closes a handle.
    pub fn close(&mut self, handle: &Handle) {
        if handle.epoch == self.epoch {
            self.inode(handle.ino).handles -= 1;
            self.collect(handle.ino);
        }
    }

    /// Renames a file, replacing the target.
    pub fn rename(&mut self, epoch: u64, from: &str, to: &str) -> io::Result<()> {
        self.enter(epoch)?;
        let from = normal(from);
        let to = normal(to);
        let target @ Target::File(_) = self.names.get(from).ok_or(io::ErrorKind::NotFound)? else {
            return Err(io::ErrorKind::Unsupported.into());
        };
        match self.names.get(to) {
            Some(Target::Dir) => return Err(io::ErrorKind::IsADirectory.into()),
            _ if self.names.get(parent(to)) != Some(Target::Dir) => return Err(io::ErrorKind::NotFound.into()),
            _ => {}
        }
        let seq = self.next_seq();
        self.names.change(seq, NameChange::Rename { from: from.to_owned(), to: to.to_owned(), target });
        Ok(())
    }

    /// Unlinks a file. Its contents remain as long as it is open.
    pub fn remove(&mut self, epoch: u64, path: &str) -> io::Result<()> {
        self.enter(epoch)?;
        self.file_of(path).ok_or(io::ErrorKind::NotFound)?;
        let seq = self.next_seq();
        self.names.change(seq, NameChange::Unlink { path: normal(path).to_owned() });
        Ok(())
    }

    /// The file's length, writes not yet durable included.
    pub fn len(&mut self, handle: &Handle) -> io::Result<u64> {
        self.enter(handle.epoch)?;
        Ok(self.inode(handle.ino).view.len())
    }

    /// Fills `buffer` from `offset`.
    pub fn read(&mut self, handle: &Handle, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.enter(handle.epoch)?;
        self.counters.reads += 1;
        self.counters.read_bytes += buffer.len() as u64;
        if !self.inode(handle.ino).view.read(offset, buffer) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let old = self.inode(handle.ino).last_write.saturating_sub(offset).min(buffer.len() as u64);
        let long = ROT_READ_BYTES <= buffer.len() && 0 < old;
        if long && self.choices.chance(Choice::Rot, self.faults.rot) {
            self.counters.silent_faults += 1;
            let bit = self.choices.below(Choice::Rot, 8 * old);
            buffer[(bit / 8) as usize] ^= 1 << (bit % 8);
        }
        Ok(())
    }

    /// Writes `data` at `offset`. The data is visible immediately and durable after a sync.
    pub fn write(&mut self, handle: &Handle, offset: u64, data: Bytes) -> io::Result<()> {
        let end = offset.checked_add(data.len() as u64).ok_or(io::ErrorKind::InvalidInput)?;
        self.admit_change(handle, end)?;
        self.counters.written_bytes += data.len() as u64;
        let lands_at = match self.faults.misdirect.take() {
            Some(shift) => offset.saturating_add_signed(shift),
            None => offset,
        };
        let seq = self.next_seq();
        self.counters.silent_faults += u64::from(lands_at != offset);
        let inode = self.inode(handle.ino);
        inode.astray |= lands_at != offset;
        // The trailer in a segment's last sector is rewritten with every batch, so its offset does not indicate where
        // the batches end.
        let is_trailer = end == inode.view.len() && end - offset == SECTOR_BYTES;
        if !all_zero(&data) && !is_trailer {
            inode.last_write = offset;
        }
        inode.change(seq, Change::Write { offset, lands_at, data });
        Ok(())
    }

    /// Truncates or extends the file.
    pub fn set_len(&mut self, handle: &Handle, len: u64) -> io::Result<()> {
        self.admit_change(handle, len)?;
        let seq = self.next_seq();
        self.inode(handle.ino).change(seq, Change::SetLen(len));
        Ok(())
    }

    /// Runs at the start of every operation. Fails if the calling process has died or the `fuse` fault has triggered.
    pub(super) fn enter(&mut self, epoch: u64) -> io::Result<()> {
        if epoch != self.epoch {
            return Err(dead());
        }
        match &mut self.faults.fuse {
            Some(0) => Err(self.fail(libc::EIO)),
            Some(left) => {
                *left -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }

    fn admit_change(&mut self, handle: &Handle, end: u64) -> io::Result<()> {
        self.enter(handle.epoch)?;
        if !handle.writable {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        if self.choices.chance(Choice::Error, self.faults.write_error) {
            return Err(self.fail(libc::EIO));
        }
        if self.faults.full && self.inode(handle.ino).view.len() < end {
            return Err(self.fail(libc::ENOSPC));
        }
        self.counters.writes += 1;
        Ok(())
    }
}

pub(super) fn dead() -> io::Error {
    io::Error::other("the process that opened this file has died")
}

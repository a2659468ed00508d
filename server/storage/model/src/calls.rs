//! The calls of the `Disk` seam, without waiting: names, reads, writes.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_storage::OpenMode;

use super::Choice;
use super::image::all_zero;
use super::inode::{Change, Inode, SECTOR_BYTES};
use super::names::{Ino, NameChange, Target, ancestors, normal, parent};
use super::store::Store;

/// Reads of at least so many bytes may meet rot: scans do, reads of single values are too short.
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
    /// Both lead to one file, whatever it is called by now.
    pub fn is_same_file(&self, other: &Handle) -> bool {
        self.ino == other.ino
    }
}

impl Store {
    /// Creates a directory and its parents. Names of directories are durable like all names.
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

    /// The plain file names in `dir`, sorted.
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
                let (ino, seq) = (Ino(self.last_ino), self.next_seq());
                self.inodes.insert(ino, Inode::default());
                self.names.change(seq, NameChange::Link { path: path.to_owned(), target: Target::File(ino) });
                ino
            }
            (None, _) => return Err(io::ErrorKind::NotFound.into()),
        };
        let open = self.inodes.values().filter(|inode| 0 < inode.handles).count();
        if self.files_max <= open {
            // No fault of the disk: nobody is excused by it.
            return Err(io::Error::from_raw_os_error(libc::EMFILE));
        }
        self.inode(ino).handles += 1;
        Ok(Handle { ino, path: path.to_owned(), epoch, writable: mode != OpenMode::Read })
    }

    /// The same file once more; both have to be closed.
    pub fn share(&mut self, handle: &Handle) -> Handle {
        if handle.epoch == self.epoch {
            self.inode(handle.ino).handles += 1;
        }
        handle.clone()
    }

    /// How long so many reads take that follow each other.
    pub fn read_time(&mut self, reads: usize) -> Duration {
        let time = self.faults.slow_read.as_ref().unwrap_or(&self.usual.read);
        (0..reads).map(|_| self.choices.within(Choice::Read, time)).sum()
    }

    /// How long a call on a name takes.
    pub fn name_time(&mut self) -> Duration {
        self.choices.within(Choice::Name, self.faults.slow_name.as_ref().unwrap_or(&self.usual.name))
    }

    /// Looks at what reads see, as nobody but the simulator can: at once, whatever is wrong with the disk.
    pub fn peek(&self, path: &str, offset: u64, len: usize) -> Option<Bytes> {
        let mut bytes = vec![0; len];
        self.inodes[&self.file_of(path)?].view.read(offset, &mut bytes).then(|| bytes.into())
    }

    /// Ends the use of a handle.
    pub fn close(&mut self, handle: &Handle) {
        if handle.epoch == self.epoch {
            self.inode(handle.ino).handles -= 1;
            self.collect(handle.ino);
        }
    }

    /// Renames a file, replacing the target.
    pub fn rename(&mut self, epoch: u64, from: &str, to: &str) -> io::Result<()> {
        self.enter(epoch)?;
        let (from, to) = (normal(from), normal(to));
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

    /// Removes a name; the file stays while it is open.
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

    /// Writes `data` at `offset`; seen at once, durable after a sync.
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
        // The last sector of a segment is rewritten with every batch, and says nothing about where the batches end.
        let is_trailer = end == inode.view.len() && end - offset == SECTOR_BYTES;
        if !all_zero(&data) && !is_trailer {
            inode.last_write = offset;
        }
        inode.change(seq, Change::Write { offset, lands_at, data });
        Ok(())
    }

    /// Cuts or grows the file.
    pub fn set_len(&mut self, handle: &Handle, len: u64) -> io::Result<()> {
        self.admit_change(handle, len)?;
        let seq = self.next_seq();
        self.inode(handle.ino).change(seq, Change::SetLen(len));
        Ok(())
    }

    /// The gate of every call: dead processes and blown fuses end here.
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
    io::Error::other("the process that opened this is dead")
}

//! The state of one disk. The caller passes the current time where it matters, and no method blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use super::Choices;
use super::fault::Faults;
use super::image::Image;
use super::inode::Inode;
use super::names::{Ino, NameChange, Names, Target, ancestors, normal, parent};
use super::syncs::InFlight;

/// Counters of a disk's operations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// The number of writes and length changes.
    pub writes: u64,
    /// The number of bytes written.
    pub written_bytes: u64,
    /// The number of file syncs started.
    pub syncs: u64,
    /// The number of directory syncs started.
    pub dir_syncs: u64,
    /// The number of reads.
    pub reads: u64,
    /// The number of bytes read.
    pub read_bytes: u64,
    /// The number of operations that failed because of an injected fault.
    pub errors: u64,
    /// The number of faults that caused no error: flipped bits, syncs that did nothing, misdirected writes and moved
    /// files.
    pub silent_faults: u64,
}

/// The normal latencies of a disk. The duration of each operation is drawn from its range.
#[derive(Clone, Debug, PartialEq)]
pub struct Latencies {
    /// The latency of a sync.
    pub sync: Range<Duration>,
    /// The latency of a read.
    pub read: Range<Duration>,
    /// The latency of a directory operation: list, open, create, rename or remove.
    pub name: Range<Duration>,
}

#[doc(hidden)]
pub use self::Latencies as Pace;

impl Latencies {
    /// Returns latencies in which only syncs take time.
    pub fn of_syncs(sync: Range<Duration>) -> Latencies {
        Latencies { sync, read: Duration::ZERO..Duration::ZERO, name: Duration::ZERO..Duration::ZERO }
    }
}

/// All files and directories of one disk.
#[derive(Clone)]
pub struct Store {
    pub(super) names: Names,
    pub(super) inodes: BTreeMap<Ino, Inode>,
    pub(super) choices: Arc<dyn Choices>,
    pub(super) in_flight: Vec<InFlight>,
    pub(super) usual: Latencies,
    /// The number of bytes per second that the healthy disk writes, if that is limited.
    pub(super) usual_bandwidth: Option<u64>,
    /// The time at which the writeback of all writes ends.
    pub(super) idle_at: Duration,
    /// The maximum number of open files.
    pub(super) files_max: usize,
    pub(super) faults: Faults,
    pub(super) counters: Counters,
    /// How many of the counted errors were for lack of space.
    space_errors: u64,
    pub(super) epoch: u64,
    pub(super) last_seq: u64,
    pub(super) last_ino: u64,
    pub(super) last_sync: u64,
    copy: Option<Copied>,
    /// See [`Store::has_corrupt_file`].
    corrupt: BTreeSet<Ino>,
}

/// A disk as it was when it was copied.
#[derive(Clone)]
struct Copied {
    names: Names,
    files: BTreeMap<Ino, Image>,
    corrupt: BTreeSet<Ino>,
}

impl Store {
    /// Creates an empty disk. `usual` gives its latencies while it is healthy.
    pub fn new(choices: Arc<dyn Choices>, usual: Latencies) -> Store {
        Store {
            names: Names::default(),
            inodes: BTreeMap::new(),
            choices,
            in_flight: Vec::new(),
            usual,
            usual_bandwidth: None,
            idle_at: Duration::ZERO,
            files_max: usize::MAX,
            faults: Faults::default(),
            counters: Counters::default(),
            space_errors: 0,
            epoch: 0,
            last_seq: 0,
            last_ino: 0,
            last_sync: 0,
            copy: None,
            corrupt: BTreeSet::new(),
        }
    }

    /// Replaces the source of random decisions.
    pub fn choose_by(&mut self, choices: Arc<dyn Choices>) {
        self.choices = choices;
    }

    /// Returns the epoch, which increases with every crash. A handle from an older epoch belongs to a dead process.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Returns the active faults.
    pub fn faults(&self) -> &Faults {
        &self.faults
    }

    /// Changes the faults. Syncs that a stuck disk has blocked resume when that fault is turned off.
    pub fn set_faults(&mut self, now: Duration, change: impl FnOnce(&mut Faults)) {
        self.settle(now);
        let bandwidth = self.bandwidth();
        change(&mut self.faults);
        self.rescale_writeback(now, bandwidth);
        self.reschedule(now);
    }

    /// Sets the maximum number of open files.
    pub fn limit_files(&mut self, files_max: usize) {
        self.files_max = files_max;
    }

    /// Returns the disk's operation counters.
    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// Returns the number of injected errors other than a lack of space.
    pub fn io_errors(&self) -> u64 {
        self.counters.errors - self.space_errors
    }

    /// Every file and its length, in the order of the paths.
    pub fn files(&self) -> Vec<(String, u64)> {
        self.names.files().map(|(path, ino)| (path.to_owned(), self.inodes[&ino].view.len())).collect()
    }

    /// Returns the offset after the last nonzero byte of `path`, which bounds the range in which corruption matters.
    pub fn used_len(&self, path: &str) -> u64 {
        self.file_of(path).map_or(0, |ino| self.inodes[&ino].view.used_len())
    }

    /// Returns whether the current contents of this range of `path` would survive any power loss.
    pub fn is_durable(&mut self, now: Duration, path: &str, offset: u64, len: u64) -> bool {
        self.settle(now);
        self.file_of(path).is_some_and(|ino| {
            self.names.is_durable(normal(path)) && self.inodes[&ino].is_durable(offset..offset + len)
        })
    }

    /// Flips the bits of `mask` at `offset`, both in the cache and on the disk. Returns false if the byte does not
    /// exist.
    pub fn rot(&mut self, path: &str, offset: u64, mask: u8) -> bool {
        let Some(inode) = self.file_of(path).and_then(|ino| self.inodes.get_mut(&ino)) else { return false };
        let mut hit = false;
        for image in [&mut inode.view, &mut inode.durable] {
            let mut byte = [0];
            if image.read(offset, &mut byte) {
                image.write(offset, &[byte[0] ^ mask]);
                hit = true;
            }
        }
        self.counters.silent_faults += u64::from(hit);
        self.corrupt.extend(self.file_of(path).filter(|_| hit));
        hit
    }

    /// Whether a file still exists that [`Store::rot`], [`Store::truncate`] or [`Store::move_file`] has changed.
    pub fn has_corrupt_file(&self) -> bool {
        !self.corrupt.is_empty() && self.names.files().any(|(_, ino)| self.corrupt.contains(&ino))
    }

    /// Makes [`Store::has_corrupt_file`] ignore the earlier changes to this file, because they were undone or repaired.
    pub fn mark_repaired(&mut self, path: &str) {
        self.file_of(path).inspect(|ino| _ = self.corrupt.remove(ino));
    }

    /// Durably overwrites bytes of a file, regardless of active faults. This undoes [`Store::rot`].
    pub fn restore_bytes(&mut self, path: &str, offset: u64, bytes: &[u8]) {
        let Some(inode) = self.file_of(path).and_then(|ino| self.inodes.get_mut(&ino)) else { return };
        inode.view.write(offset, bytes);
        inode.durable.write(offset, bytes);
    }

    /// Durably shortens a file, regardless of active faults.
    pub fn truncate(&mut self, path: &str, len: u64) {
        let Some(inode) = self.file_of(path).and_then(|ino| self.inodes.get_mut(&ino)) else { return };
        inode.view.set_len(len);
        inode.durable.set_len(len);
        self.counters.silent_faults += 1;
        self.corrupt.extend(self.file_of(path));
    }

    /// Durably renames a file within its directory, regardless of active faults. Does nothing if the file does not
    /// exist.
    pub fn move_file(&mut self, from: &str, to: &str) {
        let Some(ino) = self.file_of(from) else { return };
        let seq = self.next_seq();
        let dir = parent(to);
        self.names
            .change(seq, NameChange::Rename { from: from.to_owned(), to: to.to_owned(), target: Target::File(ino) });
        self.names.sync(dir, seq);
        self.counters.silent_faults += 1;
        self.corrupt.insert(ino);
    }

    pub(super) fn file_of(&self, path: &str) -> Option<Ino> {
        match self.names.get(normal(path)) {
            Some(Target::File(ino)) => Some(ino),
            _ => None,
        }
    }

    /// Counts and returns the error of an injected fault.
    pub(super) fn fail(&mut self, errno: i32) -> io::Error {
        self.counters.errors += 1;
        self.space_errors += u64::from(errno == libc::ENOSPC);
        io::Error::from_raw_os_error(errno)
    }

    pub(super) fn inode(&mut self, ino: Ino) -> &mut Inode {
        self.inodes.get_mut(&ino).expect("an open file has an inode")
    }

    /// Frees a file if it has neither a name nor an open handle.
    pub(super) fn collect(&mut self, ino: Ino) {
        if self.inodes.get(&ino).is_some_and(|inode| inode.handles == 0) && !self.names.mentions(ino) {
            self.inodes.remove(&ino);
        }
    }

    pub(super) fn next_seq(&mut self) -> u64 {
        self.last_seq += 1;
        self.last_seq
    }

    /// Saves a copy of the disk's current contents for [`Store::put_back`].
    pub fn copy(&mut self) {
        self.copy = Some(self.contents());
    }

    /// Replaces the disk's contents with those of `source`.
    pub fn copy_from(&mut self, source: &Store) {
        (self.copy, self.last_ino, self.last_seq) =
            (Some(source.contents()), self.last_ino.max(source.last_ino), self.last_seq.max(source.last_seq));
        self.put_back();
    }

    /// Returns the contents of all files, by path.
    pub fn images(&self) -> BTreeMap<String, Image> {
        self.names.files().map(|(path, ino)| (path.to_owned(), self.inodes[&ino].view.clone())).collect()
    }

    /// Durably replaces the disk's contents with these files.
    pub fn set_images(&mut self, files: BTreeMap<String, Image>) {
        self.wipe();
        for (path, view) in files {
            self.last_ino += 1;
            let ino = Ino(self.last_ino);
            self.inodes.insert(ino, Inode { durable: view.clone(), view, ..Inode::default() });
            for dir in ancestors(parent(&path)) {
                self.names.change(0, NameChange::Link { path: dir.to_owned(), target: Target::Dir });
            }
            self.names.change(0, NameChange::Link { path, target: Target::File(ino) });
        }
        self.names = self.names.settled();
    }

    fn contents(&self) -> Copied {
        let files = self.names.files().map(|(_, ino)| (ino, self.inodes[&ino].view.clone())).collect();
        Copied { names: self.names.settled(), files, corrupt: self.corrupt.clone() }
    }

    /// Restores the contents that [`Store::copy`] saved. Returns false if there is no copy.
    pub fn put_back(&mut self) -> bool {
        let Some(copy) = &self.copy else { return false };
        let names = copy.names.settled();
        let inode = |view: &Image| Inode { durable: view.clone(), view: view.clone(), ..Inode::default() };
        let inodes = copy.files.iter().map(|(ino, view)| (*ino, inode(view))).collect();
        let corrupt = copy.corrupt.clone();
        self.wipe();
        (self.names, self.inodes, self.corrupt) = (names, inodes, corrupt);
        true
    }

    /// Flips one bit in the used part of some file. `below` receives the total number of used bytes and chooses one.
    pub fn damage(&mut self, below: impl FnOnce(u64) -> u64) {
        let files: Vec<(String, u64)> =
            self.names.files().map(|(path, ino)| (path.to_owned(), self.inodes[&ino].view.used_len())).collect();
        let all: u64 = files.iter().map(|(_, len)| len).sum();
        if all == 0 {
            return;
        }
        let mut place = below(all);
        for (path, len) in files {
            if place < len {
                self.rot(&path, place, 1 << (place % 8));
                return;
            }
            place -= len;
        }
    }

    /// Erases the disk.
    pub fn wipe(&mut self) {
        self.new_epoch();
        self.names = Names::default();
        self.inodes.clear();
        self.corrupt.clear();
        self.in_flight.clear();
        self.abandon_writeback();
    }

    /// Starts a new epoch, which invalidates all handles.
    pub(super) fn new_epoch(&mut self) {
        self.epoch += 1;
        self.faults.fuse = None;
        self.inodes.values_mut().for_each(|inode| inode.handles = 0);
    }
}

//! The state of one disk. Told the time with every call; never waits.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use super::Choices;
use super::fault::Faults;
use super::image::Image;
use super::inode::Inode;
use super::names::{Ino, NameChange, Names, Target, normal, parent};
use super::syncs::InFlight;

/// What a disk did so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Writes and changes of length.
    pub writes: u64,
    /// Bytes in them.
    pub written_bytes: u64,
    /// Syncs of files begun.
    pub syncs: u64,
    /// Syncs of directories begun.
    pub dir_syncs: u64,
    /// Reads.
    pub reads: u64,
    /// Bytes in them.
    pub read_bytes: u64,
    /// Calls that failed by a fault.
    pub errors: u64,
    /// Faults that no call told of: flipped bits, syncs that did nothing, writes that went astray.
    pub silent_faults: u64,
}

/// How long calls usually take, drawn for each.
#[derive(Clone, Debug, PartialEq)]
pub struct Pace {
    /// A sync.
    pub sync: Range<Duration>,
    /// A read.
    pub read: Range<Duration>,
    /// A call on a name: to list, open, create, rename or remove.
    pub name: Range<Duration>,
}

impl Pace {
    /// Only syncs take time.
    pub fn of_syncs(sync: Range<Duration>) -> Pace {
        Pace { sync, read: Duration::ZERO..Duration::ZERO, name: Duration::ZERO..Duration::ZERO }
    }
}

/// All files and names of one disk.
#[derive(Clone)]
pub struct Store {
    pub(super) names: Names,
    pub(super) inodes: BTreeMap<Ino, Inode>,
    pub(super) choices: Arc<dyn Choices>,
    pub(super) in_flight: Vec<InFlight>,
    pub(super) usual: Pace,
    /// Files that may be open at once.
    pub(super) files_max: usize,
    pub(super) faults: Faults,
    pub(super) counters: Counters,
    pub(super) epoch: u64,
    pub(super) last_seq: u64,
    pub(super) last_ino: u64,
    pub(super) last_sync: u64,
    copy: Option<Copied>,
}

/// A disk as it was when it was copied.
#[derive(Clone)]
struct Copied {
    names: Names,
    files: BTreeMap<Ino, Image>,
}

impl Store {
    /// An empty disk. `usual` is its pace when it is healthy.
    pub fn new(choices: Arc<dyn Choices>, usual: Pace) -> Store {
        Store {
            names: Names::default(),
            inodes: BTreeMap::new(),
            choices,
            in_flight: Vec::new(),
            usual,
            files_max: usize::MAX,
            faults: Faults::default(),
            counters: Counters::default(),
            epoch: 0,
            last_seq: 0,
            last_ino: 0,
            last_sync: 0,
            copy: None,
        }
    }

    /// Has somebody else decide from now on.
    pub fn choose_by(&mut self, choices: Arc<dyn Choices>) {
        self.choices = choices;
    }

    /// Grows with every crash; a handle of an older epoch belongs to a dead process.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// The faults at this moment.
    pub fn faults(&self) -> &Faults {
        &self.faults
    }

    /// Changes the faults; syncs held up by a stuck disk go on when it is no longer stuck.
    pub fn set_faults(&mut self, now: Duration, change: impl FnOnce(&mut Faults)) {
        self.settle(now);
        change(&mut self.faults);
        self.reschedule(now);
    }

    /// Lets a process have so many files open at once.
    pub fn limit_files(&mut self, files_max: usize) {
        self.files_max = files_max;
    }

    /// What the disk did so far.
    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// Every file and its length, in the order of the paths.
    pub fn files(&self) -> Vec<(String, u64)> {
        self.names.files().map(|(path, ino)| (path.to_owned(), self.inodes[&ino].view.len())).collect()
    }

    /// The end of the last byte of `path` that is not zero: where bit rot can hit something.
    pub fn used_len(&self, path: &str) -> u64 {
        self.file_of(path).map_or(0, |ino| self.inodes[&ino].view.used_len())
    }

    /// True when these bytes of `path`, as reads see them now, would survive a power loss whatever it keeps.
    pub fn is_durable(&mut self, now: Duration, path: &str, offset: u64, len: u64) -> bool {
        self.settle(now);
        self.file_of(path).is_some_and(|ino| {
            self.names.is_durable(normal(path)) && self.inodes[&ino].is_durable(offset..offset + len)
        })
    }

    /// Flips the bits of `mask` at `offset`, in the cache and on the medium; false when there is no such byte.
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
        hit
    }

    /// Renames a file within its directory, durably and whatever faults are on. Does nothing when there is no such file.
    pub fn move_file(&mut self, from: &str, to: &str) {
        let Some(ino) = self.file_of(from) else { return };
        let (seq, dir) = (self.next_seq(), parent(to));
        self.names
            .change(seq, NameChange::Rename { from: from.to_owned(), to: to.to_owned(), target: Target::File(ino) });
        self.names.sync(dir, seq);
        self.counters.silent_faults += 1;
    }

    pub(super) fn file_of(&self, path: &str) -> Option<Ino> {
        match self.names.get(normal(path)) {
            Some(Target::File(ino)) => Some(ino),
            _ => None,
        }
    }

    /// An error by a fault, counted.
    pub(super) fn fail(&mut self, errno: i32) -> io::Error {
        self.counters.errors += 1;
        io::Error::from_raw_os_error(errno)
    }

    pub(super) fn inode(&mut self, ino: Ino) -> &mut Inode {
        self.inodes.get_mut(&ino).expect("an open file has an inode")
    }

    /// Frees a file that nobody can reach any more.
    pub(super) fn collect(&mut self, ino: Ino) {
        if self.inodes.get(&ino).is_some_and(|inode| inode.handles == 0) && !self.names.mentions(ino) {
            self.inodes.remove(&ino);
        }
    }

    pub(super) fn next_seq(&mut self) -> u64 {
        self.last_seq += 1;
        self.last_seq
    }

    /// Remembers everything as it is now.
    pub fn copy(&mut self) {
        let files = self.names.files().map(|(_, ino)| (ino, self.inodes[&ino].view.clone())).collect();
        self.copy = Some(Copied { names: self.names.settled(), files });
    }

    /// Everything is as it was when it was copied. False when it never was.
    pub fn put_back(&mut self) -> bool {
        let Some(copy) = &self.copy else { return false };
        let names = copy.names.settled();
        let inode = |view: &Image| Inode { durable: view.clone(), view: view.clone(), ..Inode::default() };
        let inodes = copy.files.iter().map(|(ino, view)| (*ino, inode(view))).collect();
        self.wipe();
        (self.names, self.inodes) = (names, inodes);
        true
    }

    /// Flips a bit of a byte that is not zero, in some file. `below` chooses one of so many bytes.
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

    /// Loses everything.
    pub fn wipe(&mut self) {
        self.new_epoch();
        self.names = Names::default();
        self.inodes.clear();
        self.in_flight.clear();
    }

    /// Every handle becomes that of a dead process.
    pub(super) fn new_epoch(&mut self) {
        self.epoch += 1;
        self.faults.fuse = None;
        self.inodes.values_mut().for_each(|inode| inode.handles = 0);
    }
}

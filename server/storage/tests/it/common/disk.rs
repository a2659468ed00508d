//! Implements the `Disk` trait on the disk model, without latency: every operation is complete when the call returns.
//!
//! The model decides what survives a power loss. This module adds precisely targeted faults, such as the failure of the
//! n-th change or the corruption of one byte.

use std::future::ready;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use evenkeel_disk_model::{self as model, Crash, Handle, Latencies, Seeded, Store, SyncState, Ticket};
use evenkeel_storage::{Disk, File, OpenMode, Pending, ReadPriority, Reading};

use super::Chance;

const NOW: Duration = Duration::ZERO;

/// What of the unsynced survives a power loss.
#[derive(Clone, Copy, Debug)]
pub enum Keep {
    None,
    /// All, a prefix or any subset, perhaps torn.
    Some,
}

#[derive(Clone)]
struct State {
    store: Store,
    /// After this many more changes every change fails with this error.
    fuse: Option<(u64, ErrorKind)>,
    /// What a full disk says.
    full: Option<ErrorKind>,
    changes: u64,
    /// Reads of this byte of a file fail.
    bad_byte: Option<(Handle, u64)>,
    /// The ranges that were announced for read-ahead.
    announced: Vec<Range<u64>>,
}

#[derive(Clone)]
pub struct TestDisk(Arc<Mutex<State>>);

impl TestDisk {
    pub fn new() -> TestDisk {
        let store = Store::new(Seeded::new(0), Latencies::of_syncs(NOW..NOW));
        TestDisk(Arc::new(Mutex::new(State {
            store,
            fuse: None,
            full: None,
            changes: 0,
            bad_byte: None,
            announced: Vec::new(),
        })))
    }
    pub fn shared(&self) -> Arc<dyn Disk> {
        Arc::new(self.clone())
    }
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }
    /// An independent copy of the disk as it is.
    pub fn copy(&self) -> TestDisk {
        TestDisk(Arc::new(Mutex::new(self.lock().clone())))
    }
    pub fn set_fuse(&self, changes: u64, kind: ErrorKind) {
        self.lock().fuse = Some((changes, kind));
    }
    pub fn take_announced(&self) -> Vec<Range<u64>> {
        std::mem::take(&mut self.lock().announced)
    }
    pub fn clear_fuse(&self) {
        self.lock().fuse = None;
    }
    /// Files can grow no more, for this reason; or again.
    pub fn set_full(&self, full: Option<ErrorKind>) {
        let mut state = self.lock();
        state.full = full;
        state.store.set_faults(NOW, |faults| faults.full = full.is_some());
    }
    /// Bytes of all files that have a name.
    pub fn used(&self) -> usize {
        self.lock().store.files().iter().map(|(_, len)| *len as usize).sum()
    }
    /// Changes made so far.
    pub fn changes(&self) -> u64 {
        self.lock().changes
    }
    /// Reads made so far.
    pub fn reads(&self) -> u64 {
        self.lock().store.counters().reads
    }
    /// From now on, reads of one byte fail.
    pub fn set_bad_byte(&self, path: &str, at: u64) {
        let file = self.look(|store| store.open(store.epoch(), path, OpenMode::Read)).unwrap();
        self.lock().bad_byte = Some((file, at));
    }
    /// The power fails and comes back.
    pub fn crash(&self, keep: Keep, chance: &mut Chance) {
        use model::Keep::{Everything, Nothing, Prefix, Subset};
        let keep = match keep {
            Keep::None => Nothing,
            Keep::Some => [Everything, Prefix, Prefix, Subset, Subset][chance.below(5) as usize],
        };
        let mut state = self.lock();
        state.fuse = None;
        state.store.choose_by(Seeded::new(chance.below(u64::MAX)));
        state.store.crash(NOW, Crash::PowerLoss(keep));
    }
    pub fn bytes(&self, path: &str) -> Vec<u8> {
        let store = &self.lock().store;
        let (_, len) = store.files().into_iter().find(|(name, _)| name == path).unwrap();
        store.peek(path, 0, len as usize).unwrap().into()
    }
    /// Changes a file behind everyone's back.
    pub fn edit(&self, path: &str, edit: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = self.bytes(path);
        edit(&mut bytes);
        let store = &mut self.lock().store;
        let file = store.open(store.epoch(), path, OpenMode::Write).unwrap();
        store.set_len(&file, bytes.len() as u64).unwrap();
        store.write(&file, 0, bytes.into()).unwrap();
        synced(store.begin_sync(NOW, &file), store).unwrap();
        store.close(&file);
    }
    pub fn remove_quietly(&self, path: &str) {
        let store = &mut self.lock().store;
        store.remove(store.epoch(), path).unwrap();
        let dir = path.rsplit_once('/').map_or("", |(dir, _)| dir);
        synced(store.begin_sync_dir(NOW, store.epoch(), dir), store).unwrap();
    }
    fn look<T>(&self, look: impl FnOnce(&mut Store) -> io::Result<T>) -> io::Result<T> {
        look(&mut self.lock().store)
    }
    fn change<T>(&self, change: impl FnOnce(&mut Store) -> io::Result<T>) -> io::Result<T> {
        let mut state = self.lock();
        state.changes += 1;
        if let Some((left, kind)) = &mut state.fuse {
            *left = left.checked_sub(1).ok_or(*kind)?;
        }
        change(&mut state.store).map_err(|error| match (error.kind(), state.full) {
            (ErrorKind::StorageFull, Some(reason)) => reason.into(),
            (ErrorKind::PermissionDenied, _) => panic!("written through a handle opened for reading"),
            _ => error,
        })
    }
}

fn synced(begun: io::Result<Ticket>, store: &mut Store) -> io::Result<()> {
    match store.poll_sync(NOW, begun?) {
        SyncState::Done(outcome) => outcome,
        SyncState::Wait(_) => unreachable!("syncs take no time here"),
    }
}

fn done<T: Send + 'static>(outcome: io::Result<T>) -> Pending<T> {
    Box::pin(ready(outcome))
}

impl Disk for TestDisk {
    fn create_dir_all(&self, dir: &str) -> Pending {
        done(self.look(|store| store.create_dir_all(store.epoch(), dir)))
    }
    fn list(&self, dir: &str) -> Pending<Vec<String>> {
        done(self.look(|store| store.list(store.epoch(), dir)))
    }
    fn open(&self, path: &str, mode: OpenMode) -> Pending<Arc<dyn File>> {
        let creates = mode == OpenMode::Create && self.lock().store.peek(path, 0, 0).is_none();
        let open = |store: &mut Store| store.open(store.epoch(), path, mode);
        let handle = if creates { self.change(open) } else { self.look(open) };
        done(handle.map(|handle| Arc::new(TestFile { disk: self.clone(), handle }) as _))
    }
    fn rename(&self, from: &str, to: &str) -> Pending {
        done(self.change(|store| store.rename(store.epoch(), from, to)))
    }
    fn remove(&self, path: &str) -> Pending {
        done(self.change(|store| store.remove(store.epoch(), path)))
    }
    fn sync_dir(&self, dir: &str) -> Pending {
        done(self.change(|store| synced(store.begin_sync_dir(NOW, store.epoch(), dir), store)))
    }
}

struct TestFile {
    disk: TestDisk,
    handle: Handle,
}

impl File for TestFile {
    fn len(&self) -> Pending<u64> {
        done(self.disk.look(|store| store.len(&self.handle)))
    }
    fn read(&self, ranges: Vec<Range<u64>>, _: ReadPriority) -> Reading {
        let mut state = self.disk.lock();
        let outcomes = ranges.into_iter().map(|range| {
            let mut bytes = vec![0; (range.end - range.start) as usize];
            state.store.read(&self.handle, range.start, &mut bytes)?;
            let is_bad =
                state.bad_byte.as_ref().is_some_and(|(file, at)| file.is_same_file(&self.handle) && range.contains(at));
            if is_bad { Err(ErrorKind::Other.into()) } else { Ok(bytes.into()) }
        });
        Box::pin(ready(outcomes.collect()))
    }
    fn read_ahead(&self, range: Range<u64>) {
        self.disk.lock().announced.push(range);
    }
    fn write_at(&self, offset: u64, data: Bytes) -> Pending {
        done(self.disk.change(|store| store.write(&self.handle, offset, data)))
    }
    fn set_len(&self, len: u64) -> Pending {
        done(self.disk.change(|store| store.set_len(&self.handle, len)))
    }
    fn sync(&self) -> Pending {
        done(self.disk.change(|store| synced(store.begin_sync(NOW, &self.handle), store)))
    }
    fn write_at_and_sync(&self, offset: u64, data: Bytes) -> Pending {
        match self.disk.change(|store| store.write(&self.handle, offset, data)) {
            Ok(()) => self.sync(),
            failed => done(failed),
        }
    }
}

impl Drop for TestFile {
    fn drop(&mut self) {
        if let Ok(mut state) = self.disk.0.lock() {
            state.store.close(&self.handle);
        }
    }
}

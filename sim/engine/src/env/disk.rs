//! The simulated implementation of the server's `Disk` trait. Each process incarnation has its own mount, which a crash
//! invalidates.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use evenkeel_disk_model::{
    Choice, Choices, Counters, Crash, CrashReport, Faults, Handle, Image, Latencies, Store, SyncState, Ticket,
};
use evenkeel_scenario::Label;
use evenkeel_storage::{Disk, File, OpenMode, Pending, ReadPriority, Reading};
use tokio::sync::Notify;

use super::rng::Draws;
use super::timer::SimTime;

struct Shared {
    store: Mutex<Store>,
    draws: Draws,
    time: SimTime,
    /// Wakes the writes and syncs that wait, so that they check their state again.
    unstuck: Notify,
    is_altered: AtomicBool,
    segments: AtomicU32,
    on_removal: OnceLock<RemovalListener>,
}

type RemovalListener = Box<dyn Fn(&str) + Send + Sync>;

impl Shared {
    /// Returns a future that evaluates `result` at the time `due`, or immediately if that time has come.
    fn at<T: Send + 'static>(
        &self,
        due: Duration,
        result: impl FnOnce() -> T + Send + 'static,
    ) -> Pin<Box<dyn Future<Output = T> + Send>> {
        if due <= self.time.now() {
            return Box::pin(std::future::ready(result()));
        }
        let time = self.time.clone();
        Box::pin(async move {
            time.alarm(due).await;
            result()
        })
    }

    /// Waits until `due`. During writeback, a change of the faults ends the wait, because it may move that time.
    async fn wait(&self, due: Duration) {
        let may_move = self.with(|store, now| store.is_writing_back(now));
        tokio::select! {
            biased;
            () = self.time.alarm(due) => {}
            () = self.unstuck.notified(), if may_move => {}
        }
    }

    fn with<T>(&self, f: impl FnOnce(&mut Store, Duration) -> T) -> T {
        let mut store = self.store.lock().expect("no panic while the disk is locked");
        f(&mut store, self.time.now())
    }
}

/// A member's disk. It outlives the member's processes.
#[derive(Clone)]
pub struct SimDisk(Arc<Shared>);

impl SimDisk {
    /// Creates an empty disk. Its random draws have the labels `disk/{name}/…`, and `usual` gives its latencies when it
    /// is healthy.
    pub fn new(name: &str, draws: &Draws, usual: Latencies) -> SimDisk {
        let store = Mutex::new(Store::new(Arc::new(Labelled::new(name, draws)), usual));
        SimDisk(Arc::new(Shared {
            store,
            draws: draws.clone(),
            time: SimTime::current(),
            unstuck: Notify::new(),
            is_altered: false.into(),
            segments: 0.into(),
            on_removal: Default::default(),
        }))
    }

    /// Calls `listener` with the path of each file that a process removes or renames.
    pub fn on_removal(&self, listener: RemovalListener) {
        assert!(self.0.on_removal.set(listener).is_ok(), "a disk has one listener");
    }

    /// How many files have become WAL segments.
    pub fn segments(&self) -> u32 {
        self.0.segments.load(Relaxed)
    }

    /// Whether the contents have been changed other than by a process or a crash.
    pub fn is_altered(&self) -> bool {
        self.0.is_altered.load(Relaxed)
    }

    fn alter<T>(&self, change: impl FnOnce(&mut Store) -> T) -> T {
        self.0.is_altered.store(true, Relaxed);
        self.0.with(|store, _| change(store))
    }

    /// See [`Store::has_corrupt_file`].
    pub fn has_corrupt_file(&self) -> bool {
        self.0.with(|store, _| store.has_corrupt_file())
    }

    /// Whether reads currently return flipped bits.
    pub fn flips_bits(&self) -> bool {
        self.0.with(|store, _| 0.0 < store.faults().rot)
    }

    /// See [`Store::mark_repaired`].
    pub fn mark_repaired(&self, path: &str) {
        self.0.with(|store, _| store.mark_repaired(path));
    }

    /// Mounts the disk for a process that is starting.
    pub fn mount(&self) -> Arc<dyn Disk> {
        Arc::new(Mount { disk: self.0.clone(), epoch: self.0.with(|store, _| store.epoch()) })
    }

    /// Applies a crash to the disk. Call this before killing the process, so that its destructors cannot write.
    pub fn crash(&self, crash: Crash) -> CrashReport {
        let report = self.0.with(|store, now| store.crash(now, crash));
        self.0.unstuck.notify_waiters();
        report
    }

    /// Erases all data, as if the disk had been replaced. Call this only while no process is running.
    pub fn wipe(&self) {
        self.alter(|store| store.wipe());
    }

    /// Copies the current contents, like a volume snapshot. Only the latest copy is kept.
    pub fn copy(&self) {
        self.0.with(|store, _| store.copy());
    }

    /// Restores the copy, or returns false if there is none. Call this only while no process is running.
    pub fn put_back(&self) -> bool {
        self.alter(|store| store.put_back())
    }

    /// Returns a new healthy disk with the current contents of this one.
    pub fn fork(&self, name: &str, usual: Latencies) -> SimDisk {
        let fork = SimDisk::new(name, &self.0.draws, usual);
        self.0.with(|source, _| fork.0.with(|store, _| store.copy_from(source)));
        fork
    }

    /// Replaces the contents with those of `source`. Call this only while no process is running.
    pub fn replace_with(&self, source: &SimDisk) {
        source.0.with(|source, _| self.alter(|store| store.copy_from(source)));
    }

    /// See [`Store::images`].
    pub fn images(&self) -> BTreeMap<String, Image> {
        self.0.with(|store, _| store.images())
    }

    /// See [`Store::set_images`]. Call this only while no process is running.
    pub fn set_images(&self, files: BTreeMap<String, Image>) {
        self.alter(|store| store.set_images(files));
    }

    /// See [`Store::truncate`].
    pub fn truncate(&self, path: &str, len: u64) {
        self.alter(|store| store.truncate(path, len));
    }

    /// Permanently flips one bit of the written data. The position is drawn under `label`.
    pub fn damage(&self, label: &str) {
        let label = self.0.draws.label(label);
        self.alter(|store| store.damage(|bytes| self.0.draws.below(label, bytes)));
    }

    /// Changes the faults.
    pub fn set_faults(&self, change: impl FnOnce(&mut Faults)) {
        self.0.with(|store, now| store.set_faults(now, change));
        self.0.unstuck.notify_waiters();
    }

    /// See [`Store::limit_files`].
    pub fn limit_files(&self, files_max: usize) {
        self.0.with(|store, _| store.limit_files(files_max));
    }

    /// See [`Store::limit_bandwidth`].
    pub fn limit_bandwidth(&self, bandwidth: Option<u64>) {
        self.0.with(|store, _| store.limit_bandwidth(bandwidth));
    }

    /// See [`Store::is_durable`].
    pub fn is_durable(&self, path: &str, offset: u64, len: u64) -> bool {
        self.0.with(|store, now| store.is_durable(now, path, offset, len))
    }

    /// See [`Store::rot`].
    pub fn rot(&self, path: &str, offset: u64, mask: u8) -> bool {
        self.alter(|store| store.rot(path, offset, mask))
    }

    /// See [`Store::restore_bytes`].
    pub fn restore_bytes(&self, path: &str, offset: u64, bytes: &[u8]) {
        self.alter(|store| store.restore_bytes(path, offset, bytes));
    }

    /// See [`Store::move_file`].
    pub fn move_file(&self, from: &str, to: &str) {
        self.alter(|store| store.move_file(from, to));
    }

    /// See [`Store::files`].
    pub fn files(&self) -> Vec<(String, u64)> {
        self.0.with(|store, _| store.files())
    }

    /// See [`Store::peek`].
    pub fn peek(&self, path: &str, offset: u64, len: usize) -> Option<Bytes> {
        self.0.with(|store, _| store.peek(path, offset, len))
    }

    /// See [`Store::used_len`].
    pub fn used_len(&self, path: &str) -> u64 {
        self.0.with(|store, _| store.used_len(path))
    }

    /// Returns the disk's operation counters.
    pub fn counters(&self) -> Counters {
        self.0.with(|store, _| store.counters())
    }

    /// Returns the number of injected errors other than a lack of space.
    pub fn io_errors(&self) -> u64 {
        self.0.with(|store, _| store.io_errors())
    }
}

struct Mount {
    disk: Arc<Shared>,
    epoch: u64,
}

impl Mount {
    /// Performs a directory operation immediately, and returns its result after the simulated latency.
    fn named<T: Send + 'static>(&self, call: impl FnOnce(&mut Store) -> io::Result<T>) -> Pending<T> {
        let (result, due) = self.disk.with(|store, now| (call(store), now + store.name_time()));
        self.disk.at(due, move || result)
    }
}

impl Disk for Mount {
    fn create_dir_all(&self, dir: &str) -> Pending {
        self.named(|store| store.create_dir_all(self.epoch, dir))
    }

    fn list(&self, dir: &str) -> Pending<Vec<String>> {
        self.named(|store| store.list(self.epoch, dir))
    }

    fn open(&self, path: &str, mode: OpenMode) -> Pending<Arc<dyn File>> {
        let disk = self.disk.clone();
        self.named(|store| {
            let handle = store.open(self.epoch, path, mode)?;
            Ok(Arc::new(OpenFile { disk, handle }) as Arc<dyn File>)
        })
    }

    fn rename(&self, from: &str, to: &str) -> Pending {
        self.disk.on_removal.get().into_iter().for_each(|listener| listener(from));
        self.disk.segments.fetch_add(to.ends_with(".seg").into(), Relaxed);
        self.named(|store| store.rename(self.epoch, from, to))
    }

    fn remove(&self, path: &str) -> Pending {
        self.disk.on_removal.get().into_iter().for_each(|listener| listener(path));
        self.named(|store| store.remove(self.epoch, path))
    }

    fn sync_dir(&self, dir: &str) -> Pending {
        finish(&self.disk, self.disk.with(|store, now| store.begin_sync_dir(now, self.epoch, dir)))
    }
}

struct OpenFile {
    disk: Arc<Shared>,
    handle: Handle,
}

impl OpenFile {
    fn begin_sync(&self) -> io::Result<Ticket> {
        self.disk.with(|store, now| store.begin_sync(now, &self.handle))
    }

    fn write_now(&self, offset: u64, data: Bytes) -> io::Result<()> {
        let bytes = data.len() as u64;
        self.disk.with(|store, now| {
            store.write(&self.handle, offset, data).map(|()| store.queue_writeback(now, &self.handle, bytes))
        })
    }

    fn read_now(&self, range: Range<u64>) -> io::Result<Bytes> {
        let mut buffer = vec![0; (range.end - range.start) as usize];
        self.disk.with(|store, _| store.read(&self.handle, range.start, &mut buffer))?;
        Ok(buffer.into())
    }
}

impl File for OpenFile {
    fn len(&self) -> Pending<u64> {
        at_once(self.disk.with(|store, _| store.len(&self.handle)))
    }

    /// Reads the data at completion time, which exposes code that overwrites data during a read.
    fn read(&self, ranges: Vec<Range<u64>>, _: ReadPriority) -> Reading {
        let (handle, due) =
            self.disk.with(|store, now| (store.share(&self.handle), now + store.read_time(ranges.len())));
        let file = OpenFile { disk: self.disk.clone(), handle };
        self.disk.at(due, move || ranges.into_iter().map(|range| file.read_now(range)).collect())
    }

    fn read_cached(&self, offset: u64, buffer: &mut [u8]) -> bool {
        self.disk.with(|store, _| store.is_cached(offset) && store.read(&self.handle, offset, buffer).is_ok())
    }

    fn write_at(&self, offset: u64, data: Bytes) -> Pending {
        let disk = self.disk.clone();
        let written = self.write_now(offset, data);
        Box::pin(async move {
            written?;
            while let Some(until) = disk.with(|store, now| store.writes_block_until(now)) {
                disk.wait(until).await;
            }
            Ok(())
        })
    }

    fn set_len(&self, len: u64) -> Pending {
        at_once(self.disk.with(|store, _| store.set_len(&self.handle, len)))
    }

    fn sync(&self) -> Pending {
        finish(&self.disk, self.begin_sync())
    }

    fn write_at_and_sync(&self, offset: u64, data: Bytes) -> Pending {
        finish(&self.disk, self.write_now(offset, data).and_then(|()| self.begin_sync()))
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        // If a panic has poisoned the lock, there is no need to close the handle.
        if let Ok(mut store) = self.disk.store.lock() {
            store.close(&self.handle);
        }
    }
}

fn at_once<T: Send + 'static>(result: io::Result<T>) -> Pending<T> {
    Box::pin(std::future::ready(result))
}

/// Waits for a sync to complete.
fn finish(disk: &Arc<Shared>, begun: io::Result<Ticket>) -> Pending {
    let ticket = match begun {
        Ok(ticket) => ticket,
        Err(error) => return at_once(Err(error)),
    };
    let disk = disk.clone();
    Box::pin(async move {
        loop {
            let changed = disk.unstuck.notified();
            match disk.with(|store, now| store.poll_sync(now, ticket)) {
                SyncState::Done(result) => return result,
                SyncState::Wait(Some(due)) => disk.wait(due).await,
                SyncState::Wait(None) => changed.await,
            }
        }
    })
}

/// The random choices of one disk. Each kind has its own label, such as `disk/n1/sync`, so that a repro file can record
/// it.
struct Labelled {
    draws: Draws,
    sync: Label,
    read: Label,
    name: Label,
    error: Label,
    keep: Label,
    prefix: Label,
    tear: Label,
    op: Label,
    sector: Label,
    rot: Label,
}

impl Labelled {
    fn new(name: &str, draws: &Draws) -> Labelled {
        let label = |what: &str| draws.label(&format!("disk/{name}/{what}"));
        Labelled {
            draws: draws.clone(),
            sync: label("sync"),
            read: label("read"),
            name: label("name"),
            error: label("error"),
            keep: label("keep"),
            prefix: label("prefix"),
            tear: label("tear"),
            op: label("op"),
            sector: label("sector"),
            rot: label("rot"),
        }
    }

    fn label(&self, choice: Choice) -> Label {
        match choice {
            Choice::Sync => self.sync,
            Choice::Read => self.read,
            Choice::Name => self.name,
            Choice::Error => self.error,
            Choice::Keep => self.keep,
            Choice::Prefix => self.prefix,
            Choice::Tear => self.tear,
            Choice::Op => self.op,
            Choice::Rot => self.rot,
        }
    }
}

impl Choices for Labelled {
    fn below(&self, choice: Choice, count: u64) -> u64 {
        self.draws.below(self.label(choice), count)
    }

    fn chance(&self, choice: Choice, share: f64) -> bool {
        self.draws.chance(self.label(choice), share)
    }

    fn within(&self, choice: Choice, range: &Range<Duration>) -> Duration {
        self.draws.within(self.label(choice), range)
    }

    fn keeps_sector(&self) -> bool {
        self.draws.draw(self.sector) & 1 == 1
    }
}

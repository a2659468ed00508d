//! The production implementation of [`Disk`]: a data directory on the file system. In this crate, only this module and
//! its submodules use `std::fs`.
//!
//! One I/O thread for each disk performs writes and syncs in the order of submission. A small thread pool
//! (`real/pool.rs`) performs reads, directory operations and the writes of the WAL's end file. The caller's thread does
//! not wait for the device: it only tries to read from the page cache (`real/file.rs`).
//!
//! Directories are created with mode 0700 and files with mode 0600. A lock on the file `lock` prevents a second process
//! from using the directory.

// This module implements `Disk`, which all other code must use instead of `std::fs`.
#![allow(clippy::disallowed_methods, clippy::disallowed_types)]

use std::fs::{self, DirBuilder, OpenOptions};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::{fmt, io, thread};

use futures_channel::oneshot;

use crate::disk::{Disk, File, OpenMode, Pending};
use crate::file_system::LOCK_FILE;
use crate::wal::{END_FILE, WAL_DIR};
use crate::wal_dir::{self, Placement};

#[cfg(target_os = "linux")]
mod direct;
mod file;
mod file_system;
mod pool;
mod read_ahead;
mod scratch;

pub use crate::wal_dir::LogDirError;
pub use file_system::FILE_SYSTEM;
pub use scratch::ScratchDisk;

use file::RealFile;
use pool::{Job as Waiting, Pool, QueueEnd};
use read_ahead::ReadAhead;

/// The capacity of the I/O thread's queue. When it is full, the caller blocks.
const JOBS_MAX: usize = 1024;
/// The number of threads in the pool.
const WAITING_THREADS: usize = 8;

/// Why a data directory could not be opened.
#[derive(Debug)]
pub enum OpenError {
    /// Another process holds the directory's lock.
    Locked {
        /// The directory.
        dir: PathBuf,
    },
    /// A file system operation failed.
    Io {
        /// The path.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
}

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OpenError::Locked { dir } => write!(
                f,
                "data directory {} is in use by another process: stop that process, or choose another --data-dir",
                dir.display()
            ),
            OpenError::Io { path, source } => {
                write!(f, "cannot use {}: {source}. Check its owner and permissions, or choose another --data-dir", {
                    path.display()
                })
            }
        }
    }
}

impl std::error::Error for OpenError {}

/// A data directory, locked for this process.
pub struct RealDisk {
    shared: Arc<Shared>,
    /// The WAL directory, if it is separate (`--wal-dir`). It has its own threads, so checkpoints do not delay its syncs.
    log: Option<Box<RealDisk>>,
}

struct Shared {
    root: PathBuf,
    jobs: SyncSender<Job>,
    pool: Pool,
    read_ahead: Arc<ReadAhead>,
    /// Only the I/O thread uses it.
    #[cfg(target_os = "linux")]
    direct: std::sync::Mutex<direct::DirectWriter>,
    unsafe_no_fsync: bool,
    /// The directory lock, which is held as long as any write is possible.
    _lock: Option<fs::File>,
}

type Job = Box<dyn FnOnce() + Send>;

impl RealDisk {
    /// Opens and locks a data directory, and creates it if necessary. With `unsafe_no_fsync`, syncs are skipped, so a
    /// power loss can lose any data.
    pub fn open(root: impl AsRef<Path>, unsafe_no_fsync: bool) -> Result<RealDisk, OpenError> {
        let root = root.as_ref().to_owned();
        let failed = |path: &Path| {
            let path = path.to_owned();
            move |source| OpenError::Io { path, source }
        };
        create_root(&root, unsafe_no_fsync).map_err(failed(&root))?;
        let lock_path = root.join(LOCK_FILE);
        let lock = OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).open(&lock_path);
        let lock = lock.map_err(failed(&lock_path))?;
        locked(lock.try_lock(), &root)?;
        RealDisk::start(root, unsafe_no_fsync, Some(lock))
    }

    /// Opens the directory of a stopped member for reading. Nothing is created, so the file system may be read-only.
    pub fn open_to_read(root: impl AsRef<Path>) -> Result<RealDisk, OpenError> {
        let root = root.as_ref().to_owned();
        let lock = match fs::File::open(root.join(LOCK_FILE)) {
            Ok(lock) => Some(lock),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(source) => return Err(OpenError::Io { path: root.join(LOCK_FILE), source }),
        };
        lock.iter().try_for_each(|lock| locked(lock.try_lock_shared(), &root))?;
        RealDisk::start(root, false, lock)
    }

    /// Reads the WAL from `dir` instead of the recorded location. This is for a disk from [`RealDisk::open_to_read`].
    #[doc(hidden)]
    pub fn read_log_from(&mut self, dir: &Path) -> Result<(), OpenError> {
        self.log = Some(Box::new(RealDisk::open_to_read(dir)?));
        Ok(())
    }

    /// Uses `wanted` as the WAL directory, or the data directory if it is `None`. Call this before any other use of the
    /// disk.
    pub fn place_log(&mut self, wanted: Option<&Path>) -> Result<(), LogDirError> {
        self.place_wal(&Placement::at(wanted))
    }

    /// Like [`RealDisk::place_log`], with all flags that help to tell a moved data directory from a copy.
    pub fn place_wal(&mut self, placement: &Placement) -> Result<(), LogDirError> {
        let lock = |dir: &Path| RealDisk::open(dir, self.shared.unsafe_no_fsync);
        self.log = wal_dir::place(FILE_SYSTEM, &self.shared.root, placement, lock)?.map(Box::new);
        Ok(())
    }

    /// Locks a separate WAL directory for a tool that modifies the WAL of a stopped member. Fails if the WAL belongs to
    /// another data directory, since a copy of a data directory still links to the WAL of the original.
    pub fn claim_log(&mut self) -> Result<(), LogDirError> {
        self.log = wal_dir::claim(FILE_SYSTEM, &self.shared.root, |dir| RealDisk::open(dir, false))?.map(Box::new);
        Ok(())
    }

    fn start(root: PathBuf, unsafe_no_fsync: bool, lock: Option<fs::File>) -> Result<RealDisk, OpenError> {
        let failed = |source| OpenError::Io { path: root.clone(), source };
        let (jobs, queue) = sync_channel(JOBS_MAX);
        thread::Builder::new().name("disk".to_owned()).spawn(move || run(queue)).map_err(failed)?;
        let pool = Pool::start(WAITING_THREADS).map_err(failed)?;
        let shared = Shared {
            root,
            jobs,
            pool,
            read_ahead: Arc::default(),
            #[cfg(target_os = "linux")]
            direct: Default::default(),
            unsafe_no_fsync,
            _lock: lock,
        };
        Ok(RealDisk { shared: Arc::new(shared), log: None })
    }

    /// Returns the disk whose threads handle `path`, and the full path.
    fn find(&self, path: &str) -> (&Arc<Shared>, PathBuf) {
        match (&self.log, Path::new(path).strip_prefix(WAL_DIR)) {
            (Some(log), Ok(rest)) => (&log.shared, log.shared.root.join(rest)),
            _ => (&self.shared, self.shared.root.join(path)),
        }
    }
}

/// Waits for all submitted operations. The directory is unlocked once they are done and all files are closed.
impl Drop for RealDisk {
    fn drop(&mut self) {
        let (done, all_done) = sync_channel(1);
        let marker = Box::new(move || {
            let _ = done.send(());
        });
        if self.shared.jobs.send(marker).is_ok() {
            let _ = all_done.recv();
        }
        self.shared.pool.settle();
    }
}

fn locked(attempt: Result<(), fs::TryLockError>, root: &Path) -> Result<(), OpenError> {
    attempt.map_err(|error| match error {
        fs::TryLockError::WouldBlock => OpenError::Locked { dir: root.to_owned() },
        fs::TryLockError::Error(source) => OpenError::Io { path: root.join(LOCK_FILE), source },
    })
}

fn run(queue: Receiver<Job>) {
    for job in queue {
        job();
    }
}

fn create_dirs(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

/// Creates a directory and its parents durably. Otherwise a member could restart after a power loss without its data
/// and bootstrap a new cluster.
fn create_root(dir: &Path, unsafe_no_fsync: bool) -> io::Result<()> {
    // Always sync the direct parent, because the process that created the directory may have exited before syncing.
    let missing = dir.ancestors().skip(1).take_while(|dir| !dir.as_os_str().is_empty() && !dir.exists()).count();
    create_dirs(dir)?;
    for parent in dir.ancestors().skip(1).take(1 + missing).filter(|_| !unsafe_no_fsync) {
        let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
        match fs::File::open(parent).and_then(|parent| parent.sync_all()) {
            // A directory that cannot be read was not created by this function.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => break,
            synced => synced?,
        }
    }
    Ok(())
}

impl Shared {
    /// Runs `work` on the I/O thread.
    fn submit(self: &Arc<Shared>, work: impl FnOnce() -> io::Result<()> + Send + 'static) -> Pending {
        let (done, outcome) = oneshot::channel();
        // The job keeps the directory locked until it is done.
        let shared = self.clone();
        let job = Box::new(move || {
            let result = work();
            drop(shared);
            // The caller may have dropped the future.
            let _ = done.send(result);
        });
        let queued = self.jobs.send(job);
        Box::pin(async move {
            let gone = || io::Error::other("the disk I/O thread has exited");
            queued.map_err(|_| gone())?;
            outcome.await.unwrap_or_else(|_| Err(gone()))
        })
    }

    /// Runs `work` on the thread pool, ahead of reads with normal priority.
    fn run_on_pool<T: Send + 'static>(
        self: &Arc<Shared>,
        work: impl FnOnce(&Shared) -> io::Result<T> + Send + 'static,
    ) -> Pending<T> {
        let (done, outcome) = oneshot::channel();
        let shared = self.clone();
        let job = Box::new(move || {
            let result = work(&shared);
            drop(shared);
            // The caller may have dropped the future.
            let _ = done.send(result);
        });
        self.pool.submit(QueueEnd::Front, Waiting::Once(job));
        Box::pin(async { outcome.await.unwrap_or_else(|_| Err(io::Error::other("a disk I/O thread has exited"))) })
    }

    fn sync(&self, file: &fs::File) -> io::Result<()> {
        if self.unsafe_no_fsync { Ok(()) } else { file.sync_data() }
    }
}

impl Disk for RealDisk {
    fn create_dir_all(&self, dir: &str) -> Pending {
        let (disk, dir) = self.find(dir);
        disk.run_on_pool(move |_| create_dirs(&dir))
    }

    fn list(&self, dir: &str) -> Pending<Vec<String>> {
        let (disk, dir) = self.find(dir);
        disk.run_on_pool(move |_| {
            let mut names = Vec::new();
            for entry in fs::read_dir(dir)? {
                let entry = entry?;
                if entry.file_type()?.is_file()
                    && let Ok(name) = entry.file_name().into_string()
                {
                    names.push(name);
                }
            }
            names.sort_unstable();
            Ok(names)
        })
    }

    fn open(&self, path: &str, mode: OpenMode) -> Pending<Arc<dyn File>> {
        let is_independent = path == END_FILE;
        let (disk, path) = self.find(path);
        let shared = disk.clone();
        disk.run_on_pool(move |_| {
            let writable = mode != OpenMode::Read;
            let create = mode == OpenMode::Create;
            let file = OpenOptions::new().read(true).write(writable).create(create).mode(0o600).open(path)?;
            Ok(Arc::new(RealFile::new(shared, file, is_independent)) as Arc<dyn File>)
        })
    }

    fn rename(&self, from: &str, to: &str) -> Pending {
        let ((disk, from), (_, to)) = (self.find(from), self.find(to));
        disk.run_on_pool(move |_| fs::rename(from, to))
    }

    fn remove(&self, path: &str) -> Pending {
        let (disk, path) = self.find(path);
        disk.run_on_pool(move |_| fs::remove_file(path))
    }

    fn sync_dir(&self, dir: &str) -> Pending {
        let (disk, path) = self.find(dir);
        let shared = disk.clone();
        let synced =
            disk.submit(move || if shared.unsafe_no_fsync { Ok(()) } else { fs::File::open(path)?.sync_all() });
        // A sync of the root directory also serves as a disk health probe, so it covers a separate WAL directory too.
        match self.log.as_ref().filter(|_| dir.is_empty()).map(|log| log.sync_dir("")) {
            Some(of_log) => Box::pin(async { synced.await.and(of_log.await) }),
            None => synced,
        }
    }
}

//! The real disk: a data directory on the file system. The only file that names `std::fs`.
//!
//! One thread per disk does all writes and syncs, in the order in which they were asked for. A few others read, write the
//! WAL's end file, and do what concerns names: see `real/pool.rs`. The caller's thread never waits for the medium; it only looks whether the page cache
//! has what it asks for ([`file`]).
//!
//! Directories get mode 0700, files 0600. A lock on the file `lock` keeps a second process out.

// The seam itself: everyone else goes through `Disk`.
#![allow(clippy::disallowed_methods, clippy::disallowed_types)]

use std::fs::{self, DirBuilder, OpenOptions};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::{fmt, io, thread};

use futures_channel::oneshot;

use crate::disk::{Disk, File, OpenMode, Pending};
use crate::wal::{END_FILE, WAL_DIR};

mod file;
mod log_dir;
mod pool;

pub use log_dir::LogDirError;

use file::RealFile;
use pool::{Job as Waiting, Place, Pool};

const LOCK: &str = "lock";
/// Jobs that may wait for the I/O thread; more make the caller wait.
const JOBS_MAX: usize = 1024;
/// Threads that wait for everything else.
const WAITING_THREADS: usize = 8;

/// Why a data directory could not be taken into use.
#[derive(Debug)]
pub enum OpenError {
    /// Another process has it.
    Locked {
        /// The directory.
        dir: PathBuf,
    },
    /// The file system refused.
    Io {
        /// The path.
        path: PathBuf,
        /// Its reason.
        source: io::Error,
    },
}

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OpenError::Locked { dir } => write!(
                f,
                "data directory {} is in use by another process: stop that one, or choose another --data-dir",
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
    /// The log's directory, where that is one of its own.
    log: Option<Box<RealDisk>>,
}

struct Shared {
    root: PathBuf,
    jobs: SyncSender<Job>,
    pool: Pool,
    unsafe_no_fsync: bool,
    /// Held for as long as anyone can write.
    _lock: Option<fs::File>,
}

type Job = Box<dyn FnOnce() + Send>;

impl RealDisk {
    /// Takes a directory into use; creates it when it is absent. With `unsafe_no_fsync`, nothing survives a power loss.
    pub fn open(root: impl AsRef<Path>, unsafe_no_fsync: bool) -> Result<RealDisk, OpenError> {
        let root = root.as_ref().to_owned();
        let failed = |path: &Path| {
            let path = path.to_owned();
            move |source| OpenError::Io { path, source }
        };
        create_root(&root, unsafe_no_fsync).map_err(failed(&root))?;
        let lock_path = root.join(LOCK);
        let lock = OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).open(&lock_path);
        let lock = lock.map_err(failed(&lock_path))?;
        locked(lock.try_lock(), &root)?;
        RealDisk::start(root, unsafe_no_fsync, Some(lock))
    }

    /// Opens a directory that no member is using, to read it. Nothing is created, so it may be on a read-only file system.
    pub fn open_to_read(root: impl AsRef<Path>) -> Result<RealDisk, OpenError> {
        let root = root.as_ref().to_owned();
        let lock = match fs::File::open(root.join(LOCK)) {
            Ok(lock) => Some(lock),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(source) => return Err(OpenError::Io { path: root.join(LOCK), source }),
        };
        lock.iter().try_for_each(|lock| locked(lock.try_lock_shared(), &root))?;
        RealDisk::start(root, false, lock)
    }

    fn start(root: PathBuf, unsafe_no_fsync: bool, lock: Option<fs::File>) -> Result<RealDisk, OpenError> {
        let failed = |source| OpenError::Io { path: root.clone(), source };
        let (jobs, queue) = sync_channel(JOBS_MAX);
        thread::Builder::new().name("disk".to_owned()).spawn(move || run(queue)).map_err(failed)?;
        let pool = Pool::start(WAITING_THREADS).map_err(failed)?;
        Ok(RealDisk { shared: Arc::new(Shared { root, jobs, pool, unsafe_no_fsync, _lock: lock }), log: None })
    }

    /// Whose threads work on a path, and where it is.
    fn find(&self, path: &str) -> (&Arc<Shared>, PathBuf) {
        match (&self.log, Path::new(path).strip_prefix(WAL_DIR)) {
            (Some(log), Ok(rest)) => (&log.shared, log.shared.root.join(rest)),
            _ => (&self.shared, self.shared.root.join(path)),
        }
    }
}

/// Waits until all that was asked for is done: after that, and when no file is open any more, the directory is free.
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
        fs::TryLockError::Error(source) => OpenError::Io { path: root.join(LOCK), source },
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

/// Creates a directory with all above it. Their names survive a power loss, or a member would come back without its data
/// and found a new cluster.
fn create_root(dir: &Path, unsafe_no_fsync: bool) -> io::Result<()> {
    // Its own name always: whoever created it may have ended before the sync.
    let missing = dir.ancestors().skip(1).take_while(|dir| !dir.as_os_str().is_empty() && !dir.exists()).count();
    create_dirs(dir)?;
    for parent in dir.ancestors().skip(1).take(1 + missing).filter(|_| !unsafe_no_fsync) {
        let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
        match fs::File::open(parent).and_then(|parent| parent.sync_all()) {
            // A directory that may not be read was not created here.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => break,
            synced => synced?,
        }
    }
    Ok(())
}

impl Shared {
    /// Has the I/O thread do `work`.
    fn submit(self: &Arc<Shared>, work: impl FnOnce() -> io::Result<()> + Send + 'static) -> Pending {
        let (done, outcome) = oneshot::channel();
        // The job keeps the lock, and with it the directory, until it is done.
        let shared = self.clone();
        let job = Box::new(move || {
            let result = work();
            drop(shared);
            // Nobody may wait any more.
            let _ = done.send(result);
        });
        let queued = self.jobs.send(job);
        Box::pin(async move {
            let gone = || io::Error::other("the disk thread is gone");
            queued.map_err(|_| gone())?;
            outcome.await.unwrap_or_else(|_| Err(gone()))
        })
    }

    /// Has a thread of the pool do `work`, before what only one client waits for.
    fn apart<T: Send + 'static>(
        self: &Arc<Shared>,
        work: impl FnOnce(&Shared) -> io::Result<T> + Send + 'static,
    ) -> Pending<T> {
        let (done, outcome) = oneshot::channel();
        let shared = self.clone();
        let job = Box::new(move || {
            let result = work(&shared);
            drop(shared);
            // Nobody may wait any more.
            let _ = done.send(result);
        });
        self.pool.submit(Place::Front, Waiting::Once(job));
        Box::pin(async { outcome.await.unwrap_or_else(|_| Err(io::Error::other("a disk thread is gone"))) })
    }

    fn sync(&self, file: &fs::File) -> io::Result<()> {
        if self.unsafe_no_fsync { Ok(()) } else { file.sync_data() }
    }
}

impl Disk for RealDisk {
    fn create_dir_all(&self, dir: &str) -> Pending {
        let (disk, dir) = self.find(dir);
        disk.apart(move |_| create_dirs(&dir))
    }

    fn list(&self, dir: &str) -> Pending<Vec<String>> {
        let (disk, dir) = self.find(dir);
        disk.apart(move |_| {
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
        disk.apart(move |_| {
            let (writable, create) = (mode != OpenMode::Read, mode == OpenMode::Create);
            let file = OpenOptions::new().read(true).write(writable).create(create).mode(0o600).open(path)?;
            Ok(Arc::new(RealFile::new(shared, file, is_independent)) as Arc<dyn File>)
        })
    }

    fn rename(&self, from: &str, to: &str) -> Pending {
        let ((disk, from), (_, to)) = (self.find(from), self.find(to));
        disk.apart(move |_| fs::rename(from, to))
    }

    fn remove(&self, path: &str) -> Pending {
        let (disk, path) = self.find(path);
        disk.apart(move |_| fs::remove_file(path))
    }

    fn sync_dir(&self, dir: &str) -> Pending {
        let (disk, path) = self.find(dir);
        let shared = disk.clone();
        let synced =
            disk.submit(move || if shared.unsafe_no_fsync { Ok(()) } else { fs::File::open(path)?.sync_all() });
        // Who syncs the root may want to know that the disk answers: both must.
        match self.log.as_ref().filter(|_| dir.is_empty()).map(|log| log.sync_dir("")) {
            Some(of_log) => Box::pin(async { synced.await.and(of_log.await) }),
            None => synced,
        }
    }
}

//! Reads a snapshot file from the file system and reports progress.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use bytes::Bytes;
use evenkeel_storage::bbolt::Source;

const PROGRESS_EVERY: Duration = Duration::from_secs(3);

/// An open snapshot file.
pub struct BackupFile {
    file: File,
    size: u64,
    passes: u64,
    /// The number of bytes read, and the time of the last progress report.
    progress: Mutex<(u64, Instant)>,
}

impl BackupFile {
    /// Opens a file that will be read `passes` times. The count is used to compute the progress.
    pub fn open(path: &Path, passes: u64) -> Result<BackupFile, String> {
        let open = || {
            // Check the file type first, because opening a named pipe would block until it has a writer.
            let metadata = path.metadata()?;
            if !metadata.is_file() {
                return Err(io::Error::other("it is not a regular file"));
            }
            let file = File::open(path)?;
            if let Err(std::fs::TryLockError::WouldBlock) = file.try_lock_shared() {
                return Err(io::Error::other("a running etcd has it open; use `etcdctl snapshot save`"));
            }
            Ok(BackupFile { file, size: metadata.len(), passes, progress: Mutex::new((0, Instant::now())) })
        };
        open().map_err(|error| format!("{}: {error}", path.display()))
    }
}

impl Source for BackupFile {
    fn size(&self) -> u64 {
        self.size
    }

    fn read(&self, offset: u64, len: usize) -> io::Result<Bytes> {
        let mut bytes = vec![0; len];
        self.file.read_exact_at(&mut bytes, offset)?;
        let (read, told) = &mut *self.progress.lock().expect("not poisoned");
        *read += len as u64;
        if PROGRESS_EVERY <= told.elapsed() {
            *told = Instant::now();
            super::tell(&format!("reading the backup: {} %", (*read * 100 / (self.size * self.passes)).min(99)));
        }
        Ok(bytes.into())
    }
}

//! Uses a second thread for the work around loading a large file: verifying its SHA-256, and syncing the result.

use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;
use std::{fs, io, thread};

use aws_lc_rs::digest;
use evenkeel::disk::backup::read::{self, Fault};
use evenkeel_storage::bbolt::ReadError;
use evenkeel_storage::wal::{WAL_DIR, segment_path};

use crate::process::progress::ProgressFile;

/// How often the thread looks for completed segments.
const SYNC_INTERVAL: Duration = Duration::from_millis(50);

/// Runs `work` while another thread verifies the SHA-256 of `file`. A wrong hash takes precedence over the result.
pub async fn verifying<T>(file: &ProgressFile, work: impl Future<Output = T>) -> Result<T, Fault> {
    let file = file.silent().map_err(ReadError::Io)?;
    let expected = read::checksum(&file)?;
    let verify = move || {
        // Without the CPU's SHA instructions, AWS-LC is twice as fast as the portable implementation.
        let mut sha = digest::Context::new(&digest::SHA256);
        read::hashed_part(&file, |bytes| sha.update(bytes))?;
        if sha.finish().as_ref() == expected { Ok(()) } else { Err(Fault::Checksum) }
    };
    let verifier = thread::Builder::new().spawn(verify).map_err(ReadError::Io)?;
    let result = work.await;
    verifier.join().expect("verifying does not panic").map(|()| result)
}

/// Runs `work`, which fills the directory `member` through a disk without fsync, and then makes the directory durable.
///
/// Syncing each write would also force the zeros of each preallocated segment to the disk. Instead, another thread
/// syncs each segment once it is complete.
pub async fn write<T, E>(member: &Path, work: impl Future<Output = Result<T, E>>) -> io::Result<Result<T, E>> {
    let ((running, ended), root) = (channel::<()>(), member.to_owned());
    let syncer = thread::Builder::new().spawn(move || {
        let mut segment = 1;
        while ended.recv_timeout(SYNC_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            while root.join(segment_path(segment + 1)).exists() {
                fs::File::open(root.join(segment_path(segment)))?.sync_data()?;
                segment += 1;
            }
        }
        Ok::<(), io::Error>(())
    })?;
    let result = work.await;
    drop(running);
    let synced = syncer.join().expect("syncing does not panic");
    if result.is_ok() {
        synced?;
        // A separate WAL directory is behind a symbolic link.
        if let Some(wal) = member.join(WAL_DIR).canonicalize().ok().filter(|_| member.join(WAL_DIR).is_symlink()) {
            sync_tree(&wal)?;
        }
        sync_tree(member)?;
    }
    Ok(result)
}

/// Makes a directory, its name and everything below it durable. Spare segments are deleted, as a start would do.
pub fn sync_tree(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let (entry, kind) = entry.and_then(|entry| Ok((entry.path(), entry.file_type()?)))?;
        if kind.is_dir() {
            sync_tree(&entry)?;
        } else if kind.is_file() && entry.extension().is_some_and(|extension| extension == "spare") {
            fs::remove_file(entry)?;
        } else if kind.is_file() {
            fs::File::open(entry)?.sync_all()?;
        }
    }
    fs::File::open(dir)?.sync_all()?;
    for parent in std::path::absolute(dir)?.ancestors().skip(1) {
        match fs::File::open(parent).and_then(|parent| parent.sync_all()) {
            // Such a directory was not created for this data.
            Err(error) if matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidInput) => {
                break;
            }
            Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => break,
            synced => synced?,
        }
    }
    Ok(())
}

//! Uses a second thread for the work around loading a large file: verifying its SHA-256, and syncing the result.

use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;
use std::{fs, io, thread};

use crate::cli::progress::ProgressFile;
use aws_lc_rs::digest;
use evenkeel_server::data_dir::Writeback;
use evenkeel_server::disk::backup::read::{self, Fault};
use evenkeel_storage::bbolt::ReadError;
use evenkeel_storage::wal::segment_path;

/// How often the thread looks for completed segments.
const SYNC_INTERVAL: Duration = Duration::from_millis(50);

/// Begins to verify the SHA-256 of `file`. Returns a function that waits for the result.
pub fn verify(file: &ProgressFile) -> Result<impl FnOnce() -> Result<(), Fault> + use<>, Fault> {
    let file = file.silent().map_err(ReadError::Io)?;
    let expected = read::checksum(&file)?;
    let verify = move || {
        // Without the CPU's SHA instructions, AWS-LC is twice as fast as the portable implementation.
        let mut sha = digest::Context::new(&digest::SHA256);
        read::hashed_part(&file, |bytes| sha.update(bytes))?;
        if sha.finish().as_ref() == expected { Ok(()) } else { Err(Fault::Checksum) }
    };
    let verifier = thread::Builder::new().spawn(verify).map_err(ReadError::Io)?;
    Ok(move || verifier.join().expect("verifying does not panic"))
}

/// Begins to sync each segment of the directory `member` once it is complete.
pub fn write_back(member: &Path) -> io::Result<Writeback> {
    let (running, ended) = channel::<()>();
    let root = member.to_owned();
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
    Ok(Box::new(move || {
        drop(running);
        syncer.join().expect("syncing does not panic")
    }))
}

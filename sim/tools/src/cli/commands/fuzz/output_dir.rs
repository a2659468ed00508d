//! Prepares a campaign's output directory, and preserves the results of an earlier campaign in it.
//!
//! A campaign starts with empty files, so that a restarted shard replaces all of its results. Earlier results may have
//! taken hours, so they move to the subdirectory `earlier-1`, `earlier-2` and so on. The failures move with them, which
//! keeps the relative paths in the results valid.

use std::fs::{self, File, TryLockError};
use std::io::{self, BufWriter};
use std::path::{Path, PathBuf};

use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::output::note;

/// The file of results.
pub const RESULTS: &str = "results.ndjson";
/// The directory of failed scenarios.
pub const FAILURES: &str = "failures";
/// The maximum number of earlier campaigns that are preserved.
const EARLIER_MAX: u32 = 100;

/// An output directory, locked until this value is dropped.
pub struct OutputDir {
    /// The file of results, empty at first.
    pub results: BufWriter<File>,
    /// The lock is on the directory itself, so renaming files in it does not affect the lock.
    _lock: File,
}

/// Locks and prepares the directory. Fails if another campaign is writing to it.
pub fn ready(dir: &Path) -> Result<OutputDir, Error> {
    let failed = |error: io::Error| Error::Usage(format!("cannot write to {}: {error}", dir.display()));
    fs::create_dir_all(dir).map_err(failed)?;
    let lock = locked(dir)?;
    let results = dir.join(RESULTS);
    let failures = dir.join(FAILURES);
    let held = fs::metadata(&results).map_or(0, |file| file.len());
    if 0 < held || (failures.is_dir() && 0 < count(&failures).map_err(failed)?) {
        let earlier = earlier(dir)?;
        put_aside(dir, &earlier).map_err(failed)?;
        note(format_args!("{} contained earlier results; moved them to {}", dir.display(), earlier.display()));
    }
    fs::create_dir_all(failures).map_err(failed)?;
    let results = File::options().create(true).append(true).open(results).map_err(failed)?;
    Ok(OutputDir { results: BufWriter::new(results), _lock: lock })
}

fn locked(dir: &Path) -> Result<File, Error> {
    let failed = |error: io::Error| Error::Usage(format!("cannot write to {}: {error}", dir.display()));
    let file = File::open(dir).map_err(failed)?;
    match file.try_lock() {
        // If the file system cannot lock directories, concurrent campaigns go undetected.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(Error::Usage(format!(
            "another fuzzing run is writing to {}: use a separate --out directory for each run and shard",
            dir.display()
        ))),
    }
}

fn count(dir: &Path) -> io::Result<usize> {
    Ok(fs::read_dir(dir)?.count())
}

/// Creates the next free `earlier-N` directory.
fn earlier(dir: &Path) -> Result<PathBuf, Error> {
    for number in 1..=EARLIER_MAX {
        let path = dir.join(format!("earlier-{number}"));
        match fs::create_dir(&path) {
            Ok(()) => return Ok(path),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(Error::Usage(format!("cannot write to {}: {error}", dir.display()))),
        }
    }
    Err(Error::Usage(format!(
        "{} already contains {EARLIER_MAX} sets of earlier results: remove some of {0}/earlier-*, or set --out to a \
         new directory",
        dir.display()
    )))
}

fn put_aside(dir: &Path, earlier: &Path) -> io::Result<()> {
    // The results refer to the failure files, so move both or neither.
    let mut moved: Vec<&str> = Vec::new();
    for name in [FAILURES, RESULTS] {
        if let Err(error) = move_if_there(&dir.join(name), &earlier.join(name)) {
            for name in moved {
                move_if_there(&earlier.join(name), &dir.join(name))?;
            }
            return Err(error);
        }
        moved.push(name);
    }
    Ok(())
}

fn move_if_there(from: &Path, to: &Path) -> io::Result<()> {
    match fs::rename(from, to) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        moved => moved,
    }
}

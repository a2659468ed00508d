//! Temporary files and progress bars.

use std::fs::{File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use evenkeel::cli::progress::{Progress, ProgressFile};
use evenkeel::config::Config;
use evenkeel_archive::env::{Host, Spool};
use evenkeel_storage::Disk;
use evenkeel_storage::bbolt::Source;
use evenkeel_storage::real::RealDisk;
use tempfile::TempDir;

/// This machine. Dropping it deletes the temporary files.
pub struct Machine {
    directory: PathBuf,
    disk: Mutex<Option<TempDir>>,
    /// The current activity, its bar, and how much of it is done.
    activity: Mutex<Option<(&'static str, Progress, u64)>>,
}

impl Machine {
    pub fn new(directory: PathBuf) -> Machine {
        Machine { directory, disk: Mutex::default(), activity: Mutex::default() }
    }

    /// Erases the progress bar, so that something can be printed.
    pub fn end_progress(&self) {
        *self.activity.lock().expect("not poisoned") = None;
    }
}

impl Host for Machine {
    fn spool(&self) -> io::Result<Box<dyn Spool>> {
        Ok(Box::new(Unnamed(tempfile::tempfile_in(&self.directory)?)))
    }

    fn scratch_disk(&self) -> io::Result<(Arc<dyn Disk>, u32)> {
        let private = Permissions::from_mode(0o700);
        let directory =
            tempfile::Builder::new().prefix("evenkeel-backup-").permissions(private).tempdir_in(&self.directory)?;
        let disk = RealDisk::open(directory.path().join("values"), true)
            .map_err(|error| io::Error::other(error.to_string()))?;
        *self.disk.lock().expect("not poisoned") = Some(directory);
        Ok((Arc::new(disk), Config::default().wal_segment_bytes))
    }

    fn progress(&self, label: &'static str, bytes: u64, total: u64) {
        let mut activity = self.activity.lock().expect("not poisoned");
        activity.take_if(|activity| activity.0 != label);
        let (_, bar, done) = activity.get_or_insert_with(|| (label, Progress::on_terminal(label), 0));
        bar.advance(bytes, total);
        *done += bytes;
        activity.take_if(|activity| total <= activity.2);
    }
}

struct Unnamed(File);

impl Write for Unnamed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Spool for Unnamed {
    fn finish(self: Box<Self>, label: &'static str) -> io::Result<Box<dyn Source + Send>> {
        Ok(Box::new(ProgressFile::new(self.0)?.with(Progress::on_terminal(label), 1)))
    }
}

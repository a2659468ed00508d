//! Temporary files and progress bars. The files are not encrypted, so they have no names and end with the process.

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use evenkeel::config::Config;
use evenkeel_archive::env::{Host, Spool};
use evenkeel_cli::cli::progress::{Progress, ProgressFile};
use evenkeel_storage::Disk;
use evenkeel_storage::bbolt::Source;
use evenkeel_storage::real::ScratchDisk;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// How often the elapsed time is shown on a terminal, and elsewhere.
const TIMER_INTERVALS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(5));

/// This machine.
pub struct Machine {
    directory: PathBuf,
    activity: Mutex<Activity>,
}

#[derive(Default)]
struct Activity {
    /// The label, the bar, and how much is done.
    bar: Option<(&'static str, Progress, u64)>,
    timer: Option<Timer>,
}

impl Machine {
    pub fn new(directory: PathBuf) -> Machine {
        // Every temporary file stays open.
        let limit = getrlimit(Resource::Nofile);
        let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
        Machine { directory, activity: Mutex::default() }
    }

    fn activity(&self) -> MutexGuard<'_, Activity> {
        self.activity.lock().expect("not poisoned")
    }

    /// Erases the progress bar, so that something can be printed.
    pub fn end_progress(&self) {
        *self.activity() = Activity::default();
    }
}

impl Host for Machine {
    fn spool(&self) -> io::Result<Box<dyn Spool>> {
        Ok(Box::new(Unnamed(tempfile::tempfile_in(&self.directory)?)))
    }

    fn scratch_disk(&self) -> io::Result<(Arc<dyn Disk>, u32)> {
        let disk = ScratchDisk::open(&self.directory).map_err(|error| io::Error::other(error.to_string()))?;
        Ok((Arc::new(disk), Config::default().wal_segment_bytes))
    }

    fn progress(&self, label: &'static str, bytes: u64, total: u64) {
        let mut activity = self.activity();
        activity.timer = None;
        activity.bar.take_if(|bar| bar.0 != label);
        let (_, bar, done) = activity.bar.get_or_insert_with(|| (label, Progress::on_terminal(label), 0));
        bar.advance(bytes, total);
        *done += bytes;
        activity.bar.take_if(|bar| total <= bar.2);
    }

    fn busy(&self, label: &'static str) {
        *self.activity() = Activity { bar: None, timer: Some(Timer::start(label)) };
    }
}

/// Shows the elapsed time until it is dropped. It has a thread of its own, because the work may never yield.
struct Timer(mpsc::Sender<()>, Option<JoinHandle<()>>);

impl Timer {
    fn start(label: &'static str) -> Timer {
        let (stop, stopped) = mpsc::channel();
        let began = Instant::now();
        let (interval, erase, end) = if io::stderr().is_terminal() {
            (TIMER_INTERVALS.0, "\r\x1b[K", "")
        } else {
            (TIMER_INTERVALS.1, "", "\n")
        };
        let thread = std::thread::spawn(move || {
            while stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                let _ = write!(io::stderr(), "{erase}{label}  {} s{end}", began.elapsed().as_secs());
            }
            let _ = write!(io::stderr(), "{erase}");
        });
        Timer(stop, Some(thread))
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        let _ = self.0.send(());
        let _ = self.1.take().map(JoinHandle::join);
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

//! Reports the progress of long work on files: as a bar on a terminal, and otherwise as occasional lines.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "works on an operator's files in real time")]

use std::fs::{File, TryLockError};
use std::io::{self, IsTerminal, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use bytes::Bytes;
use evenkeel_storage::bbolt::Source;

use super::notify::Manager;

const BAR_INTERVAL: Duration = Duration::from_millis(200);
const LINE_INTERVAL: Duration = Duration::from_secs(3);
const BAR_WIDTH: usize = 30;
/// With each line, the service manager is asked to wait this much longer for the start.
const START_EXTENSION: Duration = Duration::from_secs(90);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    Bar,
    Lines,
    Log,
}

/// The progress of one piece of work.
pub struct Progress {
    label: &'static str,
    style: Style,
    done: u64,
    began: Instant,
    shown: Option<Instant>,
}

impl Progress {
    /// Reports to standard error.
    pub fn on_terminal(label: &'static str) -> Progress {
        let style = if io::stderr().is_terminal() { Style::Bar } else { Style::Lines };
        Progress { label, style, done: 0, began: Instant::now(), shown: None }
    }

    /// Reports to the server's log, and to the service manager.
    pub fn in_log(label: &'static str) -> Progress {
        Progress { label, style: Style::Log, done: 0, began: Instant::now(), shown: None }
    }

    /// Counts `bytes` of an estimated `total`.
    pub fn advance(&mut self, bytes: u64, total: u64) {
        self.done += bytes;
        let interval = if self.style == Style::Bar { BAR_INTERVAL } else { LINE_INTERVAL };
        if self.shown.unwrap_or(self.began).elapsed() < interval {
            return;
        }
        self.shown = Some(Instant::now());
        let label = self.label;
        let percent = (self.done * 100 / total.max(1)).min(99);
        let filled = percent as usize * BAR_WIDTH / 100;
        let bar = "█".repeat(filled) + &"░".repeat(BAR_WIDTH - filled);
        // Errors are ignored, so that the work continues if the stream is closed.
        let _ = match self.style {
            Style::Bar => write!(io::stderr(), "\r{label} {bar} {percent:2} %  {} s", self.began.elapsed().as_secs()),
            Style::Lines => writeln!(io::stderr(), "{label} {bar} {percent:2} %"),
            Style::Log => {
                tracing::info!(percent, "{label}");
                let lines =
                    format!("EXTEND_TIMEOUT_USEC={}\nSTATUS={label}: {percent} %\n", START_EXTENSION.as_micros());
                std::env::var_os("NOTIFY_SOCKET").map_or(Ok(()), |path| Manager::at(&path)?.send(&lines))
            }
        };
    }
}

/// Erases the bar.
impl Drop for Progress {
    fn drop(&mut self) {
        if self.style == Style::Bar && self.shown.is_some() {
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
    }
}

/// An open file whose reads count as progress.
pub struct ProgressFile {
    file: File,
    size: u64,
    /// The progress, and how many times the file will be read.
    progress: Option<(Mutex<Progress>, u64)>,
}

impl ProgressFile {
    /// Opens a regular file.
    pub fn open(path: &Path) -> io::Result<ProgressFile> {
        // Check the file type first, because opening a named pipe would block until it has a writer.
        if !path.metadata()?.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        ProgressFile::new(File::open(path)?)
    }

    /// Wraps an open file.
    pub fn new(file: File) -> io::Result<ProgressFile> {
        Ok(ProgressFile { size: file.metadata()?.len(), file, progress: None })
    }

    /// Opens a snapshot file that will be read `passes` times.
    pub fn backup(path: &Path, progress: Progress, passes: u64) -> Result<ProgressFile, String> {
        let file = ProgressFile::open(path).map_err(|error| format!("{}: {error}", path.display()))?;
        if let Err(TryLockError::WouldBlock) = file.file.try_lock_shared() {
            return Err(format!("{}: a running etcd has it open; use `etcdctl snapshot save`", path.display()));
        }
        Ok(file.with(progress, passes))
    }

    /// Reports the progress of `passes` readings of the file.
    pub fn with(self, progress: Progress, passes: u64) -> ProgressFile {
        ProgressFile { progress: Some((Mutex::new(progress), passes)), ..self }
    }

    /// The same file without a report.
    pub fn silent(&self) -> io::Result<ProgressFile> {
        Ok(ProgressFile { file: self.file.try_clone()?, size: self.size, progress: None })
    }

    /// The underlying file.
    pub fn file(&self) -> &File {
        &self.file
    }
}

impl Source for ProgressFile {
    fn size(&self) -> u64 {
        self.size
    }

    fn read(&self, offset: u64, len: usize) -> io::Result<Bytes> {
        let mut bytes = vec![0; len];
        self.file.read_exact_at(&mut bytes, offset)?;
        if let Some((progress, passes)) = &self.progress {
            progress.lock().expect("not poisoned").advance(len as u64, self.size * passes);
        }
        Ok(bytes.into())
    }
}

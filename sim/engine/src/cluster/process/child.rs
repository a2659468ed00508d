//! Starts, signals and waits for one process, which leads a process group of its own. The process dies when its parent
//! does.

#![allow(clippy::disallowed_methods, reason = "starts real processes and reads their logs")]

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use evenkeel_sim_base::os::fork::dies_with_its_parent;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Child;
use tokio::sync::watch;

/// The number of bytes at the end of a server's log file that are searched for the reason of its exit.
const LOG_TAIL_BYTES: u64 = 4096;

/// How a process ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct End {
    /// Its exit code or signal, as text.
    pub how: String,
    /// The last line of its log file.
    pub last: String,
    /// Whether one of its tasks panicked.
    pub panicked: bool,
    /// Whether it exited successfully, as a removed member does.
    pub succeeded: bool,
}

/// A process that was started.
pub struct Process {
    pid: Pid,
    ended: watch::Receiver<Option<End>>,
    /// Whether it was sent SIGKILL or SIGTERM.
    signalled: AtomicBool,
}

impl Process {
    /// Starts a command and appends its output to the file `log`.
    pub fn spawn(mut command: Command, log: &Path) -> io::Result<Process> {
        // A redirected standard error that is opened again would have a second position in its file.
        let file = match log == Path::new("/dev/stderr") {
            true => std::os::fd::AsFd::as_fd(&io::stderr()).try_clone_to_owned()?.into(),
            false => File::options().append(true).create(true).open(log)?,
        };
        command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file).process_group(0);
        dies_with_its_parent(&mut command);
        let child = tokio::process::Command::from(command).spawn()?;
        let pid = child.id().and_then(|id| Pid::from_raw(id as i32)).expect("the child has not been reaped yet");
        let (sender, ended) = watch::channel(None);
        tokio::spawn(wait(child, log.to_owned(), sender));
        Ok(Process { pid, ended, signalled: AtomicBool::default() })
    }

    /// Returns its process ID.
    pub fn id(&self) -> u32 {
        self.pid.as_raw_pid() as u32
    }

    /// Sends a signal to its process group, unless the process has ended.
    pub fn signal(&self, signal: Signal) {
        if self.end().is_none() {
            self.signalled.fetch_or(signal == Signal::KILL || signal == Signal::TERM, Ordering::Relaxed);
            let _ = kill_process_group(self.pid, signal);
        }
    }

    /// Returns whether the process was sent SIGKILL or SIGTERM.
    pub fn is_signalled(&self) -> bool {
        self.signalled.load(Ordering::Relaxed)
    }

    /// How it ended, if it has.
    pub fn end(&self) -> Option<End> {
        self.ended.borrow().clone()
    }

    /// Returns a receiver that is updated when the process ends.
    pub fn ended(&self) -> watch::Receiver<Option<End>> {
        self.ended.clone()
    }
}

/// Runs a command to its end. The error is a clause without its subject.
pub async fn run(command: Command, log: &Path, timeout: std::time::Duration) -> Result<(), String> {
    let process = Process::spawn(command, log).map_err(|error| format!("cannot start: {error}"))?;
    let _ = tokio::time::timeout(timeout, process.ended().wait_for(Option::is_some)).await;
    process.signal(Signal::KILL);
    match process.end() {
        Some(End { succeeded: true, .. }) => Ok(()),
        Some(End { how, last, .. }) => Err(format!("failed ({how}): {last}")),
        None => Err(format!("did not end within {} s", timeout.as_secs())),
    }
}

async fn wait(mut child: Child, log: std::path::PathBuf, sender: watch::Sender<Option<End>>) {
    let ended = child.wait().await;
    let succeeded = ended.as_ref().is_ok_and(std::process::ExitStatus::success);
    let how = ended.map_or_else(|error| error.to_string(), |status| status.to_string());
    let tail = tail(&log).unwrap_or_default();
    let last = tail.lines().next_back().unwrap_or_default().to_owned();
    let _ = sender.send(Some(End { how, last, panicked: tail.contains("panicked at"), succeeded }));
}

/// Returns the end of a log file.
pub fn tail(log: &Path) -> io::Result<String> {
    // The output may go to a terminal or a pipe, from which nothing must be read.
    if !log.is_file() {
        return Ok(String::new());
    }
    let mut file = File::open(log)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(LOG_TAIL_BYTES)))?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

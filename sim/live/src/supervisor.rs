//! Starts a worker process for each run, and collects the results.
//!
//! No process outlives a run, whichever process is killed. A worker cleans up when this process dies, and this process
//! adopts and kills the descendants of a worker that dies.

use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::processes;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use tempfile::TempDir;

use crate::outcome::Outcome;
use crate::usage;
use crate::worker::{DIRECTORY_PREFIX, Job, RESULT};

/// The interval at which workers are checked.
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);

static INTERRUPTED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// Makes this process responsible for its descendants. Signals that would end it only set a flag from now on.
pub fn take_charge() -> io::Result<()> {
    processes::adopt_orphans();
    [SIGINT, SIGTERM, SIGHUP]
        .into_iter()
        .try_for_each(|signal| signal_hook::flag::register(signal, INTERRUPTED.clone()).map(drop))
}

pub fn is_interrupted() -> bool {
    INTERRUPTED.load(Ordering::Relaxed)
}

/// A run in progress.
pub struct Worker {
    job: Job,
    child: Child,
    directory: TempDir,
    began: Instant,
}

impl Worker {
    pub fn start(mut job: Job) -> Result<Worker, Error> {
        let directory =
            tempfile::Builder::new().prefix(DIRECTORY_PREFIX).permissions(PermissionsExt::from_mode(0o700)).tempdir();
        let directory =
            directory.map_err(|error| usage(format!("cannot create a temporary directory: {error}; set TMPDIR")))?;
        job.env.directory = Some(directory.path().to_owned());
        // In a process group of its own, the worker survives a signal to this one's group, and can clean up.
        let mut command = Command::new(std::env::current_exe()?);
        let mut child = command.arg("worker").stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0).spawn()?;
        writeln!(child.stdin.as_mut().expect("it is piped"), "{}", serde_json::json!(job))?;
        Ok(Worker { job, child, directory, began: Instant::now() })
    }

    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    pub fn take_output(&mut self) -> ChildStdout {
        self.child.stdout.take().expect("it is piped")
    }

    pub fn has_exited(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
    }

    /// Returns the outcome of a worker that has exited.
    pub fn finish(mut self) -> Result<Outcome, Error> {
        let status = self.child.wait()?;
        let result = std::fs::read(self.directory.path().join(RESULT));
        let result = result.ok().and_then(|json| serde_json::from_slice(&json).ok());
        let result = result.ok_or_else(|| format!("the run's process ended without a result ({status})"));
        Outcome::new(self.job, result, self.directory, self.began.elapsed())
    }
}

/// Workers that are killed, with everything that they have started, when this is dropped.
#[derive(Default)]
pub struct Workers(pub Vec<Worker>);

impl Drop for Workers {
    fn drop(&mut self) {
        processes::kill_descendants(&[]);
    }
}

impl Workers {
    /// Removes a worker that has exited, if there is one.
    pub fn take_finished(&mut self) -> Option<Worker> {
        let index = self.0.iter_mut().position(Worker::has_exited)?;
        let worker = self.0.swap_remove(index);
        processes::kill_descendants(&Vec::from_iter(self.0.iter().map(|worker| worker.child.id())));
        Some(worker)
    }
}

/// Executes jobs, `parallel` at a time, until `done` returns false.
pub fn run_all(
    jobs: impl IntoIterator<Item = Job>,
    parallel: usize,
    mut done: impl FnMut(Outcome) -> Result<bool, Error>,
) -> Result<(), Error> {
    let mut jobs = jobs.into_iter();
    let mut workers = Workers::default();
    while !is_interrupted() {
        if workers.0.len() < parallel
            && let Some(job) = jobs.next()
        {
            workers.0.push(Worker::start(job)?);
        } else if let Some(worker) = workers.take_finished() {
            if !done(worker.finish()?)? {
                return Ok(());
            }
        } else if workers.0.is_empty() {
            return Ok(());
        } else {
            std::thread::sleep(POLL_INTERVAL);
        }
    }
    Err(usage("interrupted; all processes of the test have been stopped"))
}

//! The process that executes one run. It reads its job from standard input, which then serves as its lifeline: when the
//! supervisor closes it or dies, the worker kills everything that the run has started, and removes the run's directory.

use std::io::{BufRead, Read};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::{panics, processes};
use evenkeel_sim_base::record::real_outcome::RealRunResult;
use evenkeel_sim_engine::cluster::process::members::ProcessEnv;
use evenkeel_sim_engine::program::Spec;
use evenkeel_sim_engine::run::real::{WORLD, run_in};
use evenkeel_sim_tools::runner::plan::checked;
use evenkeel_sim_tools::runner::pool::{Extras, run_with};
use serde::{Deserialize, Serialize};

use crate::outcome::Status;
use crate::usage;

/// The name of a run's directory starts with this. No other directory is ever removed.
pub const DIRECTORY_PREFIX: &str = "evenkeel-live-";
/// The files of a run that the worker writes.
pub const TRACE: &str = "trace.ndjson";
pub const RESULT: &str = "result.json";

/// Where the steps of a run come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Origin {
    /// A scenario file, or `do`.
    Written,
    /// There are none.
    Clean,
    /// `--aim`. The call that a fault waits for may not recur.
    Aimed,
    /// Random faults, of which some may find nothing to act on.
    Random,
}

/// One run.
#[derive(Clone, Serialize, Deserialize)]
pub struct Job {
    /// The name in the output.
    pub title: String,
    pub origin: Origin,
    /// The text of the scenario, the index of its cell, and the seed.
    pub scenario: String,
    pub cell: usize,
    pub seed: u64,
    pub env: ProcessEnv,
    pub programs: Option<Spec>,
}

pub fn work() -> Result<Status, Error> {
    let mut line = String::new();
    std::io::stdin().lock().read_line(&mut line)?;
    let job: Job =
        serde_json::from_str(&line).map_err(|error| usage(format!("invalid job on standard input: {error}")))?;
    let directory = job.env.directory.clone().ok_or_else(|| usage("the job has no directory"))?;
    processes::adopt_orphans();
    panics::install_hook();
    let abandoned: PathBuf = directory.clone();
    std::thread::spawn(move || {
        let _ = std::io::stdin().read(&mut [0]);
        // Replacing the process image stops all other threads, which could otherwise start a process, create a file or
        // exit during the cleanup. The children stay ours. The call returns only if it fails.
        let _ = Command::new("/proc/self/exe").arg("worker-cleanup").arg(&abandoned).exec();
        clean_up(&abandoned)
    });
    let result = execute(job, &directory);
    processes::kill_descendants(&[]);
    std::fs::write(directory.join(RESULT), serde_json::to_vec(&result?).expect("a result can be written as JSON"))?;
    Ok(Status::Passed)
}

/// Kills everything that a run has started, removes its directory, and exits.
pub fn clean_up(directory: &Path) -> ! {
    processes::kill_descendants(&[]);
    if directory.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(DIRECTORY_PREFIX.as_bytes())) {
        let _ = std::fs::remove_dir_all(directory);
    }
    std::process::exit(1)
}

fn execute(job: Job, directory: &Path) -> Result<RealRunResult, Error> {
    let scenario = checked(&job.scenario, &job.title, &WORLD)?;
    let mut skipped = Vec::new();
    let extras = Extras { trace: Some(directory.join(TRACE)), window: None };
    let report = run_with(&scenario, &scenario.cells()[job.cell], job.seed, &extras, |input| {
        let end;
        (end, skipped) = run_in(input, job.env, job.programs);
        end
    });
    Ok(RealRunResult { report, skipped })
}

//! The child process of `check-determinism`. It runs the jobs given on standard input.
//!
//! Each worker is started with `exec`, so the two workers have different addresses and random states; forks of one
//! parent would share both. A worker first reports its addresses, so that the parent can verify that they differ.

use std::io::{self, Read, Write};

use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::fork::ProcessLayout;
use evenkeel_sim_base::record::trace::Window;
use evenkeel_sim_base::record::{RunReport, World};
use serde::{Deserialize, Serialize};

use crate::runner::plan::{CellChoice, Changes, Job, Plan};
use crate::runner::pool::{Extras, run_jobs};

/// The name of the internal subcommand that starts a worker.
pub const COMMAND: &str = "worker";

/// A worker's input: one JSON object, followed by end of file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WorkerInput {
    /// The scenario files. A job refers to a file by its index in this list.
    pub files: Vec<String>,
    /// What to change in every file.
    #[serde(default)]
    pub changes: Changes,
    /// File, cell and seed of each run.
    pub jobs: Vec<(usize, usize, u64)>,
    /// The number of parallel runs.
    pub parallel: usize,
    /// The range of events to return as text.
    pub window: Option<Window>,
}

/// The first line that a worker prints.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct WorkerInfo {
    /// The worker's addresses and hash map salt.
    pub place: ProcessLayout,
    /// The number of parallel runs.
    pub parallel: usize,
}

/// The result of one job. A worker prints it as a JSON line when the run ends.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Answer {
    /// The job: file, cell and seed.
    pub job: (usize, usize, u64),
    /// The run's report.
    pub report: RunReport,
}

/// Runs the jobs given on standard input.
pub fn work(world: &World, out: &mut dyn Write) -> Result<bool, Error> {
    let mut text = String::new();
    io::stdin().read_to_string(&mut text)?;
    let orders: WorkerInput = serde_json::from_str(&text)
        .map_err(|error| Error::Usage(format!("invalid jobs on standard input: {error}")))?;
    let mut plan = Plan::with_overrides(&orders.files, None, &CellChoice::default(), &orders.changes.overrides, world)?;
    plan.enable(&orders.changes.mutants, world)?;
    let jobs = orders.jobs.into_iter().map(|(file, cell, seed)| Job { file, cell, seed });
    let extras = Extras { trace: None, window: orders.window };
    let greeting = WorkerInfo { place: ProcessLayout::here(), parallel: orders.parallel };
    writeln!(out, "{}", serde_json::to_string(&greeting).expect("a greeting can be written as JSON"))?;
    out.flush()?;
    let mut written = Ok(());
    run_jobs(&plan.files, jobs, orders.parallel, &extras, world, |job, report| {
        let answer = Answer { job: (job.file, job.cell, job.seed), report };
        if written.is_ok() {
            let line = serde_json::to_string(&answer).expect("an answer can be written as JSON");
            written = writeln!(out, "{line}").and_then(|()| out.flush());
        }
    });
    written?;
    Ok(true)
}

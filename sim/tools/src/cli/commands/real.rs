//! `sim run --real SERVER`: runs scenarios against real server processes, and compares the results with simulated runs.
//!
//! The simulator build cannot connect to real servers, because its tasks, timers and sockets are simulated. A second
//! build of the same program, which the code calls the *player*, uses real ones. It is started once for each run, so
//! that the run's servers exit with it.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use evenkeel_scenario::Cell;
use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::fork::poll_readable;
use evenkeel_sim_base::record::real_outcome::{RealRunRequest, RealRunResult};
use evenkeel_sim_base::record::{RunReport, World};
use serde::Serialize;

use super::play;
use crate::cli::args::Format;
use crate::cli::output::parity;
use crate::cli::output::progress::Progress;
use crate::generate;
use crate::runner::plan::{Job, Plan};
#[cfg(madsim)]
use crate::runner::pool::{Extras, run_jobs};
use crate::runner::pool::{WALL_LIMIT, unfinished};

/// The simulated run and the real run of one scenario, cell and seed.
#[derive(Serialize)]
pub struct Pair {
    /// The simulated run, or `None` in a build without the simulator.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub simulated: Option<RunReport>,
    /// The run against real servers.
    pub real: RealRunResult,
}

/// Runs a plan in the simulator and against real servers, and prints the results. Returns true if all runs passed.
pub fn run(
    mut plan: Plan,
    seeds: Option<Range<u64>>,
    server: &Path,
    parallel: usize,
    format: Format,
    world: &World,
    out: &mut dyn Write,
) -> Result<bool, Error> {
    let server = server.canonicalize().map_err(|error| Error::Usage(format!("{}: {error}", server.display())))?;
    if seeds.is_none() {
        plan.files.iter_mut().for_each(|file| file.seeds.end = file.seeds.start + 1);
    }
    let jobs = plan.jobs();
    build_player()?;
    let mut simulated = simulated(&plan, &jobs, parallel, world);
    let mut held = true;
    let mut progress = Progress::new("running real servers", jobs.len() as u64);
    let orders = |job: &Job| RealRunRequest {
        server: server.display().to_string(),
        path: plan.files[job.file].path.clone(),
        overrides: plan.changes.overrides.clone(),
        cell: job.cell,
        seed: job.seed,
    };
    let mut waiting = jobs.iter();
    let mut playing = std::collections::VecDeque::new();
    let mut rows = Vec::new();
    loop {
        while playing.len() < parallel
            && let Some(job) = waiting.next()
        {
            playing.push_back((*job, Player::start(&orders(job), timeout(&plan, job))?));
        }
        let Some((job, player)) = playing.pop_front() else { break };
        let cell = &plan.files[job.file].cells[job.cell];
        let real = player.end(cell)?;
        let counterpart = simulated.iter().position(|(other, _)| *other == job).map(|at| simulated.swap_remove(at).1);
        let passed =
            real.report.verdict.passed() && counterpart.as_ref().is_none_or(|counterpart| counterpart.verdict.passed());
        held &= passed;
        progress.step(!passed);
        progress.clear();
        let pair = Pair { simulated: counterpart, real };
        rows.push(parity::Row::of(&pair));
        match format {
            Format::Json => {
                writeln!(out, "{}", serde_json::to_string(&pair).expect("a report can be written as JSON"))?
            }
            Format::Text => parity::tell(&pair, out)?,
        }
        out.flush()?;
    }
    progress.clear();
    match format {
        Format::Json => writeln!(out, "{}", serde_json::json!({ "type": "parity", "rows": rows }))?,
        Format::Text if rows.len() == 1 => {}
        Format::Text => parity::table(&rows, out)?,
    }
    Ok(held)
}

/// The same runs, simulated.
#[cfg(madsim)]
fn simulated(plan: &Plan, jobs: &[Job], parallel: usize, world: &World) -> Vec<(Job, RunReport)> {
    let mut reports = Vec::new();
    let mut progress = Progress::new("simulating", jobs.len() as u64);
    run_jobs(&plan.files, jobs.iter().copied(), parallel, &Extras::default(), world, |job, report| {
        progress.step(!report.verdict.passed());
        reports.push((job, report));
    });
    progress.clear();
    reports
}

#[cfg(not(madsim))]
fn simulated(_: &Plan, _: &[Job], _: usize, _: &World) -> Vec<(Job, RunReport)> {
    Vec::new()
}

/// The cargo command that builds or runs the player.
#[cfg(madsim)]
fn cargo(verb: &str) -> Command {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command.args([verb, "--quiet", "--package", "evenkeel-sim", "--bin", "sim"]);
    command
}

#[cfg(madsim)]
fn build_player() -> Result<(), Error> {
    if evenkeel_sim_base::os::program::is_installed() {
        return Err(Error::Usage(
            "--real must build a second binary: clone the repository, and use `cargo sim` there".into(),
        ));
    }
    evenkeel_sim_base::os::output::note(format_args!(
        "building the runner for real servers (cargo build --package evenkeel-sim --bin sim, to target/debug), \
         because this build simulates time and sockets. The first build takes a few minutes."
    ));
    match cargo("build").status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(Error::Usage(format!(
            "cannot build the runner for real servers ({status}); run this command in the repository"
        ))),
        Err(error) => Err(Error::Usage(format!("cannot build the runner for real servers: {error}"))),
    }
}

#[cfg(madsim)]
fn player() -> io::Result<Command> {
    let mut command = cargo("run");
    command.args(["--", play::COMMAND]);
    Ok(command)
}

/// This build is the player, so there is nothing to build.
#[cfg(not(madsim))]
fn build_player() -> Result<(), Error> {
    Ok(())
}

#[cfg(not(madsim))]
fn player() -> io::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg(play::COMMAND);
    Ok(command)
}

/// The timeout of a run: the scenario's maximum length plus the wall-clock limit that every run has.
fn timeout(plan: &Plan, job: &Job) -> Duration {
    let file = &plan.files[job.file];
    let resolved = generate::resolve(&file.scenario, &file.cells[job.cell], &mut file.decisions(job.seed));
    resolved.run.at_most().saturating_add(WALL_LIMIT)
}

/// A child process that executes one run against real servers.
struct Player {
    child: Child,
    born: Instant,
    timeout: Duration,
    orders: RealRunRequest,
}

impl Player {
    fn start(orders: &RealRunRequest, timeout: Duration) -> Result<Player, Error> {
        let mut command = player()?;
        evenkeel_sim_base::os::fork::dies_with_its_parent(&mut command);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let text = serde_json::to_string(orders).expect("orders can be written as JSON");
        child.stdin.take().expect("it is piped").write_all(text.as_bytes())?;
        Ok(Player { child, born: Instant::now(), timeout, orders: orders.clone() })
    }

    /// Waits for the result. If the process hangs or dies, only its own run fails.
    fn end(mut self, cell: &Cell) -> Result<RealRunResult, Error> {
        let nothing = |why| {
            let report = unfinished(&self.orders.path, cell, self.orders.seed, why);
            RealRunResult { report, skipped: Vec::new() }
        };
        let answer = File::from(OwnedFd::from(self.child.stdout.take().expect("it is piped")));
        // Poll at least once: the result may have been ready since before the timeout, while others were awaited.
        while !poll_readable(&[&answer], self.timeout.saturating_sub(self.born.elapsed())) {
            if self.born.elapsed() < self.timeout {
                continue;
            }
            self.child.kill()?;
            self.child.wait()?;
            let seconds = self.timeout.as_secs();
            return Ok(nothing(format!("the run's process was killed after {seconds} s without a result")));
        }
        let mut lines = BufReader::new(answer).lines();
        let line = lines.next().transpose()?;
        let status = self.child.wait()?;
        let played = line.and_then(|line| serde_json::from_str(&line).ok());
        Ok(played.unwrap_or_else(|| nothing(format!("the run's process exited without a result ({status})"))))
    }
}

/// A run's name.
pub fn title(report: &RunReport) -> String {
    let cell = if report.cell.is_empty() { String::new() } else { format!(" [{}]", report.cell) };
    format!("{} seed {}{cell}", report.file, report.seed)
}

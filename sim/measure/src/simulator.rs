//! Builds a variant of the simulator, and runs generated scenarios with it.
//!
//! The compiler flags of a variant apply only to the workspace's crates, so it shares the compiled dependencies with
//! `cargo sim`. Its program goes to a directory of its own, and never replaces the ordinary simulator.

use std::fs::{self, Permissions};
use std::ops::Range;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf, absolute};
use std::process::{Command, Stdio};

use serde::{Deserialize, Serialize};

use crate::{Result, files};

/// The directory in which `cargo sim` keeps its compiled crates.
const SHARED_BUILD_DIRECTORY: &str = "target/sim";
/// The largest first seed that `sim fuzz` accepts.
const FIRST_MAX: u64 = 1 << 48;

/// The options of both commands.
#[derive(clap::Args)]
pub struct Options {
    /// Number of generated scenarios
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    seeds: u32,
    /// Seed of the first generated scenario
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u64).range(..=FIRST_MAX))]
    first: u64,
    /// Number of runs to execute in parallel (default: one per CPU core)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    jobs: Option<u16>,
    /// Optimization level of the workspace's crates, from 0 to 3; a lower level builds faster and runs more slowly
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(..=3))]
    pub opt_level: u8,
}

impl Options {
    pub fn seeds(&self) -> Range<u64> {
        self.first..self.first + u64::from(self.seeds)
    }

    pub fn jobs(&self) -> usize {
        self.jobs.map_or_else(|| std::thread::available_parallelism().map_or(1, usize::from), usize::from)
    }

    /// Returns the command that builds the workspace at `workspace` into [`program`]`(work)`. `flags` is shell text
    /// that expands to additional compiler flags.
    pub fn build(&self, workspace: &Path, work: &Path, flags: &str) -> Result<Command> {
        // Optimization level 0 would otherwise enable the debug assertions, which `cargo sim` does not have. Debug
        // information would slow down the build, and also each start of `sim fuzz`, which hashes its own program.
        let script = format!(
            "#!/bin/sh\nexec \"$@\" -Copt-level={} -Cdebug-assertions=off -Coverflow-checks=on -Cdebuginfo=0 {flags}\n",
            self.opt_level
        );
        // Cargo distinguishes builds by the wrapper's path, and does not look at its contents.
        let wrapper = absolute(work.join(format!("rustc-{:016x}", files::hash(0, &script))))?;
        files::write(&wrapper, script)?;
        fs::set_permissions(&wrapper, Permissions::from_mode(0o755)).map_err(files::at(&wrapper))?;
        let mut cargo = Command::new("cargo");
        cargo
            .current_dir(workspace)
            .args(["build", "--quiet", "--release", "-p", "evenkeel-sim", "--bin", "sim"])
            .args(["--config", r#"build.rustflags=["--cfg","madsim"]"#])
            .env("CARGO_TARGET_DIR", absolute(work)?)
            .env("CARGO_BUILD_BUILD_DIR", absolute(SHARED_BUILD_DIRECTORY)?)
            .env("RUSTC_WORKSPACE_WRAPPER", wrapper);
        Ok(cargo)
    }
}

/// The simulator that [`Options::build`] produces.
pub fn program(work: &Path) -> PathBuf {
    work.join("release/sim")
}

/// The result of a generated run, with the field names of `results.ndjson`.
#[derive(Clone, Default, Deserialize, Serialize)]
pub struct Run {
    pub seed: u64,
    pub hash: String,
    pub cpu_ns: u64,
    pub failure: Option<Failure>,
}

/// Why a run failed.
#[derive(Clone, Deserialize, Serialize)]
pub struct Failure {
    /// The name of the check, or the kind of error.
    pub signature: String,
    pub message: String,
}

/// Runs `seeds` of the default profile with the command `sim`, which writes its output to the directory `out`.
pub fn fuzz(sim: &mut Command, seeds: Range<u64>, jobs: usize, out: &Path) -> Result<Vec<Run>> {
    let count = seeds.end - seeds.start;
    sim.args(["fuzz", "--profile", "default", "--shrink-seconds", "0"])
        .args(["--first", &seeds.start.to_string(), "--seeds", &count.to_string(), "--jobs", &jobs.to_string()])
        .arg("--out")
        .arg(out);
    let output = sim.stdout(Stdio::null()).output().map_err(files::at(sim.get_program()))?;
    let results = files::read(out.join("results.ndjson")).unwrap_or_default();
    // The last line of the file is a summary.
    let runs: Vec<Run> = results.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    if runs.len() as u64 != count {
        let message = String::from_utf8_lossy(&output.stderr);
        return Err(
            format!("the simulator reported {} of {count} runs ({}): {message}", runs.len(), output.status).into()
        );
    }
    Ok(runs)
}

/// Runs a command and returns its standard output. Its error messages go to the user.
pub fn output(command: &mut Command) -> Result<String> {
    let output = command.stderr(Stdio::inherit()).output().map_err(files::at(command.get_program()))?;
    if !output.status.success() {
        return Err(format!("{} failed ({})", command.get_program().display(), output.status).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}

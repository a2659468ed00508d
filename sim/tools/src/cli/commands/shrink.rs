//! `sim shrink`: minimizes a failing run and writes it as a repro file.

use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::interrupt;
use evenkeel_sim_base::os::output::{note, unwritable, writable};
use evenkeel_sim_base::os::program::SIM;
use evenkeel_sim_base::record::World;

use super::replay::{OneRun, attempt};
use crate::cli::args::Parallel;
use crate::cli::output::text::quoted_path;
use crate::runner::input::read_text;
use crate::runner::plan::checked;
use crate::runner::repro_file::Repro;
use crate::triage::shrink::{Limits, Outcome, ShrinkError, shrink};

/// Arguments of `sim shrink`.
#[derive(clap::Args, Debug)]
pub struct ShrinkArgs {
    /// The run to shrink.
    #[command(flatten)]
    pub run: OneRun,
    /// Write the repro file to this path instead of standard output
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
    /// Time limit for shrinking, in seconds
    #[arg(long, value_name = "S", default_value_t = 60, value_parser = crate::cli::args::seconds)]
    pub seconds: u64,
    /// The number of parallel runs.
    #[command(flatten)]
    pub parallel: Parallel,
}

/// Shrinks a failing run to a repro file. Returns false if the run passes, or also fails without its mutants.
pub fn run(args: ShrinkArgs, world: &World, out: &mut dyn Write) -> Result<bool, Error> {
    args.out.as_deref().map(writable).transpose()?;
    let attempt = attempt(&args.run, world)?;
    let file = std::fs::canonicalize(&args.run.file).ok();
    let is_in_place = file.is_some() && args.out.as_ref().and_then(|out| std::fs::canonicalize(out).ok()) == file;
    if is_in_place && !Repro::is_repro(&read_text(&args.run.file)?) {
        let message = format!("the repro file would overwrite {}: set --out to another path", args.run.file);
        return Err(Error::Usage(message));
    }
    interrupt::install_handler()?;
    let scenario = checked(&attempt.text, &args.run.file, world)?;
    let limits = Limits {
        parallel: args.parallel.jobs(),
        time: Duration::from_secs(args.seconds),
        tell: &mut |line| note(format_args!("{line}")),
    };
    let outcome = match shrink(&scenario, &scenario.cells()[0], &attempt.decisions, world, limits) {
        Ok(outcome) => outcome,
        Err(ShrinkError::Broken(message)) => return Err(Error::Usage(message)),
        Err(ShrinkError::Trace(error)) => return Err(Error::Output(error)),
        Err(error) => {
            writeln!(out, "{}: {}", args.run.file, why_not(&error))?;
            return Ok(false);
        }
    };
    let text = outcome.repro.to_toml();
    match &args.out {
        Some(path) => std::fs::write(path, &text).map_err(|error| unwritable(path, &error))?,
        None => out.write_all(text.as_bytes())?,
    }
    note(format_args!("{}: {}", outcome.repro.signature, sizes(&outcome)));
    if let Some(path) = &args.out {
        writeln!(out, "{}: {SIM} replay {1}, {SIM} explain {1}", path.display(), quoted_path(path))?;
    }
    Ok(true)
}

/// Describes the size of the run before and after shrinking, and the cost of shrinking.
pub fn sizes(outcome: &Outcome) -> String {
    let (from, to) = outcome.repro.shrunk.map(|sizes| (sizes.from, sizes.to)).unwrap_or_default();
    format!(
        "{} events ({} faults, {} operations) became {} ({} faults, {} operations) on {} members, in {:.1} s and {} runs \
         ({:.1} s of CPU time)",
        from.events(),
        from.faults,
        from.operations,
        to.events(),
        to.faults,
        to.operations,
        to.members,
        outcome.took.as_secs_f64(),
        outcome.runs,
        outcome.cores.as_secs_f64(),
    )
}

/// Describes why a run was not shrunk.
pub fn why_not(error: &ShrinkError) -> String {
    match error {
        ShrinkError::Passes => "this run passes, so there is nothing to shrink".to_owned(),
        ShrinkError::WithoutMutants(signature) => {
            format!("the run also fails without the mutant ({signature}): remove the mutant and shrink again")
        }
        ShrinkError::Broken(message) => message.clone(),
        ShrinkError::Trace(error) => error.to_string(),
    }
}

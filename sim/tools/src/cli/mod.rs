//! The command line. It plans runs, executes each in a child process, and prints the results.
//!
//! [`execute`] is the whole program, except for the [`World`] that executes a run and the process's arguments and
//! output. `main` supplies those.

#![allow(clippy::disallowed_methods, reason = "the parent's side: real files and real time, outside every run")]

pub mod args;
pub mod commands;
pub mod output;

use std::io::{self, Write};
use std::process::ExitCode;

use args::{Command, parse};
use commands::{bench, determinism, export, fuzz, inspect, lint, merge, mutants, play, replay, run, shrink, worker};
use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::output::note;
use evenkeel_sim_base::record::World;

/// Exit code: all checks passed.
pub const EXIT_OK: u8 = 0;
/// Exit code: a check or an expectation failed.
pub const EXIT_FAILED: u8 = 1;
/// Exit code: a usage error, an invalid file, or the simulator could not run.
pub const EXIT_USAGE: u8 = 2;

/// Runs the program with this process's arguments and standard streams.
pub fn main(world: &World) -> ExitCode {
    evenkeel_sim_base::os::fork::displace_heap();
    // This parses the descriptors of the API once, so that the forked runs need not.
    (world.api)();
    let args: Vec<String> = std::env::args().skip(1).collect();
    ExitCode::from(execute(&args, world, &mut io::stdout().lock()))
}

/// Executes the command in `args` and returns the exit code. Results go to `out`; progress and errors go to standard
/// error.
pub fn execute(args: &[String], world: &World, out: &mut dyn Write) -> u8 {
    let salted = || evenkeel_sim_base::os::fork::check_salt().map_err(Error::Usage);
    let result = match parse(args) {
        Ok(command) => salted().and_then(|_| dispatch(command, world, out)),
        Err(help) if !help.use_stderr() => write!(out, "{help}").map(|()| true).map_err(Error::Output),
        Err(slip) => Err(Error::Usage(slip.to_string())),
    };
    match result {
        Ok(true) => EXIT_OK,
        Ok(false) => EXIT_FAILED,
        Err(Error::Usage(message) | Error::GaveUp(message)) => {
            note(format_args!("{message}"));
            EXIT_USAGE
        }
        // For example, the reader closed the pipe. No check failed, but the output is incomplete.
        Err(Error::Output(error)) => {
            note(format_args!("cannot write the results: {error}"));
            EXIT_USAGE
        }
    }
}

fn dispatch(command: Command, world: &World, out: &mut dyn Write) -> Result<bool, Error> {
    match command {
        Command::Run(args) => run::run(args, world, out),
        Command::CheckDeterminism(args) => determinism::check(&args, world, out),
        Command::Fuzz(args) => fuzz::fuzz(&args, world, out),
        Command::Export(args) => export::export(&args, world, out),
        Command::Campaign(args) => export::campaign(&args, world),
        Command::Merge(args) => merge::merge(&args, world, out),
        Command::Generate(args) => fuzz::print(&args, world, out),
        Command::Replay(args) => replay::replay(args, world, out),
        Command::Shrink(args) => shrink::run(args, world, out),
        Command::Explain(args) => replay::explain(args, world, out),
        Command::Inspect(args) => inspect::inspect(&args, world, out),
        Command::Mutants(args) => mutants::mutants(&args, world, out),
        Command::Bench(args) => bench::bench(&args, world, out),
        Command::Lint(args) => lint::lint(&args, world, out),
        Command::Schema(args) => lint::schema(&args, out),
        Command::List { bundled } => lint::list(bundled, out),
        Command::Show { name } => lint::show(&name, out),
        Command::Points => lint::points(world, out),
        Command::Limits => lint::limits(world, out),
        Command::Worker => worker::work(world, out),
        Command::TestProgram => commands::program::test(world, out),
        Command::Play => play::play(world, out),
    }
}

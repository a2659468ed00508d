//! `evenkeel-live` starts a real cluster behind fault-injecting proxies. It tests either a user's program against that
//! cluster, or the cluster itself with the simulator's scenarios and checkers.
//!
//! - [`args`] defines the command line, and [`setup`] turns it into a store and the programs under test.
//! - [`run`] plans the runs of `evenkeel-live run`, and [`interactive`] implements `up` and the commands that control it.
//! - [`runner`] executes those runs, and [`reduce`] finds the steps that a failure needs.
//! - [`supervisor`] executes each run in a [`worker`] process, and makes sure that no process outlives it.
//! - [`outcome`] decides the verdict of a run and keeps its files, and [`printer`] reports the runs, also as [`junit`] XML.
#![allow(clippy::disallowed_methods, reason = "this program uses real files, threads and time")]

mod args;
mod interactive;
mod junit;
mod outcome;
mod printer;
mod reduce;
#[cfg(test)]
mod released;
mod run;
mod runner;
mod setup;
mod supervisor;
mod worker;

use std::process::ExitCode;

use args::{Cli, Command};
use clap::Parser;
use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::output::note;
use evenkeel_sim_engine::run::lifecycle::control::Request;
use include_dir::{Dir, include_dir};
use outcome::Status;

static SCENARIOS: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../../scenarios");

/// The exit code after a usage error.
const EXIT_USAGE: u8 = 2;
/// The exit code after an interruption, as a shell reports it for Ctrl-C.
const EXIT_INTERRUPTED: u8 = 130;

fn main() -> ExitCode {
    evenkeel_sim_tools::runner::input::bundle(&SCENARIOS);
    evenkeel_sim_tools::cli::args::set_commit(evenkeel_commit::commit!());
    let out = &mut std::io::stdout();
    let result = match Cli::parse().command {
        Command::Run(args) => run::run(&args, out),
        Command::List(store) => run::list(&store, out),
        Command::Store { name } => setup::print_store(&name, out),
        Command::Up(args) => interactive::up(&args, out),
        Command::Do(args) => interactive::step(&args, out),
        Command::Heal(socket) => interactive::send(&socket, &Request::Heal, out),
        Command::Status(socket) => interactive::send(&socket, &Request::Status, out),
        Command::Down(socket) => interactive::down(&socket, out),
        Command::Worker => worker::work(),
        Command::WorkerCleanup { directory } => worker::clean_up(&directory),
    };
    ExitCode::from(match result {
        Ok(Status::Passed) => 0,
        Ok(Status::Failed) => 1,
        Ok(Status::Incomplete) => 3,
        Err(error) => {
            note(format_args!("evenkeel-live: {error}"));
            if supervisor::is_interrupted() { EXIT_INTERRUPTED } else { EXIT_USAGE }
        }
    })
}

fn usage(message: impl Into<String>) -> Error {
    Error::Usage(message.into())
}

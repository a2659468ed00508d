//! The program around the server library: its flags, its subcommands and the process of a member. This crate is internal.
//!
//! The modules form layers, and each imports only from the layers below it. From the top: `server`, which runs a member,
//! and `commands`, the subcommands; `discovery`, `import_staging` and `logging`; `process`; `cli`; `flags`.

pub mod cli;
mod commands;
mod discovery;
pub mod flags;
mod import_staging;
mod logging;
mod process;
mod server;

use std::process::ExitCode;

pub use process::Build;

/// Runs the subcommand that the command line names, or else a member.
pub fn main(build: Build) -> ExitCode {
    commands::run().unwrap_or_else(|| server::main(build))
}

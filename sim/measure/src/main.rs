//! Measures how well generated runs test the shipped code: `scripts/coverage` and `scripts/mutation-score`.
//!
//! Both commands build their own simulator and use only its command line. They run in the root of the repository.
//! docs/testing/searching.md describes the method.
#![allow(clippy::disallowed_methods, reason = "uses real files and threads, outside every simulated run")]

mod coverage;
mod exclusions;
mod files;
mod mutation;
mod simulator;
mod source;

use std::process::ExitCode;

use clap::Parser;

/// The result of an operation whose error is a message for the user.
type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Measure how well generated runs test the shipped code
#[derive(Parser)]
enum Command {
    /// Report the line coverage of the shipped code under generated runs of the default profile
    #[command(override_usage = "scripts/coverage [OPTIONS]")]
    Coverage(coverage::Args),
    /// Sample mechanical mutations of the server and the client, and report how many generated runs detect
    #[command(override_usage = "scripts/mutation-score [OPTIONS]")]
    MutationScore(mutation::Args),
}

fn main() -> ExitCode {
    let result = match Command::parse() {
        Command::Coverage(args) => coverage::measure(&args),
        Command::MutationScore(args) => mutation::measure(&args),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}

/// Formats a share. It rounds down, so that a result never appears to reach a target that it misses.
fn percent(part: usize, total: usize) -> String {
    (part * 1000).checked_div(total).map_or("-".to_owned(), |tenths| format!("{}.{}%", tenths / 10, tenths % 10))
}

//! `evenkeel-backup`: the command line of `evenkeel-archive`, and its real environment. See docs/continuous-backup.md.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "this is the real environment")]

mod commands;
mod encryption;
mod host;
mod output;
#[cfg(test)]
mod released;
mod storage;
mod time;

use std::io::IsTerminal;
use std::process::ExitCode;

use clap::Parser;
use commands::{inspect, restore, run, undo};
use evenkeel_archive::{Error, Result};
use evenkeel_cli::cli::signals::Signals;

/// Continuous backup and point-in-time restore for Evenkeel.
#[derive(Parser)]
#[command(version, long_version = &*format!("{} (commit {})", env!("CARGO_PKG_VERSION"), evenkeel_commit::commit!()).leak())]
enum Command {
    /// Keep an archive of a cluster up to date.
    Run(run::Run),
    /// Show the restorable ranges.
    List(inspect::List),
    /// Show when keys changed.
    Log(inspect::Log),
    /// Check every object, restore each snapshot with its changes, and compare the result with the cluster's HashKV.
    Verify(restore::Verify),
    /// Write the state at one point as a snapshot file, which Evenkeel and etcd can restore.
    Restore(restore::Restore),
    /// Put the keys with one prefix of a running cluster back to an earlier state.
    Undo(undo::Undo),
    /// Create a private key for an encrypted archive, and print its public key.
    Keygen(encryption::Keygen),
}

async fn execute(command: Command) -> Result<()> {
    let mut signals = Signals::new().map_err(|error| Error::Refused(format!("cannot listen for signals: {error}")))?;
    let mut work = match command {
        Command::Run(command) => return command.run(signals).await,
        Command::Keygen(command) => return command.run(),
        Command::List(command) => tokio::spawn(command.run()),
        Command::Log(command) => tokio::spawn(command.run()),
        Command::Verify(command) => tokio::spawn(command.run()),
        Command::Restore(command) => tokio::spawn(command.run()),
        Command::Undo(command) => tokio::spawn(command.run()),
    };
    let hangup = async { tokio::signal::unix::signal(tokio::signal::unix::SignalKind::hangup()).ok()?.recv().await };
    tokio::select! {
        biased;
        ended = &mut work => return ended.map_err(|error| Error::Refused(error.to_string()))?,
        _ = signals.next() => {}
        // Under nohup, the signal stays ignored.
        Some(()) = hangup, if std::io::stderr().is_terminal() => {}
    }
    // This erases the progress bar, and deletes an incomplete file that has a name.
    work.abort();
    let _ = work.await;
    Err(Error::Unavailable("interrupted; the command can be repeated".into()))
}

fn main() -> ExitCode {
    let command = Command::parse();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.expect("a runtime can be created");
    let result = runtime.block_on(execute(command));
    // A thread may still wait for standard input, or for a file system that hangs.
    runtime.shutdown_background();
    let Err(error) = result else { return ExitCode::SUCCESS };
    eprintln!("Error: {error}");
    ExitCode::FAILURE
}

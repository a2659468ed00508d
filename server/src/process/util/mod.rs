//! `evenkeel util`: work on files, without a running member. Commands, flags, output and exit codes are `etcdutl`'s.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "an operator's files, and no member runs")]

mod file;
mod restore;
mod status;

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

pub use restore::UNFINISHED;

const EXIT_BAD_ARGUMENTS: u8 = 128;

/// Work on backups, without a running member.
#[derive(Parser)]
#[command(name = "evenkeel util", bin_name = "evenkeel util", args_override_self = true)]
struct Util {
    #[command(subcommand)]
    command: Command,
    /// How a status is printed.
    #[arg(short, long, global = true, value_enum, default_value_t)]
    write_out: status::Format,
    /// Accepted, no effect: no lock is waited for.
    #[arg(long, global = true, hide = true)]
    timeout: Option<String>,
}

#[derive(Subcommand)]
enum Command {
    /// Backups of Evenkeel or etcd, as `etcdctl snapshot save` makes them.
    #[command(subcommand)]
    Snapshot(Snapshot),
}

#[derive(Subcommand)]
enum Snapshot {
    /// Check a backup; print its hash, revision, number of keys, size and version.
    Status {
        /// The backup.
        file: PathBuf,
    },
    /// Make the data directory of one member of a new cluster. Run it for each member, with the same file.
    Restore(Box<restore::Restore>),
}

/// Runs the command after `evenkeel util`.
pub fn main() -> ExitCode {
    let Util { command: Command::Snapshot(command), write_out, .. } =
        match Util::try_parse_from(std::env::args_os().skip(1)) {
            Ok(util) => util,
            Err(error) => {
                let _ = error.print();
                return if error.use_stderr() { EXIT_BAD_ARGUMENTS.into() } else { ExitCode::SUCCESS };
            }
        };
    if let Snapshot::Restore(restore) = &command
        && let Some(why) = restore.contradiction()
    {
        tell(&format!("Error: {why}"));
        return EXIT_BAD_ARGUMENTS.into();
    }
    let run = async {
        match command {
            Snapshot::Status { file } => status::print(&file, write_out).await,
            Snapshot::Restore(restore) => restore.run().await,
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime
        .map_err(|error| format!("cannot start the runtime: {error}"))
        .and_then(|runtime| runtime.block_on(run))
    {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            tell(&format!("Error: {why}"));
            ExitCode::FAILURE
        }
    }
}

/// Work goes on when nobody listens.
fn tell(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

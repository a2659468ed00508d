//! `evenkeel util`: work on files, without a running member. Commands, flags, output and exit codes are `etcdutl`'s.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "an operator's files, and no member runs")]

mod completion;
mod file;
mod manual;
mod restore;
mod status;

use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use evenkeel::release::{EVENKEEL, Release};

pub use restore::UNFINISHED;

const EXIT_BAD_ARGUMENTS: u8 = 128;
const MIGRATE_INSTEAD: &str =
    "members migrate their data while they run; to go down a release, use `etcdctl downgrade enable`";
const BBOLT_INSTEAD: &str =
    "a data directory has no bbolt file; `etcdctl snapshot save` makes one, which etcd's tools read";

/// Work on backups, without a running member.
#[derive(Parser)]
#[command(name = "util", infer_subcommands = true, args_override_self = true)]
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
    /// Print the hash of a backup's history, as `etcdctl endpoint hashkv` does of a member's. Needs the backup's size in memory.
    Hashkv {
        /// The backup.
        file: PathBuf,
        /// Up to this revision; 0 is the newest.
        #[arg(long, default_value_t, value_parser = clap::value_parser!(i64).range(0..))]
        rev: i64,
    },
    /// Does nothing, and succeeds: a member gives space back by itself.
    Defrag {
        /// The data directory.
        #[arg(long)]
        data_dir: PathBuf,
    },
    /// Print the version.
    Version,
    /// Print completions for a shell.
    Completion {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Write the manual pages evenkeel.1 and evenkeel-util.1.
    Manual {
        /// Where to.
        dir: PathBuf,
    },
    #[command(hide = true)]
    Migrate(Anything),
    #[command(hide = true, aliases = ["list-bucket", "iterate-bucket", "hash"])]
    Backup(Anything),
}

/// The arguments of a command that is only answered with advice.
#[derive(clap::Args)]
struct Anything {
    #[arg(allow_hyphen_values = true, trailing_var_arg = true, hide = true)]
    rest: Vec<OsString>,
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

/// Runs the command that follows the first of `arguments`. `called` is what was typed before it.
pub fn main(called: &'static str, arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let matches = Util::command().bin_name(called).try_get_matches_from(arguments);
    let Util { command, write_out, .. } = match matches.and_then(|matches| Util::from_arg_matches(&matches)) {
        Ok(util) => util,
        Err(error) => {
            let _ = error.print();
            return if error.use_stderr() { EXIT_BAD_ARGUMENTS.into() } else { ExitCode::SUCCESS };
        }
    };
    if let Command::Snapshot(Snapshot::Restore(restore)) = &command
        && let Some(why) = restore.contradiction()
    {
        tell(&format!("Error: {why}"));
        return EXIT_BAD_ARGUMENTS.into();
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime
        .map_err(|error| format!("cannot start the runtime: {error}"))
        .and_then(|runtime| runtime.block_on(run(command, called, write_out)))
    {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            tell(&format!("Error: {why}"));
            ExitCode::FAILURE
        }
    }
}

async fn run(command: Command, called: &'static str, format: status::Format) -> Result<(), String> {
    match command {
        Command::Snapshot(Snapshot::Status { file }) => status::print(&file, format).await,
        Command::Snapshot(Snapshot::Restore(restore)) => restore.run().await,
        Command::Hashkv { file, rev } => status::print_hash(&file, rev, format).await,
        Command::Defrag { data_dir } => {
            let shown = data_dir.display();
            if data_dir.join("member/snap/db").exists() || !data_dir.join("member").is_dir() {
                return Err(format!("{shown} is no data directory of Evenkeel; check --data-dir"));
            }
            print(&format!("nothing to do for {shown}: a member gives space back by itself after a compaction"))
        }
        Command::Version => {
            let (server, api) = (Release::NEWEST.server(), Release::NEWEST);
            print(&format!("etcdutl version: {server}\nAPI version: {api}\nEvenkeel version: {EVENKEEL}"))
        }
        Command::Completion { shell } => print(&completion::script(shell, called, Util::command())),
        Command::Manual { dir } => manual::write(&dir, Util::command()),
        Command::Migrate(_) => Err(MIGRATE_INSTEAD.into()),
        Command::Backup(_) => Err(BBOLT_INSTEAD.into()),
    }
}

fn print(text: &str) -> Result<(), String> {
    writeln!(std::io::stdout(), "{text}").map_err(|error| format!("cannot print: {error}"))
}

/// Work goes on when nobody listens.
fn tell(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

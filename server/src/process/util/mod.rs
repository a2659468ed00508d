//! `evenkeel util`: work on files, without a running member. The commands on backups are `etcdutl`'s.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "an operator's files, and no member runs")]

mod check;
mod completion;
mod directory;
mod file;
mod manual;
mod restore;
mod status;
mod table;
mod wal;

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

/// Work on backups and data directories, without a running member.
#[derive(Parser)]
#[command(name = "util", infer_subcommands = true, args_override_self = true)]
struct Util {
    #[command(subcommand)]
    command: Command,
    /// The output format.
    #[arg(short, long, global = true, value_enum, default_value_t)]
    write_out: status::Format,
    /// Accepted, no effect: no lock is waited for.
    #[arg(long, global = true, hide = true)]
    timeout: Option<String>,
}

#[derive(Subcommand)]
enum Command {
    /// Backups of Evenkeel or etcd, as `etcdctl snapshot save` makes them.
    // The aliases keep abbreviations working that were unique before other commands began with the same letter.
    #[command(subcommand, alias = "s")]
    Snapshot(Snapshot),
    /// Print the IDs, term, last index, revision, members and format of data directories, and say which one is the newest.
    #[command(group = clap::ArgGroup::new("directories").required(true).multiple(true))]
    Status {
        /// The data directories.
        #[arg(group = "directories")]
        dirs: Vec<PathBuf>,
        /// A data directory, as the member's flag of this name gives it. It may be repeated.
        #[arg(long, group = "directories")]
        data_dir: Vec<PathBuf>,
    },
    /// Verify every checksum of a data directory, and say what is lost and what to do. Exits with 1 if anything is corrupt.
    Check(directory::DataDir),
    /// The write-ahead log of a data directory.
    #[command(subcommand)]
    Wal(Wal),
    /// Give up the entries that a corrupt WAL has lost, so that the member starts without them. Copy the directory first.
    AcceptLoss {
        #[command(flatten)]
        dir: directory::DataDir,
        /// Do it even if the cluster has other members, or the whole WAL is missing. That can lose writes which still exist.
        #[arg(long)]
        force: bool,
    },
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
    #[command(alias = "c")]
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
enum Wal {
    /// Print one line for each record, with keys but without values. Exits with 1 if a record is corrupt.
    Dump(wal::DumpArgs),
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
        Command::Status { dirs, data_dir } => directory::status(&[data_dir, dirs].concat(), format).await,
        Command::Check(dir) => check::run(dir.path(), format).await,
        Command::Wal(Wal::Dump(dump)) => dump.run(format).await,
        Command::AcceptLoss { dir, force } => directory::accept_loss(dir.path(), force, format).await,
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

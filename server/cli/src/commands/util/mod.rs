//! `evenkeel util`: tools for operators, most of which work on files and need no running member. The commands for
//! snapshot files are compatible with `etcdutl`.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "these commands work on an operator's files while no member runs"
)]

mod check;
mod completion;
mod directory;
mod export;
mod manual;
mod preflight;
mod prepare;
mod reachability;
mod restore;
mod salvage;
mod status;
mod top;
mod wal;

use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use crate::cli::connection;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use evenkeel_server::release::{EVENKEEL, Release};

const EXIT_BAD_ARGUMENTS: u8 = 128;
const MIGRATE_INSTEAD: &str =
    "members migrate their data automatically while they run; to downgrade, use `etcdctl downgrade enable`";
const BBOLT_INSTEAD: &str =
    "an Evenkeel data directory has no bbolt file; `etcdctl snapshot save` creates one that etcd's tools can read";

/// Tools for snapshot files, the data directories of stopped members, and checks of a running cluster.
#[derive(Parser)]
#[command(name = "util", infer_subcommands = true, args_override_self = true)]
struct Util {
    #[command(subcommand)]
    command: Command,
    /// Output format.
    #[arg(short, long, global = true, value_enum, default_value_t)]
    write_out: status::Format,
    /// Accepted for compatibility with etcdutl. No effect: these commands never wait for a lock.
    #[arg(long, global = true, hide = true)]
    timeout: Option<String>,
}

#[derive(Subcommand)]
enum Command {
    /// Inspect or restore a snapshot file that `etcdctl snapshot save` took from Evenkeel or etcd.
    // The aliases keep abbreviations working that were unique before other commands began with the same letter.
    #[command(subcommand, alias = "s")]
    Snapshot(Snapshot),
    /// Print the IDs, term, last index, revision, members and data format of data directories, and report which one is
    /// the most up to date.
    #[command(group = clap::ArgGroup::new("directories").required(true).multiple(true))]
    Status {
        /// Paths to the data directories.
        #[arg(group = "directories")]
        dirs: Vec<PathBuf>,
        /// Path to a data directory, as an alternative to the positional arguments. Can be repeated.
        #[arg(long, group = "directories")]
        data_dir: Vec<PathBuf>,
    },
    /// Verify every checksum in a data directory, and report what is lost and how to recover. Exits with status 1 if
    /// anything is corrupt.
    Check(directory::DataDir),
    /// Inspect the write-ahead log (WAL) of a data directory.
    #[command(subcommand)]
    Wal(Wal),
    /// Discard the entries that cannot be read from a corrupt WAL, so that the member can start without them. Copy the
    /// directory first.
    AcceptLoss {
        #[command(flatten)]
        dir: directory::DataDir,
        /// Proceed even if the cluster has other members or the entire WAL is missing. This can discard writes that
        /// could still be recovered.
        #[arg(long)]
        force: bool,
    },
    /// Write a snapshot file of all that can be recovered from a damaged data directory, and list what is lost or
    /// uncertain. Only reads the directory.
    Salvage(salvage::Salvage),
    /// Let a member start again that has stopped because a peer was recovered from its cluster. Stop the recovered members
    /// first, or both clusters serve. On a restored directory, let the member start although its old cluster responds.
    Resume(directory::DataDir),
    /// Check whether a running etcd cluster can move to Evenkeel, how long that takes and what would differ. Changes
    /// nothing. Exits with status 1 if the cluster cannot move.
    Preflight(Box<preflight::Preflight>),
    /// Copy a snapshot file of a running etcd into the data directory of one of its members, so that a later start
    /// with --import-etcd-data only has to catch up.
    PrepareImport(prepare::Prepare),
    /// Convert the data directory of a stopped member, so that etcd starts on it as the same member.
    ExportEtcd(directory::DataDir),
    /// Print which members of a running cluster reach each other directly, through other members or not at all. Exits
    /// with status 1 unless all links are direct.
    #[command(aliases = ["r", "re"])]
    Reachability(connection::Connection),
    /// Show what is wrong with a running cluster, which key prefixes fill its store, and which clients, calls and keys cause
    /// its load. With authentication, this needs the root role.
    Top(Box<top::Top>),
    /// Print the hash of a snapshot file's key-value history, as `etcdctl endpoint hashkv` does for a member. Needs
    /// about as much memory as the size of the file.
    Hashkv {
        /// Path to the snapshot file.
        file: PathBuf,
        /// Hash the history up to this revision. 0 means the latest revision.
        #[arg(long, default_value_t, value_parser = clap::value_parser!(i64).range(0..))]
        rev: i64,
    },
    /// Do nothing and succeed, for compatibility with etcdutl. A member reclaims disk space automatically.
    Defrag {
        /// Path to the data directory.
        #[arg(long)]
        data_dir: PathBuf,
    },
    /// Print the version.
    Version,
    /// Print a shell completion script.
    #[command(alias = "c")]
    Completion {
        /// Shell to generate the script for.
        shell: clap_complete::Shell,
    },
    /// Write the man pages evenkeel.1 and evenkeel-util.1.
    Manual {
        /// Directory to write the pages to.
        dir: PathBuf,
    },
    #[command(hide = true)]
    Migrate(IgnoredArguments),
    #[command(hide = true, aliases = ["list-bucket", "iterate-bucket", "hash"])]
    Backup(IgnoredArguments),
}

/// The arguments of an unsupported command, which only prints what to use instead.
#[derive(clap::Args)]
struct IgnoredArguments {
    #[arg(allow_hyphen_values = true, trailing_var_arg = true, hide = true)]
    rest: Vec<OsString>,
}

#[derive(Subcommand)]
enum Wal {
    /// Print one line for each WAL record, with keys but without values. Exits with status 1 if a record is corrupt.
    Dump(wal::DumpArgs),
}

#[derive(Subcommand)]
enum Snapshot {
    /// Verify a snapshot file and print its hash, revision, number of keys, size and storage version.
    Status {
        /// Path to the snapshot file.
        file: PathBuf,
    },
    /// Restore a snapshot file to the data directory of one member of a new cluster. Run it once for each member, with
    /// the same file.
    Restore(Box<restore::Restore>),
}

/// Runs a `util` command. The first of `arguments` is skipped, and `called` is the command prefix shown in usage
/// messages.
pub fn main(called: &'static str, arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let line = crate::flags::arguments::CommandLine::read(Util::command(), arguments);
    let matches = line.and_then(|line| Util::command().bin_name(called).try_get_matches_from(line.into_arguments()));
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
        print_stderr(&format!("Error: {why}"));
        return EXIT_BAD_ARGUMENTS.into();
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    match runtime
        .map_err(|error| format!("cannot start the runtime: {error}"))
        .and_then(|runtime| runtime.block_on(run(command, called, write_out)))
    {
        Ok(code) => code,
        Err(why) => {
            print_stderr(&format!("Error: {why}"));
            ExitCode::FAILURE
        }
    }
}

async fn run(command: Command, called: &'static str, format: status::Format) -> Result<ExitCode, String> {
    let done = match command {
        Command::Snapshot(Snapshot::Status { file }) => status::print(&file, format).await,
        Command::Snapshot(Snapshot::Restore(restore)) => restore.run().await,
        Command::Status { dirs, data_dir } => directory::status(&[data_dir, dirs].concat(), format).await,
        Command::Check(dir) => check::run(dir.path(), format).await,
        Command::Wal(Wal::Dump(dump)) => dump.run(format).await,
        Command::AcceptLoss { dir, force } => directory::accept_loss(dir.path(), force, format).await,
        Command::Salvage(salvage) => salvage.run(format).await,
        Command::Resume(dir) => directory::resume(dir.path()).await,
        Command::Preflight(preflight) => preflight.run(format).await,
        Command::PrepareImport(prepare) => prepare.run().await,
        Command::ExportEtcd(dir) => export::run(dir.path()).await,
        Command::Reachability(connection) => reachability::run(&connection, format).await,
        Command::Top(top) => return top.run(format).await,
        Command::Hashkv { file, rev } => status::print_hash(&file, rev, format).await,
        Command::Defrag { data_dir } => {
            let shown = data_dir.display();
            if data_dir.join("member/snap/db").exists() || !data_dir.join("member").is_dir() {
                return Err(format!("{shown} is not an Evenkeel data directory; check --data-dir"));
            }
            print(&format!("nothing to do for {shown}: a member reclaims disk space automatically after a compaction"))
        }
        Command::Version => {
            let server = Release::NEWEST.server();
            let api = Release::NEWEST;
            print(&format!("etcdutl version: {server}\nAPI version: {api}\nEvenkeel version: {EVENKEEL}"))
        }
        Command::Completion { shell } => print(&completion::script(shell, called, Util::command())),
        Command::Manual { dir } => manual::write(&dir, Util::command()),
        Command::Migrate(_) => Err(MIGRATE_INSTEAD.into()),
        Command::Backup(_) => Err(BBOLT_INSTEAD.into()),
    };
    done.map(|()| ExitCode::SUCCESS)
}

fn print(text: &str) -> Result<(), String> {
    // One write, so that a reader which takes only the first line does not cause an error.
    std::io::stdout().write_all(format!("{text}\n").as_bytes()).map_err(|error| format!("cannot print: {error}"))
}

/// Prints a line to standard error. A write error is ignored, so that the command continues if the stream is closed.
fn print_stderr(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

//! The command line.

use std::num::NonZeroUsize;
use std::ops::Range;
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use evenkeel_check::program::WARNINGS;
use evenkeel_sim_tools::cli::args::{Format, cell, seconds, seed_range};
use evenkeel_sim_tools::runner::plan::CellChoice;

const EXIT_CODES: &str = "Exit codes: 0 passed; 1 failed; 2 usage error; 3 incomplete, because a part of the test could not be \
                          carried out.";

const RUN_EXAMPLES: &str = "\
The command finds the cluster in ETCD_ENDPOINTS, and {ETCD_ENDPOINTS} in an argument stands for it.

Examples:
  evenkeel-live run -- ./worker                        random faults
  evenkeel-live run --aim --strict -- ./worker         each fault at each kind of call; warnings fail
  evenkeel-live run --wait faults.toml -- go test ./...
  evenkeel-live run --store etcd --jobs 4              the conformance suite, on the etcd on the PATH";

/// Tests your program against a real etcd-compatible cluster under faults, or tests such a cluster itself.
#[derive(Parser)]
#[command(name = "evenkeel-live", version, after_help = EXIT_CODES)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Subcommand)]
pub enum Command {
    /// Run a command against a cluster under faults; without a command, run scenarios with their own clients
    #[command(after_help = format!("{RUN_EXAMPLES}\n\n{EXIT_CODES}"))]
    Run(RunArgs),
    /// Start a cluster that stays up and takes faults from `do`, until `down` or until the command exits
    Up(UpArgs),
    /// Execute a scenario step on a running cluster, such as: do cut "link=leader -/- others" for=3s
    Do(DoArgs),
    /// End all faults of a running cluster, and wait until its members are available
    Heal(Socket),
    /// Print the members and the leader of a running cluster, as JSON
    Status(Socket),
    /// Stop the cluster of `up`, which then checks its history and exits with the verdict
    Down(Socket),
    /// List the bundled scenarios, and what prevents each from running completely on a store
    List(StoreArgs),
    /// Print a built-in store file, as a starting point for your own
    Store {
        /// `evenkeel` or `etcd`
        name: String,
    },
    /// Internal: execute the run that standard input describes
    #[command(hide = true)]
    Worker,
    /// Internal: end the processes of an abandoned run, and remove its directory
    #[command(hide = true)]
    WorkerCleanup { directory: std::path::PathBuf },
}

#[derive(Args)]
pub struct StoreArgs {
    /// The server: `evenkeel`, `etcd` or a store file, optionally followed by =BINARY
    #[arg(long, value_name = "STORE[=BINARY]", default_value = "evenkeel")]
    pub store: String,
    /// An older binary of the same server; a `roll` step changes the members between the two
    #[arg(long, value_name = "BINARY")]
    pub old: Option<PathBuf>,
}

/// The options that `run` and `up` share.
#[derive(Args)]
pub struct Common {
    #[command(flatten)]
    pub store: StoreArgs,
    /// Fail on warnings, and on a `sometimes` assertion that is never true
    #[arg(long)]
    pub strict: bool,
    /// Ignore this warning, optionally only for keys with a prefix; can be repeated
    #[arg(long, value_name = "WARNING[:PREFIX]", value_parser = warning)]
    pub allow: Vec<(String, String)>,
    /// Fail on this warning, optionally only for keys with a prefix; can be repeated
    #[arg(long, value_name = "WARNING[:PREFIX]", value_parser = warning)]
    pub deny: Vec<(String, String)>,
    /// Run this shell command against each new cluster, before the program starts; its connections never use TLS
    #[arg(long, value_name = "SHELL_COMMAND")]
    pub setup: Option<String>,
    /// Enable authentication after the setup, with this user, who may read and write all keys; can be repeated
    #[arg(long, value_name = "NAME:PASSWORD", value_parser = user)]
    pub user: Vec<(String, String)>,
    /// Serve the program with TLS; it finds the files in ETCD_CACERT, ETCD_CERT and ETCD_KEY
    #[arg(long)]
    pub tls: bool,
    /// Number of members, unless a scenario is given
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=7))]
    pub members: u64,
    /// Number of copies of the command; each finds its number in EVENKEEL_INSTANCE_NUMBER
    #[arg(long, value_name = "N", default_value_t = 1, requires = "command", value_parser = clap::value_parser!(u64).range(1..))]
    pub instances: u64,
    /// Also run this shell command in the background, for example to change keys; can be repeated
    #[arg(long, value_name = "SHELL_COMMAND", requires = "command")]
    pub with: Vec<String>,
    /// Restart an instance that fails, as a supervisor would, instead of failing the run
    #[arg(long, requires = "command")]
    pub restart: bool,
    /// Print the programs' output instead of writing it to log files, as `up` always does
    #[arg(long, requires = "command")]
    pub show_output: bool,
    /// Write the HTML report of the first run that does not pass, or else of the last run, to this file
    #[arg(long, value_name = "FILE")]
    pub report: Option<PathBuf>,
    /// Write a JUnit XML report, with one test case for each run, to this file
    #[arg(long, value_name = "FILE")]
    pub junit: Option<PathBuf>,
    /// Directory for the report, the scenario and the logs of each run that does not pass or has a new warning
    #[arg(long, value_name = "DIR", default_value = "evenkeel-results")]
    pub out: PathBuf,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    pub format: Format,
    /// The program under test, with its arguments
    #[arg(last = true, value_name = "COMMAND")]
    pub command: Vec<String>,
}

#[derive(Args)]
pub struct RunArgs {
    /// Scenario files, directories or names of bundled scenarios (default: random faults for a command, and otherwise
    /// every bundled scenario that the store can run)
    #[arg(value_name = "SCENARIO")]
    pub scenarios: Vec<String>,
    /// Record a run without faults, and then try each fault at each kind of call, one fault per run
    #[arg(long, requires = "command")]
    pub aim: bool,
    /// Run the N seeds from 0, or the seeds A..B (default: 10 for random faults, and otherwise one)
    #[arg(long, value_name = "N|A..B", value_parser = seed_range)]
    pub seeds: Option<Range<u64>>,
    /// Run only this seed; a seed fixes the faults, but not the timing of real processes
    #[arg(long, value_name = "N", conflicts_with = "seeds", value_parser = clap::value_parser!(u64).range(..u64::MAX))]
    pub seed: Option<u64>,
    /// Run only the matrix cells that have these values
    #[arg(long, value_name = "NAME=VALUE,…", value_parser = cell, requires = "scenarios")]
    pub cell: Option<CellChoice>,
    /// The command exits on its own, like a test suite: wait for it instead of stopping it after the faults
    #[arg(long, requires = "command")]
    pub wait: bool,
    /// Fail if the command has not exited this long after the faults (default: compare with the run without faults)
    #[arg(long, value_name = "TIME", value_parser = seconds, requires = "wait")]
    pub timeout: Option<u64>,
    /// Period in which generated faults begin (default: 6s from the start of the program's work, or until it exits)
    #[arg(long, value_name = "TIME", value_parser = seconds, requires = "command")]
    pub duration: Option<u64>,
    /// Begin the faults once this shell command succeeds, which is repeated until then
    #[arg(long, value_name = "SHELL_COMMAND", requires = "command")]
    pub ready: Option<String>,
    /// Do not search for the steps that the first failure needs
    #[arg(long, requires = "command")]
    pub no_reduce: bool,
    /// Time that the program gets to catch up after the faults
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = seconds, requires = "command")]
    pub recovery: u64,
    /// Repeat the first failure this many times, to show how often it occurs
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub repeat: usize,
    /// Continue after a failure of the command
    #[arg(long, requires = "command")]
    pub keep_going: bool,
    /// Number of runs at a time, each with its own cluster (default: two for each core with a command, otherwise one; at most 8)
    #[arg(long, short, value_name = "N")]
    pub jobs: Option<NonZeroUsize>,
    #[command(flatten)]
    pub common: Common,
}

#[derive(Args)]
pub struct UpArgs {
    /// Once the cluster is ready, also write its environment variables to this file, for a shell to source
    #[arg(long, value_name = "FILE")]
    pub env_file: Option<PathBuf>,
    #[command(flatten)]
    pub common: Common,
}

#[derive(Args)]
pub struct Socket {
    /// The control socket of the cluster (default: the variable EVENKEEL_LIVE)
    #[arg(long, value_name = "PATH")]
    pub socket: Option<PathBuf>,
}

#[derive(Args)]
pub struct DoArgs {
    /// The step, such as cut, restart, pause, compact, lose_response or end_lease
    pub verb: String,
    /// The arguments of the step, as in a scenario file; quotes around a value are optional
    #[arg(value_name = "KEY=VALUE")]
    pub arguments: Vec<String>,
    /// Return when the step has begun, instead of when it has ended
    #[arg(long)]
    pub background: bool,
    #[command(flatten)]
    pub socket: Socket,
}

fn warning(text: &str) -> Result<(String, String), String> {
    match text.split_once([':', '=']).unwrap_or((text, "")) {
        (name, prefix) if WARNINGS.contains(&name) => Ok((name.to_owned(), prefix.to_owned())),
        _ => Err(format!("the warnings are {}", WARNINGS.join(", "))),
    }
}

fn user(text: &str) -> Result<(String, String), &'static str> {
    let parts = text.split_once(':').filter(|(name, password)| !name.is_empty() && !password.is_empty());
    parts.map(|(name, password)| (name.to_owned(), password.to_owned())).ok_or("expected NAME:PASSWORD")
}

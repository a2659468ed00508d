//! The command line. An option that was renamed keeps its earlier name as a hidden alias.

mod choices;
pub mod load;
mod numbers;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::ArgAction::Set;
use clap::{Args, Parser, Subcommand, ValueEnum};

use crate::client::workload::{PAGE_KEYS, RANGE_KEYS, Workload};
use numbers::{gibibytes, positive, seconds};

pub use choices::{
    Part, Phase, PressureKind, SLOW_CLIENTS, SlowClient, WHOLE_MATRIX, has_default_parts, pressure_cases,
};

/// Compares Evenkeel with etcd on this machine. Without a mode such as --table, it measures the chosen --operations.
#[derive(Parser)]
#[command(args_override_self = true, args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct Arguments {
    #[command(subcommand)]
    pub command: Option<Command>,
    #[command(flatten)]
    pub options: Option<Options>,
}

#[derive(Subcommand)]
pub enum Command {
    /// Send puts and gets to a running cluster, and report failures, latencies and leader changes
    #[command(args_override_self = true)]
    Load(load::Options),
}

#[derive(Args, Clone)]
#[command(group = clap::ArgGroup::new("mode"))]
pub struct Options {
    /// The Evenkeel binary to measure
    #[arg(long, alias = "ours", value_name = "PROGRAM")]
    pub evenkeel: PathBuf,
    /// The etcd binary to compare with, or `none`. etcdctl and etcdutl must be in the same directory
    #[arg(long, alias = "reference", value_name = "PROGRAM")]
    etcd: Option<PathBuf>,
    /// Another Evenkeel binary to compare with, such as an earlier build. Results that are more than 10% worse are listed
    #[arg(long, alias = "before", value_name = "PROGRAM")]
    baseline: Option<PathBuf>,
    /// A scratch directory. Its subdirectory `data` is deleted and used for the servers' data and logs
    #[arg(long, value_name = "DIRECTORY")]
    pub data: PathBuf,
    /// The first of the loopback ports that the servers listen on. Each member uses two, and one that is 50 higher for metrics
    #[arg(long, default_value_t = 24_000, value_parser = clap::value_parser!(u16).range(1..=65_000))]
    pub port: u16,
    /// How often to repeat each measurement
    #[arg(long, default_value_t = 3, value_parser = positive())]
    pub rounds: usize,
    /// The duration of each measurement [default: 4; with --table, 4 for objects, 600 for nodes and otherwise 1.5]
    #[arg(long, value_parser = seconds)]
    seconds: Option<Duration>,
    /// Use mutual TLS between clients and members, and between members
    #[arg(long, action = Set, num_args = 0..=1, default_value_t = false, default_missing_value = "true")]
    pub tls: bool,
    /// Enable authentication with this type of token, and send the load as a user with a role
    #[arg(long, alias = "users", value_name = "TOKEN")]
    pub auth: Option<TokenType>,

    /// The workloads to measure
    #[arg(long, action = Set, value_delimiter = ',', default_value = "put,get,streams,watchers")]
    pub operations: Vec<Workload>,
    /// The cluster sizes for --operations
    #[arg(long, action = Set, value_delimiter = ',', default_value = "1,3", value_parser = positive().range(1..=99))]
    pub members: Vec<usize>,
    /// The numbers of concurrent clients for --operations
    #[arg(long, action = Set, value_delimiter = ',', default_value = "64,1000", value_parser = positive())]
    pub clients: Vec<usize>,
    /// The number of keys for --operations, --sustained-puts and --backup. Smaller values than 500 are raised to 500
    #[arg(long, default_value_t = 10_000, value_parser = |text: &str| text.parse().map(|keys| PAGE_KEYS.max(keys)))]
    pub keys: u64,
    /// The maximum number of puts whose events have not reached all watchers yet
    #[arg(long, alias = "ahead", value_name = "PUTS", default_value_t = 16, value_parser = positive())]
    pub max_watch_lag: usize,

    /// Measure the tables of docs/benchmarks.md [default: small,three,large]
    #[arg(long, group = "mode", action = Set, value_name = "PARTS", value_delimiter = ',', num_args = 0..=1)]
    #[arg(default_missing_value = "small,three,large")]
    pub table: Option<Vec<Part>>,
    /// The number of keys in the large store of --table. Smaller values than 10,000 are raised to 10,000
    #[arg(long, alias = "large", value_name = "KEYS", default_value_t = 1_000_000)]
    #[arg(value_parser = |text: &str| text.parse().map(|keys| RANGE_KEYS.max(keys)))]
    pub large_keys: u64,
    /// The number of 4 KiB values in the part `objects` of --table. Smaller values than 10,000 are raised to 10,000
    #[arg(long, value_name = "COUNT", default_value_t = 150_000)]
    #[arg(value_parser = |text: &str| text.parse().map(|keys| RANGE_KEYS.max(keys)))]
    pub objects: u64,
    /// Measure only these cluster sizes in the part `nodes` of --table, instead of searching for the largest
    #[arg(long, action = Set, value_delimiter = ',', value_parser = clap::value_parser!(u64).range(1_000..=10_000_000))]
    pub nodes: Option<Vec<u64>>,
    /// The number of pods that are stored for each node in the part `nodes` of --table
    #[arg(long, value_name = "COUNT", default_value_t = 30, value_parser = positive().range(1..=110))]
    pub pods_per_node: usize,
    /// Omit the compactions from each trial of the part `nodes` of --table
    #[arg(long)]
    pub without_compaction: bool,
    /// Run this evenkeel-backup during each trial of the part `nodes` of --table, and print its own CPU time and memory. Use it
    /// with `--etcd none`
    #[arg(long, value_name = "PROGRAM", conflicts_with = "write")]
    pub backup_agent: Option<PathBuf>,
    /// Replace the generated sections of this Markdown file with the results of --table. The part `objects` also writes a
    /// chart beside it, with the extension `svg`
    #[arg(long, value_name = "FILE")]
    pub write: Option<PathBuf>,
    /// Replace the generated section `summary` of this Markdown file with five rows of the part `objects`, including the weakest
    #[arg(long, value_name = "FILE")]
    pub write_summary: Option<PathBuf>,

    /// Measure Evenkeel's memory by component during this many puts to the same keys, and when idle afterwards
    #[arg(long, group = "mode", alias = "steady", value_name = "PUTS")]
    pub sustained_puts: Option<u64>,
    /// Measure the backup and restore of a store with this many key versions
    #[arg(long, group = "mode", value_name = "VERSIONS")]
    pub backup: Option<u64>,
    /// Measure Evenkeel's restart, backup, catch-up, compaction and garbage collection with a memory limit of 2 GiB,
    /// for stores of these sizes. Needs 2.2 times the largest size plus 8 GB of disk space
    #[arg(long, group = "mode", action = Set, value_name = "GIB", value_delimiter = ',', value_parser = gibibytes)]
    pub large_store: Option<Vec<f64>>,
    /// Measure a probe client's latency while Evenkeel handles this many keys, watchers, streams and leases
    #[arg(long, group = "mode", alias = "crowd", value_name = "COUNT")]
    pub scale: Option<u64>,
    /// The phases of --scale
    #[arg(long, action = Set, value_delimiter = ',', default_value = "keys,watchers,streams,leases")]
    pub phases: Vec<Phase>,
    /// Measure the CPU time of the audit log and of --client-limits-file, and a probe client's latency during a limited flood
    #[arg(long, group = "mode")]
    pub on_call: bool,
    /// Further flags of each member, which a mode sets.
    #[arg(skip)]
    pub server_flags: Vec<String>,
    /// An alias of --memory-pressure with ten connections
    #[arg(long, hide = true, group = "mode", action = Set, value_delimiter = ',', num_args = 0..=1)]
    #[arg(value_parser = choices::flood_case)]
    #[arg(
        default_missing_value = "idle,resets,continuations,pings,settings,empty-frames,unread-ranges,unread-watches"
    )]
    floods: Option<Vec<String>>,
    /// Load a member with misbehaving connections, and fail if it exceeds --memory or a probe client's p99 latency
    /// reaches 100 ms. `matrix` loads a member and a proxy over each protocol [default: all kinds]
    #[arg(long, group = "mode", alias = "siege", action = Set, value_name = "KINDS", value_delimiter = ',')]
    #[arg(num_args = 0..=1, value_parser = choices::pressure_case_names())]
    pub memory_pressure: Option<Vec<String>>,
    /// The number of misbehaving connections for --memory-pressure
    #[arg(long, default_value_t = 200)]
    pub connections: usize,
    /// The member's memory limit for --memory-pressure
    #[arg(long, value_name = "MIB", default_value_t = 512)]
    pub memory: u64,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
pub enum TokenType {
    Simple,
    Jwt,
}

/// A server binary under test.
#[derive(Clone, Copy)]
pub struct Server<'a> {
    pub name: &'static str,
    pub program: &'a Path,
    pub is_etcd: bool,
}

/// The name of the server of `--baseline` in all tables.
pub const BASELINE: &str = "Baseline";

impl Options {
    /// Replaces the flags of removed modes.
    pub fn without_aliases(mut self) -> Options {
        match self.floods.take() {
            Some(cases) => Options { memory_pressure: Some(cases), connections: 10, ..self },
            None => self,
        }
    }

    /// Rejects combinations of options that cannot work.
    pub fn validate(&self) -> Result<(), &'static str> {
        let is_secured = self.tls || self.auth.is_some();
        let compares_with_etcd_only = self.etcd().is_some() && self.baseline.is_none();
        let fills_sections =
            |parts: &Vec<Part>| has_default_parts(parts) || parts.iter().all(|part| part.is_kubernetes());
        if self.backup.is_some() && !compares_with_etcd_only {
            return Err("--backup requires --etcd and cannot be combined with --baseline");
        }
        if self.write.is_some() && !self.table.as_ref().is_some_and(fills_sections) {
            return Err(
                "--write requires --table with the parts small, three and large, or with only objects and nodes",
            );
        }
        if self.write_summary.is_some() && !self.table.iter().flatten().any(|part| *part == Part::Objects) {
            return Err("--write-summary requires --table with the part objects");
        }
        let is_probed = self.scale.is_some() || self.memory_pressure.is_some() || self.on_call;
        if is_secured && (is_probed || self.backup.is_some() || self.large_store.is_some()) {
            return Err(
                "--backup, --large-store, --scale, --on-call and --memory-pressure support neither --tls nor --auth",
            );
        }
        let is_plain_only = |part: &Part| matches!(part, Part::Gateway | Part::Proxy);
        if is_secured && self.table.iter().flatten().any(is_plain_only) {
            return Err("the parts gateway and proxy of --table support neither --tls nor --auth");
        }
        if self.auth.is_some() && self.table.iter().flatten().any(|part| part.is_kubernetes()) {
            return Err("the parts objects and nodes of --table do not support --auth");
        }
        if self.tls && self.sustained_puts.is_some() {
            return Err("--sustained-puts does not support --tls");
        }
        Ok(())
    }

    pub fn with_tls(&self) -> Options {
        Options { tls: true, ..self.clone() }
    }

    pub fn with_server_flag(&self, flag: String) -> Options {
        Options { server_flags: vec![flag], ..self.clone() }
    }

    pub fn etcd(&self) -> Option<&Path> {
        self.etcd.as_deref().filter(|program| program.as_os_str() != "none")
    }

    /// Returns Evenkeel, followed by etcd and the baseline if they were given.
    pub fn servers(&self) -> Vec<Server<'_>> {
        let programs =
            [("Evenkeel", Some(&*self.evenkeel)), ("etcd", self.etcd()), (BASELINE, self.baseline.as_deref())];
        let server =
            |(name, program): (_, Option<_>)| Some(Server { name, program: program?, is_etcd: name == "etcd" });
        programs.into_iter().filter_map(server).collect()
    }

    /// Returns the duration of one measurement.
    pub fn duration(&self) -> Duration {
        self.duration_or(Duration::from_millis(if self.table.is_some() { 1_500 } else { 4_000 }))
    }

    pub fn duration_or(&self, default: Duration) -> Duration {
        self.seconds.unwrap_or(default)
    }

    /// Returns the servers' quota, which is higher than etcd's recommended maximum only if the store needs that.
    pub fn quota_gibibytes(&self) -> f64 {
        let has_nodes = self.table.iter().flatten().any(|part| *part == Part::Nodes);
        self.large_store
            .iter()
            .flatten()
            .fold(if has_nodes { 64.0 } else { 8.0 }, |quota: f64, size| quota.max(2.0 * size))
    }

    /// Returns the directory for the data and logs of the running cluster.
    pub fn cluster_directory(&self) -> PathBuf {
        self.data.join("data")
    }

    pub fn remove_cluster_directory(&self) -> io::Result<()> {
        match std::fs::remove_dir_all(self.cluster_directory()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Options, String> {
        let line = format!("bench --evenkeel default --etcd etcd --data scratch {line}");
        let arguments = Arguments::try_parse_from(line.split_whitespace()).map_err(|error| error.to_string())?;
        let options = arguments.options.unwrap().without_aliases();
        options.validate()?;
        Ok(options)
    }

    #[test]
    fn earlier_option_names_work_and_override_the_defaults_of_the_script() {
        let options = parse("--ours new --reference none --before old --ahead 1 --users jwt --tls true").unwrap();
        let programs: Vec<_> = options.servers().iter().map(|server| server.program.to_owned()).collect();
        assert_eq!(programs, [Path::new("new"), Path::new("old")]);
        assert!(options.tls && options.auth == Some(TokenType::Jwt) && options.max_watch_lag == 1);
        assert_eq!(parse("--table --large 20000").unwrap().large_keys, 20_000);
        assert_eq!(parse("--steady 5").unwrap().sustained_puts, Some(5));
        assert_eq!(parse("--crowd 5 --phases keys").unwrap().scale, Some(5));
        assert_eq!(parse("--siege sorted,mixed").unwrap().memory_pressure.unwrap(), ["sorted", "mixed"]);
        assert_eq!(parse("--floods quiet,shut-windows").unwrap().memory_pressure.unwrap(), ["idle", "lists"]);
        assert_eq!(parse("--floods").unwrap().memory_pressure.unwrap().len(), 8);
    }

    #[test]
    fn invalid_options_are_rejected() {
        for (line, expected) in [
            ("--seconds 0", "positive number of seconds"),
            ("--clients 64,0", "--clients"),
            ("--operations delete", "possible values"),
            ("--table --backup 5", "cannot be used with"),
            ("--table small --write page.md", "--write requires --table"),
            ("--table small,nodes --write page.md", "--write requires --table"),
            ("--table --write-summary page.md", "--write-summary requires"),
            ("--table nodes --auth jwt", "do not support --auth"),
            ("--large-store 0", "expected a size"),
            ("--backup 5 --etcd none", "--backup requires --etcd"),
            ("--floods --tls", "neither --tls nor --auth"),
        ] {
            let error = parse(line).err().unwrap_or_default();
            assert!(error.contains(expected), "{line}: {error}");
        }
    }
}

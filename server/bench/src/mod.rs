//! The benchmark's command-line options, and the loop over rounds and servers.

mod backup;
mod cluster;
mod connection;
mod floods;
mod frames;
mod measure;
mod memory_pressure;
mod misbehavior;
mod results;
mod scale;
mod suite;
mod sustained;
mod table;
mod watchers;
mod workload;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use cluster::Cluster;
use measure::{fill, measure};
use table::{Row, table};
use workload::{Operation, PAGE_KEYS};

const USAGE: &str = "\
usage: load --ours PROGRAM [--reference PROGRAM|none] [--before PROGRAM] --data DIRECTORY
            [--rounds 3] [--seconds 4] [--members 1,3] [--clients 64,1000] [--port 24000] [--keys 10000]
            [--operations put,get,streams,watchers] [--ahead 16] [--tls false] [--users simple|jwt]
            [--table [small,three,large] [--large 1000000] [--write PAGE]] [--steady PUTS]
            [--backup VERSIONS | --crowd COUNT [--phases keys,watchers,streams,leases] | --floods [KIND,...]
             | --siege [KIND,...] [--connections 200] [--memory 512]]";

type Failure = Box<dyn std::error::Error + Send + Sync>;

struct Options {
    /// The server binaries: Evenkeel, then the reference etcd and an earlier Evenkeel build if they are given.
    programs: Vec<PathBuf>,
    /// The names of the programs in result tables.
    names: Vec<&'static str>,
    data: PathBuf,
    rounds: usize,
    seconds: u64,
    members: Vec<usize>,
    clients: Vec<usize>,
    port: u16,
    keys: u64,
    operations: Vec<(&'static str, Load)>,
    /// The maximum number of puts whose events have not reached all watchers yet.
    ahead: usize,
    tls: bool,
    /// The auth token type, if the clients authenticate as a user with a role.
    users: Option<String>,
    /// The parts of the standard table to measure instead of `operations`.
    table: Vec<(&'static str, suite::Part)>,
    /// The number of keys in the large store of the standard table.
    large: u64,
    /// The Markdown file whose table is replaced with the results.
    write: Option<PathBuf>,
    /// If set, measures memory during this many puts instead.
    steady: Option<u64>,
    /// If set, measures the backup and restore of a store with this many key versions instead.
    backup: Option<u64>,
    /// If set, measures how this many keys, watchers and leases affect an unrelated client instead.
    crowd: Option<u64>,
    phases: Vec<(&'static str, scale::Phase)>,
    /// If not empty, measures how these kinds of misbehaving connections affect other clients instead.
    floods: Vec<(&'static str, floods::Kind)>,
    /// If not empty, measures how `connections` connections of each kind affect a member with `memory` MiB instead.
    siege: Vec<(&'static str, &'static [memory_pressure::Kind])>,
    connections: usize,
    memory: u64,
}

impl Options {
    fn parse() -> Result<Options, Failure> {
        let (mut ours, mut reference, mut before, mut data) = (None, None, None, None);
        let mut options = Options {
            programs: Vec::new(),
            names: Vec::new(),
            table: Vec::new(),
            large: 1_000_000,
            write: None,
            steady: None,
            data: PathBuf::new(),
            rounds: 3,
            seconds: 4,
            members: vec![1, 3],
            clients: vec![64, 1_000],
            port: 24_000,
            keys: 10_000,
            operations: chosen(&LOADS, "put,get,streams,watchers")?,
            ahead: 16,
            tls: false,
            users: None,
            backup: None,
            crowd: None,
            phases: scale::PHASES.to_vec(),
            floods: Vec::new(),
            siege: Vec::new(),
            connections: 200,
            memory: 512,
        };
        let mut arguments = std::env::args().skip(1).peekable();
        while let Some(name) = arguments.next() {
            let value = arguments.next_if(|value| !value.starts_with("--"));
            if name == "--floods" && value.is_none() {
                options.floods = floods::KINDS.to_vec();
                continue;
            }
            if name == "--siege" && value.is_none() {
                options.siege = memory_pressure::rows();
                continue;
            }
            if name == "--table" && value.is_none() {
                options.table = suite::PARTS.to_vec();
                continue;
            }
            let value = value.ok_or_else(|| format!("{name} takes a value"))?;
            let list = || value.split(',').map(str::parse).collect::<Result<Vec<usize>, _>>();
            match name.as_str() {
                "--ours" => ours = Some(value.into()),
                "--reference" => reference = (value != "none").then(|| value.into()),
                "--before" => before = Some(value.into()),
                "--table" => options.table = chosen(&suite::PARTS, &value)?,
                "--large" => options.large = value.parse::<u64>()?.max(workload::RANGE_KEYS),
                "--steady" => options.steady = Some(value.parse()?),
                "--write" => options.write = Some(value.into()),
                "--data" => data = Some(value.into()),
                "--rounds" => options.rounds = value.parse::<usize>()?.max(1),
                "--seconds" => options.seconds = value.parse()?,
                "--members" => options.members = list()?,
                "--clients" => options.clients = list()?,
                "--tls" => options.tls = value.parse()?,
                "--users" => options.users = Some(value),
                "--backup" => options.backup = Some(value.parse()?),
                "--crowd" => options.crowd = Some(value.parse()?),
                "--phases" => options.phases = chosen(&scale::PHASES, &value)?,
                "--floods" => options.floods = chosen(&floods::KINDS, &value)?,
                "--siege" => options.siege = chosen(&memory_pressure::rows(), &value)?,
                "--connections" => options.connections = value.parse()?,
                "--memory" => options.memory = value.parse()?,
                "--port" => options.port = value.parse()?,
                "--keys" => options.keys = value.parse::<u64>()?.max(PAGE_KEYS),
                "--operations" => options.operations = chosen(&LOADS, &value)?,
                "--ahead" => options.ahead = value.parse::<usize>()?.max(1),
                _ => return Err(format!("unknown option {name}").into()),
            }
        }
        if options.backup.is_some() && (reference.is_none() || before.is_some()) {
            return Err("--backup requires --reference and cannot be combined with --before".into());
        }
        if options.write.is_some() && options.table.len() != suite::PARTS.len() {
            return Err("--write requires --table with all of its parts".into());
        }
        let programs = [("evenkeel", Some(ours.ok_or("--ours is missing")?)), ("etcd", reference), ("before", before)];
        (options.names, options.programs) =
            programs.into_iter().filter_map(|(name, program): (_, Option<PathBuf>)| Some((name, program?))).unzip();
        options.data = data.ok_or("--data is missing")?;
        Ok(options)
    }
}

/// Returns the entries of `all` that are named in a comma-separated list.
fn chosen<T: Copy>(all: &[(&'static str, T)], names: &str) -> Result<Vec<(&'static str, T)>, String> {
    let known = all.iter().map(|it| it.0).collect::<Vec<_>>().join(", ");
    let named =
        |name| all.iter().find(|it| it.0 == name).copied().ok_or_else(|| format!("{name} is not one of {known}"));
    names.split(',').map(named).collect()
}

/// What a row measures.
#[derive(Clone, Copy)]
enum Load {
    Calls(Operation),
    Events { watchers: usize, streams: usize },
}

const LOADS: [(&str, Load); 9] = [
    ("put", Load::Calls(Operation::Put)),
    ("get", Load::Calls(Operation::Get)),
    ("list", Load::Calls(Operation::List)),
    ("page", Load::Calls(Operation::Page)),
    ("range", Load::Calls(Operation::Range)),
    ("k8s", Load::Calls(Operation::Kubernetes)),
    ("streams", Load::Events { watchers: 1_000, streams: 1_000 }),
    ("watchers", Load::Events { watchers: 10_000, streams: 16 }),
    ("watchers10x", Load::Events { watchers: 100_000, streams: 160 }),
];

async fn bench(options: &Options) -> Result<(), Failure> {
    if let Some(count) = options.crowd {
        return scale::bench(options, count).await;
    }
    if let Some(versions) = options.backup {
        return backup::bench(options, versions).await;
    }
    if !options.floods.is_empty() {
        return floods::bench(options).await;
    }
    if !options.siege.is_empty() {
        return memory_pressure::bench(options).await;
    }
    if let Some(puts) = options.steady {
        return sustained::bench(options, puts).await;
    }
    if !options.table.is_empty() {
        return suite::bench(options).await;
    }
    let mut rows = Vec::new();
    for &members in &options.members {
        for &(name, load) in &options.operations {
            let row = |clients| Row { members, clients, name, load, samples: vec![Vec::new(); options.programs.len()] };
            match load {
                Load::Calls(_) => rows.extend(options.clients.iter().copied().map(row)),
                Load::Events { watchers, .. } => rows.push(row(watchers)),
            }
        }
    }
    for round in 0..options.rounds {
        for &members in &options.members {
            for turn in 0..options.programs.len() {
                let which = (round + turn) % options.programs.len();
                let program = &options.programs[which];
                eprintln!("round {} of {}, {members} members: {}", round + 1, options.rounds, program.display());
                let data = options.data.join("data");
                let _ = std::fs::remove_dir_all(&data);
                let cluster = Cluster::start(program, &data, members, options).await?;
                fill(&cluster, options.keys).await?;
                for row in rows.iter_mut().filter(|row| row.members == members) {
                    let duration = Duration::from_secs(options.seconds);
                    row.samples[which].push(match row.load {
                        Load::Calls(call) => measure(&cluster, call, row.clients, options.keys, duration).await?,
                        Load::Events { watchers, streams } => {
                            watchers::measure(&cluster, (watchers, streams), options.ahead, duration).await?
                        }
                    });
                }
            }
        }
    }
    std::fs::remove_dir_all(options.data.join("data"))?;
    print!("{}", table(&rows, &options.names));
    Ok(())
}

pub fn main() -> ExitCode {
    let options = match Options::parse() {
        Ok(options) => options,
        Err(error) => {
            eprintln!("{error}\n{USAGE}");
            return ExitCode::from(2);
        }
    };
    let runtime = tokio::runtime::Runtime::new().expect("a runtime can be built");
    match runtime.block_on(bench(&options)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("load: {error}");
            ExitCode::FAILURE
        }
    }
}

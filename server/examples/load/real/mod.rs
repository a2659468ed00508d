//! The options, and the rounds.

mod backup;
mod cluster;
mod crowd;
mod measure;
mod table;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use cluster::Cluster;
use measure::{fill, measure};
use table::{Row, table};

/// Keys in a page of a list.
const PAGE_KEYS: u64 = 500;

const USAGE: &str = "\
usage: load --ours PROGRAM --reference PROGRAM --data DIRECTORY
            [--rounds 3] [--seconds 4] [--members 1,3] [--clients 64,1000] [--port 24000]
            [--keys 10000] [--operations put,get] [--tls false] [--users simple|jwt] [--backup VERSIONS]
            [--crowd COUNT]";

type Failure = Box<dyn std::error::Error + Send + Sync>;

struct Options {
    programs: [PathBuf; 2],
    data: PathBuf,
    rounds: usize,
    seconds: u64,
    members: Vec<usize>,
    clients: Vec<usize>,
    port: u16,
    keys: u64,
    operations: Vec<Operation>,
    tls: bool,
    /// The kind of token, if clients are a user with a role.
    users: Option<String>,
    /// In the place of operations, a backup of so many versions is measured.
    backup: Option<u64>,
    /// Or what so many keys, watchers and leases do to a bystander.
    crowd: Option<u64>,
}

impl Options {
    fn parse() -> Result<Options, Failure> {
        let (mut ours, mut reference, mut data) = (None, None, None);
        let (mut rounds, mut seconds, mut port) = (3, 4, 24_000);
        let (mut members, mut clients) = (vec![1, 3], vec![64, 1_000]);
        let (mut keys, mut operations) = (10_000, vec![Operation::Put, Operation::Get]);
        let (mut tls, mut users, mut backup, mut crowd) = (false, None, None, None);
        let mut arguments = std::env::args().skip(1);
        while let Some(name) = arguments.next() {
            let value = arguments.next().ok_or_else(|| format!("{name} takes a value"))?;
            let list = || value.split(',').map(str::parse).collect::<Result<Vec<usize>, _>>();
            match name.as_str() {
                "--ours" => ours = Some(value.into()),
                "--reference" => reference = Some(value.into()),
                "--data" => data = Some(value.into()),
                "--rounds" => rounds = value.parse()?,
                "--seconds" => seconds = value.parse()?,
                "--members" => members = list()?,
                "--clients" => clients = list()?,
                "--tls" => tls = value.parse()?,
                "--users" => users = Some(value),
                "--backup" => backup = Some(value.parse()?),
                "--crowd" => crowd = Some(value.parse()?),
                "--port" => port = value.parse()?,
                "--keys" => keys = value.parse::<u64>()?.max(PAGE_KEYS),
                "--operations" => {
                    let named = |name| Operation::ALL.into_iter().find(|operation| operation.name() == name);
                    operations = value.split(',').map(named).collect::<Option<_>>().ok_or("no such operation")?;
                }
                _ => return Err(format!("{name} is unknown").into()),
            }
        }
        let programs = [ours.ok_or("--ours is missing")?, reference.ok_or("--reference is missing")?];
        let data = data.ok_or("--data is missing")?;
        Ok(Options {
            programs,
            data,
            rounds,
            seconds,
            members,
            clients,
            port,
            keys,
            operations,
            tls,
            users,
            backup,
            crowd,
        })
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Operation {
    Put,
    Get,
    List,
}

impl Operation {
    const ALL: [Operation; 3] = [Operation::Put, Operation::Get, Operation::List];

    fn name(self) -> &'static str {
        match self {
            Operation::Put => "put",
            Operation::Get => "get",
            Operation::List => "list",
        }
    }
}

async fn bench(options: &Options) -> Result<(), Failure> {
    if let Some(count) = options.crowd {
        return crowd::bench(options, count).await;
    }
    if let Some(versions) = options.backup {
        return backup::bench(options, versions).await;
    }
    let mut rows = Vec::new();
    for &members in &options.members {
        for &clients in &options.clients {
            for &operation in &options.operations {
                rows.push(Row { members, clients, operation, samples: [Vec::new(), Vec::new()] });
            }
        }
    }
    for round in 0..options.rounds {
        for &members in &options.members {
            for turn in 0..2 {
                let which = (round + turn) % 2;
                let program = &options.programs[which];
                eprintln!("round {} of {}, {members} members: {}", round + 1, options.rounds, program.display());
                let data = options.data.join("data");
                let _ = std::fs::remove_dir_all(&data);
                let cluster = Cluster::start(program, &data, members, options).await?;
                fill(&cluster, options.keys).await?;
                for row in rows.iter_mut().filter(|row| row.members == members) {
                    let duration = Duration::from_secs(options.seconds);
                    row.samples[which]
                        .push(measure(&cluster, row.operation, row.clients, options.keys, duration).await?);
                }
            }
        }
    }
    std::fs::remove_dir_all(options.data.join("data"))?;
    print!("{}", table(&rows));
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

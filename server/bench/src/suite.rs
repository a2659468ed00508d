//! Compares the servers: either on the fixed workloads of `docs/benchmarks.md`, or on those of `--operations`.
//!
//! In every round, each server runs each part on a new data directory. The server that goes first changes from round
//! to round. The default parts are sized to finish within eight minutes on two cores.

use std::time::{Duration, Instant};

use clap::ValueEnum;
use evenkeel_proto::etcdserverpb as pb;

use crate::cluster::Cluster;
use crate::connection::COMPACT;
use crate::measure::{fill, max_put_latency, measure, measure_gateway, put_in_batches, put_round_robin};
use crate::options::Options;
use crate::results::{Better, Results, ValueTable, grouped};
use crate::workload::{self, Load, Workload};
use crate::{Error, backup, gateway, nodes, objects, page, watchers};

/// The number of keys in the small store.
const KEYS: u64 = 10_000;
const CLIENT_COUNTS: [usize; 3] = [1, 64, 1_000];
const GATEWAY_CLIENT_COUNTS: [usize; 3] = [1, 64, 256];
/// The number of watchers, and of the streams that they share.
const PROXY_WATCHERS: (usize, usize) = (10_000, 16);
const RANGE_CLIENTS: usize = 8;
const KUBERNETES_CLIENTS: usize = 256;
/// The number of puts before memory is measured. It is fixed, so that a faster server does not store more revisions.
const MEMORY_PUTS: u64 = 20_000;
const MEMORY_CLIENTS: usize = 1_000;
/// The time without requests before idle memory is measured.
const IDLE_TIME: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, PartialEq, ValueEnum)]
pub enum Part {
    /// Requests, watches and memory on one member
    Small,
    /// Puts, gets and memory on three members
    Three,
    /// Memory, ranges, restart, backup and restore of a large store
    Large,
    /// A full range, puts, ranges of scattered values and a compaction in a large store; takes several minutes
    Compaction,
    /// Gets and puts through the JSON gateway of one member
    Gateway,
    /// Watch events through the gRPC proxy
    Proxy,
    /// Ranges, a Kubernetes-like mix and memory with 4 KiB values that were rewritten in random order
    Objects,
    /// The rows of `objects` that need three members.
    #[value(skip)]
    ObjectsOnThree,
    /// The largest Kubernetes cluster whose generated traffic one member holds; always has one round
    Nodes,
}

impl Part {
    /// Returns whether the part has its own generated section, which can be written without the default parts.
    pub fn is_kubernetes(self) -> bool {
        matches!(self, Part::Objects | Part::Nodes)
    }

    /// Returns the size of each cluster that the part needs, and what runs on it.
    fn steps(self) -> Vec<(usize, Part)> {
        match self {
            Part::Three => vec![(3, self)],
            Part::Objects => vec![(1, self), (3, Part::ObjectsOnThree)],
            Part::Nodes => Vec::new(),
            _ => vec![(1, self)],
        }
    }
}

pub fn has_default_parts(parts: &[Part]) -> bool {
    [Part::Small, Part::Three, Part::Large].iter().all(|part| parts.contains(part))
}

/// Measures the parts, prints the tables, and writes them to the page of `--write`.
pub async fn run_parts(options: &Options, parts: &[Part], environment: &str) -> Result<(), Error> {
    if let Some(path) = &options.write {
        // Check the page's markers now, instead of failing after the whole benchmark has run.
        if has_default_parts(parts) {
            page::updated(path, &Results::new(Vec::new()).sections(""))?;
        }
        for (_, name) in [(Part::Objects, "objects"), (Part::Nodes, "nodes")].iter().filter(|it| parts.contains(&it.0))
        {
            page::updated(path, &[(name, String::new())])?;
        }
    }
    let steps = Vec::from_iter(parts.iter().flat_map(|part| part.steps()));
    let results = run_rounds(options, &steps, async |mut run, part| match part {
        Part::Small => run.small_store().await,
        Part::Three => run.memory_gets_and_puts(&[]).await,
        Part::Large => run.large_store().await,
        Part::Compaction => run.compaction().await,
        Part::Gateway => run.gateway().await,
        Part::Proxy => run.proxy().await,
        Part::Objects => objects::one_member(&mut run).await,
        Part::ObjectsOnThree => objects::three_members(&mut run).await,
        Part::Nodes => unreachable!("this part has no steps"),
    })
    .await?;
    let describe = |duration| format!("{environment}\n{}", describe_settings(options, duration, &results));
    let mut sections = Vec::new();
    if !parts.iter().all(|part| part.is_kubernetes()) {
        sections.extend(results.sections(&describe(options.duration())));
    }
    if parts.contains(&Part::Objects) {
        let settings = describe(options.duration_or(objects::DURATION));
        let table = results.objects_table(&objects::bare_io_rows(options)?);
        sections
            .push(("objects", format!("{table}\n{settings}\nThe store had {} objects.\n", grouped(options.objects))));
    }
    // Publish these results now, so that a failure of the next part does not lose them.
    publish(options, &sections)?;
    print!("{}", results.regressions().unwrap_or_default());
    if parts.contains(&Part::Nodes) {
        publish(options, &[("nodes", nodes::run(options, environment).await?)])?;
    }
    Ok(())
}

fn publish(options: &Options, sections: &[(&str, String)]) -> Result<(), Error> {
    print(sections);
    if let Some(path) = options.write.as_ref().filter(|_| !sections.is_empty()) {
        std::fs::write(path, page::updated(path, sections)?)?;
        eprintln!("updated {}", path.display());
    }
    Ok(())
}

/// Measures each workload of `--operations` with each number of members and clients, and prints the tables.
pub async fn run_operations(options: &Options) -> Result<(), Error> {
    let steps = Vec::from_iter(options.members.iter().map(|&members| (members, ())));
    let results = run_rounds(options, &steps, async |mut run, ()| {
        fill(&run.cluster, options.keys).await?;
        for &workload in &options.operations {
            run.workload(workload, &options.clients, options.keys).await?;
        }
        Ok(())
    })
    .await?;
    print(&results.sections(&describe_settings(options, options.duration(), &results)));
    print!("{}", results.regressions().unwrap_or_default());
    Ok(())
}

/// Calls `measure` with a new cluster for each round, step and server. A step is a cluster size and an argument.
async fn run_rounds<T: Copy>(
    options: &Options,
    steps: &[(usize, T)],
    measure: impl AsyncFn(Run<'_>, T) -> Result<(), Error>,
) -> Result<Results, Error> {
    let (servers, start) = (options.servers(), Instant::now());
    let mut results = Results::new(servers.iter().map(|server| server.name).collect());
    for round in 0..options.rounds {
        for (step, &(members, argument)) in steps.iter().enumerate() {
            for server in (0..servers.len()).map(|offset| (round + offset) % servers.len()) {
                let (seconds, name) = (start.elapsed().as_secs(), servers[server].name);
                let position =
                    format!("round {} of {}, part {} of {}", round + 1, options.rounds, step + 1, steps.len());
                eprintln!("[{}:{:02}] {position}: {name}", seconds / 60, seconds % 60);
                if let Err(error) = crate::environment::evict(servers[server].program) {
                    eprintln!("The program stays in the page cache, so its memory may appear larger: {error}");
                }
                let cluster = Cluster::bootstrap(servers[server].program, members, options).await?;
                measure(Run { cluster, options, server, results: &mut results }, argument).await?;
            }
        }
    }
    Ok(results)
}

fn describe_settings(options: &Options, duration: Duration, results: &Results) -> String {
    format!(
        "The run had {} with {} s per workload{}{}. Other processes used at most {:.0}% of the CPU time in any measurement.",
        counted(options.rounds, "round"),
        duration.as_secs_f64(),
        if options.tls { ", with TLS" } else { "" },
        if options.auth.is_some() { ", with authentication" } else { "" },
        results.other_load_percent(),
    )
}

fn print(sections: &[(&str, String)]) {
    sections.iter().filter(|(_, text)| !text.is_empty()).for_each(|(_, text)| println!("{text}"));
}

fn counted(count: usize, noun: &str) -> String {
    format!("{} {noun}{}", grouped(count as u64), if count == 1 { "" } else { "s" })
}

/// One server's run of one part.
pub struct Run<'a> {
    pub cluster: Cluster,
    pub options: &'a Options,
    /// The server's index in [`Options::servers`].
    server: usize,
    pub results: &'a mut Results,
}

impl Run<'_> {
    async fn small_store(&mut self) -> Result<(), Error> {
        self.memory_gets_and_puts(&[Workload::List, Workload::Range]).await?;
        self.workload(Workload::Kubernetes, &[KUBERNETES_CLIENTS], KEYS).await?;
        self.workload(Workload::Streams, &[], KEYS).await?;
        self.workload(Workload::Watchers, &[], KEYS).await
    }

    /// Measures the reads before the puts, so that all servers read from stores with the same history.
    async fn memory_gets_and_puts(&mut self, ranges: &[Workload]) -> Result<(), Error> {
        let members = counted(self.cluster.size(), "member");
        tokio::time::sleep(IDLE_TIME).await;
        self.memory(ValueTable::Memory, &format!("Idle and empty, {members} (MiB)"), "VmRSS")?;
        put_round_robin(&self.cluster, MEMORY_PUTS, KEYS, MEMORY_CLIENTS).await?;
        let load = format!("{} puts from {}", grouped(MEMORY_PUTS), counted(MEMORY_CLIENTS, "client"));
        self.memory(ValueTable::Memory, &format!("Peak during {load}, {members} (MiB)"), "VmHWM")?;
        self.workload(Workload::Get, &CLIENT_COUNTS, KEYS).await?;
        for &range in ranges {
            self.workload(range, &[RANGE_CLIENTS], KEYS).await?;
        }
        self.workload(Workload::Put, &CLIENT_COUNTS, KEYS).await
    }

    async fn large_store(&mut self) -> Result<(), Error> {
        let (options, keys) = (self.options, self.options.large_keys);
        let label = |text| format!("{} keys: {text}", grouped(keys));
        put_in_batches(&self.cluster, keys, workload::put).await?;
        self.memory(ValueTable::LargeStore, &label("memory after writing the keys (MiB)"), "VmRSS")?;
        self.workload(Workload::Range, &[RANGE_CLIENTS], keys).await?;
        let restart = self.cluster.restart().await?;
        self.large_value(&label("time from restart to first read (s)"), restart.as_secs_f64());
        self.memory(ValueTable::LargeStore, &label("memory after the restart (MiB)"), "VmRSS")?;

        // etcdctl saves the snapshot file. It is installed with etcd, and has no credentials for a secured cluster.
        if options.etcd().is_some() && !options.tls && options.auth.is_none() {
            let directory = options.cluster_directory();
            let file = directory.join("backup.db");
            let save = backup::save(&self.cluster, &file, options).await?;
            self.large_value(&label("time to save a snapshot file (s)"), save.as_secs_f64());
            self.cluster.kill();
            let server = options.servers()[self.server];
            let (restore, _) = backup::restore(server, &file, &directory.join("restored"), options).await?;
            self.large_value(&label("time to restore that file (s)"), restore.as_secs_f64());
        }
        Ok(())
    }

    async fn compaction(&mut self) -> Result<(), Error> {
        let keys = self.options.large_keys;
        let label = |text: &str| format!("{} keys: {text}", grouped(keys));
        put_in_batches(&self.cluster, keys, workload::put).await?;
        let (connection, cpu_before) = (self.cluster.connect(0).await?, self.cluster.cpu_micros()?);
        let range_keys = keys.min(1_000_000);
        workload::range(&connection, 0, range_keys, 0).await?;
        let cpu_millis = (self.cluster.cpu_micros()? - cpu_before) / 1e3;
        self.large_value(&label(&format!("CPU time of a range of {} keys (ms)", grouped(range_keys))), cpu_millis);
        self.memory(ValueTable::LargeStore, &label("peak memory during that range (MiB)"), "VmHWM")?;
        self.workload(Workload::Put, &[1_000], keys).await?;

        let scattered_put = |number| workload::put(workload::scatter(number, keys));
        let revision = put_in_batches(&self.cluster, keys, scattered_put).await?;
        let sample =
            measure(&self.cluster, workload::Operation::Range, RANGE_CLIENTS, keys, self.options.duration()).await?;
        self.large_value(&label("CPU time of a range of 10,000 scattered values (µs)"), sample.cpu_micros);
        let latency = max_put_latency(&self.cluster, keys, async { Ok(()) }).await?;
        self.large_value(&label("highest put latency in one second (ms)"), latency.as_secs_f64() * 1e3);
        let compaction = connection.call(COMPACT, pb::CompactionRequest { revision, physical: true });
        let latency = max_put_latency(&self.cluster, keys, compaction).await?;
        self.large_value(&label("highest put latency during a compaction (ms)"), latency.as_secs_f64() * 1e3);
        Ok(())
    }

    async fn gateway(&mut self) -> Result<(), Error> {
        fill(&self.cluster, KEYS).await?;
        for operation in [gateway::Operation::Get, gateway::Operation::Put] {
            for clients in GATEWAY_CLIENT_COUNTS {
                let sample = measure_gateway(&self.cluster, operation, clients, KEYS, self.options.duration()).await?;
                let label = format!("{}, 1 member, {}", operation.label(), counted(clients, "client"));
                self.results.record_sample(self.server, &label, sample);
            }
        }
        Ok(())
    }

    /// Measures the CPU time of the proxy alone, and counts its watchers on the member near the end of the measurement.
    async fn proxy(&mut self) -> Result<(), Error> {
        let options = self.options;
        let proxy = self.cluster.start_proxy(options.servers()[self.server].program, options).await?;
        let mut on_member = 0.0;
        let count = async {
            loop {
                tokio::time::sleep(IDLE_TIME).await;
                match gateway::metric(self.cluster.address(0), "etcd_debugging_mvcc_watcher_total").await {
                    Ok(count) => on_member = count,
                    Err(error) => return error,
                }
            }
        };
        let sample = tokio::select! {
            biased;
            error = count => return Err(error),
            sample = watchers::measure(&proxy, PROXY_WATCHERS, options.max_watch_lag, options.duration()) => sample?,
        };
        let label = format!("{} through the gRPC proxy", counted(PROXY_WATCHERS.0, "watcher"));
        self.results.record_sample(self.server, &label, sample);
        let peak = proxy.max_mebibytes("VmHWM")?;
        for (what, value) in [("peak memory of the proxy (MiB)", peak), ("watchers on the member", on_member)] {
            self.results.record_value(self.server, ValueTable::Memory, &format!("{label}: {what}"), value);
        }
        Ok(())
    }

    /// Measures a request workload once for each number of clients, or a watch workload once.
    async fn workload(&mut self, workload: Workload, client_counts: &[usize], keys: u64) -> Result<(), Error> {
        let (members, duration) = (counted(self.cluster.size(), "member"), self.options.duration());
        match workload.load() {
            Load::Requests(operation) => {
                let store = if keys == KEYS { String::new() } else { format!(", store of {} keys", grouped(keys)) };
                for &clients in client_counts {
                    let sample = measure(&self.cluster, operation, clients, keys, duration).await?;
                    let label = format!("{}, {members}, {}{store}", operation.label(), counted(clients, "client"));
                    self.results.record_sample(self.server, &label, sample);
                }
            }
            Load::Events { watchers, streams } => {
                let max_lag = self.options.max_watch_lag;
                let sample = watchers::measure(&self.cluster, (watchers, streams), max_lag, duration).await?;
                let label = format!("{} on {}, {members}", counted(watchers, "watcher"), counted(streams, "stream"));
                self.results.record_sample(self.server, &label, sample);
            }
        }
        Ok(())
    }

    fn memory(&mut self, table: ValueTable, label: &str, field: &str) -> Result<(), Error> {
        self.results.record_value(self.server, table, label, self.cluster.max_mebibytes(field)?);
        Ok(())
    }

    pub fn compare(&mut self, label: &str, better: Better, value: f64) {
        self.results.record_comparison(self.server, label, better, value);
    }

    fn large_value(&mut self, label: &str, value: f64) {
        self.results.record_value(self.server, ValueTable::LargeStore, label, value);
    }
}

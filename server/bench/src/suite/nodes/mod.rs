//! Generates the store traffic of a Kubernetes cluster, and finds the largest number of nodes that each server holds.

mod model;
mod search;
mod traffic;
mod watches;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::cluster::Cluster;
use crate::cluster::environment::free_bytes;
use crate::error::Error;
use crate::modes::large_store::FREE_BYTES_MIN;
use crate::options::{Options, Server};
use crate::report::numbers::{grouped, rounded};
use model::Size;
use traffic::{Store, Trial};

/// The duration of a trial without `--seconds`, in which every node renews its Lease once.
const DURATION: Duration = Duration::from_secs(10);
/// One server's search starts no further trial after the duration of this many trials.
const SEARCH_DURATIONS: u32 = 40;
const SETTLE_TIME_MAX: Duration = Duration::from_secs(4);

/// One server's trials by the number of nodes.
type Trials = BTreeMap<u64, Trial>;

/// Searches for the limit of each server, and returns the text of the generated section. The servers take turns, because the
/// speed of a shared machine can change by half within minutes.
pub async fn run(options: &Options, environment: &str) -> Result<String, Error> {
    options.remove_cluster_directory()?;
    let disk_bytes = free_bytes(&options.data)?.saturating_sub(FREE_BYTES_MIN);
    let search =
        |server| Search { server, trials: Trials::new(), spent: Duration::ZERO, may_repeat: options.nodes.is_none() };
    let (mut searches, mut continues) = (Vec::from_iter(options.servers().into_iter().map(search)), true);
    while std::mem::take(&mut continues) {
        for search in &mut searches {
            continues |= search.step(options, disk_bytes).await?;
        }
    }
    let results = Vec::from_iter(searches.into_iter().map(|search| (search.server.name, search.trials)));
    let trials = results.iter().flat_map(|(_, trials)| trials.values());
    Ok(format!(
        "{}\n{}\n{environment}\nEach trial lasted {} s and had {} compaction. Stored pods per node: {}. \
         Other processes used at most {:.0}% of the CPU time in any trial.\n",
        capacity_table(&results),
        trial_table(&results),
        options.duration_or(DURATION).as_secs_f64(),
        if options.without_compaction { "no" } else { "one" },
        options.pods_per_node,
        trials.map(|trial| trial.other_load_percent).fold(0.0, f64::max),
    ))
}

fn outcomes(trials: &Trials) -> Vec<(u64, bool)> {
    trials.iter().map(|(nodes, trial)| (*nodes, trial.is_held())).collect()
}

/// The search for one server's limit.
struct Search<'a> {
    server: Server<'a>,
    trials: Trials,
    spent: Duration,
    may_repeat: bool,
}

impl Search<'_> {
    /// Runs the next trial. Returns false if the search has ended.
    async fn step(&mut self, options: &Options, disk_bytes: u64) -> Result<bool, Error> {
        let (start, server, trials) = (Instant::now(), self.server, &mut self.trials);
        let size = |nodes| Size { nodes, pods_per_node: options.pods_per_node as u64 };
        // The history and the free space in a server's files need up to twice as much as the objects.
        let fits = |nodes: &u64| 3 * size(*nodes).value_bytes() <= disk_bytes;
        let has_time = self.spent < options.duration_or(DURATION).max(DURATION) * SEARCH_DURATIONS;
        let next = |may_search| search::next(&outcomes(trials), may_search);
        let nodes = match &options.nodes {
            Some(sizes) => sizes.iter().copied().filter(|nodes| !trials.contains_key(nodes)).min(),
            None => next(has_time).filter(fits).or_else(|| next(false)),
        };
        let Some(nodes) = nodes else { return Ok(false) };
        if !fits(&nodes) {
            return Err(format!("{} has too little free space for {nodes} nodes", options.data.display()).into());
        }
        let trial = on_new_store(server, size(nodes), options).await;
        let trial = trial.map_err(|error| format!("{} with {nodes} nodes: {error}", server.name))?;
        self.spent += start.elapsed();
        eprintln!("[{} s] {}", self.spent.as_secs(), row(nodes, server.name, &trial).trim_end());
        // A single stall of the machine must not end the ascent, so its first failure is repeated.
        let is_ascending = search::bounds(&outcomes(trials)).0.is_none();
        if self.may_repeat && is_ascending && !trial.is_held() && !trial.is_overloaded {
            self.may_repeat = false;
        } else {
            trials.insert(nodes, trial);
        }
        Ok(true)
    }
}

/// Fills a new store and runs the traffic twice. The first run leaves the history that the measured one compacts.
async fn on_new_store(server: Server<'_>, size: Size, options: &Options) -> Result<Trial, Error> {
    let (cluster, duration) = (Cluster::bootstrap(server.program, 1, options).await?, options.duration_or(DURATION));
    let mut store = Store::fill(&cluster, size).await?;
    let mut run = async || {
        cluster.wait_until_idle(SETTLE_TIME_MAX).await?;
        traffic::run(&cluster, &mut store, size, duration, !options.without_compaction).await
    };
    run().await?;
    run().await
}

fn capacity_table(results: &[(&str, Trials)]) -> String {
    let mut table =
        "| Server | Largest cluster held (nodes) | Smallest cluster not held (nodes) |\n|---|--:|--:|\n".to_owned();
    let bounds = Vec::from_iter(results.iter().map(|(_, trials)| search::bounds(&outcomes(trials))));
    for ((server, _), (failed, held)) in results.iter().zip(&bounds) {
        let [held, failed] = [held, failed].map(|nodes| nodes.map_or("none measured".to_owned(), grouped));
        table += &format!("| {server} | {held} | {failed} |\n");
    }
    if let ([_, ("etcd", _), ..], [(_, Some(own)), (Some(_), Some(etcd)), ..]) = (results, &bounds[..]) {
        let ratio = rounded(*own as f64 / *etcd as f64);
        table += &format!("\nEvenkeel held {ratio} times as many nodes as etcd.\n");
    }
    table
}

/// Lists the reported sizes, and the two sizes that enclose each server's limit.
fn trial_table(results: &[(&str, Trials)]) -> String {
    let mut rows = Vec::new();
    for (server, trials) in results {
        let (failed, held) = search::bounds(&outcomes(trials));
        let is_listed = |nodes| search::REPORTED.contains(&nodes) || [failed, held].contains(&Some(nodes));
        let listed = trials.iter().filter(|(nodes, _)| is_listed(**nodes));
        rows.extend(listed.map(|(nodes, trial)| (*nodes, row(*nodes, server, trial))));
    }
    rows.sort_by_key(|row| row.0);
    let heading = "| Nodes | Server | Calls/s | p99 of calls (ms) | p99 of watch delivery (ms) | Server CPU (cores) \
                   | Generator CPU (cores) | Memory (MiB) | Result |\n|--:|---|--:|--:|--:|--:|--:|--:|---|\n";
    rows.into_iter().fold(heading.to_owned(), |table, row| table + &row.1)
}

fn row(nodes: u64, server: &str, trial: &Trial) -> String {
    let Trial { calls_per_second, call_p99_millis, watch_p99_millis, server_cores, generator_cores, mebibytes, .. } =
        *trial;
    let cells = [calls_per_second, call_p99_millis, watch_p99_millis, server_cores, generator_cores, mebibytes];
    let result = match (trial.is_overloaded, trial.is_held()) {
        (true, _) => "overloaded",
        (false, true) => "held",
        (false, false) => "too slow",
    };
    format!("| {} | {server} | {} | {result} |\n", grouped(nodes), cells.map(rounded).join(" | "))
}

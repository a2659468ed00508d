//! Generates the store traffic of a Kubernetes cluster, and finds the largest number of nodes that each server holds.

mod fsyncs;
pub mod model;
mod search;
mod traffic;
pub mod watches;

use std::time::Duration;

use crate::cluster::Cluster;
use crate::cluster::environment::free_bytes;
use crate::error::Error;
use crate::modes::large_store::FREE_BYTES_MIN;
use crate::options::{Options, Server};
use crate::report::numbers::{grouped, rounded};
use model::{COMPACTION_INTERVAL, MEMBERS, Size};
use search::SUPPORTED;
use traffic::Trial;

/// The duration of a trial that only guides the search.
const SHORT_DURATION: Duration = Duration::from_secs(60);
/// A member's files take up to this many times the size of its values.
const DISK_FACTOR: u64 = 2;

/// A server, a number of nodes and their result.
type Row = (&'static str, u64, Trial);

/// Measures each server, and returns the text of the generated section.
pub async fn run(options: &Options, environment: &str) -> Result<String, Error> {
    let options = &options.with_tls();
    let full = 2 * COMPACTION_INTERVAL;
    // A page never gets the results of shorter trials.
    let duration = if options.write.is_some() { full } else { options.duration_or(full) };
    options.remove_cluster_directory()?;
    let bytes_per_node = DISK_FACTOR * MEMBERS as u64 * size(1, options).value_bytes();
    let most = free_bytes(&options.data)?.saturating_sub(FREE_BYTES_MIN) / bytes_per_node;
    let sizes = options.nodes.clone().unwrap_or(vec![SUPPORTED]);
    if sizes.iter().any(|nodes| most < *nodes) {
        let directory = options.data.display();
        return Err(
            format!("{directory} has free space for only {most} nodes; lower --nodes or --pods-per-node").into()
        );
    }
    let mut rows = Vec::new();
    let mut capacities = String::new();
    // The servers take turns, because the speed of a shared machine drifts.
    for nodes in sizes {
        for server in options.servers() {
            rows.push(trial(server, nodes, duration, options).await?);
        }
    }
    for server in options.servers().into_iter().filter(|_| options.nodes.is_none()) {
        let mut short = outcomes(&rows, server);
        while let Some(nodes) = search::next_short(&short, most) {
            short.push((nodes, trial(server, nodes, duration.min(SHORT_DURATION), options).await?.2.is_held()));
        }
        let found = search::bounds(&short).1;
        while let Some(nodes) = search::next_long(&outcomes(&rows, server), found.unwrap_or(0), most) {
            rows.push(trial(server, nodes, duration, options).await?);
        }
        let (failed, held) = search::bounds(&outcomes(&rows, server));
        let limit = if failed.is_none() { ", and the disk had no space for more" } else { "" };
        capacities += &format!("{} held {} nodes{limit}.\n", server.name, held.map_or("no".to_owned(), grouped));
    }
    rows.sort_by_key(|row| row.1);
    Ok(format!(
        "| Nodes | Server | Calls/s | p99 of calls (ms) | p99 of watch delivery (ms) | Slowest fsync, at most (ms) \
         | Server CPU (cores) | Generator CPU (cores) | Peak memory (MiB) | Disk writes (MB/s) | Result |\n\
         |--:|---|--:|--:|--:|--:|--:|--:|--:|--:|---|\n\
         {}\n{capacities}{environment}\nEach trial lasted {} s and had {} compactions. Stored pods per node: {}. \
         Other processes used at most {:.0}% of the CPU time in any trial.\n",
        String::from_iter(rows.iter().map(line)),
        duration.as_secs_f64(),
        if options.without_compaction { "no" } else { "two" },
        options.pods_per_node,
        rows.iter().map(|row| row.2.other_load_percent).fold(0.0, f64::max),
    ))
}

fn size(nodes: u64, options: &Options) -> Size {
    Size { nodes, pods_per_node: options.pods_per_node as u64 }
}

fn outcomes(rows: &[Row], server: Server<'_>) -> Vec<(u64, bool)> {
    rows.iter().filter(|row| row.0 == server.name).map(|(_, nodes, trial)| (*nodes, trial.is_held())).collect()
}

async fn trial(server: Server<'_>, nodes: u64, duration: Duration, options: &Options) -> Result<Row, Error> {
    let title = format!("{} with {} nodes", server.name, grouped(nodes));
    eprintln!("{title}, for {} s", duration.as_secs_f64());
    let cluster = Cluster::bootstrap(server.program, MEMBERS, options).await?;
    let trial = match traffic::run(&cluster, size(nodes, options), duration, options).await {
        Ok(trial) => trial,
        Err(error) if is_overload(&error) && cluster.max_mebibytes("VmRSS").is_ok() => {
            eprintln!("  a call has failed: {error}");
            Trial::FAILED
        }
        Err(error) => return Err(format!("{title}: {error}").into()),
    };
    let row = (server.name, nodes, trial);
    eprint!("{}", line(&row));
    Ok(row)
}

/// Whether a call has timed out, has lost its leader, or was rejected as one of too many.
fn is_overload(error: &Error) -> bool {
    use tonic::Code::{ResourceExhausted, Unavailable};
    error
        .downcast_ref::<evenkeel_client::Error>()
        .is_some_and(|error| matches!(error.code(), Unavailable | ResourceExhausted))
}

fn line((server, nodes, trial): &Row) -> String {
    let cells = [
        trial.calls_per_second,
        trial.call_p99_millis,
        trial.watch_p99_millis,
        trial.slowest_fsync_millis,
        trial.server_cores,
        trial.generator_cores,
        trial.mebibytes,
        trial.megabytes_per_second,
    ];
    let result = match (trial.is_overloaded, trial.is_held()) {
        (true, _) => "overloaded",
        (false, true) => "held",
        (false, false) => "too slow",
    };
    format!("| {} | {server} | {} | {result} |\n", grouped(*nodes), cells.map(rounded).join(" | "))
}

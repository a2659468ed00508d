//! Measures what the audit log and the limits on clients cost, and how well a limit protects other clients from a flood.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use evenkeel_proto::etcdserverpb as pb;
use pb::kv_client::KvClient;
use pb::lease_client::LeaseClient;
use tokio::time::sleep;
use tonic::transport::{Channel, Endpoint};

use crate::client::workload::Operation;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::measure::probe::{self, percentile};
use crate::measure::{fill, measure};
use crate::options::{BASELINE, Options};

const PUT_CLIENTS: usize = 1_000;
const FLOODING_CLIENTS: usize = 64;
/// The probe clients connect from another loopback address.
const FLOODING_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
/// The time in which a member reads its limits again, and a flood reaches its rate.
const SETTLING_TIME: Duration = Duration::from_secs(2);

#[derive(Clone, Copy)]
enum Flood {
    Lists,
    LeaseGrants,
}

/// The name of each flood, and the limit that stops it.
const FLOODS: [(&str, Flood, &str); 2] = [
    ("Lists of all keys", Flood::Lists, "bytes-per-second=10MiB"),
    ("Lease grants", Flood::LeaseGrants, "call=LeaseGrant calls-per-second=5"),
];

pub async fn run(options: &Options) -> Result<(), Error> {
    std::fs::create_dir_all(&options.data)?;
    let limits = options.data.join("limits");
    let limited = options.with_server_flag(format!("--client-limits-file={}", limits.display()));
    let audit_log = options.cluster_directory().join("audit.log");
    let audited = options.with_server_flag(format!("--audit-log-path={}", audit_log.display()));

    std::fs::write(&limits, "calls-per-second=1000000000")?;
    let features = [("Neither feature", options), ("A limit", &limited), ("The audit log", &audited)];
    let mut variants = Vec::from(features.map(|(name, options)| (name, &*options.evenkeel, options)));
    let baseline = options.servers().into_iter().find(|server| server.name == BASELINE);
    variants.extend(baseline.map(|baseline| (BASELINE, baseline.program, options)));
    print_costs(&variants, options.rounds).await?;

    println!("\n| p99 of gets / puts / events (ms) | Quiet | During the flood | With a limit |\n|---|--:|--:|--:|");
    for (name, flood, limit) in FLOODS {
        std::fs::write(&limits, "")?;
        let cluster = Cluster::bootstrap(&options.evenkeel, 1, &limited).await?;
        fill(&cluster, options.keys).await?;
        let quiet = p99s(&cluster, options).await?;
        let flooding = Flooding::start(&cluster, flood)?;
        let flooded = p99s(&cluster, options).await?;
        std::fs::write(&limits, format!("address={FLOODING_ADDRESS} {limit}"))?;
        println!("| {name} | {quiet} | {flooded} | {} |", p99s(&cluster, options).await?);
        drop(flooding);
    }
    Ok(())
}

/// Prints the median CPU time of a put for each variant, and its difference from the first.
async fn print_costs(variants: &[(&str, &Path, &Options)], rounds: usize) -> Result<(), Error> {
    let mut costs = vec![Vec::new(); variants.len()];
    for round in 1..=rounds {
        eprintln!("Round {round} of {rounds}");
        for ((_, program, options), costs) in variants.iter().zip(&mut costs) {
            let cluster = Cluster::bootstrap(program, 1, options).await?;
            let sample = measure(&cluster, Operation::Put, PUT_CLIENTS, options.keys, options.duration()).await?;
            costs.push(sample.cpu_micros);
        }
    }
    println!("| 1 member, {PUT_CLIENTS} clients | CPU per put (µs) | Difference |\n|---|--:|--:|");
    for ((name, ..), own) in variants.iter().zip(&costs) {
        // The machine's speed drifts, so only the results of one round are compared.
        let percents = own.iter().zip(&costs[0]).map(|(own, first)| 100.0 * (own / first - 1.0));
        let [low, median, high] = quartiles(percents.collect());
        println!(
            "| {name} | {:.2} | {median:+.1}% (quartiles {low:+.1}% and {high:+.1}%) |",
            quartiles(own.clone())[1]
        );
    }
    Ok(())
}

fn quartiles(mut values: Vec<f64>) -> [f64; 3] {
    values.sort_by(f64::total_cmp);
    [1, 2, 3].map(|quarter| values[values.len() * quarter / 4])
}

async fn p99s(cluster: &Cluster, options: &Options) -> Result<String, Error> {
    sleep(SETTLING_TIME).await;
    let latencies = probe::measure(cluster, options.duration()).await?;
    Ok(latencies.map(|mut latencies| format!("{:.2}", percentile(&mut latencies, 99).as_secs_f64() * 1e3)).join(" / "))
}

/// A flood, which ends when this is dropped. It has its own thread, so that the probes do not wait for it in this program.
struct Flooding(Option<tokio::runtime::Runtime>);

impl Flooding {
    fn start(cluster: &Cluster, flood: Flood) -> Result<Flooding, Error> {
        let endpoint = Endpoint::from_shared(format!("http://{}", cluster.address(0)))?;
        let endpoint = endpoint.local_address(Some(FLOODING_ADDRESS.into()));
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        runtime.spawn(async move {
            let channel = endpoint.connect_lazy();
            futures_util::future::join_all((0..FLOODING_CLIENTS).map(|_| repeat(flood, channel.clone()))).await
        });
        Ok(Flooding(Some(runtime)))
    }
}

impl Drop for Flooding {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(tokio::runtime::Runtime::shutdown_background);
    }
}

/// Repeats a call without a pause, whatever its result.
async fn repeat(flood: Flood, channel: Channel) {
    let mut kv = KvClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
    let mut leases = LeaseClient::new(channel);
    let all = pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
    loop {
        match flood {
            Flood::Lists => drop(kv.range(all.clone()).await),
            Flood::LeaseGrants => drop(leases.lease_grant(pb::LeaseGrantRequest { ttl: 3_600, id: 0 }).await),
        }
    }
}

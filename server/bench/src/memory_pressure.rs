//! Measures the latency for the probe clients while many misbehaving connections load a member that has
//! little memory.
//!
//! Each kind of connection is tested against a new member with a 40 MB store, and the last row combines all kinds. A
//! connection reconnects when it is closed or reaches the end of its lifetime. The member runs with the limits that it
//! would derive from a cgroup. The benchmark polls the member's peak resident memory. If that exceeds the limit, the
//! measurement fails and the member is killed, as it would be by the kernel.

use std::sync::Arc;
use std::time::Duration;

use clap::builder::PossibleValuesParser;
use evenkeel_raw_client::frames::{self, Flood, WIDE};
use evenkeel_raw_client::misbehavior::{self, MISBEHAVIORS, Misbehavior};
use tokio::io::{AsyncWriteExt, Interest};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::Error;
use crate::cluster::Cluster;
use crate::connection::PUT;
use crate::floods::{RECONNECT_DELAY, flood};
use crate::measure::fill;
use crate::options::Options;
use crate::probe::{self, format_percentiles, percentile};

const STORE_MEGABYTES: usize = 40;
const P99_MAX: Duration = Duration::from_millis(100);
/// A connection reconnects after this time, so that the member keeps receiving new requests.
const LIFETIME: Duration = Duration::from_secs(5);
const MEMORY_POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone, Copy)]
enum Kind {
    Misbehavior(Misbehavior),
    Flood(Flood),
}

const FLOODS: [(&str, Flood); 5] = [
    ("resets", Flood::Resets),
    ("continuations", Flood::Continuations),
    ("pings", Flood::Pings),
    ("settings", Flood::Settings),
    ("empty-frames", Flood::EmptyFrames),
];

/// Returns the name of each test case and the kinds of connections that it uses.
fn cases() -> Vec<(&'static str, Vec<Kind>)> {
    let requests = MISBEHAVIORS.map(|(name, misbehavior)| (name, Kind::Misbehavior(misbehavior)));
    let kinds = Vec::from_iter(requests.into_iter().chain(FLOODS.map(|(name, flood)| (name, Kind::Flood(flood)))));
    let mixed = ("mixed", kinds.iter().map(|&(_, kind)| kind).collect());
    kinds.into_iter().map(|(name, kind)| (name, vec![kind])).chain([mixed]).collect()
}

pub fn case_names() -> PossibleValuesParser {
    PossibleValuesParser::new(cases().into_iter().map(|(name, _)| name))
}

/// Runs the named cases, or all cases if the list is empty. Fails if Evenkeel exceeds a limit.
pub async fn run(options: &Options, names: &[String]) -> Result<(), Error> {
    let Options { connections, memory, .. } = options;
    println!(
        "Latencies are in ms: p50 / p99 / maximum. A server passes with at most {memory} MiB and p99 below {P99_MAX:?}.\n"
    );
    println!("| {connections} connections | Server | Get | Put | Event | Peak memory | Result |");
    println!("|---|---|---|---|---|--:|---|");
    let mut failed = Vec::new();
    for (name, kinds) in cases().into_iter().filter(|case| names.is_empty() || names.iter().any(|name| name == case.0))
    {
        for (index, server) in options.servers().into_iter().enumerate() {
            let cluster = Cluster::bootstrap(server.program, 1, options).await?;
            fill(&cluster, 2).await?;
            let connection = cluster.connect(0).await?;
            for put in misbehavior::store(STORE_MEGABYTES) {
                connection.call::<()>(PUT, put).await?;
            }
            let (cells, passed) = match measure(&cluster, &kinds, options).await {
                Ok(mut latencies) => {
                    let passed = latencies.iter_mut().all(|latencies| percentile(latencies, 99) < P99_MAX);
                    (latencies.map(format_percentiles).join(" | "), passed)
                }
                Err(error) => (format!("failed: {error} | |"), false),
            };
            let peak = cluster.mebibytes("VmHWM").map_or("exited".into(), |peak| format!("{peak} MiB"));
            println!("| {name} | {} | {cells} | {peak} | {} |", server.name, if passed { "pass" } else { "fail" });
            failed.extend((index == 0 && !passed).then_some(name));
        }
    }
    if failed.is_empty() { Ok(()) } else { Err(format!("Evenkeel failed these cases: {}", failed.join(", ")).into()) }
}

async fn measure(cluster: &Cluster, kinds: &[Kind], options: &Options) -> Result<[Vec<Duration>; 3], Error> {
    let payloads = kinds.iter().map(|kind| match kind {
        Kind::Misbehavior(misbehavior) => (*kind, Arc::new(misbehavior.bytes())),
        Kind::Flood(_) => (*kind, Arc::new(frames::preface(WIDE))),
    });
    // Run these connections on their own thread, so that the probes' latency reflects the server and not this
    // program.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    for (kind, payload) in Vec::from_iter(payloads).into_iter().cycle().take(options.connections) {
        let address = cluster.address(0).to_owned();
        runtime.spawn(async move {
            while let Ok(socket) = TcpStream::connect(&address).await {
                let _ = timeout(LIFETIME, misbehave(socket, kind, &payload)).await;
                sleep(RECONNECT_DELAY).await;
            }
        });
    }
    let check_memory = || match cluster.mebibytes("VmHWM")? <= options.memory {
        true => Ok(()),
        false => Err(Error::from("out of memory")),
    };
    let limit_exceeded = async {
        while check_memory().is_ok() {
            sleep(MEMORY_POLL_INTERVAL).await;
        }
    };
    let latencies = tokio::select! {
        biased;
        () = limit_exceeded => Err("out of memory".into()),
        latencies = probe::measure(cluster, options.duration()) => latencies,
    };
    runtime.shutdown_background();
    check_memory().and(latencies)
}

/// Returns when the server has ended the connection.
async fn misbehave(mut socket: TcpStream, kind: Kind, payload: &[u8]) -> std::io::Result<()> {
    socket.write_all(payload).await?;
    if let Kind::Flood(kind) = kind {
        return flood(socket, kind).await;
    }
    while !socket.ready(Interest::READABLE).await?.is_read_closed() {
        sleep(RECONNECT_DELAY).await;
    }
    Ok(())
}

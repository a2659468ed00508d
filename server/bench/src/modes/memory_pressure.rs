//! Measures the latency for the probe clients while many misbehaving connections load a member that has
//! little memory.
//!
//! Each kind of connection is tested against a new member with a 40 MB store, and the last row combines all kinds. A
//! connection reconnects when it is closed or reaches the end of its lifetime. The member runs with the limits that it
//! would derive from a cgroup. The benchmark polls the member's peak resident memory. If that exceeds the limit, the
//! measurement fails and the member is killed, as it would be by the kernel.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_raw_client::frames::{self, WIDE};
use evenkeel_raw_client::misbehavior;
use tokio::io::{AsyncWriteExt, Interest};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::client::connection::PUT;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::measure::fill;
use crate::measure::probe::{self, format_percentiles, percentile};
use crate::modes::floods::{RECONNECT_DELAY, flood};
use crate::options::{Options, PressureKind, pressure_cases};

const STORE_MEGABYTES: usize = 40;
const P99_MAX: Duration = Duration::from_millis(100);
/// A connection reconnects after this time, so that the member keeps receiving new requests.
const LIFETIME: Duration = Duration::from_secs(5);
const MEMORY_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Runs the named cases, or all cases if the list is empty. Fails if Evenkeel exceeds a limit.
pub async fn run(options: &Options, names: &[String]) -> Result<(), Error> {
    let Options { connections, memory, .. } = options;
    println!(
        "Latencies are in ms: p50 / p99 / maximum. A server passes with at most {memory} MiB and p99 below {P99_MAX:?}.\n"
    );
    println!("| {connections} connections | Server | Get | Put | Event | Peak memory | Result |");
    println!("|---|---|---|---|---|--:|---|");
    let mut failed = Vec::new();
    for (name, kinds) in
        pressure_cases().into_iter().filter(|case| names.is_empty() || names.iter().any(|name| name == case.0))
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

async fn measure(cluster: &Cluster, kinds: &[PressureKind], options: &Options) -> Result<[Vec<Duration>; 3], Error> {
    let payloads = kinds.iter().map(|kind| match kind {
        PressureKind::Misbehavior(misbehavior) => (*kind, Arc::new(misbehavior.bytes())),
        PressureKind::Flood(_) => (*kind, Arc::new(frames::preface(WIDE))),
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
async fn misbehave(mut socket: TcpStream, kind: PressureKind, payload: &[u8]) -> std::io::Result<()> {
    socket.write_all(payload).await?;
    if let PressureKind::Flood(kind) = kind {
        return flood(socket, kind).await;
    }
    while !socket.ready(Interest::READABLE).await?.is_read_closed() {
        sleep(RECONNECT_DELAY).await;
    }
    Ok(())
}

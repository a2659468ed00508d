//! Measures the latency for the probe clients while ten other connections flood the
//! member or never read their responses. Each kind of connection is tested against a new member. A closed connection
//! reconnects, so the flood lasts for the whole measurement.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::ValueEnum;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raw_client::frames::{self, ACK, DATA, END_STREAM, Flood, SETTINGS, WIDE, frame};
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::TcpStream;
use tokio::time::sleep;

use crate::client::workload::key;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::measure::fill;
use crate::measure::probe;
use crate::measure::watchers::create_request;
use crate::options::{FloodKind, Options};

const CONNECTIONS: usize = 10;
/// The number of requests on a connection that never reads. Each requests all keys.
const UNREAD_REQUESTS: u32 = 100;
/// The number of keys, which add up to a little more than 1 MiB.
const KEYS: u64 = 4_000;
pub const RECONNECT_DELAY: Duration = Duration::from_millis(100);

/// Measures these kinds of connections, or all kinds if the list is empty.
pub async fn run(options: &Options, kinds: &[FloodKind]) -> Result<(), Error> {
    println!("Latencies are in ms: p50 / p99 / maximum.\n");
    let columns = "Server | Get | Put | Event | Closed connections | CPU cores | Initial memory | Peak memory";
    println!("| {CONNECTIONS} connections | {columns} |\n|---|---|---|---|---|--:|--:|--:|--:|");
    for &kind in if kinds.is_empty() { FloodKind::value_variants() } else { kinds } {
        let name = kind.to_possible_value().expect("every kind has a name");
        for server in options.servers() {
            let cluster = Cluster::bootstrap(server.program, 1, options).await?;
            fill(&cluster, KEYS).await?;
            println!(
                "| {} | {} | {} |",
                name.get_name(),
                server.name,
                measure(&cluster, kind, options.duration()).await?
            );
        }
    }
    Ok(())
}

async fn measure(cluster: &Cluster, kind: FloodKind, duration: Duration) -> Result<String, Error> {
    let (memory, cpu, start) = (cluster.mebibytes("VmRSS")?, cluster.cpu_micros()?, Instant::now());
    // Run these connections on their own thread, so that the probes' latency reflects the server and not this
    // program.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let closed = Arc::new(AtomicU64::new(0));
    for _ in 0..CONNECTIONS {
        let (address, closed) = (cluster.address(0).to_owned(), closed.clone());
        runtime.spawn(async move {
            while let Ok(socket) = TcpStream::connect(&address).await {
                let _ = misbehave(socket, kind).await;
                closed.fetch_add(1, Ordering::Relaxed);
                sleep(RECONNECT_DELAY).await;
            }
        });
    }
    let cells = probe::measure(cluster, duration).await;
    let closed = closed.load(Ordering::Relaxed);
    runtime.shutdown_background();
    let cells = cells.map(|latencies| latencies.map(probe::format_percentiles).join(" | "));
    let cells = cells.unwrap_or_else(|error| format!("failed: {error} | |"));
    let cores = (cluster.cpu_micros()? - cpu) / start.elapsed().as_micros() as f64;
    Ok(format!("{cells} | {closed} | {cores:.2} | {memory} MiB | {} MiB", cluster.mebibytes("VmHWM")?))
}

/// Returns when the server has ended the connection.
async fn misbehave(mut socket: TcpStream, kind: FloodKind) -> std::io::Result<()> {
    socket.write_all(&frames::preface(if kind == FloodKind::ZeroWindow { 0 } else { WIDE })).await?;
    socket.read_u8().await?;
    socket.write_all(&frame(SETTINGS, ACK, 0, &[])).await?;
    let (key, range_end) = (key(0), key(KEYS));
    let (calls, path, flags, request) = match kind {
        FloodKind::Resets => return flood(socket, Flood::Resets).await,
        FloodKind::Continuations => return flood(socket, Flood::Continuations).await,
        FloodKind::Pings => return flood(socket, Flood::Pings).await,
        FloodKind::Settings => return flood(socket, Flood::Settings).await,
        FloodKind::EmptyFrames => return flood(socket, Flood::EmptyFrames).await,
        FloodKind::Idle => (1, "/etcdserverpb.Maintenance/Status", END_STREAM, frames::message(&pb::StatusRequest {})),
        FloodKind::ZeroWindow | FloodKind::UnreadRanges => {
            let range = pb::RangeRequest { key, range_end, ..Default::default() };
            (UNREAD_REQUESTS, "/etcdserverpb.KV/Range", END_STREAM, frames::message(&range))
        }
        FloodKind::UnreadWatches => {
            let watch =
                create_request(pb::WatchCreateRequest { key, range_end, start_revision: 1, ..Default::default() });
            (UNREAD_REQUESTS, "/etcdserverpb.Watch/Watch", 0, frames::message(&watch))
        }
    };
    for stream in (0..calls).map(|call| 2 * call + 1) {
        socket.write_all(&frames::headers(stream, 0, &frames::call(path))).await?;
        socket.write_all(&frame(DATA, flags, stream, &request)).await?;
    }
    while !socket.ready(Interest::READABLE).await?.is_read_closed() {
        sleep(RECONNECT_DELAY).await;
    }
    Ok(())
}

/// Sends a flood. The server's output is read and discarded, so that only the server's limits slow the flood down.
pub async fn flood(mut socket: TcpStream, flood: Flood) -> std::io::Result<()> {
    let ((mut from, mut to), mut sink) = (socket.split(), tokio::io::sink());
    let write = async {
        for burst in 0.. {
            to.write_all(&flood.burst(burst)).await?;
            tokio::task::yield_now().await;
        }
        Ok(())
    };
    tokio::select! {
        biased;
        read = tokio::io::copy(&mut from, &mut sink) => read.map(drop),
        written = write => written,
    }
}

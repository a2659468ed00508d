//! Measures the latency for a reader, a writer and a watcher while many misbehaving connections load a member that has
//! little memory.
//!
//! Each kind of connection is tested against a new member with a 40 MB store, and the last row combines all kinds. A
//! connection reconnects when it is closed or reaches the end of its lifetime. The member runs with the limits that it
//! would derive from a cgroup. The benchmark polls the member's peak resident memory. If that exceeds the limit, the
//! measurement fails and the member is killed, as it would be by the kernel.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::io::{AsyncWriteExt, Interest};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::cluster::Cluster;
use super::floods::{COMES_BACK_AFTER, TIMEOUT, flood, percentile, quantiles, stand_by};
use super::frames::{self, Flood, WIDE};
use super::measure::fill;
use super::misbehavior::{self, HOGS, Hog};
use super::{Failure, Options};

const STORE_MEGABYTES: usize = 40;
const P99_MAX: Duration = Duration::from_millis(100);
/// A connection reconnects after this time, so that the member keeps receiving new requests.
const LIFETIME: Duration = Duration::from_secs(5);
const MEMORY_LOOK: Duration = Duration::from_millis(20);

#[derive(Clone, Copy)]
pub enum Kind {
    Hog(Hog),
    Flood(Flood),
}

const FLOODS: [(&str, Flood); 5] = [
    ("resets", Flood::Resets),
    ("continuations", Flood::Continuations),
    ("pings", Flood::Pings),
    ("settings", Flood::Settings),
    ("empty-frames", Flood::EmptyFrames),
];

/// Returns the name of each row and the kinds of connections that it uses.
pub fn rows() -> Vec<(&'static str, &'static [Kind])> {
    let hogs = HOGS.map(|(name, hog)| (name, Kind::Hog(hog)));
    let (names, kinds): (Vec<_>, Vec<_>) =
        hogs.into_iter().chain(FLOODS.map(|(name, it)| (name, Kind::Flood(it)))).unzip();
    let kinds: &[Kind] = kinds.leak();
    names.into_iter().zip(kinds.chunks(1)).chain([("mixed", kinds)]).collect()
}

pub async fn bench(options: &Options) -> Result<(), Failure> {
    let Options { connections, memory, .. } = options;
    println!("Latencies in ms: median / p99 / longest. The goal: at most {memory} MiB, and a p99 under {P99_MAX:?}.\n");
    println!(
        "| {connections} connections | server | get | put | event | peak memory | goal |\n|---|---|---|---|---|--:|---|"
    );
    let (data, mut missed) = (options.data.join("data"), Vec::new());
    for &(name, kinds) in &options.siege {
        for (which, (server, program)) in options.names.iter().zip(&options.programs).enumerate() {
            let _ = std::fs::remove_dir_all(&data);
            let cluster = Cluster::start(program, &data, 1, options).await?;
            fill(&cluster, 2).await?;
            let mut kv = cluster.kv().await?;
            for put in misbehavior::store(STORE_MEGABYTES) {
                kv.put(put).await?;
            }
            let (waits, is_met) = match besiege(&cluster, kinds, options).await {
                Ok(mut waits) => {
                    let is_met = waits.iter_mut().all(|waits| percentile(waits, 99) < P99_MAX);
                    (waits.map(quantiles).join(" | "), is_met)
                }
                Err(error) => (format!("failed: {error} | |"), false),
            };
            let peak = cluster.mebibytes("VmHWM").map_or("ended".into(), |peak| format!("{peak} MiB"));
            println!("| {name} | {server} | {waits} | {peak} | {} |", if is_met { "met" } else { "missed" });
            missed.extend((which == 0 && !is_met).then_some(name));
        }
    }
    std::fs::remove_dir_all(&data)?;
    if missed.is_empty() { Ok(()) } else { Err(format!("the goal was missed by: {}", missed.join(", ")).into()) }
}

async fn besiege(cluster: &Cluster, kinds: &[Kind], options: &Options) -> Result<[Vec<Duration>; 3], Failure> {
    let address = cluster.endpoints[0].strip_prefix("http://").ok_or("--siege does not support TLS")?;
    let openings = kinds.iter().map(|kind| match kind {
        Kind::Hog(hog) => (*kind, Arc::new(hog.bytes())),
        Kind::Flood(_) => (*kind, Arc::new(frames::greeting(WIDE))),
    });
    // Run these connections on their own thread, so that the bystanders' latency reflects the server and not this
    // program.
    let apart = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    for (kind, opening) in Vec::from_iter(openings).into_iter().cycle().take(options.connections) {
        let address = address.to_owned();
        apart.spawn(async move {
            while let Ok(socket) = TcpStream::connect(&address).await {
                let _ = timeout(LIFETIME, misbehave(socket, kind, &opening)).await;
                sleep(COMES_BACK_AFTER).await;
            }
        });
    }
    let is_within = || match cluster.mebibytes("VmHWM")? <= options.memory {
        true => Ok(()),
        false => Err(Failure::from("out of memory")),
    };
    let watched = async {
        while is_within().is_ok() {
            sleep(MEMORY_LOOK).await;
        }
    };
    let duration = Duration::from_secs(options.seconds);
    let seen = tokio::select! {
        biased;
        () = watched => Err("out of memory".into()),
        seen = timeout(duration + TIMEOUT, stand_by(cluster, Instant::now() + duration)) => seen.unwrap_or_else(|late| Err(late.into())),
    };
    apart.shutdown_background();
    is_within().and(seen)
}

/// Returns when the server has ended the connection.
async fn misbehave(mut socket: TcpStream, kind: Kind, opening: &[u8]) -> std::io::Result<()> {
    socket.write_all(opening).await?;
    if let Kind::Flood(kind) = kind {
        return flood(socket, kind).await;
    }
    while !socket.ready(Interest::READABLE).await?.is_read_closed() {
        sleep(COMES_BACK_AFTER).await;
    }
    Ok(())
}

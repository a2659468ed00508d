//! Measures the latency for a reader, a writer and a watcher (the bystanders) while ten other connections flood the
//! member or never read their responses. Each kind of connection is tested against a new member. A closed connection
//! reconnects, so the flood lasts for the whole measurement.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use evenkeel_proto::etcdserverpb as pb;
use pb::kv_client::KvClient;
use pb::watch_client::WatchClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::cluster::Cluster;
use super::frames::{self, ACK, DATA, END_STREAM, Flood, SETTINGS, WIDE, frame};
use super::measure::fill;
use super::watchers::{age, create, stamped};
use super::workload::key;
use super::{Failure, Options};

const CONNECTIONS: usize = 10;
/// The number of requests on a connection that never reads. Each requests all keys.
const UNREAD_CALLS: u32 = 100;
/// The number of keys, which add up to a little more than 1 MiB.
const KEYS: u64 = 4_000;
pub const COMES_BACK_AFTER: Duration = Duration::from_millis(100);
const BYSTANDER_PAUSE: Duration = Duration::from_millis(5);
/// The timeout for the bystanders' last responses.
pub const TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone, Copy)]
pub enum Kind {
    Quiet,
    Flood(Flood),
    /// Unread range requests with this stream window. With a zero window the responses stay in the server, and with a
    /// large one they fill the socket first.
    UnreadLists(u32),
    UnreadWatches,
}

pub const KINDS: [(&str, Kind); 9] = [
    ("quiet", Kind::Quiet),
    ("resets", Kind::Flood(Flood::Resets)),
    ("continuations", Kind::Flood(Flood::Continuations)),
    ("pings", Kind::Flood(Flood::Pings)),
    ("settings", Kind::Flood(Flood::Settings)),
    ("empty-frames", Kind::Flood(Flood::EmptyFrames)),
    ("shut-windows", Kind::UnreadLists(0)),
    ("unread-lists", Kind::UnreadLists(WIDE)),
    ("unread-watches", Kind::UnreadWatches),
];

pub async fn bench(options: &Options) -> Result<(), Failure> {
    println!("Waits in ms: median / p99 / longest.\n");
    println!("| {CONNECTIONS} connections | server | get | put | event | ended | cores | memory before, at most |");
    println!("|---|---|---|---|---|---|---|---|");
    let data = options.data.join("data");
    for &(name, kind) in &options.floods {
        for (server, program) in options.names.iter().zip(&options.programs) {
            let _ = std::fs::remove_dir_all(&data);
            let cluster = Cluster::start(program, &data, 1, options).await?;
            fill(&cluster, KEYS).await?;
            println!("| {name} | {server} | {} |", row(&cluster, kind, Duration::from_secs(options.seconds)).await?);
        }
    }
    Ok(std::fs::remove_dir_all(&data)?)
}

async fn row(cluster: &Cluster, kind: Kind, duration: Duration) -> Result<String, Failure> {
    let address = cluster.endpoints[0].strip_prefix("http://").ok_or("--floods does not support TLS")?;
    let (memory, cpu, began) = (cluster.mebibytes("VmRSS")?, cluster.cpu_micros()?, Instant::now());
    // Run these connections on their own thread, so that the bystanders' latency reflects the server and not this
    // program.
    let apart = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let ended = Arc::new(AtomicU64::new(0));
    for _ in 0..CONNECTIONS {
        let (address, ended) = (address.to_owned(), ended.clone());
        apart.spawn(async move {
            while let Ok(socket) = TcpStream::connect(&address).await {
                let _ = misbehave(socket, kind).await;
                ended.fetch_add(1, Ordering::Relaxed);
                sleep(COMES_BACK_AFTER).await;
            }
        });
    }
    let seen = timeout(duration + TIMEOUT, stand_by(cluster, began + duration)).await;
    let ended = ended.load(Ordering::Relaxed);
    apart.shutdown_background();
    let seen = seen.unwrap_or_else(|late| Err(late.into())).map(|waits| waits.map(quantiles).join(" | "));
    let seen = seen.unwrap_or_else(|error| format!("failed: {error} | |"));
    let cores = (cluster.cpu_micros()? - cpu) / began.elapsed().as_micros() as f64;
    Ok(format!("{seen} | {ended} | {cores:.2} | {memory}, {} MiB", cluster.mebibytes("VmHWM")?))
}

/// Returns when the server has ended the connection.
async fn misbehave(mut socket: TcpStream, kind: Kind) -> std::io::Result<()> {
    socket.write_all(&frames::greeting(if let Kind::UnreadLists(window) = kind { window } else { WIDE })).await?;
    socket.read_u8().await?;
    socket.write_all(&frame(SETTINGS, ACK, 0, &[])).await?;
    let (key, range_end) = (key(0), key(KEYS));
    let (calls, path, flags, request) = match kind {
        Kind::Flood(kind) => return flood(socket, kind).await,
        Kind::Quiet => (1, "/etcdserverpb.Maintenance/Status", END_STREAM, frames::message(&pb::StatusRequest {})),
        Kind::UnreadLists(_) => {
            let list = pb::RangeRequest { key, range_end, ..Default::default() };
            (UNREAD_CALLS, "/etcdserverpb.KV/Range", END_STREAM, frames::message(&list))
        }
        Kind::UnreadWatches => {
            let watch = create(pb::WatchCreateRequest { key, range_end, start_revision: 1, ..Default::default() });
            (UNREAD_CALLS, "/etcdserverpb.Watch/Watch", 0, frames::message(&watch))
        }
    };
    for stream in (0..calls).map(|call| 2 * call + 1) {
        socket.write_all(&frames::headers(stream, 0, &frames::call(path))).await?;
        socket.write_all(&frame(DATA, flags, stream, &request)).await?;
    }
    while !socket.ready(Interest::READABLE).await?.is_read_closed() {
        sleep(COMES_BACK_AFTER).await;
    }
    Ok(())
}

/// Sends a flood. The server's output is read and discarded, so that only the server's limits slow the flood down.
pub async fn flood(mut socket: TcpStream, flood: Flood) -> std::io::Result<()> {
    let ((mut from, mut to), mut nowhere) = (socket.split(), tokio::io::sink());
    let write = async {
        for turn in 0.. {
            to.write_all(&flood.burst(turn)).await?;
            tokio::task::yield_now().await;
        }
        Ok(())
    };
    tokio::select! {
        biased;
        read = tokio::io::copy(&mut from, &mut nowhere) => read.map(drop),
        written = write => written,
    }
}

/// Returns the latencies of the reader, the writer and the watcher, which each have their own connection. Fails if a
/// request fails or an event is missing.
pub async fn stand_by(cluster: &Cluster, end: Instant) -> Result<[Vec<Duration>; 3], Failure> {
    let (mut reader, mut writer) = (KvClient::new(cluster.channel().await?), KvClient::new(cluster.channel().await?));
    let request = futures_util::stream::iter([create(pb::WatchCreateRequest { key: key(0), ..Default::default() })]);
    let mut watch = WatchClient::new(cluster.channel().await?).watch(request).await?.into_inner();
    watch.message().await?;
    let gets =
        repeat(end, async || reader.range(pb::RangeRequest { key: key(1), ..Default::default() }).await.map(drop));
    let puts = async {
        let put = |value| pb::PutRequest { key: key(0), value, ..Default::default() };
        let waits = repeat(end, async || writer.put(put(stamped())).await.map(drop)).await?;
        writer.put(put("end".into())).await?;
        Ok(waits)
    };
    let events = async {
        let mut waits = Vec::new();
        loop {
            for event in watch.message().await?.ok_or("the watch has ended")?.events {
                match age(&event.kv.unwrap_or_default().value) {
                    Some(age) => waits.push(age),
                    None => return Ok(waits),
                }
            }
        }
    };
    let (gets, puts, events) = futures_util::future::try_join3(gets, puts, events).await?;
    if puts.len() != events.len() {
        return Err(format!("{} events of {} puts", events.len(), puts.len()).into());
    }
    Ok([gets, puts, events])
}

async fn repeat(
    end: Instant,
    mut call: impl AsyncFnMut() -> Result<(), tonic::Status>,
) -> Result<Vec<Duration>, Failure> {
    let mut waits = Vec::new();
    while waits.is_empty() || Instant::now() < end {
        let asked = Instant::now();
        call().await?;
        waits.push(asked.elapsed());
        sleep(BYSTANDER_PAUSE).await;
    }
    Ok(waits)
}

pub fn percentile(waits: &mut [Duration], percent: usize) -> Duration {
    waits.sort_unstable();
    waits[(waits.len() * percent).div_ceil(100) - 1]
}

pub fn quantiles(mut waits: Vec<Duration>) -> String {
    let [median, p99, longest] = [50, 99, 100].map(|percent| percentile(&mut waits, percent).as_secs_f64() * 1e3);
    format!("{median:.1} / {p99:.0} / {longest:.0}")
}

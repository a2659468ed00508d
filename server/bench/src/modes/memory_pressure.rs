//! Measures the latency for the probe clients while many misbehaving connections load a member that has
//! little memory.
//!
//! Each kind of connection is tested against a new member with a 40 MB store, and `mixed` combines all kinds. A
//! connection reconnects when it is closed or reaches the end of its lifetime. The member runs with the limits that it
//! would derive from a cgroup. The benchmark polls the member's peak resident memory. If that exceeds the limit, the
//! measurement fails and the member is killed, as it would be by the kernel.
//!
//! A second table measures the [matrix](MATRIX) of protocols and behaviors against Evenkeel's member and its proxy. These connections
//! stay until the server closes them, and one more probe client writes large values. In a third table, the clients are
//! [slow but healthy](slow_clients).

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raw_client::frames::{self, Flood, WIDE};
use evenkeel_raw_client::matrix::{MATRIX, Script};
use evenkeel_raw_client::misbehavior;
use tokio::io::{AsyncWriteExt, Interest};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::slow_clients;
use crate::client::connection::PUT;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::measure::fill;
use crate::measure::probe::{self, format_percentiles, percentile};
use crate::options::{Options, PressureKind, SLOW_CLIENTS, WHOLE_MATRIX, pressure_cases};

const STORE_MEGABYTES: usize = 40;
const P99_MAX: Duration = Duration::from_millis(100);
const LARGE_PUT_BYTES: usize = 1 << 20;
const LARGE_PUT_MAX: Duration = Duration::from_secs(5);
const LARGE_PUT_PAUSE: Duration = Duration::from_millis(500);
/// A connection reconnects after this time, so that the member keeps receiving new requests.
const LIFETIME: Duration = Duration::from_secs(5);
const RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// A connection of the matrix reconnects after the initial backoff of gRPC clients.
const MATRIX_RECONNECT_DELAY: Duration = Duration::from_secs(1);
const MEMORY_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Runs the named cases, or all cases if the list is empty. Fails if Evenkeel exceeds a limit.
pub async fn run(options: &Options, names: &[String]) -> Result<(), Error> {
    let Options { connections, memory, .. } = options;
    println!(
        "Latencies are in ms: p50 / p99 / maximum. A server passes with at most {memory} MiB and p99 below {P99_MAX:?}.\n"
    );
    let is_named = |case: &str| names.is_empty() || names.iter().any(|name| name == case);
    let mut failed = Vec::new();
    for (row, (name, kinds)) in pressure_cases().into_iter().filter(|case| is_named(case.0)).enumerate() {
        if row == 0 {
            println!("| {connections} connections | Server | Get | Put | Event | Peak memory | Result |");
            println!("|---|---|---|---|---|--:|---|");
        }
        for (index, server) in options.servers().into_iter().enumerate() {
            let cluster = filled_member(server.program, options).await?;
            let (cells, passed) = match measure(&cluster, &kinds, options).await {
                Ok(latencies) => judge(latencies),
                Err(error) => (format!("failed: {error} | |"), false),
            };
            print_row(name, server.name, &cells, &cluster, passed);
            failed.extend((index == 0 && !passed).then(|| name.to_owned()));
        }
    }
    let matrix = MATRIX.into_iter().filter(|case| is_named(case.0) || is_named(WHOLE_MATRIX));
    for (row, (name, protocol, behavior)) in matrix.enumerate() {
        if row == 0 {
            println!(
                "\n| {connections} connections | Process | Get | Put | Event | Slowest 1 MiB put | Peak memory | Result |"
            );
            println!("|---|---|---|---|---|--:|--:|---|");
        }
        for (process, has_proxy) in [("member", false), ("proxy", true)] {
            let program = options.servers()[0].program;
            let member = filled_member(program, options).await?;
            let proxy = if has_proxy { Some(member.start_proxy(program, options).await?) } else { None };
            let target = proxy.as_ref().unwrap_or(&member);
            let measured = measure_script(target, Script::new(protocol, behavior), options).await;
            let (cells, passed) = measured.unwrap_or_else(|error| (format!("failed: {error} | | |"), false));
            print_row(name, process, &cells, target, passed);
            failed.extend((!passed).then(|| format!("{name} ({process})")));
        }
    }
    let slow = SLOW_CLIENTS.into_iter().filter(|case| is_named(case.0) || is_named(WHOLE_MATRIX));
    for (row, (name, kind)) in slow.enumerate() {
        if row == 0 {
            println!("\n| Clients at 200 kB/s | Process | Get | Put | Event | Peak memory | Result |");
            println!("|---|---|---|---|---|--:|---|");
        }
        let member = filled_member(options.servers()[0].program, options).await?;
        let clients = slow_clients::run(member.address(0), kind, *connections);
        let all = futures_util::future::try_join(probe::measure(&member, options.duration()), clients);
        let (cells, passed) = match within_memory(&member, options, all).await {
            Ok((latencies, ())) => judge(latencies),
            Err(error) => (format!("failed: {error} | |"), false),
        };
        print_row(name, "member", &cells, &member, passed);
        failed.extend((!passed).then(|| name.to_owned()));
    }
    if failed.is_empty() { Ok(()) } else { Err(format!("Evenkeel failed these cases: {}", failed.join(", ")).into()) }
}

async fn filled_member(program: &Path, options: &Options) -> Result<Cluster, Error> {
    let cluster = Cluster::bootstrap(program, 1, options).await?;
    fill(&cluster, 2).await?;
    let connection = cluster.connect(0).await?;
    for put in misbehavior::store(STORE_MEGABYTES) {
        connection.call::<()>(PUT, put).await?;
    }
    Ok(cluster)
}

/// Returns the cells for the probe clients' latencies, and whether they pass.
fn judge(mut latencies: [Vec<Duration>; 3]) -> (String, bool) {
    let passed = latencies.iter_mut().all(|latencies| percentile(latencies, 99) < P99_MAX);
    (latencies.map(format_percentiles).join(" | "), passed)
}

fn print_row(case: &str, server: &str, cells: &str, cluster: &Cluster, passed: bool) {
    let peak = cluster.mebibytes("VmHWM").map_or("exited".into(), |peak| format!("{peak} MiB"));
    println!("| {case} | {server} | {cells} | {peak} | {} |", if passed { "pass" } else { "fail" });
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
    let latencies = within_memory(cluster, options, probe::measure(cluster, options.duration())).await;
    runtime.shutdown_background();
    latencies
}

/// Returns the cells of a row of the matrix, and whether it passes.
async fn measure_script(cluster: &Cluster, script: Script, options: &Options) -> Result<(String, bool), Error> {
    let script = Arc::new(script);
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(1).max_blocking_threads(options.connections.max(1)).enable_all().build()?;
    for _ in 0..options.connections {
        let address = cluster.address(0).to_owned();
        let script = script.clone();
        runtime.spawn(async move {
            while let Ok(socket) = TcpStream::connect(&address).await {
                let _ = follow(socket, script.clone()).await;
                sleep(MATRIX_RECONNECT_DELAY).await;
            }
        });
    }
    let duration = options.duration();
    let probes =
        futures_util::future::try_join(probe::measure(cluster, duration), slowest_large_put(cluster, duration));
    let measured = within_memory(cluster, options, probes).await;
    runtime.shutdown_background();
    let (latencies, slowest) = measured?;
    let (cells, passed) = judge(latencies);
    Ok((format!("{cells} | {}", slowest.as_millis()), passed && slowest < LARGE_PUT_MAX))
}

async fn slowest_large_put(cluster: &Cluster, duration: Duration) -> Result<Duration, Error> {
    let mut client = pb::kv_client::KvClient::new(cluster.channel().await?);
    let end = Instant::now() + duration;
    let put = pb::PutRequest { key: "large".into(), value: vec![1; LARGE_PUT_BYTES].into(), ..Default::default() };
    let mut slowest = Duration::ZERO;
    while Instant::now() < end {
        sleep(LARGE_PUT_PAUSE).await;
        let sent = Instant::now();
        timeout(4 * LARGE_PUT_MAX, client.put(put.clone())).await??;
        slowest = slowest.max(sent.elapsed());
    }
    Ok(slowest)
}

/// Runs the probe clients, and fails as soon as the process exceeds its memory limit.
async fn within_memory<T>(
    cluster: &Cluster,
    options: &Options,
    probes: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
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
        latencies = probes => latencies,
    };
    check_memory().and(latencies)
}

/// Returns when the server has ended the connection.
async fn misbehave(mut socket: TcpStream, kind: PressureKind, payload: &[u8]) -> std::io::Result<()> {
    socket.write_all(payload).await?;
    if let PressureKind::Flood(kind) = kind {
        return flood(socket, kind).await;
    }
    until_closed(socket).await
}

/// Like [`misbehave`], for a script.
async fn follow(socket: TcpStream, script: Arc<Script>) -> std::io::Result<()> {
    let socket = socket.into_std()?;
    socket.set_nonblocking(false)?;
    let socket = tokio::task::spawn_blocking(move || script.send(&socket).map(|()| socket)).await??;
    socket.set_nonblocking(true)?;
    until_closed(TcpStream::from_std(socket)?).await
}

async fn until_closed(socket: TcpStream) -> std::io::Result<()> {
    while !socket.ready(Interest::READABLE).await?.is_read_closed() {
        sleep(RECONNECT_DELAY).await;
    }
    Ok(())
}

/// Sends a flood. The server's output is read and discarded, so that only the server's limits slow the flood down.
async fn flood(mut socket: TcpStream, flood: Flood) -> std::io::Result<()> {
    let (mut from, mut to) = socket.split();
    let mut sink = tokio::io::sink();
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

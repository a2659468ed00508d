//! Runs clients in a closed loop, and measures throughput, latency and the servers' CPU time.

pub mod probe;
pub mod watchers;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use evenkeel_proto::etcdserverpb as pb;
use tokio::task::JoinSet;

use crate::client::connection::{Connection, PUT, TXN};
use crate::client::gateway::{self, HttpConnection};
use crate::client::workload::{Client, Operation, batch, put};
use crate::cluster::{Cluster, TICK_MICROS, process_ticks};
use crate::error::Error;

/// The number of clients per connection, until [`CONNECTIONS_MAX`] is reached.
const CLIENTS_PER_CONNECTION: usize = 16;
pub const CONNECTIONS_MAX: usize = 16;
/// The number of puts in a transaction that fills a store.
pub const BATCH: u64 = 100;

/// Returns the warm-up time before a measurement of this duration.
pub fn warm_up(duration: Duration) -> Duration {
    (duration / 3).min(Duration::from_secs(1))
}

/// One measurement.
#[derive(Clone, Copy)]
pub struct Sample {
    pub operations_per_second: f64,
    pub p50_millis: f64,
    pub p99_millis: f64,
    pub cpu_micros: f64,
    /// The share of the machine's CPU time that other processes used.
    pub other_load_percent: f64,
    /// The average number of events in a response, for a watch workload.
    pub events_per_response: Option<f64>,
}

/// The CPU time counters of the servers, this program and the machine at one instant.
pub struct CpuCounters {
    servers_micros: f64,
    own_ticks: u64,
    busy_ticks: u64,
    all_ticks: u64,
    at: Instant,
}

impl CpuCounters {
    pub fn read(cluster: &Cluster) -> Result<CpuCounters, Error> {
        let servers_micros = cluster.cpu_micros()?;
        let own_ticks = process_ticks("self")?;
        let (busy_ticks, all_ticks) = machine_ticks()?;
        Ok(CpuCounters { servers_micros, own_ticks, busy_ticks, all_ticks, at: Instant::now() })
    }

    /// Computes the sample for `count` operations since `before`. Latencies are in microseconds.
    pub fn since(&self, before: &CpuCounters, count: usize, mut latencies: Vec<u32>) -> Result<Sample, Error> {
        let cpu = self.servers_micros - before.servers_micros;
        let busy = self.busy_ticks - before.busy_ticks;
        let all = self.all_ticks - before.all_ticks;
        let known = cpu / TICK_MICROS + (self.own_ticks - before.own_ticks) as f64;
        Ok(Sample {
            operations_per_second: count as f64 / self.at.duration_since(before.at).as_secs_f64(),
            p50_millis: quantile_millis(&mut latencies, 0.5)?,
            p99_millis: quantile_millis(&mut latencies, 0.99)?,
            cpu_micros: cpu / count as f64,
            other_load_percent: ((busy as f64 - known) / all as f64 * 100.0).max(0.0),
            events_per_response: None,
        })
    }
}

/// Returns a quantile of latencies that are given in microseconds.
pub fn quantile_millis(latencies: &mut [u32], quantile: f64) -> Result<f64, Error> {
    let last = latencies.len().checked_sub(1).ok_or("no response arrived during the measurement")?;
    Ok(f64::from(*latencies.select_nth_unstable((last as f64 * quantile) as usize).1) / 1e3)
}

/// Returns the machine's busy and total CPU ticks.
fn machine_ticks() -> Result<(u64, u64), Error> {
    let stat = std::fs::read_to_string("/proc/stat")?;
    let fields = stat.lines().next().unwrap_or_default().split_whitespace().skip(1).take(8);
    let fields = fields.map(str::parse).collect::<Result<Vec<u64>, _>>()?;
    let all = fields.iter().sum::<u64>();
    let idle = fields[3] + fields[4];
    Ok((all - idle, all))
}

/// Returns the time at which a measurement begins after its warm-up, and the time at which it ends.
pub fn period(duration: Duration) -> Range<Instant> {
    let begin = Instant::now() + warm_up(duration);
    begin..begin + duration
}

/// The arrival time and the latency in microseconds of each response that a client has received.
type Responses = Result<Vec<(Instant, u32)>, Error>;

/// Sends one request after the other until `end`.
pub async fn closed_loop(end: Instant, mut send: impl AsyncFnMut() -> Result<(), Error>) -> Responses {
    let mut responses = Vec::new();
    loop {
        let sent = Instant::now();
        if end <= sent {
            return Ok(responses);
        }
        send().await?;
        let received = Instant::now();
        responses.push((received, received.duration_since(sent).as_micros() as u32));
    }
}

/// Puts every key once.
pub async fn fill(cluster: &Cluster, keys: u64) -> Result<(), Error> {
    put_round_robin(cluster, keys, keys, 256).await
}

/// Sends `puts` puts from `clients` concurrent clients, cycling through the keys.
pub async fn put_round_robin(cluster: &Cluster, puts: u64, keys: u64, clients: usize) -> Result<(), Error> {
    let connections = connect(cluster, clients).await?;
    let mut tasks = JoinSet::new();
    let next = Arc::new(AtomicU64::new(0));
    for connection in connections.iter().cycle().take(clients) {
        let connection = connection.clone();
        let next = next.clone();
        tasks.spawn(async move {
            while let Some(number) = Some(next.fetch_add(1, Ordering::Relaxed)).filter(|number| *number < puts) {
                connection.call::<()>(PUT, put(number % keys)).await?;
            }
            Ok::<_, Error>(())
        });
    }
    tasks.join_all().await.into_iter().collect()
}

/// Sends `count` puts in transactions of 100, which fills a store quickly. Returns the resulting revision.
pub async fn put_in_batches(cluster: &Cluster, count: u64, put: impl Fn(u64) -> pb::PutRequest) -> Result<i64, Error> {
    put_in_batches_with(cluster, count, put, |_, _| ()).await
}

/// Like [`put_in_batches`], but also calls `written` with the number and the revision of each put.
pub async fn put_in_batches_with(
    cluster: &Cluster,
    count: u64,
    put: impl Fn(u64) -> pb::PutRequest,
    written: impl Fn(u64, i64),
) -> Result<i64, Error> {
    const WRITERS: u64 = 8;
    let connection = cluster.connect(0).await?;
    let write = async |writer: u64| {
        let mut revision = 0;
        for first in (writer * BATCH..count).step_by((WRITERS * BATCH) as usize) {
            let numbers = first..count.min(first + BATCH);
            let response: pb::TxnResponse = connection.call(TXN, batch(numbers.clone().map(&put))).await?;
            revision = response.header.unwrap_or_default().revision;
            numbers.for_each(|number| written(number, revision));
        }
        Ok::<_, Error>(revision)
    };
    Ok(futures_util::future::try_join_all((0..WRITERS).map(write)).await?.into_iter().max().unwrap_or(0))
}

pub async fn connect(cluster: &Cluster, clients: usize) -> Result<Vec<Connection>, Error> {
    cluster.connect_all(clients.div_ceil(CLIENTS_PER_CONNECTION).min(CONNECTIONS_MAX)).await
}

/// Returns the highest put latency of 64 clients while `work` runs and for one second afterwards.
pub async fn max_put_latency(
    cluster: &Cluster,
    keys: u64,
    work: impl Future<Output = Result<(), Error>>,
) -> Result<Duration, Error> {
    const CLIENTS: usize = 64;
    let connections = connect(cluster, CLIENTS).await?;
    let mut tasks = JoinSet::new();
    let begin = Instant::now() + Duration::from_secs(1);
    let is_done = Arc::new(AtomicBool::new(false));
    for (number, connection) in connections.iter().cycle().take(CLIENTS).enumerate() {
        let mut client = Client::new(connection.clone(), number, CLIENTS, keys);
        let is_done = is_done.clone();
        tasks.spawn(async move {
            let mut max_latency = Duration::ZERO;
            while !is_done.load(Ordering::Relaxed) {
                let sent = Instant::now();
                client.send(Operation::Put).await?;
                max_latency = max_latency.max(sent.max(begin).elapsed());
            }
            Ok::<_, Error>(max_latency)
        });
    }
    tokio::time::sleep_until(begin.into()).await;
    work.await?;
    tokio::time::sleep(Duration::from_secs(1)).await;
    is_done.store(true, Ordering::Relaxed);
    tasks.join_all().await.into_iter().try_fold(Duration::ZERO, |max_latency, latency| Ok(max_latency.max(latency?)))
}

/// Measures `clients` concurrent clients for `duration`, after a warm-up.
pub async fn measure(
    cluster: &Cluster,
    operation: Operation,
    clients: usize,
    keys: u64,
    duration: Duration,
) -> Result<Sample, Error> {
    let connections = connect(cluster, clients).await?;
    let period = period(duration);
    let mut tasks = JoinSet::new();
    for index in 0..clients {
        let mut client = Client::new(connections[index % connections.len()].clone(), index, clients, keys);
        tasks.spawn(closed_loop(period.end, async move || client.send(operation).await));
    }
    sample(cluster, period, tasks).await
}

/// Measures `clients` concurrent clients of the JSON gateway of member 0 for `duration`, after a warm-up.
pub async fn measure_gateway(
    cluster: &Cluster,
    operation: gateway::Operation,
    clients: usize,
    keys: u64,
    duration: Duration,
) -> Result<Sample, Error> {
    let period = period(duration);
    let mut tasks = JoinSet::new();
    for mut number in 0..clients as u64 {
        let mut connection = HttpConnection::open(cluster.address(0)).await?;
        tasks.spawn(closed_loop(period.end, async move || {
            number += clients as u64;
            gateway::send(&mut connection, operation, number, keys).await
        }));
    }
    sample(cluster, period, tasks).await
}

/// Computes the sample from the responses that the clients in `tasks` receive during `period`.
pub async fn sample(cluster: &Cluster, period: Range<Instant>, mut tasks: JoinSet<Responses>) -> Result<Sample, Error> {
    tokio::time::sleep_until(period.start.into()).await;
    let before = CpuCounters::read(cluster)?;
    tokio::time::sleep_until(period.end.into()).await;
    let after = CpuCounters::read(cluster)?;

    let mut latencies = Vec::new();
    while let Some(responses) = tasks.join_next().await {
        let responses = responses??.into_iter();
        let inside = responses.filter(|(received, _)| before.at <= *received && *received < after.at);
        latencies.extend(inside.map(|(_, micros)| micros));
    }
    after.since(&before, latencies.len(), latencies)
}

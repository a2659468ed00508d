//! Runs clients in a closed loop, and measures throughput, latency and the servers' CPU time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use super::Failure;
use super::cluster::{Cluster, TICK_MICROS, process_ticks};
use super::connection::{Link, PUT};
use super::workload::{Client, Operation, put};

/// The warm-up time before each measurement.
pub const WARM_UP: Duration = Duration::from_secs(1);
/// The number of clients per connection, until [`CONNECTIONS_MAX`] is reached.
const CLIENTS_PER_CONNECTION: usize = 16;
pub const CONNECTIONS_MAX: usize = 16;

/// One measurement.
#[derive(Clone, Copy)]
pub struct Sample {
    pub operations_per_second: f64,
    pub p50_millis: f64,
    pub p99_millis: f64,
    pub cpu_micros: f64,
    pub others_percent: f64,
    /// The average number of operations per response.
    pub per_response: f64,
}

/// The CPU time counters of the servers, this program and the machine at one instant.
pub struct Meters {
    servers_micros: f64,
    own_ticks: u64,
    busy_ticks: u64,
    all_ticks: u64,
    at: Instant,
}

impl Meters {
    pub fn read(cluster: &Cluster) -> Result<Meters, Failure> {
        let (servers_micros, own_ticks) = (cluster.cpu_micros()?, process_ticks("self")?);
        let (busy_ticks, all_ticks) = machine_ticks()?;
        Ok(Meters { servers_micros, own_ticks, busy_ticks, all_ticks, at: Instant::now() })
    }

    /// Computes the sample for `count` operations since `before`. Latencies are in microseconds.
    pub fn since(&self, before: &Meters, count: usize, mut latencies: Vec<u32>) -> Result<Sample, Failure> {
        latencies.sort_unstable();
        let last = latencies.len().checked_sub(1).ok_or("no response arrived during the measurement")?;
        let quantile = |q: f64| f64::from(latencies[(last as f64 * q) as usize]) / 1e3;
        let cpu = self.servers_micros - before.servers_micros;
        let (busy, all) = (self.busy_ticks - before.busy_ticks, self.all_ticks - before.all_ticks);
        let known = cpu / TICK_MICROS + (self.own_ticks - before.own_ticks) as f64;
        Ok(Sample {
            operations_per_second: count as f64 / self.at.duration_since(before.at).as_secs_f64(),
            p50_millis: quantile(0.5),
            p99_millis: quantile(0.99),
            cpu_micros: cpu / count as f64,
            others_percent: ((busy as f64 - known) / all as f64 * 100.0).max(0.0),
            per_response: 1.0,
        })
    }
}

/// Returns the machine's busy and total CPU ticks.
fn machine_ticks() -> Result<(u64, u64), Failure> {
    let stat = std::fs::read_to_string("/proc/stat")?;
    let fields = stat.lines().next().unwrap_or_default().split_whitespace().skip(1).take(8);
    let fields = fields.map(str::parse).collect::<Result<Vec<u64>, _>>()?;
    let (all, idle) = (fields.iter().sum::<u64>(), fields[3] + fields[4]);
    Ok((all - idle, all))
}

/// Sends requests until `end`. Returns the arrival time and the latency in microseconds of each response.
async fn client(mut client: Client, operation: Operation, end: Instant) -> Result<Vec<(Instant, u32)>, Failure> {
    let mut answers = Vec::new();
    loop {
        let asked = Instant::now();
        if end <= asked {
            return Ok(answers);
        }
        client.ask(operation).await?;
        let answered = Instant::now();
        answers.push((answered, answered.duration_since(asked).as_micros() as u32));
    }
}

/// Puts every key once.
pub async fn fill(cluster: &Cluster, keys: u64) -> Result<(), Failure> {
    put_in_turn(cluster, keys, keys, 256).await
}

/// Sends `puts` puts from `clients` concurrent clients, cycling through the keys.
pub async fn put_in_turn(cluster: &Cluster, puts: u64, keys: u64, clients: usize) -> Result<(), Failure> {
    let (links, mut running) = (connect(cluster, clients).await?, JoinSet::new());
    let next = Arc::new(AtomicU64::new(0));
    for link in links.iter().cycle().take(clients) {
        let (link, next) = (link.clone(), next.clone());
        running.spawn(async move {
            while let Some(number) = Some(next.fetch_add(1, Ordering::Relaxed)).filter(|number| *number < puts) {
                link.call::<()>(PUT, put(number % keys)).await?;
            }
            Ok::<_, Failure>(())
        });
    }
    running.join_all().await.into_iter().collect()
}

async fn connect(cluster: &Cluster, clients: usize) -> Result<Vec<Link>, Failure> {
    cluster.links(clients.div_ceil(CLIENTS_PER_CONNECTION).min(CONNECTIONS_MAX)).await
}

/// Returns the highest put latency of 64 clients while `work` runs and for one second afterwards.
pub async fn worst_put(
    cluster: &Cluster,
    keys: u64,
    work: impl Future<Output = Result<(), Failure>>,
) -> Result<Duration, Failure> {
    const CLIENTS: usize = 64;
    let (links, mut running) = (connect(cluster, CLIENTS).await?, JoinSet::new());
    let (begin, is_over) = (Instant::now() + WARM_UP, Arc::new(AtomicBool::new(false)));
    for (number, link) in links.iter().cycle().take(CLIENTS).enumerate() {
        let (mut client, is_over) = (Client::new(link.clone(), number, CLIENTS, keys), is_over.clone());
        running.spawn(async move {
            let mut worst = Duration::ZERO;
            while !is_over.load(Ordering::Relaxed) {
                let asked = Instant::now();
                client.ask(Operation::Put).await?;
                worst = worst.max(asked.max(begin).elapsed());
            }
            Ok::<_, Failure>(worst)
        });
    }
    tokio::time::sleep_until(begin.into()).await;
    work.await?;
    tokio::time::sleep(Duration::from_secs(1)).await;
    is_over.store(true, Ordering::Relaxed);
    running.join_all().await.into_iter().try_fold(Duration::ZERO, |worst, own| Ok(worst.max(own?)))
}

pub async fn measure(
    cluster: &Cluster,
    operation: Operation,
    clients: usize,
    keys: u64,
    duration: Duration,
) -> Result<Sample, Failure> {
    let connections = connect(cluster, clients).await?;
    let begin = Instant::now() + WARM_UP;
    let end = begin + duration;
    let mut running = JoinSet::new();
    for index in 0..clients {
        let link = connections[index % connections.len()].clone();
        running.spawn(client(Client::new(link, index, clients, keys), operation, end));
    }
    tokio::time::sleep_until(begin.into()).await;
    let before = Meters::read(cluster)?;
    tokio::time::sleep_until(end.into()).await;
    let after = Meters::read(cluster)?;

    let mut latencies = Vec::new();
    while let Some(answers) = running.join_next().await {
        let answers = answers??.into_iter();
        let inside = answers.filter(|(answered, _)| before.at <= *answered && *answered < after.at);
        latencies.extend(inside.map(|(_, micros)| micros));
    }
    after.since(&before, latencies.len(), latencies)
}

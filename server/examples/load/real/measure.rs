//! Clients in a closed loop, and what they cost.

use std::time::{Duration, Instant};

use evenkeel_proto::etcdserverpb::{PutRequest, RangeRequest};
use tokio::task::JoinSet;

use super::cluster::{Cluster, TICK_MICROS, process_ticks};
use super::link::{Link, PUT, RANGE};
use super::{Failure, Operation, PAGE_KEYS};

/// Bytes of a value; keys have 8.
pub const VALUE_BYTES: usize = 256;
/// Before a measurement begins.
pub const WARM_UP: Duration = Duration::from_secs(1);
/// Clients that share a connection, as far as [`CONNECTIONS_MAX`] allows.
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
    /// Operations that one response told of.
    pub per_response: f64,
}

/// The clocks of the servers, this program and the machine at one moment.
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

    /// The sample of `count` operations; latencies are in microseconds.
    pub fn since(&self, before: &Meters, count: usize, mut latencies: Vec<u32>) -> Result<Sample, Failure> {
        latencies.sort_unstable();
        let last = latencies.len().checked_sub(1).ok_or("nothing was answered")?;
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

/// Busy and all ticks of the machine.
fn machine_ticks() -> Result<(u64, u64), Failure> {
    let stat = std::fs::read_to_string("/proc/stat")?;
    let fields = stat.lines().next().unwrap_or_default().split_whitespace().skip(1).take(8);
    let fields = fields.map(str::parse).collect::<Result<Vec<u64>, _>>()?;
    let (all, idle) = (fields.iter().sum::<u64>(), fields[3] + fields[4]);
    Ok((all - idle, all))
}

/// One client: asks until `end`; returns (when answered, microseconds) of each answer.
async fn client(
    link: Link,
    operation: Operation,
    keys: u64,
    mut random: u64,
    end: Instant,
) -> Result<Vec<(Instant, u32)>, Failure> {
    let mut answers = Vec::new();
    let value = bytes::Bytes::from(vec![b'v'; VALUE_BYTES]);
    loop {
        // A linear congruential generator (Knuth) is random enough to choose a key.
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let number = (random >> 33) % keys;
        let key = key(number);
        let asked = Instant::now();
        if end <= asked {
            return Ok(answers);
        }
        match operation {
            Operation::Put => {
                link.call::<()>(PUT, PutRequest { key, value: value.clone(), ..PutRequest::default() }).await?;
            }
            Operation::Get => {
                link.call::<()>(RANGE, RangeRequest { key, ..RangeRequest::default() }).await?;
            }
            Operation::List => {
                let range_end = self::key(number + PAGE_KEYS);
                link.call::<()>(RANGE, RangeRequest { key, range_end, ..RangeRequest::default() }).await?;
            }
        }
        let answered = Instant::now();
        answers.push((answered, answered.duration_since(asked).as_micros() as u32));
    }
}

pub fn key(number: u64) -> bytes::Bytes {
    format!("{number:08}").into()
}

/// Puts every key once.
pub async fn fill(cluster: &Cluster, keys: u64) -> Result<(), Failure> {
    let connections = cluster.links(4).await?;
    let mut clients = JoinSet::new();
    const CLIENTS: u64 = 64;
    for index in 0..CLIENTS {
        let link = connections[index as usize % connections.len()].clone();
        clients.spawn(async move {
            for number in (index..keys).step_by(CLIENTS as usize) {
                let value = vec![b'v'; VALUE_BYTES].into();
                link.call::<()>(PUT, PutRequest { key: key(number), value, ..PutRequest::default() }).await?;
            }
            Ok::<_, Failure>(())
        });
    }
    while let Some(client) = clients.join_next().await {
        client??;
    }
    Ok(())
}

pub async fn measure(
    cluster: &Cluster,
    operation: Operation,
    clients: usize,
    keys: u64,
    duration: Duration,
) -> Result<Sample, Failure> {
    let connections = cluster.links(clients.div_ceil(CLIENTS_PER_CONNECTION).min(CONNECTIONS_MAX)).await?;
    let begin = Instant::now() + WARM_UP;
    let end = begin + duration;
    let mut running = JoinSet::new();
    for index in 0..clients {
        let link = connections[index % connections.len()].clone();
        running.spawn(client(link, operation, keys, index as u64, end));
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

//! A load generator for a running cluster. Its clients issue puts and gets, and report what they observed.
//!
//! The report shows how a fault, such as a stalled disk or an unread log output, affects clients: failed requests by
//! reason, the highest latencies, and the number of leaders. With `--max-latency` or `--max-leaders` the run becomes a
//! check, which exits with code 1 if a request failed or a limit was exceeded. Run it with `scripts/cluster load`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use evenkeel_proto::etcdserverpb::kv_client::KvClient;
use evenkeel_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use evenkeel_proto::etcdserverpb::{PutRequest, RangeRequest, StatusRequest};
use tokio::task::JoinSet;
use tonic::transport::{Channel, Endpoint};

use crate::error::Error;
use crate::options::load::Options;

/// The interval between polls for the current leader.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The request timeout, which is a typical client setting.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The latencies and failures of one client's requests.
#[derive(Default)]
struct ClientStats {
    micros: Vec<u32>,
    failed: BTreeMap<String, u64>,
}

/// The state shared by all clients.
struct Schedule {
    options: Options,
    start: Instant,
    issued: AtomicU64,
}

impl Schedule {
    /// Returns when the next request is due, or `None` if the run is finished.
    fn next(&self) -> Option<Instant> {
        let number = self.issued.fetch_add(1, Ordering::Relaxed);
        let is_done = self.options.duration.is_some_and(|duration| self.start + duration <= Instant::now());
        if is_done || self.options.requests.is_some_and(|requests| requests <= number) {
            return None;
        }
        Some(self.options.rate.map_or(self.start, |rate| self.start + Duration::from_secs_f64(number as f64 / rate)))
    }
}

async fn client(schedule: Arc<Schedule>, mut kv: KvClient<Channel>, mut random: u64) -> ClientStats {
    let options = &schedule.options;
    let mut stats = ClientStats::default();
    let value = bytes::Bytes::from(vec![b'v'; options.value_bytes]);
    while let Some(due) = schedule.next() {
        tokio::time::sleep_until(due.into()).await;
        // A linear congruential generator (Knuth) is random enough to choose a key.
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let key = format!("{:08}", (random >> 33) % options.keys as u64).into();
        let percent = (random >> 20) % 100;
        let sent = Instant::now();
        let outcome = if percent < options.read_percent {
            kv.range(RangeRequest { key, ..RangeRequest::default() }).await.map(|_| ())
        } else {
            kv.put(PutRequest { key, value: value.clone(), ..PutRequest::default() }).await.map(|_| ())
        };
        stats.micros.push(u32::try_from(sent.elapsed().as_micros()).unwrap_or(u32::MAX));
        if let Err(status) = outcome {
            *stats.failed.entry(format!("{:?}: {}", status.code(), status.message())).or_default() += 1;
        }
    }
    stats
}

/// Polls the endpoints until `is_done` is set, and returns the (term, leader) pairs that were seen.
async fn poll_leaders(endpoints: Vec<String>, is_done: Arc<AtomicBool>) -> BTreeSet<(u64, u64)> {
    let mut leaders = BTreeSet::new();
    while !is_done.load(Ordering::Relaxed) {
        for endpoint in &endpoints {
            let Ok(endpoint) = Endpoint::from_shared(endpoint.clone()) else { continue };
            let Ok(channel) = endpoint.timeout(POLL_INTERVAL).connect().await else { continue };
            if let Ok(status) = MaintenanceClient::new(channel).status(StatusRequest {}).await {
                let status = status.into_inner();
                leaders.extend((status.leader != 0).then_some((status.raft_term, status.leader)));
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    leaders
}

pub async fn run(options: Options) -> Result<(), Error> {
    let mut connections = Vec::new();
    for endpoint in options.endpoints.iter().cycle().take(options.connections.max(options.endpoints.len())) {
        let endpoint = Endpoint::from_shared(endpoint.clone())?.timeout(TIMEOUT);
        connections.push(KvClient::new(endpoint.connect().await?));
    }
    let is_done = Arc::new(AtomicBool::new(false));
    let poller = tokio::spawn(poll_leaders(options.endpoints.clone(), Arc::clone(&is_done)));
    let schedule = Arc::new(Schedule { options, start: Instant::now(), issued: AtomicU64::new(0) });
    let mut clients = JoinSet::new();
    for index in 0..schedule.options.clients {
        let kv = connections[index % connections.len()].clone();
        clients.spawn(client(Arc::clone(&schedule), kv, index as u64));
    }
    let mut all = ClientStats::default();
    while let Some(stats) = clients.join_next().await {
        let stats = stats?;
        all.micros.extend(stats.micros);
        stats.failed.into_iter().for_each(|(reason, count)| *all.failed.entry(reason).or_default() += count);
    }
    let seconds = schedule.start.elapsed().as_secs_f64();
    is_done.store(true, Ordering::Relaxed);
    report(&schedule.options, all, seconds, &poller.await?)
}

/// Prints the results, and fails if they exceed the requested limits.
fn report(
    options: &Options,
    mut stats: ClientStats,
    seconds: f64,
    leaders: &BTreeSet<(u64, u64)>,
) -> Result<(), Error> {
    stats.micros.sort_unstable();
    let count = stats.micros.len();
    let millis = |share: f64| {
        let at = (count.saturating_sub(1) as f64 * share) as usize;
        stats.micros.get(at).map_or(0.0, |micros| f64::from(*micros) / 1e3)
    };
    let failed: u64 = stats.failed.values().sum();
    println!(
        "{count} requests in {seconds:.1} s, {failed} failed; p50 {:.1} ms, p99 {:.1} ms, maximum {:.1} ms; leaders seen: {}",
        millis(0.5),
        millis(0.99),
        millis(1.0),
        leaders.len()
    );
    stats.failed.iter().for_each(|(reason, count)| println!("  {count} failed with {reason}"));
    let is_check = options.max_latency.is_some() || options.max_leaders.is_some();
    if count == 0 {
        Err("no request was sent".into())
    } else if is_check && 0 < failed {
        Err(format!("{failed} requests failed").into())
    } else if options.max_latency.is_some_and(|max| (max as f64) < millis(1.0)) {
        Err("a request took longer than --max-latency".into())
    } else if options.max_leaders.is_some_and(|max| max < leaders.len()) {
        Err("there were more leaders than --max-leaders".into())
    } else {
        Ok(())
    }
}

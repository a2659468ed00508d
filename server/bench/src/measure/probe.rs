//! Well-behaved probe clients: a reader, a writer and a watcher, whose latencies show how other load affects a member.

use std::time::{Duration, Instant};

use evenkeel_proto::etcdserverpb as pb;
use pb::kv_client::KvClient;
use pb::watch_client::WatchClient;
use tokio::time::{sleep, timeout};

use crate::client::workload::key;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::measure::watchers::{age, create_request, timestamped_value};

/// The pause between the requests of a probe client.
const PAUSE: Duration = Duration::from_millis(5);
/// The timeout for the last responses.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Runs the probe clients for `duration`, and returns the latencies of the reader, the writer and the watcher. Fails if
/// a request fails or an event is missing.
pub async fn measure(cluster: &Cluster, duration: Duration) -> Result<[Vec<Duration>; 3], Error> {
    timeout(duration + TIMEOUT, run_until(cluster, Instant::now() + duration)).await?
}

async fn run_until(cluster: &Cluster, end: Instant) -> Result<[Vec<Duration>; 3], Error> {
    let mut reader = KvClient::new(cluster.channel().await?);
    let mut writer = KvClient::new(cluster.channel().await?);
    let request =
        futures_util::stream::iter([create_request(pb::WatchCreateRequest { key: key(0), ..Default::default() })]);
    let mut watch = WatchClient::new(cluster.channel().await?).watch(request).await?.into_inner();
    watch.message().await?;
    let gets =
        repeat(end, async || reader.range(pb::RangeRequest { key: key(1), ..Default::default() }).await.map(drop));
    let puts = async {
        let put = |value| pb::PutRequest { key: key(0), value, ..Default::default() };
        let latencies = repeat(end, async || writer.put(put(timestamped_value())).await.map(drop)).await?;
        writer.put(put("end".into())).await?;
        Ok(latencies)
    };
    let events = async {
        let mut latencies = Vec::new();
        loop {
            for event in watch.message().await?.ok_or("the watch stream ended unexpectedly")?.events {
                match age(&event.kv.unwrap_or_default().value) {
                    Some(age) => latencies.push(age),
                    None => return Ok(latencies),
                }
            }
        }
    };
    let (gets, puts, events) = futures_util::future::try_join3(gets, puts, events).await?;
    if puts.len() != events.len() {
        return Err(format!("received {} events for {} puts", events.len(), puts.len()).into());
    }
    Ok([gets, puts, events])
}

async fn repeat(
    end: Instant,
    mut call: impl AsyncFnMut() -> Result<(), tonic::Status>,
) -> Result<Vec<Duration>, Error> {
    let mut latencies = Vec::new();
    while latencies.is_empty() || Instant::now() < end {
        let sent = Instant::now();
        call().await?;
        latencies.push(sent.elapsed());
        sleep(PAUSE).await;
    }
    Ok(latencies)
}

pub fn percentile(latencies: &mut [Duration], percent: usize) -> Duration {
    latencies.sort_unstable();
    latencies[(latencies.len() * percent).div_ceil(100) - 1]
}

pub fn format_percentiles(mut latencies: Vec<Duration>) -> String {
    let [median, p99, max] = [50, 99, 100].map(|percent| percentile(&mut latencies, percent).as_secs_f64() * 1e3);
    format!("{median:.1} / {p99:.0} / {max:.0}")
}

//! Measures the cost of a watch event, including its share of the put, with many watchers on one key and one writer in
//! a closed loop.
//!
//! Every watcher must receive every version in order, and a measurement ends when the last watcher has. The writer
//! stays within `--max-watch-lag` puts of the slowest watcher, because a lagging watcher receives many events per response,
//! which is cheaper. With a value of 1, no watcher lags.

use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use evenkeel_proto::etcdserverpb as pb;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::client::connection::{Connection, DELETE, PUT, Watch};
use crate::client::workload::VALUE_BYTES;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::measure::{CONNECTIONS_MAX, CpuCounters, Sample, warm_up};

const KEY: &str = "9watched";
/// The timeout for an event to reach all watchers.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The latency is sampled for one in this many events.
const LATENCY_SAMPLING: usize = 16;

static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Returns a value that contains its creation time.
pub fn timestamped_value() -> Bytes {
    let mut value = (EPOCH.elapsed().as_micros() as u64).to_be_bytes().to_vec();
    value.resize(VALUE_BYTES, b'v');
    value.into()
}

/// Returns the time since a timestamped value was created.
pub fn age(value: &[u8]) -> Option<Duration> {
    EPOCH.elapsed().checked_sub(Duration::from_micros(u64::from_be_bytes(*value.first_chunk()?)))
}

pub fn create_request(request: pb::WatchCreateRequest) -> pb::WatchRequest {
    pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(request)) }
}

/// The progress of the watchers.
struct Progress {
    watchers: usize,
    /// The counts of delivered events, in a ring with one slot for each put that may be in flight.
    arrivals: Vec<AtomicUsize>,
    /// Each put takes a permit, which is returned when its event has reached the last watcher.
    permits: Semaphore,
    responses: AtomicUsize,
    latencies: Mutex<Vec<u32>>,
}

pub async fn measure(
    cluster: &Cluster,
    (watchers, streams): (usize, usize),
    max_lag: usize,
    duration: Duration,
) -> Result<Sample, Error> {
    let writer = cluster.connect(0).await?;
    // Delete the key, so that its version starts at 1 again.
    let deleted: pb::DeleteRangeResponse =
        writer.call(DELETE, pb::DeleteRangeRequest { key: KEY.into(), ..Default::default() }).await?;
    let start_revision = deleted.header.unwrap_or_default().revision + 1;
    let request = create_request(pb::WatchCreateRequest { key: KEY.into(), start_revision, ..Default::default() });
    let progress = Arc::new(Progress {
        watchers,
        arrivals: (0..max_lag).map(|_| AtomicUsize::new(0)).collect(),
        permits: Semaphore::new(max_lag),
        responses: AtomicUsize::new(0),
        latencies: Mutex::default(),
    });
    let per_stream = watchers / streams;
    let mut receivers = JoinSet::new();
    for connection in cluster.connect_all(CONNECTIONS_MAX).await?.iter().cycle().take(streams) {
        receivers.spawn(receive(connection.watch(&request, per_stream).await?, per_stream, progress.clone()));
    }
    let take = || {
        let latencies = std::mem::take(&mut *progress.latencies.lock().expect("not poisoned"));
        (progress.responses.swap(0, Ordering::Relaxed), latencies)
    };
    let measured = async {
        write(&writer, &progress, warm_up(duration)).await?;
        take();
        let before = CpuCounters::read(cluster)?;
        let events = watchers * write(&writer, &progress, duration).await?;
        let after = CpuCounters::read(cluster)?;
        let (responses, latencies) = take();
        Ok(Sample {
            events_per_response: Some(events as f64 / responses as f64),
            ..after.since(&before, events, latencies)?
        })
    };
    tokio::select! {
        biased;
        Some(ended) = receivers.join_next() => ended?.map(|never| match never {}),
        sample = measured => sample,
    }
}

/// Sends puts for `duration`, and waits until all watchers have received all events. Returns the number of puts.
async fn write(connection: &Connection, progress: &Progress, duration: Duration) -> Result<usize, Error> {
    let acquire = async |puts| {
        timeout(TIMEOUT, progress.permits.acquire_many(puts)).await.map_err(|_| "timed out waiting for watch events")
    };
    let start = Instant::now();
    let mut puts = 0;
    while start.elapsed() < duration {
        acquire(1).await??.forget();
        connection
            .call::<()>(PUT, pb::PutRequest { key: KEY.into(), value: timestamped_value(), ..Default::default() })
            .await?;
        puts += 1;
    }
    drop(acquire(progress.arrivals.len() as u32).await??);
    Ok(puts)
}

async fn receive(mut watch: Watch, per_stream: usize, progress: Arc<Progress>) -> Result<Infallible, Error> {
    let mut versions = vec![0; per_stream];
    loop {
        let response = watch.next().await?;
        progress.responses.fetch_add(1, Ordering::Relaxed);
        let expected = versions.get_mut(response.watch_id as usize).ok_or("a response has an unknown watch ID")?;
        for kv in response.events.into_iter().filter_map(|event| event.kv) {
            *expected += 1;
            if (kv.version, kv.value.len()) != (*expected, VALUE_BYTES) {
                return Err(format!("expected version {expected}, but received {kv:?}").into());
            }
            let arrivals =
                progress.arrivals[*expected as usize % progress.arrivals.len()].fetch_add(1, Ordering::AcqRel) + 1;
            if arrivals.is_multiple_of(LATENCY_SAMPLING) {
                let age = age(&kv.value).ok_or("an event has a value that was never written")?;
                progress.latencies.lock().expect("not poisoned").push(age.as_micros() as u32);
            }
            if arrivals.is_multiple_of(progress.watchers) {
                progress.permits.add_permits(1);
            }
        }
    }
}

//! Measures the cost of a watch event, including its share of the put, with many watchers on one key and one writer in
//! a closed loop.
//!
//! Every watcher must receive every version in order, and a measurement ends when the last watcher has. The writer
//! stays within `--ahead` puts of the slowest watcher, because a lagging watcher receives many events per response,
//! which is cheaper. With `--ahead 1`, no watcher lags.

use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use evenkeel_proto::etcdserverpb as pb;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::Failure;
use super::cluster::Cluster;
use super::connection::{Link, PUT, Watch};
use super::measure::{CONNECTIONS_MAX, Meters, Sample, WARM_UP};
use super::workload::VALUE_BYTES;

const KEY: &str = "9watched";
/// The timeout for an event to reach all watchers.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The latency is sampled for one in this many events.
const TIMED_SHARE: usize = 16;

static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Returns a value that contains its creation time.
pub fn stamped() -> Bytes {
    let mut value = (EPOCH.elapsed().as_micros() as u64).to_be_bytes().to_vec();
    value.resize(VALUE_BYTES, b'v');
    value.into()
}

pub fn age(value: &[u8]) -> Option<Duration> {
    EPOCH.elapsed().checked_sub(Duration::from_micros(u64::from_be_bytes(*value.first_chunk()?)))
}

pub fn create(request: pb::WatchCreateRequest) -> pb::WatchRequest {
    pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(request)) }
}

/// The progress of the watchers.
struct Heard {
    watchers: usize,
    /// The counts of delivered events, in a ring with one slot for each put that may be in flight.
    arrivals: Vec<AtomicUsize>,
    /// Each put takes a permit, which is returned when its event has reached the last watcher.
    room: Semaphore,
    responses: AtomicUsize,
    latencies: Mutex<Vec<u32>>,
}

pub async fn measure(
    cluster: &Cluster,
    (watchers, streams): (usize, usize),
    ahead: usize,
    duration: Duration,
) -> Result<Sample, Failure> {
    let writer = cluster.link(0).await?;
    // Delete the key, so that its version starts at 1 again.
    let deleted =
        cluster.kv().await?.delete_range(pb::DeleteRangeRequest { key: KEY.into(), ..Default::default() }).await?;
    let start_revision = deleted.into_inner().header.unwrap_or_default().revision + 1;
    let request = create(pb::WatchCreateRequest { key: KEY.into(), start_revision, ..Default::default() });
    let heard = Arc::new(Heard {
        watchers,
        arrivals: (0..ahead).map(|_| AtomicUsize::new(0)).collect(),
        room: Semaphore::new(ahead),
        responses: AtomicUsize::new(0),
        latencies: Mutex::default(),
    });
    let (each, mut listeners) = (watchers / streams, JoinSet::new());
    for link in cluster.links(CONNECTIONS_MAX).await?.iter().cycle().take(streams) {
        listeners.spawn(listen(link.watch(&request, each).await?, each, heard.clone()));
    }
    let take = || {
        let latencies = std::mem::take(&mut *heard.latencies.lock().expect("not poisoned"));
        (heard.responses.swap(0, Ordering::Relaxed), latencies)
    };
    let measured = async {
        write(&writer, &heard, WARM_UP).await?;
        take();
        let before = Meters::read(cluster)?;
        let events = watchers * write(&writer, &heard, duration).await?;
        let (after, (responses, latencies)) = (Meters::read(cluster)?, take());
        Ok(Sample { per_response: events as f64 / responses as f64, ..after.since(&before, events, latencies)? })
    };
    tokio::select! {
        biased;
        Some(ended) = listeners.join_next() => ended?.map(|never| match never {}),
        sample = measured => sample,
    }
}

/// Sends puts for `duration`, and waits until all watchers have received all events. Returns the number of puts.
async fn write(link: &Link, heard: &Heard, duration: Duration) -> Result<usize, Failure> {
    let room = async |puts| timeout(TIMEOUT, heard.room.acquire_many(puts)).await.map_err(|_| "events are missing");
    let (began, mut puts) = (Instant::now(), 0);
    while began.elapsed() < duration {
        room(1).await??.forget();
        link.call::<()>(PUT, pb::PutRequest { key: KEY.into(), value: stamped(), ..Default::default() }).await?;
        puts += 1;
    }
    drop(room(heard.arrivals.len() as u32).await??);
    Ok(puts)
}

async fn listen(mut watch: Watch, each: usize, heard: Arc<Heard>) -> Result<Infallible, Failure> {
    let mut versions = vec![0; each];
    loop {
        let response = watch.next().await?;
        heard.responses.fetch_add(1, Ordering::Relaxed);
        let due = versions.get_mut(response.watch_id as usize).ok_or("a response has an unknown watch ID")?;
        for kv in response.events.into_iter().filter_map(|event| event.kv) {
            *due += 1;
            if (kv.version, kv.value.len()) != (*due, VALUE_BYTES) {
                return Err(format!("expected version {due}, but received {kv:?}").into());
            }
            let arrivals = heard.arrivals[*due as usize % heard.arrivals.len()].fetch_add(1, Ordering::AcqRel) + 1;
            if arrivals.is_multiple_of(TIMED_SHARE) {
                let age = age(&kv.value).ok_or("a value that was never put")?;
                heard.latencies.lock().expect("not poisoned").push(age.as_micros() as u32);
            }
            if arrivals.is_multiple_of(heard.watchers) {
                heard.room.add_permits(1);
            }
        }
    }
}

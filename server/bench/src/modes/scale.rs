//! Loads the leader of a three-member cluster with very many keys, watchers, streams and leases, and measures the
//! latency of a probe client. That client has its own connection and thread, keeps a lease alive and writes a key.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use evenkeel_proto::etcdserverpb as pb;
use futures_util::future::try_join_all;
use futures_util::stream;
use pb::kv_client::KvClient;
use pb::lease_client::LeaseClient;
use pb::maintenance_client::MaintenanceClient;
use tonic::transport::Endpoint;

use crate::client::connection::{PUT, RANGE, TXN, Watch};
use crate::client::workload::{batch, key};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::measure::CONNECTIONS_MAX;
use crate::measure::watchers::create_request;
use crate::options::{Options, Phase};

const PUTS_PER_TXN: u64 = 100;
const RANGE_CLIENTS: usize = 8;
const WATCHERS_PER_STREAM: u64 = 10_000;
const STREAMS_PER_CONNECTION: usize = 2_000;
const CONCURRENT_GRANTS: usize = 1_000;
const PROBE_PAUSE: Duration = Duration::from_millis(10);

/// The probe client's observations since they were last collected.
#[derive(Default)]
struct Observations {
    keep_alive: Duration,
    put: Duration,
    term: u64,
    rounds: u64,
    failure: Option<Error>,
}

pub async fn run(options: &Options, count: u64) -> Result<(), Error> {
    let cluster = &Cluster::bootstrap(&options.evenkeel, 3, options).await?;
    let observations = &start_probe(&format!("http://{}", cluster.address(0)));
    println!(
        "| Step | Duration | Leader's memory | Highest keep-alive latency | Highest put latency | Term |\n|---|---|---|---|---|---|"
    );
    let watchers = async |streams: u64, per_stream: u64| {
        let label = format!("Create {} watchers on {streams} streams", streams * per_stream);
        let watches = step(cluster, observations, label, watch(cluster, streams, per_stream)).await?;
        step(
            cluster,
            observations,
            "Deliver one put to all those watchers, and close them".into(),
            deliver_event(cluster, watches, per_stream),
        )
        .await
    };
    for chosen in &options.phases {
        match chosen {
            Phase::Keys => keys(cluster, observations, count).await?,
            Phase::Watchers => watchers(count.div_ceil(WATCHERS_PER_STREAM), WATCHERS_PER_STREAM).await?,
            Phase::Streams => watchers(count, 1).await?,
            Phase::Leases => {
                step(cluster, observations, format!("Grant {count} leases"), grant(cluster, count)).await?
            }
        }
    }
    step(cluster, observations, "Transfer leadership".into(), transfer_leadership(cluster, 1)).await
}

async fn keys(cluster: &Cluster, observations: &Mutex<Observations>, count: u64) -> Result<(), Error> {
    step(cluster, observations, format!("Write {count} keys"), fill(cluster, count)).await?;
    let ranges = try_join_all((0..RANGE_CLIENTS).map(|_| read_all(cluster, count)));
    step(cluster, observations, format!("Read all keys from {RANGE_CLIENTS} clients"), ranges).await?;
    let hash =
        async |_| Ok(MaintenanceClient::new(cluster.channel().await?).hash_kv(pb::HashKvRequest::default()).await?);
    step(cluster, observations, "Call HashKV from 2 clients".into(), try_join_all((0..2).map(hash))).await.map(drop)
}

async fn step<A>(
    cluster: &Cluster,
    observations: &Mutex<Observations>,
    label: String,
    work: impl Future<Output = Result<A, Error>>,
) -> Result<A, Error> {
    let start = Instant::now();
    let lock = || observations.lock().expect("not poisoned");
    let done = work.await?;
    let duration = start.elapsed();
    let rounds = lock().rounds;
    // The slowest request may still be in flight.
    while {
        let observations = lock();
        observations.rounds < rounds + 2 && observations.failure.is_none()
    } {
        tokio::time::sleep(PROBE_PAUSE).await;
    }
    let Observations { keep_alive, put, term, failure, .. } = std::mem::take(&mut *lock());
    let keep_alive = keep_alive.as_millis();
    let put = put.as_millis();
    println!(
        "| {label} | {duration:.1?} | {} MiB | {keep_alive} ms | {put} ms | {term} |",
        cluster.mebibytes("RssAnon")?
    );
    failure.map_or(Ok(done), Err)
}

fn start_probe(url: &str) -> Arc<Mutex<Observations>> {
    let observations = Arc::<Mutex<Observations>>::default();
    let url = url.to_owned();
    let shared = observations.clone();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let failure = runtime.block_on(probe(url, &shared)).err();
        shared.lock().expect("not poisoned").failure = failure;
    });
    observations
}

async fn probe(url: String, observations: &Mutex<Observations>) -> Result<(), Error> {
    let channel = Endpoint::from_shared(url)?.connect().await?;
    let mut leases = LeaseClient::new(channel.clone());
    let mut kv = KvClient::new(channel);
    let id = leases.lease_grant(pb::LeaseGrantRequest { ttl: 5, id: 0 }).await?.into_inner().id;
    loop {
        let start = Instant::now();
        leases.lease_keep_alive(stream::iter([pb::LeaseKeepAliveRequest { id }])).await?.into_inner().message().await?;
        let keep_alive = start.elapsed();
        let put = kv.put(pb::PutRequest { key: "probe".into(), lease: id, ..Default::default() }).await?;
        {
            let mut observations = observations.lock().expect("not poisoned");
            (observations.keep_alive, observations.put) =
                (observations.keep_alive.max(keep_alive), observations.put.max(start.elapsed() - keep_alive));
            (observations.term, observations.rounds) =
                (put.into_inner().header.unwrap_or_default().raft_term, observations.rounds + 1);
        }
        tokio::time::sleep(PROBE_PAUSE).await;
    }
}

async fn transfer_leadership(cluster: &Cluster, member: usize) -> Result<(), Error> {
    let target_id = cluster.status(member).await?.header.unwrap_or_default().member_id;
    for member in 0..cluster.size() {
        let request = pb::MoveLeaderRequest { target_id };
        if cluster.connect(member).await?.call::<()>("/etcdserverpb.Maintenance/MoveLeader", request).await.is_ok() {
            return Ok(());
        }
    }
    Err("no member accepted the leadership transfer".into())
}

async fn fill(cluster: &Cluster, count: u64) -> Result<(), Error> {
    let connection = cluster.connect(0).await?;
    for first in (0..count).step_by(PUTS_PER_TXN as usize) {
        let put = |number| pb::PutRequest { key: key(number), value: vec![b'v'; 100].into(), ..Default::default() };
        connection.call::<()>(TXN, batch((first..count.min(first + PUTS_PER_TXN)).map(put))).await?;
    }
    Ok(())
}

async fn read_all(cluster: &Cluster, count: u64) -> Result<(), Error> {
    let request = pb::RangeRequest { key: "0".into(), range_end: ":".into(), ..Default::default() };
    let all: pb::RangeResponse = cluster.connect(0).await?.call(RANGE, request).await?;
    if all.kvs.len() as u64 == count { Ok(()) } else { Err("a range response has the wrong number of keys".into()) }
}

async fn watch(cluster: &Cluster, streams: u64, per_stream: u64) -> Result<Vec<Watch>, Error> {
    let request = create_request(pb::WatchCreateRequest { key: "watched".into(), ..Default::default() });
    let mut watches = Vec::new();
    let per_connection = if per_stream == 1 { STREAMS_PER_CONNECTION } else { 1 };
    while watches.len() < streams as usize {
        let connection = cluster.connect(0).await?;
        let streams = per_connection.min(streams as usize - watches.len());
        watches.extend(try_join_all((0..streams).map(|_| connection.watch(&request, per_stream as usize))).await?);
    }
    Ok(watches)
}

async fn deliver_event(cluster: &Cluster, mut watches: Vec<Watch>, per_stream: u64) -> Result<(), Error> {
    cluster.connect(0).await?.call::<()>(PUT, pb::PutRequest { key: "watched".into(), ..Default::default() }).await?;
    for watch in &mut watches {
        for _ in 0..per_stream {
            watch.next().await?.events.first().ok_or("a watch response has no event")?;
        }
    }
    Ok(())
}

async fn grant(cluster: &Cluster, count: u64) -> Result<(), Error> {
    let connections = try_join_all((0..CONNECTIONS_MAX).map(|_| cluster.connect(0))).await?;
    let mut clients = tokio::task::JoinSet::new();
    for (first, connection) in (0..CONCURRENT_GRANTS as u64).zip(connections.into_iter().cycle()) {
        clients.spawn(async move {
            for _ in (first..count).step_by(CONCURRENT_GRANTS) {
                connection
                    .call::<()>("/etcdserverpb.Lease/LeaseGrant", pb::LeaseGrantRequest { ttl: 3_600, id: 0 })
                    .await?;
            }
            Ok(())
        });
    }
    clients.join_all().await.into_iter().collect()
}

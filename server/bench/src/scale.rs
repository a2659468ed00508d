//! Loads the leader of a three-member cluster with very many keys, watchers, streams and leases, and measures the
//! latency for a bystander. The bystander is a client with its own connection and thread that renews a lease and writes
//! a key.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use evenkeel_proto::etcdserverpb as pb;
use futures_util::future::try_join_all;
use futures_util::stream;
use pb::kv_client::KvClient;
use pb::lease_client::LeaseClient;
use pb::maintenance_client::MaintenanceClient;
use tonic::transport::Endpoint;

use super::cluster::Cluster;
use super::connection::{PUT, RANGE, Watch};
use super::measure::CONNECTIONS_MAX;
use super::watchers::create;
use super::workload::key;
use super::{Failure, Options};

const PUTS_AT_ONCE: u64 = 100;
const LISTERS: usize = 8;
const WATCHERS_PER_STREAM: u64 = 10_000;
const STREAMS_PER_CONNECTION: usize = 2_000;
const GRANTS_AT_ONCE: usize = 1_000;
const BYSTANDER_PAUSE: Duration = Duration::from_millis(10);

#[derive(Clone, Copy)]
pub enum Phase {
    Keys,
    Watchers,
    Streams,
    Leases,
}

pub const PHASES: [(&str, Phase); 4] =
    [("keys", Phase::Keys), ("watchers", Phase::Watchers), ("streams", Phase::Streams), ("leases", Phase::Leases)];

/// The bystander's observations since they were last collected.
#[derive(Default)]
struct Seen {
    renewal: Duration,
    put: Duration,
    term: u64,
    rounds: u64,
    failure: Option<Failure>,
}

pub async fn bench(options: &Options, count: u64) -> Result<(), Failure> {
    let data = options.data.join("data");
    let _ = std::fs::remove_dir_all(&data);
    let cluster = &Cluster::start(&options.programs[0], &data, 3, options).await?;
    lead(cluster, 0).await?;
    let seen = &stand_by(&cluster.endpoints[0]);
    println!(
        "| meanwhile | took | leader's memory | slowest renewal | slowest put | term |\n|---|---|---|---|---|---|"
    );
    let watchers = async |streams: u64, each: u64| {
        let what = format!("{} watchers begin on {streams} streams", streams * each);
        let watches = phase(cluster, seen, what, watch(cluster, streams, each)).await?;
        phase(cluster, seen, "one put reaches them all, and they end".into(), tell_all(cluster, watches, each)).await
    };
    for (_, chosen) in &options.phases {
        match chosen {
            Phase::Keys => keys(cluster, seen, count).await?,
            Phase::Watchers => watchers(count.div_ceil(WATCHERS_PER_STREAM), WATCHERS_PER_STREAM).await?,
            Phase::Streams => watchers(count, 1).await?,
            Phase::Leases => phase(cluster, seen, format!("{count} leases are granted"), grant(cluster, count)).await?,
        }
    }
    phase(cluster, seen, "leadership is moved".into(), lead(cluster, 1)).await?;
    Ok(std::fs::remove_dir_all(&data)?)
}

async fn keys(cluster: &Cluster, seen: &Mutex<Seen>, count: u64) -> Result<(), Failure> {
    phase(cluster, seen, format!("{count} keys are written"), fill(cluster, count)).await?;
    let lists = try_join_all((0..LISTERS).map(|_| list(cluster, count)));
    phase(cluster, seen, format!("{LISTERS} clients list them all"), lists).await?;
    let hash =
        async |_| Ok(MaintenanceClient::new(cluster.channel().await?).hash_kv(pb::HashKvRequest::default()).await?);
    phase(cluster, seen, "2 clients ask for HashKV".into(), try_join_all((0..2).map(hash))).await.map(drop)
}

async fn phase<A>(
    cluster: &Cluster,
    seen: &Mutex<Seen>,
    what: String,
    work: impl Future<Output = Result<A, Failure>>,
) -> Result<A, Failure> {
    let (began, look) = (Instant::now(), || seen.lock().expect("not poisoned"));
    let done = work.await?;
    let (took, rounds) = (began.elapsed(), look().rounds);
    // The slowest request may still be in flight.
    while {
        let seen = look();
        seen.rounds < rounds + 2 && seen.failure.is_none()
    } {
        tokio::time::sleep(BYSTANDER_PAUSE).await;
    }
    let Seen { renewal, put, term, failure, .. } = std::mem::take(&mut *look());
    let (renewal, put) = (renewal.as_millis(), put.as_millis());
    println!("| {what} | {took:.1?} | {} MiB | {renewal} ms | {put} ms | {term} |", cluster.mebibytes("RssAnon")?);
    failure.map_or(Ok(done), Err)
}

fn stand_by(url: &str) -> Arc<Mutex<Seen>> {
    let seen = Arc::<Mutex<Seen>>::default();
    let (url, told) = (url.to_owned(), seen.clone());
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let failure = runtime.block_on(renew_and_write(url, &told)).err();
        told.lock().expect("not poisoned").failure = failure;
    });
    seen
}

async fn renew_and_write(url: String, seen: &Mutex<Seen>) -> Result<(), Failure> {
    let channel = Endpoint::from_shared(url)?.connect().await?;
    let (mut leases, mut kv) = (LeaseClient::new(channel.clone()), KvClient::new(channel));
    let id = leases.lease_grant(pb::LeaseGrantRequest { ttl: 5, id: 0 }).await?.into_inner().id;
    loop {
        let began = Instant::now();
        leases.lease_keep_alive(stream::iter([pb::LeaseKeepAliveRequest { id }])).await?.into_inner().message().await?;
        let renewal = began.elapsed();
        let put = kv.put(pb::PutRequest { key: "bystander".into(), lease: id, ..Default::default() }).await?;
        {
            let mut seen = seen.lock().expect("not poisoned");
            (seen.renewal, seen.put) = (seen.renewal.max(renewal), seen.put.max(began.elapsed() - renewal));
            (seen.term, seen.rounds) = (put.into_inner().header.unwrap_or_default().raft_term, seen.rounds + 1);
        }
        tokio::time::sleep(BYSTANDER_PAUSE).await;
    }
}

async fn lead(cluster: &Cluster, member: usize) -> Result<(), Failure> {
    let status =
        MaintenanceClient::connect(cluster.endpoints[member].clone()).await?.status(pb::StatusRequest {}).await?;
    let target_id = status.into_inner().header.unwrap_or_default().member_id;
    for url in &cluster.endpoints {
        if MaintenanceClient::connect(url.clone()).await?.move_leader(pb::MoveLeaderRequest { target_id }).await.is_ok()
        {
            return Ok(());
        }
    }
    Err("no member accepted the leadership transfer".into())
}

async fn fill(cluster: &Cluster, count: u64) -> Result<(), Failure> {
    let link = cluster.link(0).await?;
    for first in (0..count).step_by(PUTS_AT_ONCE as usize) {
        let put = |number| pb::PutRequest { key: key(number), value: vec![b'v'; 100].into(), ..Default::default() };
        let op = |number| pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put(number))) };
        let success = (first..count.min(first + PUTS_AT_ONCE)).map(op).collect();
        link.call::<()>("/etcdserverpb.KV/Txn", pb::TxnRequest { success, ..Default::default() }).await?;
    }
    Ok(())
}

async fn list(cluster: &Cluster, count: u64) -> Result<(), Failure> {
    let request = pb::RangeRequest { key: "0".into(), range_end: ":".into(), ..Default::default() };
    let all: pb::RangeResponse = cluster.link(0).await?.call(RANGE, request).await?;
    if all.kvs.len() as u64 == count { Ok(()) } else { Err("a range response has the wrong number of keys".into()) }
}

async fn watch(cluster: &Cluster, streams: u64, each: u64) -> Result<Vec<Watch>, Failure> {
    let request = create(pb::WatchCreateRequest { key: "watched".into(), ..Default::default() });
    let (mut watches, together) = (Vec::new(), if each == 1 { STREAMS_PER_CONNECTION } else { 1 });
    while watches.len() < streams as usize {
        let (link, streams) = (cluster.link(0).await?, together.min(streams as usize - watches.len()));
        watches.extend(try_join_all((0..streams).map(|_| link.watch(&request, each as usize))).await?);
    }
    Ok(watches)
}

async fn tell_all(cluster: &Cluster, mut watches: Vec<Watch>, each: u64) -> Result<(), Failure> {
    cluster.link(0).await?.call::<()>(PUT, pb::PutRequest { key: "watched".into(), ..Default::default() }).await?;
    for watch in &mut watches {
        for _ in 0..each {
            watch.next().await?.events.first().ok_or("a response without the event")?;
        }
    }
    Ok(())
}

async fn grant(cluster: &Cluster, count: u64) -> Result<(), Failure> {
    let links = try_join_all((0..CONNECTIONS_MAX).map(|_| cluster.link(0))).await?;
    let mut clients = tokio::task::JoinSet::new();
    for (first, link) in (0..GRANTS_AT_ONCE as u64).zip(links.into_iter().cycle()) {
        clients.spawn(async move {
            for _ in (first..count).step_by(GRANTS_AT_ONCE) {
                link.call::<()>("/etcdserverpb.Lease/LeaseGrant", pb::LeaseGrantRequest { ttl: 3_600, id: 0 }).await?;
            }
            Ok(())
        });
    }
    clients.join_all().await.into_iter().collect()
}

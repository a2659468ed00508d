//! Tests three real processes on disks that take 8 ms per read and one second to rename or remove a file. Only range
//! requests for uncached values may wait for the disk.
//!
//! `support/slow_disk.c` adds the delays. The test compiles it and therefore needs a C compiler, as building the server
//! does.
#![cfg(target_os = "linux")]

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use evenkeel_proto::etcdserverpb as pb;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::kv_client::KvClient;
use pb::lease_client::LeaseClient;
use pb::maintenance_client::MaintenanceClient;
use pb::request_op::Request;
use tokio::sync::Barrier;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

use crate::support::{Cluster, TIMEOUT, library};

/// Keys that are listed, and how many of them at once.
const LISTED: usize = 3_000;
const PER_LIST: usize = 60;
/// Keys whose values transactions are compared with, each once.
const COMPARED: usize = 400;
/// Clients who do something else meanwhile.
const OTHERS: usize = 9;
/// They are written in another order than they are read in, or one read would find many of them.
const STRIDE: usize = 1_597;
/// Nobody but who lists may wait longer: half of one rename.
const WAIT_MAX: Duration = Duration::from_millis(500);

fn channel(endpoint: &str) -> Channel {
    Endpoint::from_shared(endpoint.to_owned()).expect("our own URL").connect_lazy()
}

fn put(key: String) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), value: vec![b'v'; 100].into(), ..Default::default() }
}

async fn fill(endpoint: &str) {
    let client = KvClient::new(channel(endpoint));
    let next = Arc::new(AtomicUsize::new(0));
    let mut writers = JoinSet::new();
    for _ in 0..32 {
        let mut client = client.clone();
        let next = Arc::clone(&next);
        writers.spawn(async move {
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                let key = match number.checked_sub(LISTED) {
                    None => format!("list/{:05}", number * STRIDE % LISTED),
                    Some(number) if number < COMPARED => format!("compare/{number}"),
                    Some(_) => return,
                };
                client.put(put(key)).await.expect("a put");
            }
        });
    }
    while let Some(written) = writers.join_next().await {
        written.unwrap();
    }
}

/// Each member's id, and the leader and the term that it knows.
async fn standing(cluster: &Cluster) -> Vec<(u64, u64)> {
    let mut standing = Vec::new();
    for endpoint in cluster.endpoints() {
        let status = MaintenanceClient::new(channel(&endpoint)).status(pb::StatusRequest::default()).await;
        let status = status.expect("every member answers").into_inner();
        standing.push((status.leader, status.raft_term));
    }
    standing
}

/// What others than those who list do meanwhile, and how long each kind of call took at worst.
struct Others {
    /// All are connected, and the lists begin.
    begun: Barrier,
    over: AtomicBool,
    compared: AtomicUsize,
    worst: Mutex<BTreeMap<&'static str, (Duration, usize)>>,
}

impl Others {
    async fn time<A>(&self, kind: &'static str, call: impl Future<Output = Result<A, Status>>) -> A {
        let began = Instant::now();
        let answer = call.await.unwrap_or_else(|status| panic!("{kind} after {:?}: {status:?}", began.elapsed()));
        let mut worst = self.worst.lock().unwrap();
        let (time, count) = worst.entry(kind).or_default();
        (*time, *count) = ((*time).max(began.elapsed()), *count + 1);
        answer
    }

    /// One client: it writes, reads, keeps a lease alive, and writes where a value is the expected one.
    async fn ask(&self, number: usize, endpoint: &str) {
        let channel = channel(endpoint);
        let mut kv = KvClient::new(channel.clone());
        let mut leases = LeaseClient::new(channel);
        let granted = pb::LeaseGrantRequest { ttl: 60, id: 0 };
        let lease = leases.lease_grant(granted).await.expect("a lease").into_inner().id;
        self.begun.wait().await;
        while !self.over.load(Ordering::Relaxed) {
            let key = format!("other/{number}");
            self.time("put", kv.put(put(key.clone()))).await;
            let range = pb::RangeRequest { key: key.into(), ..Default::default() };
            self.time("get", kv.range(range)).await;
            let renewal = pb::LeaseKeepAliveRequest { id: lease };
            let renewed = self.time("renewal", async {
                let mut answers = leases.lease_keep_alive(once(renewal)).await?.into_inner();
                answers.message().await
            });
            assert!(0 < renewed.await.expect("an answer").ttl);
            let compared = self.compared.fetch_add(1, Ordering::Relaxed);
            if compared < COMPARED {
                let answer = self.time("compare", kv.txn(put_if_unchanged(format!("compare/{compared}")))).await;
                assert!(answer.into_inner().succeeded);
            }
        }
    }
}

fn once(renewal: pb::LeaseKeepAliveRequest) -> impl futures_core::Stream<Item = pb::LeaseKeepAliveRequest> {
    futures_util::stream::iter([renewal])
}

fn put_if_unchanged(key: String) -> pb::TxnRequest {
    let before = put(key.clone());
    let compare = pb::Compare {
        result: CompareResult::Equal as i32,
        target: CompareTarget::Value as i32,
        key: before.key.clone(),
        target_union: Some(TargetUnion::Value(before.value)),
        ..Default::default()
    };
    let op = pb::RequestOp { request: Some(Request::RequestPut(put(key))) };
    pb::TxnRequest { compare: vec![compare], success: vec![op], failure: Vec::new() }
}

async fn list(mut client: KvClient<Channel>, number: usize) -> Duration {
    let key = |number: usize| format!("list/{number:05}").into();
    let from = number * PER_LIST;
    let to = (number + 1) * PER_LIST;
    let range = pb::RangeRequest { key: key(from), range_end: key(to), ..Default::default() };
    let began = Instant::now();
    let answer = client.range(range).await.expect("a list").into_inner();
    assert_eq!(answer.kvs.len(), PER_LIST);
    assert!(answer.kvs.iter().all(|kv| kv.value.len() == 100));
    began.elapsed()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_who_lists_cold_values_waits_for_a_slow_disk() {
    let mut cluster = Cluster::new(3);
    cluster.nodes.iter_mut().for_each(|node| node.add("--snapshot-count=100"));
    cluster.start();
    fill(&cluster.nodes[0].endpoint).await;
    let library = library("slow_disk", cluster.directory());
    for node in &mut cluster.nodes {
        node.terminate();
        node.environment("LD_PRELOAD", &library);
    }
    cluster.start();
    let before = standing(&cluster).await;

    let begun = Barrier::new(OTHERS + 1);
    let over = AtomicBool::default();
    let others = Arc::new(Others { begun, over, compared: AtomicUsize::default(), worst: Mutex::default() });
    let mut asking = JoinSet::new();
    let mut listing = JoinSet::new();
    for (number, endpoint) in cluster.endpoints().into_iter().cycle().take(OTHERS).enumerate() {
        let others = Arc::clone(&others);
        asking.spawn(async move { others.ask(number, &endpoint).await });
    }
    timeout(TIMEOUT, others.begun.wait()).await.expect("every client begins");
    for endpoint in cluster.endpoints() {
        let client = KvClient::new(channel(&endpoint));
        (0..LISTED / PER_LIST).for_each(|number| drop(listing.spawn(list(client.clone(), number))));
    }
    let mut slowest = Duration::ZERO;
    while let Some(took) = listing.join_next().await {
        slowest = slowest.max(took.unwrap());
    }
    others.over.store(true, Ordering::Relaxed);
    while let Some(asked) = asking.join_next().await {
        asked.unwrap();
    }

    assert_eq!(standing(&cluster).await, before, "leadership has changed");
    let worst = others.worst.lock().unwrap();
    println!("slowest list {slowest:?}; worst and number of others: {worst:?}");
    assert!(WAIT_MAX < slowest, "the disk was not slow: {slowest:?}");
    assert!(worst.values().all(|(time, _)| *time < WAIT_MAX), "{worst:?}");
}

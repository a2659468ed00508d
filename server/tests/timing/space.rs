//! End-to-end tests of full disks. The member keeps working as far as it can, the cluster accepts writes while a
//! majority has free space, and no restart is needed after space is freed.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use evenkeel_proto::etcdserverpb::kv_client::KvClient;
use evenkeel_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use evenkeel_proto::etcdserverpb::{MoveLeaderRequest, PutRequest, RangeRequest, StatusRequest, StatusResponse};
use tonic::codec::CompressionEncoding::Gzip;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use crate::support::small_disk::SmallDisk;
use crate::support::{Cluster, READY, page, until};

const WRITERS: usize = 8;
/// More than one segment, which takes 64 MiB.
const LOG_BYTES: u64 = 80 << 20;
const VALUE_BYTES: usize = 64 << 10;
/// The longest call. (A debug build, beside other tests.)
const CALL_MAX: Duration = Duration::from_millis(1_500);

const FULL: &str = "this member gives up leadership";
const ENDED: &str = "the WAL has run out of space";
const OVER: &str = "the disk has free space again";

fn channel(endpoint: &str) -> Channel {
    Endpoint::from_shared(endpoint.to_owned()).expect("our own URL").connect_lazy()
}

async fn status(endpoint: &str) -> StatusResponse {
    let mut client = MaintenanceClient::new(channel(endpoint));
    client.status(StatusRequest::default()).await.expect("every member answers").into_inner()
}

fn id(status: &StatusResponse) -> u64 {
    status.header.as_ref().expect("a header").member_id
}

async fn put(endpoint: &str, key: &str, bytes: usize) -> Result<(), Status> {
    let request = PutRequest { key: key.to_owned().into(), value: vec![7; bytes].into(), ..Default::default() };
    KvClient::new(channel(endpoint)).put(request).await.map(|_| ())
}

async fn get(endpoint: &str, key: &str, serializable: bool) -> Result<i64, Status> {
    let request = RangeRequest { key: key.to_owned().into(), serializable, keys_only: true, ..Default::default() };
    KvClient::new(channel(endpoint)).range(request).await.map(|range| range.into_inner().count)
}

/// Whether a put that is sent to `endpoint` arrives as a client's call at one of `members`.
async fn put_reaches(endpoint: &str, members: &[String]) -> bool {
    let counts_puts = |line: &&str| line.starts_with("grpc_server_started_total{") && line.contains("\"Put\"");
    let count = |member: &String| page(member, "/metrics").lines().find(counts_puts).map(str::to_owned);
    let before = Vec::from_iter(members.iter().map(count));
    put(endpoint, "probe", 1).await.expect("a put");
    before != Vec::from_iter(members.iter().map(count))
}

#[derive(Default)]
struct Load {
    stop: AtomicBool,
    bytes: AtomicU64,
    slowest: Mutex<Duration>,
    failed: Mutex<Vec<String>>,
}

/// Writes and reads at one member, whatever happens to it.
async fn work(writer: usize, endpoint: String, load: Arc<Load>) {
    let mut client = KvClient::new(channel(&endpoint));
    for number in 0.. {
        if load.stop.load(Ordering::Relaxed) {
            return;
        }
        let key = format!("{writer}/{}", number % 100);
        let began = Instant::now();
        let put = PutRequest { key: key.clone().into(), value: vec![7; VALUE_BYTES].into(), ..Default::default() };
        let written = client.put(put).await.map(|_| ());
        let wrote = began.elapsed();
        let read = client.range(RangeRequest { key: key.into(), ..Default::default() }).await.map(|_| ());
        let took = wrote.max(began.elapsed() - wrote);
        load.bytes.fetch_add(VALUE_BYTES as u64, Ordering::Relaxed);
        let mut slowest = load.slowest.lock().unwrap();
        *slowest = slowest.max(took);
        for error in [written, read].into_iter().filter_map(Result::err) {
            load.failed.lock().unwrap().push(format!("{endpoint}: {error:?}"));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_with_a_full_disk_hands_over_and_no_call_fails() {
    let mut cluster = Cluster::new(3);
    let directory = cluster.directory().to_owned();
    let disk = SmallDisk::under(&mut cluster.nodes[0], &directory);
    cluster.start();
    let endpoints = cluster.endpoints();
    let first = status(&endpoints[0]).await;
    let pid = cluster.nodes[0].pid();
    for endpoint in &endpoints[1..] {
        if id(&status(endpoint).await) == first.leader {
            let order = MoveLeaderRequest { target_id: id(&first) };
            MaintenanceClient::new(channel(endpoint)).move_leader(order).await.expect("it hands over");
        }
    }
    let before = status(&endpoints[0]).await;
    assert_eq!(before.leader, id(&before));

    let load = Arc::new(Load::default());
    let works = (0..WRITERS).map(|writer| work(writer, endpoints[writer % 3].clone(), Arc::clone(&load)));
    let works: Vec<_> = works.map(tokio::spawn).collect();
    until("some load", async || (4 << 20) < load.bytes.load(Ordering::Relaxed)).await;
    disk.fill();
    let full_at = load.bytes.load(Ordering::Relaxed);
    tokio::task::block_in_place(|| cluster.nodes[0].logged(FULL));
    tokio::task::block_in_place(|| cluster.nodes[0].logged(ENDED));
    until("more than its log takes", async || full_at + LOG_BYTES < load.bytes.load(Ordering::Relaxed)).await;

    let now = status(&endpoints[1]).await;
    assert!(now.leader != 0 && now.leader != id(&first), "somebody else leads");
    assert_eq!(now.raft_term, before.raft_term + 1, "leadership has changed once");
    assert_eq!(get(&endpoints[0], "0/0", true).await.expect("a serializable read"), 1);
    // The leader does it, and its answer comes packed as this client wants it.
    let mut packs = KvClient::new(channel(&endpoints[0])).send_compressed(Gzip).accept_compressed(Gzip);
    packs.put(PutRequest { key: "packed".into(), ..Default::default() }).await.expect("a packed call");
    assert!(page(&endpoints[0], "/health").contains("DISK FULL"));
    assert!(page(&endpoints[0], "/readyz").contains("[-]disk_space failed"));
    assert!(page(&endpoints[0], "/metrics").contains("\nevenkeel_disk_full 1\n"));
    assert!(page(&endpoints[1], "/health").contains("\"true\""));

    disk.relieve();
    tokio::task::block_in_place(|| cluster.nodes[0].logged(OVER));
    // Nobody waits for it while it catches up.
    let over_at = load.bytes.load(Ordering::Relaxed);
    until("some more load", async || over_at + (16 << 20) < load.bytes.load(Ordering::Relaxed)).await;
    load.stop.store(true, Ordering::Relaxed);
    for work in works {
        work.await.unwrap();
    }
    until("it has caught up", async || {
        status(&endpoints[0]).await.raft_applied_index == status(&endpoints[1]).await.raft_applied_index
    })
    .await;
    assert!(put_reaches(&endpoints[1], &endpoints[1..]).await, "the metric counts a put");
    until("it no longer forwards", async || !put_reaches(&endpoints[0], &endpoints[1..]).await).await;
    assert!(page(&endpoints[0], "/health").contains("\"true\""));
    assert_eq!(cluster.nodes[0].pid(), pid);
    let slowest = *load.slowest.lock().unwrap();
    let failed = load.failed.lock().unwrap();
    println!("{} MiB written, the slowest call took {slowest:?}", load.bytes.load(Ordering::Relaxed) >> 20);
    assert!(failed.is_empty(), "{failed:#?}");
    assert!(slowest < CALL_MAX, "{slowest:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_are_refused_only_while_a_majority_is_full() {
    let mut cluster = Cluster::new(3);
    let directory = cluster.directory().to_owned();
    let disks: Vec<SmallDisk> = cluster.nodes[..2].iter_mut().map(|node| SmallDisk::under(node, &directory)).collect();
    cluster.start();
    let endpoints = cluster.endpoints();
    put(&endpoints[0], "before", 10).await.expect("there is room");
    disks.iter().for_each(SmallDisk::fill);

    let mut refused = None;
    for number in 0..400 {
        match put(&endpoints[number % 3], &format!("k{}", number % 10), 1 << 20).await {
            Err(error) if error.code() == Code::ResourceExhausted => {
                refused = Some(error);
                break;
            }
            // What was under way when the last room went: nobody can say what becomes of it.
            Err(error) => assert_eq!(error.message(), "etcdserver: request timed out"),
            Ok(()) => {}
        }
    }
    assert_eq!(refused.expect("no room is left").message(), "etcdserver: mvcc: database space exceeded");
    for endpoint in &endpoints {
        assert_eq!(get(endpoint, "before", true).await.expect("a serializable read"), 1);
        let refuses = |written: Result<(), Status>| written.is_err_and(|error| error.code() == Code::ResourceExhausted);
        until("it refuses, too", async || refuses(put(endpoint, "during", 10).await)).await;
        let began = Instant::now();
        let written = put(endpoint, "during", 10).await;
        assert_eq!(written.expect_err("there is no room").code(), Code::ResourceExhausted, "{endpoint}");
        assert!(began.elapsed() < Duration::from_secs(2), "it was answered at once");
    }

    // Not even a start needs room.
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    tokio::task::block_in_place(|| cluster.nodes[0].logged(READY));
    assert_eq!(get(&endpoints[0], "before", true).await.expect("a serializable read"), 1);

    disks[0].relieve();
    for endpoint in &endpoints {
        until("writes go on", async || put(endpoint, "after", 10).await.is_ok()).await;
    }
    disks[1].relieve();
    tokio::task::block_in_place(|| cluster.nodes[1].logged(OVER));
    for endpoint in &endpoints {
        until("everybody has it", async || get(endpoint, "after", true).await.is_ok_and(|count| count == 1)).await;
    }
}

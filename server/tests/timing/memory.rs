//! Tests how much memory a member retains after many clients have written concurrently.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use evenkeel_proto::etcdserverpb::PutRequest;
use evenkeel_proto::etcdserverpb::kv_client::KvClient;
use tokio::task::JoinSet;
use tonic::transport::Endpoint;

use crate::support::{Cluster, Node};

const CLIENTS: usize = 1_000;
const CONNECTIONS: usize = 20;
const PUTS: usize = 30_000;
const KEYS: usize = 1_000;
/// Each thread has a heap of its own, which keeps what it once needed.
const THREADS_MAX: u64 = 24;
const GROWTH_MAX_KIB: u64 = 128 << 10;

/// A figure of the process, as `/proc` has it.
fn figure(node: &Node, name: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).expect("it runs");
    let line = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).expect("the figure is there");
    line.trim().trim_end_matches(" kB").parse().expect("a number")
}

/// A thread that waits for a lock is lent out, and another one takes its place: with as many clients as here there were
/// hundreds.
#[tokio::test]
async fn a_thousand_clients_leave_neither_threads_nor_memory_behind() {
    let cluster = Cluster::serving(1);
    let node = &cluster.nodes[0];
    let before = figure(node, "VmRSS");
    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS {
        let endpoint = Endpoint::from_shared(node.endpoint.clone()).expect("a URL");
        connections.push(KvClient::new(endpoint.connect().await.expect("it serves")));
    }
    let begun = Arc::new(AtomicUsize::new(0));
    let mut clients = JoinSet::new();
    for client in 0..CLIENTS {
        let mut kv = connections[client % CONNECTIONS].clone();
        let begun = Arc::clone(&begun);
        clients.spawn(async move {
            loop {
                let number = begun.fetch_add(1, Ordering::Relaxed);
                if PUTS <= number {
                    return;
                }
                let key = format!("{:04}", number % KEYS).into();
                let value = vec![b'v'; 256].into();
                kv.put(PutRequest { key, value, ..PutRequest::default() }).await.expect("a put");
            }
        });
    }
    while let Some(client) = clients.join_next().await {
        client.expect("no put fails");
    }
    let threads = figure(node, "Threads");
    let growth = figure(node, "VmRSS").saturating_sub(before);
    println!("{threads} threads, {} MiB more than {}", growth >> 10, before >> 10);
    assert!(threads <= THREADS_MAX, "{threads} threads");
    assert!(growth <= GROWTH_MAX_KIB, "{growth} KiB more than before");
}

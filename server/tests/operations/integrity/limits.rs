//! Tests that each limit is enforced at the value of its flag, is visible in the metrics, and stops applying once usage
//! drops.

use evenkeel_proto::etcdserverpb::WatchRequest;
use evenkeel_proto::etcdserverpb::watch_client::WatchClient;
use evenkeel_proto::etcdserverpb::watch_request::RequestUnion::CreateRequest;
use futures_util::StreamExt;

use super::*;

/// Height, use, and how often it was reached.
fn shown(node: &Node, limit: &str) -> [f64; 3] {
    ["", "_used", "_reached_total"].map(|end| metric(node, &format!("evenkeel_limit{end} limit={limit}}}")))
}

#[tokio::test]
async fn watchers_streams_and_leases() {
    let cluster = filled(1, "--max-watchers=1 --max-watch-streams=2 --max-leases=1").await;
    let node = &cluster.nodes[0];
    let client = rpc(&cluster.nodes[0]);
    let watch = || client.open("Watch/Watch", "create_request { key: 'a' }");
    let mut first = watch().await.unwrap();
    assert!(!first.text().await.unwrap().contains("canceled"));
    let mut second = watch().await.unwrap();
    assert!(second.text().await.unwrap().contains("too many watchers"));
    assert!(watch().await.err().unwrap().message().contains("--max-watch-streams"));
    assert_eq!((shown(node, "watchers"), shown(node, "watch_streams")), ([1.0; 3], [2.0, 2.0, 1.0]));

    client.ok("Lease/LeaseGrant", "ID: 1 TTL: 600").await;
    assert!(client.call("Lease/LeaseGrant", "TTL: 600").await.unwrap_err().contains("--max-leases"));
    assert_eq!(shown(node, "leases"), [1.0; 3]);
    client.script("Lease/LeaseRevoke ID: 1\nLease/LeaseGrant TTL: 600").await;
}

#[tokio::test]
async fn watchers_of_one_stream_and_the_permit_of_a_stream_that_has_ended() {
    let cluster = filled(1, "--max-watchers-per-stream=1 --max-watch-streams=1").await;
    let node = &cluster.nodes[0];
    let mut client = WatchClient::connect(node.endpoint.clone()).await.unwrap();
    let two = || {
        futures_util::stream::repeat(WatchRequest { request_union: Some(CreateRequest(Default::default())) }).take(2)
    };
    let mut stream = client.watch(two()).await.unwrap().into_inner();
    for refused in [false, true] {
        assert_eq!(stream.message().await.unwrap().unwrap().canceled, refused);
    }
    assert_eq!(shown(node, "watchers_per_stream"), [1.0; 3]);
    drop(stream);
    until("the seat is free", async || client.watch(two()).await.is_ok()).await;
}

#[tokio::test]
async fn a_connection_too_many_waits() {
    let mut cluster = Cluster::new(1);
    cluster.nodes[0].add("--max-client-connections=2");
    cluster.start();
    let node = &mut cluster.nodes[0];
    let connections =
        [(); 3].map(|()| std::net::TcpStream::connect(node.endpoint.trim_start_matches("http://")).unwrap());
    node.logged("--max-client-connections\"");
    drop(connections);
    let [most, used, reached] = shown(node, "client_connections");
    assert!(most == 2.0 && 1.0 <= used && 1.0 <= reached, "{most} {used} {reached}");
}

#[tokio::test]
async fn long_reads_take_turns_and_pages_do_not() {
    let cluster = filled(1, "--max-long-reads=1 --max-txn-ops=5000").await;
    let node = &cluster.nodes[0];
    let client = rpc(&cluster.nodes[0]);
    let puts: String = (0..5_000).map(|key| format!("success {{ request_put {{ key: 'k{key}' }} }} ")).collect();
    client.ok("KV/Txn", &puts).await;
    let eight = |request| futures_util::future::join_all([request; 8].map(|request| client.ok("KV/Range", request)));
    eight("key: 'k' range_end: 'l' limit: 500").await;
    assert_eq!(shown(node, "long_reads"), [1.0, 0.0, 0.0]);
    until("two meet", async || {
        eight("key: 'k' range_end: 'l' limit: 500 sort_order: DESCEND").await;
        0.0 < shown(node, "long_reads")[2]
    })
    .await;
    assert_eq!(shown(node, "long_reads")[1], 0.0);
}

#[tokio::test]
async fn reads_that_wait_for_a_majority_are_counted() {
    let cluster = filled(2, "--max-waiting-reads=64").await;
    let node = &cluster.nodes[0];
    let client = rpc(&cluster.nodes[0]);
    assert_eq!(shown(node, "waiting_reads")[2], 0.0);
    cluster.nodes[1].pause();
    let reads = |count| futures_util::future::join_all((0..count).map(|_| client.call("KV/Range", "key: 'a'")));
    // Reads are admitted in groups, so only a first burst that fits is certain to fill the queue exactly.
    let overflow = async {
        until("they are at the limit", async || shown(node, "waiting_reads") == [64.0, 64.0, 0.0]).await;
        tokio::select! {
            biased;
            () = until("more are turned away", async || matches!(shown(node, "waiting_reads"), [64.0, 64.0, (1.0..)])) => {}
            _ = reads(136) => panic!("{:?}", shown(node, "waiting_reads")),
        }
    };
    tokio::select! {
        biased;
        () = overflow => {}
        _ = reads(64) => panic!("{:?}", shown(node, "waiting_reads")),
    }
}

#[tokio::test]
async fn only_small_commits_are_preceded_by_zeros() {
    let cluster = filled(1, "").await;
    let node = &cluster.nodes[0];
    let written = || {
        let counters = std::fs::read_to_string(format!("/proc/{}/io", node.pid())).unwrap();
        counters.lines().find_map(|line| line.strip_prefix("wchar: ")?.parse::<usize>().ok()).unwrap()
    };
    for (bytes, has_zeros) in [(64 << 10, true), (256 << 10, false)] {
        let before = written();
        for _ in 0..8 {
            rpc(node).ok("KV/Put", &format!("key: 'a' value: '{}'", "v".repeat(bytes))).await;
        }
        assert_eq!(2 * 8 * bytes < written() - before, has_zeros, "values of {bytes} bytes");
    }
}

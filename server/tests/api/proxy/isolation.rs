//! No client of the gRPC proxy can delay another one, or take more memory than the budget allows.

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use evenkeel_proto::etcdserverpb::kv_client::KvClient;
use evenkeel_raw_client::frames::{self, ACK, END_STREAM, SETTINGS, frame};
use evenkeel_raw_client::misbehavior;
use futures_util::{StreamExt, stream};

use super::{Proxy, revisions, watch};
use crate::support::rpc::{Rpc, parsed};
use crate::support::{Cluster, until};

/// Less than the 30 s after which a member ends the streams that block a connection.
const PROMPT: Duration = Duration::from_secs(20);

async fn start(member_flag: &str, proxy_flags: &[&str]) -> (Cluster, Proxy) {
    let mut cluster = Cluster::new(1);
    cluster.nodes[0].add(member_flag);
    cluster.start();
    let proxy = Proxy::start("grpc-proxy", &cluster, proxy_flags).await;
    (cluster, proxy)
}

/// Makes `count` calls, and accepts only the first few responses of each.
fn paused(proxy: &Proxy, method: &str, count: u32, requests: &[String]) -> TcpStream {
    let requests = Vec::from_iter(requests.iter().flat_map(|request| frames::message(&parsed(method, request))));
    let calls = misbehavior::calls(method, None, count, &requests, END_STREAM, 0);
    let mut socket = TcpStream::connect(&proxy.url["http://".len()..]).unwrap();
    socket.write_all(&[frames::preface(8 << 10), frame(SETTINGS, ACK, 0, &[]), calls].concat()).unwrap();
    socket
}

fn peak_mebibytes(proxy: &Proxy) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", proxy.process.id())).unwrap();
    status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1).unwrap().parse::<usize>().unwrap() >> 10
}

/// Returns a request for a watch that includes the key `k`, and differs for each number.
fn distinct_watch(number: usize) -> String {
    format!("create_request {{ key: 'k' range_end: 'l{number}' }}")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_client_delays_no_event_and_loses_none_of_its_own() {
    let (_cluster, proxy) = start("--max-bytes-per-connection=4000000", &[]).await;
    let _paused = paused(&proxy, "Watch/Watch", 1, &Vec::from_iter((0..20).map(distinct_watch)));
    proxy.has_member_watches(20).await;
    let mut late = watch(&Rpc::to(&proxy.url), &distinct_watch(20)).await;
    let mut prompt = [watch(&proxy.rpc, &distinct_watch(0)).await, watch(&proxy.rpc, &distinct_watch(21)).await];
    let mut kv = KvClient::connect(proxy.url.clone()).await.unwrap();
    for mut put in misbehavior::store(4) {
        put.key = "k".into();
        kv.put(put).await.unwrap();
        for watch in &mut prompt {
            assert!(tokio::time::timeout(PROMPT, watch.0.message()).await.unwrap().unwrap().is_some());
        }
    }
    // The feeds that nobody reads are closed.
    proxy.has_member_watches(2).await;
    for revision in 2..42 {
        let response = late.0.message().await.unwrap().unwrap();
        let response: evenkeel_proto::etcdserverpb::WatchResponse = response.transcode_to().unwrap();
        assert_eq!(Vec::from_iter(response.events.into_iter().map(|it| it.kv.unwrap().mod_revision)), [revision]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_responses_of_every_kind_stay_within_the_budget_while_another_client_is_served() {
    let (_cluster, proxy) = start("--unsafe-no-fsync", &["--max-bytes-in-flight=33554432"]).await;
    let mut kv = KvClient::connect(proxy.url.clone()).await.unwrap().max_decoding_message_size(usize::MAX);
    let puts = Vec::from_iter(misbehavior::store(6));
    for put in &puts {
        kv.put(put.clone()).await.unwrap();
    }
    let before = peak_mebibytes(&proxy);
    let all = "key: 'big/' range_end: 'big0'";
    for (method, request) in [
        ("KV/Range", all.to_owned()),
        ("KV/Txn", format!("success {{ request_range {{ {all} limit: 20 }} }}")),
        ("KV/RangeStream", all.to_owned()),
        ("Maintenance/Snapshot", String::new()),
        ("Watch/Watch", format!("create_request {{ {all} start_revision: 1 }}")),
    ] {
        let _paused = paused(&proxy, method, 100, &[request]);
        let mut peak = 0;
        until("the memory has stopped growing", async || {
            let list = tokio::time::timeout(PROMPT, kv.range(misbehavior::all())).await.expect(method).unwrap();
            assert!(list.get_ref().kvs.iter().map(|kv| &kv.value).eq(puts.iter().map(|put| &put.value)));
            std::mem::replace(&mut peak, peak_mebibytes(&proxy)) == peak
        })
        .await;
        assert!(peak <= before + 80, "{method}: from {before} to {peak} MiB");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn many_clients_and_streams_are_served_under_a_members_stream_limit() {
    let (_cluster, proxy) = start("--max-concurrent-streams=4", &[]).await;
    let mut watches = Vec::new();
    // More clients than get connections of their own, and then one with many streams.
    for number in 0..90 {
        let rpc = if number < 70 { Rpc::to(&proxy.url) } else { proxy.rpc.clone() };
        watches.push(watch(&rpc, &distinct_watch(number)).await);
    }
    let mut renewals = Vec::new();
    for _ in 0..10 {
        renewals.push(proxy.rpc.open("Lease/LeaseKeepAlive", "ID: 1").await.unwrap());
        renewals.last_mut().unwrap().text().await.unwrap();
    }
    proxy.rpc.ok("KV/Put", "key: 'k'").await;
    for watch in &mut watches {
        assert_eq!(revisions(watch, 1).await, [2]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_with_too_many_watchers_leaves_memory_for_others() {
    let (_cluster, proxy) = start("--unsafe-no-fsync", &["--max-bytes-in-flight=2097152"]).await;
    let requests = stream::iter(0..1_000).map(|number| parsed("Watch/Watch", &distinct_watch(number)));
    let mut greedy = proxy.rpc.stream("Watch/Watch", requests).await.unwrap();
    while !greedy.text().await.unwrap().contains("memory budget") {}
    watch(&Rpc::to(&proxy.url), &distinct_watch(0)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_response_passes_more_paused_clients_than_have_their_own_connections() {
    let (_cluster, proxy) = start("--max-bytes-per-connection=4000000", &["--max-bytes-in-flight=33554432"]).await;
    proxy.rpc.ok("KV/Put", &format!("key: 'k' value: '{}'", "x".repeat(200_000))).await;
    let _paused = Vec::from_iter((0..100).map(|_| paused(&proxy, "KV/Range", 4, &["key: 'k'".into()])));
    let ranges = || crate::support::web::metric(&proxy.url, "/proxy/metrics", "etcd_grpc_proxy_cache_misses_total");
    until("the calls have begun", async || 300.0 <= ranges()).await;
    // Calls count as a backlog only from a certain age.
    tokio::time::sleep(Duration::from_millis(500)).await;
    tokio::time::timeout(PROMPT, proxy.rpc.ok("KV/Range", "key: 'k'")).await.unwrap();
}

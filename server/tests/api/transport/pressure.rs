//! Tests of clients that flood the server, never read, or request a lot of data at once. Only the flooding clients lose
//! their connection, and no client blocks another.

use std::io::Write;

use evenkeel_proto::etcdserverpb as pb;
use evenkeel_raw_client::frames::{self, DATA, END_STREAM, Flood, HEADERS, WIDE, frame};
use futures_util::future::join_all;
use pb::kv_client::KvClient;

use super::accounts::counts;
use super::ours;
use super::raw::{Client, Socket, path, put, request};
use crate::support::{Cluster, TIMEOUT};

const MIB: usize = 1 << 20;

/// A writer, a reader and a watcher are served.
fn goes_on(bystander: &mut Client) {
    let watch = bystander.watch();
    assert_eq!(bystander.call("KV/Put", &[], &put(MIB)).status(), "200 0");
    assert_eq!(bystander.next::<pb::WatchResponse>(watch).0.events.len(), 1);
    assert!(MIB < bystander.ok("KV/Range", "key: 'k'").body.len());
}

pub fn peak_mebibytes(cluster: &Cluster) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", cluster.nodes[0].pid())).expect("it runs");
    status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1).unwrap().parse::<usize>().unwrap() >> 10
}

#[test]
fn a_flood_loses_its_connection_and_nobody_else_does() {
    /// Five times what any limit allows.
    const BURSTS_MAX: u32 = 1_000;
    let cluster = ours("");
    let mut bystander = Client::to(&cluster);
    for (flood, reason) in [
        (Flood::Continuations, "continuation_flood"),
        (Flood::Pings, "ping_flood"),
        (Flood::Settings, "settings_flood"),
        (Flood::EmptyFrames, "empty_frame_flood"),
        (Flood::Resets, "reset_flood"),
    ] {
        let socket = Socket::to(&cluster, WIDE);
        let mut writer = socket.0.try_clone().expect("a descriptor");
        let reader = std::thread::spawn(|| socket.count());
        let is_cut = (0..BURSTS_MAX).any(|turn| reader.is_finished() || writer.write_all(&flood.burst(turn)).is_err());
        assert!(is_cut, "{flood:?}");
        reader.join().expect("the connection ends");
        counts(&cluster, &[(&format!("evenkeel_connections_closed_total {reason}"), 1)]);
        goes_on(&mut bystander);
    }
}

#[test]
fn a_client_that_reads_nothing_costs_bounded_memory_and_stops_nobody() {
    /// Each has an answer of at least 1 MiB.
    const CALLS: u32 = 1_000;
    const GROWTH_MEBIBYTES_MAX: usize = 400;
    let mut too_dear = Vec::new();
    // Its windows stay shut, or its socket fills.
    for (name, text, flags, window) in [
        ("KV/Range", "key: 'k'", END_STREAM, 0),
        ("KV/Range", "key: 'a' range_end: 'z'", END_STREAM, WIDE),
        ("KV/Txn", "success { request_range { key: 'k' } }", END_STREAM, WIDE),
        ("Watch/Watch", "create_request { key: 'k' start_revision: 1 }", 0, 0),
    ] {
        let cluster = ours("");
        goes_on(&mut Client::to(&cluster));
        let before = peak_mebibytes(&cluster);
        let mut deaf = Socket::to(&cluster, window);
        let path = path(name);
        let request = request(name, text);
        let call = |stream| [frames::headers(stream, 0, &frames::call(&path)), frame(DATA, flags, stream, &request)];
        deaf.send(&(1..2 * CALLS).step_by(2).flat_map(call).collect::<Vec<_>>().concat());
        deaf.until(HEADERS);
        goes_on(&mut Client::to(&cluster));
        comes_to_rest(&cluster);
        let growth = peak_mebibytes(&cluster) - before;
        if GROWTH_MEBIBYTES_MAX < growth {
            too_dear.push(format!("{name} {text}, window {window}: {growth} MiB"));
        }
    }
    assert!(too_dear.is_empty(), "{too_dear:#?}");
}

/// Waits until the member answers a good many reads without growing.
pub fn comes_to_rest(cluster: &Cluster) {
    let mut client = Client::to(cluster);
    let mut peak = 0;
    while std::mem::replace(&mut peak, peak_mebibytes(cluster)) < peak {
        (0..50).for_each(|_| _ = client.ok("KV/Range", "key: 'none'"));
    }
}

#[tokio::test]
async fn three_hundred_large_puts_and_gets_at_once_on_one_connection_all_succeed() {
    const CALLS: usize = 300;
    let cluster = ours("");
    let kv = KvClient::connect(cluster.nodes[0].endpoint.clone()).await.expect("it serves");
    let bytes: bytes::Bytes = (0..MIB + CALLS).map(|at| (at % 251) as u8).collect();
    let put_and_get = async |number: usize| {
        let mut kv = kv.clone();
        let key = number.to_string();
        let value = bytes.slice(number..number + MIB);
        let put = pb::PutRequest { key: key.clone().into(), value: value.clone(), ..Default::default() };
        kv.put(put).await.expect("a put");
        let read = kv.range(pb::RangeRequest { key: key.into(), ..Default::default() }).await.expect("a get");
        assert!(read.get_ref().kvs[0].value == value, "another value for {number}");
    };
    tokio::time::timeout(2 * TIMEOUT, join_all((0..CALLS).map(put_and_get))).await.expect("none is stuck");
}

#[test]
fn calls_beyond_a_connections_share_wait_and_all_are_answered() {
    const CALLS: u32 = 50;
    let cluster = ours("--max-calls-per-connection=2");
    let mut socket = Socket::to(&cluster, WIDE);
    let path = path("KV/Put");
    let call = |stream| [frames::headers(stream, 0, &frames::call(&path)), frame(DATA, END_STREAM, stream, &put(1))];
    socket.send(&(1..2 * CALLS).step_by(2).flat_map(call).collect::<Vec<_>>().concat());
    (0..CALLS).for_each(|_| _ = socket.until(DATA));
    counts(
        &cluster,
        &[("evenkeel_limit_used calls_per_connection", 2), ("grpc_server_handled_total Put OK", CALLS.into())],
    );
}

#[test]
fn a_request_beyond_a_connections_bytes_is_refused_and_others_go_on() {
    let cluster = ours("--max-bytes-per-connection=10000");
    let mut client = Client::to(&cluster);
    client.open("KV/Put", &[], &put(30_000)[..20_000], false);
    let refused = client.call("KV/Put", &[], &put(1)).status();
    assert_eq!(refused, "200 8 evenkeel: too many bytes in flight on this connection");
    goes_on(&mut Client::to(&cluster));
    counts(&cluster, &[("evenkeel_limit_reached_total bytes_per_connection", 1)]);
}

#[test]
fn new_watches_of_a_client_that_reads_nothing_wait_for_room() {
    const STREAMS: u32 = 50;
    // Room for 2 MiB of responses beside the largest.
    let cluster = ours(&format!("--max-bytes-per-connection={}", 16 * MIB));
    assert_eq!(Client::to(&cluster).call("KV/Put", &[], &put(MIB)).status(), "200 0");
    let mut deaf = Socket::to(&cluster, 0);
    let path = path("Watch/Watch");
    let create = request("Watch/Watch", "create_request { key: 'k' start_revision: 2 }");
    for stream in (1..2 * STREAMS).step_by(2) {
        deaf.send(&[frames::headers(stream, 0, &frames::call(&path)), frame(DATA, 0, stream, &create)].concat());
        deaf.until(HEADERS);
    }
    // Three were told that they are created, and their event.
    counts(&cluster, &[("grpc_server_started_total Watch", STREAMS.into()), ("grpc_server_msg_sent_total Watch", 6)]);
}

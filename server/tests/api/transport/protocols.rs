//! Tests that HTTP/1, JSON over HTTP/2, WebSocket and reflection have the memory budget and the stall policy of gRPC.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::{Duration, Instant};

use evenkeel_raw_client::frames::{self, DATA, WIDE, frame};
use evenkeel_raw_client::matrix::{Behavior, Protocol, Script, websocket_frame, websocket_upgrade};
use serde_json::Value;
use tokio_tungstenite::tungstenite;

use super::budget::{filled, metric, until};
use super::pressure::peak_mebibytes;
use super::raw::{Client, Socket, put};
use super::{ours, tcp};
use crate::support::Cluster;
use crate::support::web::{self, Response};

const MIB: usize = 1 << 20;
const PROTOCOLS: [Protocol; 4] = [Protocol::Grpc, Protocol::Http1, Protocol::Http2, Protocol::WebSocket];
const ALL: &str = r#"{"key":"YmlnLw==","range_end":"YmlnMA==","prev_kv":true}"#;

fn used(cluster: &Cluster) -> usize {
    metric(cluster, "evenkeel_limit_used")
}

#[test]
fn a_long_queue_of_stalled_uploads_does_not_block_a_large_put() {
    let cluster = ours(&format!("--max-bytes-in-flight={}", 128 * MIB));
    let scripts = PROTOCOLS.map(|it| Script::new(it, Behavior::StalledUpload));
    let sockets = [(); 100].map(|()| tcp(&cluster.nodes[0].endpoint));
    std::thread::scope(|scope| {
        for (script, socket) in scripts.iter().cycle().zip(&sockets) {
            scope.spawn(move || script.send(socket));
        }
        // An upload that arrives after the put would be newer, and go first.
        until("all uploads have arrived", || {
            let waiting = metric(&cluster, "evenkeel_limit_reached_total");
            std::thread::sleep(Duration::from_secs(1));
            60 <= waiting && waiting == metric(&cluster, "evenkeel_limit_reached_total")
        });
        let began = Instant::now();
        // It is larger than they are, so fair queuing alone would serve it last, after a minute.
        assert_eq!(Client::to(&cluster).call("KV/Put", &[], &put(MIB + MIB * 2 / 5)).status(), "200 0");
        assert!(began.elapsed() < Duration::from_secs(25), "{:?}", began.elapsed());
        sockets.iter().for_each(|socket| _ = socket.shutdown(Shutdown::Both));
    });
    until("the budget is free again", || used(&cluster) < MIB);
}

#[test]
fn incomplete_messages_of_streams_lose_their_memory_when_it_is_short() {
    let cluster = filled(0);
    let start = websocket_frame(0x01, format!(r#"{{"comment":"{}"#, "a".repeat(MIB)).as_bytes(), [0; 4]);
    let sockets = [(); 19].map(|()| {
        let mut socket = tcp(&cluster.nodes[0].endpoint);
        socket.write_all(&[websocket_upgrade("/v3/watch").as_bytes(), &start].concat()).unwrap();
        socket.set_nonblocking(true).unwrap();
        socket
    });
    let has_reason = |socket: &TcpStream| {
        let mut text = [0; 1_000];
        socket.peek(&mut text).is_ok() && String::from_utf8_lossy(&text).contains("the request has stalled")
    };
    until("a stalled stream is ended", || sockets.iter().any(has_reason) && used(&cluster) < 17 * MIB);
}

#[test]
fn idle_streams_keep_no_memory_of_large_messages() {
    let cluster = filled(0);
    let script = Script::new(Protocol::WebSocket, Behavior::IdleAfterLarge);
    let _sockets = [(); 4].map(|()| {
        let socket = tcp(&cluster.nodes[0].endpoint);
        let mut start = [0; 20];
        script.send(&socket).unwrap();
        Response::read(&socket).body.read_exact(&mut start).unwrap();
        assert!(String::from_utf8_lossy(&start).contains("result"));
        socket
    });
    until("the buffers are free", || used(&cluster) < MIB);
}

#[test]
fn reflection_streams_cost_little_memory() {
    let cluster = filled(0);
    let fields = frames::call("/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo");
    let before = peak_mebibytes(&cluster);
    let list_services = frames::prefixed(0, b"\x3a\x01*");
    let _sockets = [(); 5].map(|()| {
        let mut socket = Socket::to(&cluster, WIDE);
        for stream in (1..200).step_by(2) {
            socket.send(&[frames::headers(stream, 0, &fields), frame(DATA, 0, stream, &list_services)].concat());
            socket.until(DATA);
        }
        socket
    });
    let growth = peak_mebibytes(&cluster) - before;
    assert!(growth < 30, "{growth} MiB");
}

#[test]
fn json_responses_that_do_not_fit_into_the_budget_are_streamed() {
    let cluster = filled(9);
    let url = &cluster.nodes[0].endpoint;
    let (mut socket, _) = tungstenite::client("ws://localhost/v3/kv/range", tcp(url)).unwrap();
    socket.send(ALL.into()).unwrap();
    let range: Value = socket.read().unwrap().to_text().unwrap().parse().unwrap();
    assert_eq!((range["kvs"].as_array().map(Vec::len), &range["count"]), (Some(90), &"90".into()));
    let (status, delete) = web::post(url, "kv/deleterange", &[], ALL);
    assert!(status == 200 && delete["deleted"] == "90" && delete["prev_kvs"] == range["kvs"], "{status}");
}

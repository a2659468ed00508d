//! Fuzzes the input of an HTTP/1 connection and of a WebSocket. The first byte of an input selects the size of the chunks in which the
//! rest arrives.
//!
//! Invariants: the requests and their bodies do not depend on how the input is split, and no body is longer than the input.

use std::time::Duration;

use bytes::BytesMut;
use evenkeel::transport::http1::Connection;
use evenkeel_http2::Event;

use crate::Verdict;

const UPGRADE: &[u8] = b"GET / HTTP/1.1\r\nSec-WebSocket-Key: a\r\n\r\n";

/// Returns the path and the body of each request, and whether the connection is still open.
fn requests(bytes: &[u8], chunk_bytes: usize) -> (Vec<[Vec<u8>; 2]>, bool) {
    let mut connection = Connection::new(Duration::ZERO, Duration::ZERO);
    let mut input = BytesMut::new();
    let mut requests: Vec<[Vec<u8>; 2]> = Vec::new();
    for chunk in bytes.chunks(chunk_bytes) {
        input.extend_from_slice(chunk);
        while let Some(event) = connection.receive(&mut input, Duration::ZERO) {
            match event {
                Event::Headers { stream, .. } => {
                    requests.push([connection.headers().get(":path").expect("it is a request").into(), Vec::new()]);
                    if connection.headers().get("sec-websocket-key").is_some() {
                        connection.upgrade(None);
                    } else if connection.headers().get(":method") == Some(b"POST") {
                        connection.accept(false);
                    }
                    connection.grant(stream, bytes.len());
                }
                Event::Data { stream, end: true, .. } => connection.send_headers(stream, &[(b":status", b"200")], true),
                Event::Data { data, .. } => requests.last_mut().expect("a head came first")[1].extend(data),
                _ => panic!("HTTP/1 has no other events"),
            }
            let written = connection.output().len();
            connection.sent(written);
        }
    }
    (requests, !connection.is_done())
}

fn check_after(start: &[u8], input: &[u8]) -> Verdict {
    let [chunk_bytes, rest @ ..] = input else { return Err("too short".into()) };
    let bytes = [start, rest].concat();
    let (at_once, is_open) = requests(&bytes, usize::MAX);
    assert_eq!(at_once, requests(&bytes, 1 + usize::from(*chunk_bytes)).0);
    assert!(at_once.iter().map(|[_, body]| body.len()).sum::<usize>() <= rest.len());
    if is_open { Ok(()) } else { Err("closed".into()) }
}

pub fn check(input: &[u8]) -> Verdict {
    check_after(&[], input)
}

pub fn seeds() -> Vec<Vec<u8>> {
    let requests = [
        "\0POST /a HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: 2\r\n\r\n{}",
        "POST /b HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n2;a\r\n{}\r\n0\r\nA: b\r\n\r\n",
        "HEAD /c HTTP/1.0\nConnection: keep-alive\nContent-Length: 1\n\na",
    ];
    vec![requests.concat().into()]
}

pub fn check_websocket(input: &[u8]) -> Verdict {
    check_after(UPGRADE, input)
}

pub fn websocket_seeds() -> Vec<Vec<u8>> {
    // A message in three frames with each form of length, a ping between them, and another message.
    vec![b"\0\x01\x82maskab\x89\x81maskp\0\xfe\0\x05maskcdefg\x80\xff\0\0\0\0\0\0\0\x01maskh\x82\x82maskij".into()]
}

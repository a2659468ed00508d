//! Fuzzes the JSON gateway's input: a request body, and the bytes of a WebSocket connection. The first byte of an input
//! selects the route, and the second the size of the chunks in which the rest arrives.
//!
//! Invariants: the requests in a body do not depend on how it is split into chunks, and a request that is converted back
//! to JSON is parsed to the same message. A WebSocket session ends with its input, and no message exceeds the limit.

use std::sync::{Arc, Mutex};

use evenkeel::ports::gateway::fuzz_requests;
use evenkeel::transport::call::{Piece, Requests, Work};
use evenkeel::transport::websocket;
use futures_util::{FutureExt, StreamExt};

use crate::Verdict;

const BYTES_MAX: usize = 4 << 10;
/// Every route accepts this, because unknown fields are ignored.
const BODY: &str = r#"{"key":"YQ==","rangeEnd":"Y\r\ng","limit":"50e-1","ID":7.5e+18,"name":"YWJj","perm":{"permType":"WRITE"},
    "compare":[{"key":"YQ==","target":2,"mod_revision":1.0}],"success":[{"request_txn":{"failure":[{"request_put":{}}]}}],
    "create_request":{"key":"\u0059Q==","filters":["NOPUT",1]},"peerURLs":["http://a:1"],"other":[null,"\"}"]} {}"#;
/// There are fewer routes than this.
const ROUTES_MAX: u8 = 64;

pub fn check_json(input: &[u8]) -> Verdict {
    let [route, chunk_bytes, body @ ..] = input else { return Err("too short".into()) };
    let (route, chunks) = (usize::from(*route), Vec::from_iter(body.chunks(1 + usize::from(*chunk_bytes))));
    let requests = fuzz_requests(route, &chunks, BYTES_MAX);
    assert_eq!(requests, fuzz_requests(route, &[body], BYTES_MAX));
    for (request, json) in &requests {
        let again = fuzz_requests(route, &[json], usize::MAX);
        assert!(matches!(&again[..], [(same, _)] if same == request), "{}", String::from_utf8_lossy(json));
    }
    if requests.is_empty() { Err("no request".into()) } else { Ok(()) }
}

pub fn json_seeds() -> Vec<Vec<u8>> {
    (0..ROUTES_MAX).map(|route| [&[route, route], BODY.as_bytes()].concat()).collect()
}

pub fn check_websocket(input: &[u8]) -> Verdict {
    let [route, _, frames @ ..] = input else { return Err("too short".into()) };
    let received = Arc::new(Mutex::new(Vec::new()));
    let messages = received.clone();
    let echo = move |requests: Requests| -> Work {
        Box::pin(requests.map(move |message| {
            let message = message.expect("a session only delivers messages");
            assert!(message.len() <= BYTES_MAX);
            messages.lock().expect("not poisoned").push(message);
            Piece::Part("{}".into(), Default::default())
        }))
    };
    let mut session = Box::pin(websocket::serve(tokio::io::join(frames, tokio::io::sink()), BYTES_MAX, echo, || {}));
    assert!((0..=2 * frames.len()).any(|_| (&mut session).now_or_never().is_some()), "the session outlives its input");
    let body = received.lock().expect("not poisoned").concat();
    check_json(&[&[*route, u8::MAX], &body[..]].concat())
}

pub fn websocket_seeds() -> Vec<Vec<u8>> {
    // A masked frame whose mask is zero.
    let frame = |head: u8, payload: &[u8]| match u8::try_from(payload.len()) {
        Ok(len @ ..126) => [&[head, 0x80 | len, 0, 0, 0, 0], payload].concat(),
        _ => [&[head, 0x80 | 126][..], &(payload.len() as u16).to_be_bytes(), &[0; 4], payload].concat(),
    };
    let (first, rest) = BODY.as_bytes().split_at(20);
    let frames = [
        frame(0x01, first),
        frame(0x89, b"ping"),
        frame(0x80, rest),
        frame(0x82, b"{}"),
        frame(0x81, b"{}"),
        frame(0x88, &[3, 232]),
    ];
    vec![[&[0, 0], &frames.concat()[..]].concat()]
}

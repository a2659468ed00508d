//! Fuzzes the JSON gateway's input: a request body. The first byte of an input
//! selects the route, and the second the size of the chunks in which the rest arrives.
//!
//! Invariants: the requests in a body do not depend on how it is split into chunks, and a request that is converted back
//! to JSON is parsed to the same message.

use evenkeel::ports::gateway::fuzz_requests;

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
    let route = usize::from(*route);
    let chunks = Vec::from_iter(body.chunks(1 + usize::from(*chunk_bytes)));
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

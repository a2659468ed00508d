//! Tests of HTTP/1 framing, connection reuse and redirects. Most of them also run against etcd.

use std::io::{Read, Write};
use std::net::Shutdown;

use super::pages::{http, once};
use super::{ours, ours_and_etcd, tcp};
use crate::support::web::{self, Response};

const RANGE: &str = "POST /v3/kv/range HTTP/1.1\r\nHost: x\r\n";
const KEY: &str = r#"{"key":"YQ=="}"#;
const LAST: &str = "GET /version HTTP/1.1\r\nHost: x\r\nConnection: close";

fn statuses(responses: &str) -> String {
    Vec::from_iter(responses.split("HTTP/1.").skip(1).map(|response| &response[2..5])).join(" ")
}

#[test]
fn requests_are_framed_and_redirected_as_by_etcd() {
    for cluster in ours_and_etcd("") {
        let chunked = format!("{RANGE}Transfer-Encoding: chunked\r\n\r\n");
        for (request, expected) in [
            (format!("{RANGE}Content-Length: 14\r\n\r\n{KEY}\r\n").repeat(2), "200 200 200"),
            (format!("{RANGE}content-LENGTH: 14\r\nContent-Length: 14\r\n\r\n{KEY}"), "200 200"),
            (format!("{RANGE}Content-Length: 100014\r\n\r\n{KEY}{}", " ".repeat(100_000)), "200 200"),
            (format!("{chunked}00E;a=b\r\n{KEY}\r\n0\r\nA: b\r\n\r\n"), "200 200"),
            ("GET /version HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\n\r\n".into(), "200 200"),
            ("GET /version HTTP/1.0\r\nConnection: Keep-Alive\r\n\r\n".into(), "200 200"),
            ("GET http://x/version HTTP/1.1\nHost: x\n\n".into(), "200 200"),
            ("POST /none HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\nGET".into(), "404 200"),
            (format!("{RANGE}Content-Length: 14\r\nContent-Length: 0\r\n\r\n{KEY}"), "400"),
            (format!("{RANGE}Content-Length: +14\r\n\r\n{KEY}"), "400"),
            (format!("{RANGE}Content-Length : 14\r\n\r\n{KEY}"), "400"),
            (format!("{RANGE}Transfer-Encoding: gzip, chunked\r\n\r\n"), "501"),
            (format!("{chunked}E\n{KEY}\r\n0\r\n\r\n"), "400"),
            (format!("{chunked}10000000000000000\r\n"), "400"),
        ] {
            assert_eq!(statuses(&once(&cluster, &format!("{request}{LAST}"))), expected, "{request:.200}");
        }
        let mut socket = tcp(&cluster.nodes[0].endpoint);
        for (path, location) in [
            ("//health?a=//", "/health?a=//"),
            ("/v3//kv/./range", "/v3/kv/range"),
            ("/../a/../b//", "/b/"),
            ("//", "/"),
        ] {
            let response = http(&mut socket, &format!("POST {path}")).to_lowercase();
            assert!(
                response.starts_with("http/1.1 307") && response.contains(&format!("location: {location}\r")),
                "{response}"
            );
        }
        // The client reads only after it has sent everything.
        let too_large = format!(r#"{{"key":"YQ==","value":"{}"}}"#, "A".repeat(12_000_000));
        let (status, error) = web::post(&cluster.nodes[0].endpoint, "kv/put", &[], &too_large);
        assert!(status == 429 && error.to_string().contains("larger than max"), "{error}");
    }
}

#[test]
fn a_connection_survives_a_late_last_chunk_and_a_half_close() {
    let cluster = ours("");
    let mut socket = tcp(&cluster.nodes[0].endpoint);
    write!(socket, "{RANGE}Transfer-Encoding: chunked\r\n\r\nE\r\n{KEY}\r\n").unwrap();
    let mut first = Response::read(socket.try_clone().unwrap());
    assert!(first.status == 200 && !first.head.contains("close"), "{}", first.head);
    write!(socket, "0\r\n\r\n{RANGE}Content-Length: 14\r\n\r\n{KEY}{RANGE}Content-Length: 14\r\n\r\n{{").unwrap();
    socket.shutdown(Shutdown::Write).unwrap();
    let mut rest = String::new();
    first.body.read_to_string(&mut rest).unwrap();
    assert_eq!(statuses(&rest), "200 400");
}

#[test]
fn a_client_that_waits_is_asked_for_an_oversized_body_before_it_is_rejected() {
    let cluster = ours("--max-request-bytes=1000");
    let mut socket = tcp(&cluster.nodes[0].endpoint);
    let mut responses = String::new();
    let body = " ".repeat(20 << 20);
    write!(socket, "{RANGE}Expect: 100-continue\r\nContent-Length: {}\r\n\r\n{body}{LAST}\r\n\r\n", body.len())
        .unwrap();
    socket.read_to_string(&mut responses).unwrap();
    assert_eq!(statuses(&responses), "100 429 200");
}

#[test]
fn metrics_are_compressed_on_request() {
    for cluster in ours_and_etcd("") {
        for (accepted, is_compressed) in
            [("gzip", true), ("deflate, gzip;q=0.5", true), ("gzip;q=0", false), ("br", false)]
        {
            let mut socket = tcp(&cluster.nodes[0].endpoint);
            let mut text = String::new();
            write!(socket, "GET /metrics HTTP/1.0\r\nAccept-Encoding: {accepted}\r\n\r\n").unwrap();
            let mut response = Response::read(socket);
            assert_eq!(response.head.contains("content-encoding: gzip"), is_compressed, "{accepted}");
            match is_compressed {
                true => flate2::read::GzDecoder::new(response.body).read_to_string(&mut text).unwrap(),
                false => response.body.read_to_string(&mut text).unwrap(),
            };
            assert!(text.contains("etcd_server_has_leader 1"));
        }
    }
}

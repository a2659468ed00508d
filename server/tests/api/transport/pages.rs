//! Tests of plain HTTP on the client port: load balancer health checks, metric scrapes and browser requests.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use super::raw::Client;
use super::{ours, ours_and_etcd, tcp};
use crate::support::Cluster;

/// Method, path, status, body.
const PAGES: [(&str, &str, &str, &str); 6] = [
    ("OPTIONS", "/", "200", ""),
    ("OPTIONS", "/v3/kv/range", "200", ""),
    ("GET", "/health?serializable=true", "200", r#"{"health":"true","reason":""}"#),
    ("HEAD", "/metrics", "200", ""),
    ("GET", "/", "404", "404 page not found\n"),
    ("POST", "/version", "405", "Method Not Allowed\n"),
];
const CORS: [(&str, &str); 3] = [
    ("access-control-allow-origin", "*"),
    ("access-control-allow-methods", "POST, GET, OPTIONS, PUT, DELETE"),
    ("access-control-allow-headers", "accept, content-type, authorization"),
];

/// Sends these lines, and reads until the server closes.
pub fn once(cluster: &Cluster, request: &str) -> String {
    let mut stream = tcp(&cluster.nodes[0].endpoint);
    let mut answer = String::new();
    stream.write_all(format!("{request}\r\n\r\n").as_bytes()).expect("sent");
    stream.read_to_string(&mut answer).expect("an answer, and the end");
    answer
}

/// Asks one thing and leaves the connection open.
pub fn http(stream: &mut TcpStream, request: &str) -> String {
    stream.write_all(format!("{request} HTTP/1.1\r\nHost: x\r\n\r\n").as_bytes()).expect("sent");
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    let mut length = 0;
    while !head.ends_with("\r\n\r\n") {
        let from = head.len();
        assert!(0 < stream.read_line(&mut head).expect("an answer"), "{head}");
        let line = head[from..].to_ascii_lowercase();
        length =
            line.strip_prefix("content-length: ").map_or(length, |length| length.trim().parse().expect("a length"));
    }
    let mut body = vec![0; if request.starts_with("HEAD") { 0 } else { length }];
    stream.read_exact(&mut body).expect("the body");
    assert!(stream.buffer().is_empty(), "more than was announced");
    head + &String::from_utf8_lossy(&body)
}

#[test]
fn the_head_is_answered_without_a_body() {
    let cluster = Cluster::serving(1);
    let mut stream = tcp(&cluster.nodes[0].endpoint);
    for path in ["/health", "/metrics", "/readyz"] {
        let answer = http(&mut stream, &format!("HEAD {path}"));
        assert!(answer.starts_with("HTTP/1.1 200 OK\r\n") && answer.ends_with("\r\n\r\n"), "{answer}");
    }
    assert!(http(&mut stream, "GET /health").ends_with(r#"{"health":"true","reason":""}"#));
}

#[test]
fn pages_are_served_over_http_1_0_and_1_1_to_any_origin() {
    for cluster in ours_and_etcd("") {
        for (version, more) in [("1.0", ""), ("1.1", "\r\nHost: x\r\nOrigin: http://page.test\r\nConnection: close")] {
            for (method, path, status, body) in PAGES {
                let answer = once(&cluster, &format!("{method} {path} HTTP/{version}{more}"));
                assert!(answer.starts_with(&format!("HTTP/{version} {status} ")), "{method} {path}: {answer}");
                assert_eq!(answer.split_once("\r\n\r\n").expect("a head").1, body, "{method} {path}");
                for (name, value) in CORS {
                    let line = format!("{name}: {value}");
                    assert!(answer.lines().any(|it| it.eq_ignore_ascii_case(&line)), "{method} {path}: {answer}");
                }
            }
        }
    }
}

/// The reference does so only with TLS.
#[test]
fn pages_are_served_over_http_2_between_calls() {
    let cluster = ours("");
    let mut client = Client::to(&cluster);
    for (method, path, status, body) in PAGES {
        let fields = [(":method", method), (":scheme", "http"), (":path", path), (":authority", "x")];
        let stream = client.send(&fields, &[], true);
        let answer = client.end(stream);
        assert_eq!((answer.status().as_str(), &answer.body[..]), (status, body.as_bytes()), "{method} {path}");
        assert_eq!(CORS.map(|(name, _)| (name, answer.field(name))), CORS, "{method} {path}");
        client.ok("KV/Range", "key: 'k'");
    }
}

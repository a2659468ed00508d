//! A minimal HTTP/1 client for the JSON gateway, which shares no code with the server.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use serde_json::Value;

use super::TIMEOUT;

/// Connects to the host and port of `url`.
pub fn connect(url: &str) -> TcpStream {
    let stream = TcpStream::connect(url.split_once("://").unwrap().1).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream
}

/// A response whose head has been read.
pub struct Response<S = TcpStream> {
    /// The status code.
    pub status: u16,
    /// The header lines, in lowercase.
    pub head: String,
    /// The connection, at the start of the body.
    pub body: BufReader<S>,
}

impl<S: Read> Response<S> {
    /// Reads the head.
    pub fn read(stream: S) -> Response<S> {
        let mut body = BufReader::new(stream);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(body.read_line(&mut head).unwrap(), 0, "the connection ended after {head:?}");
        }
        Response { status: head[9..12].parse().unwrap(), head: head.to_lowercase(), body }
    }

    /// Returns the next line of the body as JSON, or `Null` at its end. The sizes of chunks are skipped.
    pub fn json(&mut self) -> Value {
        loop {
            let mut line = String::new();
            if self.body.read_line(&mut line).unwrap_or(0) == 0 || line == "0\r\n" {
                return Value::Null;
            }
            if !line.ends_with("\r\n") {
                return serde_json::from_str(&line).unwrap_or_else(|_| line.trim().into());
            }
        }
    }
}

/// Sends a request such as `POST /v3/kv/put HTTP/1.0`. Each of `headers` is a complete line.
pub fn send<S: Read + Write>(mut stream: S, line: &str, headers: &[&str], body: &str) -> Response<S> {
    let headers = String::from_iter(headers.iter().map(|header| format!("{header}\r\n")));
    let request = format!("{line}\r\nHost: localhost\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).expect("the server reads even a request that it rejects");
    Response::read(stream)
}

/// Posts to a route below `/v3/`, and returns the status and the first JSON value of the response.
pub fn post(url: &str, route: &str, headers: &[&str], body: &str) -> (u16, Value) {
    let mut response = send(connect(url), &format!("POST /v3/{route} HTTP/1.0"), headers, body);
    (response.status, response.json())
}

/// Returns the value of an unlabeled metric at `path`.
pub fn metric(url: &str, path: &str, name: &str) -> f64 {
    let page = super::page(url, path);
    page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok()).expect(name)
}

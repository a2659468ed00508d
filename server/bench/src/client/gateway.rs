//! The clients of the JSON gateway. Each has its own HTTP/1.1 connection, which it keeps open, as Patroni does.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::client::workload::{put, scatter};
use crate::error::Error;

pub struct HttpConnection {
    socket: BufReader<TcpStream>,
    address: String,
}

impl HttpConnection {
    pub async fn open(address: &str) -> Result<HttpConnection, Error> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        Ok(HttpConnection { socket: BufReader::new(socket), address: address.to_owned() })
    }

    /// Sends a request and returns the body of the response, which must have the status 200.
    pub async fn send(&mut self, method: &str, path: &str, body: &str) -> Result<String, Error> {
        let host = &self.address;
        let length = body.len();
        let request = format!("{method} {path} HTTP/1.1\r\nHost: {host}\r\nContent-Length: {length}\r\n\r\n{body}");
        self.socket.write_all(request.as_bytes()).await?;
        let status = self.line().await?;
        let mut length = None;
        while let Some((name, value)) = self.line().await?.split_once(':') {
            if name.eq_ignore_ascii_case("content-length") {
                length = Some(value.trim().parse()?);
            }
        }
        let body = match length {
            Some(length) => self.text(length).await?,
            None => self.chunks().await?,
        };
        if status.contains(" 200 ") { Ok(body) } else { Err(format!("{path}: {status}: {body}").into()) }
    }

    async fn line(&mut self) -> Result<String, Error> {
        let mut line = String::new();
        if self.socket.read_line(&mut line).await? == 0 {
            return Err("the server closed an HTTP connection".into());
        }
        line.truncate(line.trim_end().len());
        Ok(line)
    }

    async fn text(&mut self, length: usize) -> Result<String, Error> {
        let mut bytes = vec![0; length];
        self.socket.read_exact(&mut bytes).await?;
        Ok(String::from_utf8(bytes)?)
    }

    async fn chunks(&mut self) -> Result<String, Error> {
        let mut body = String::new();
        loop {
            let length = usize::from_str_radix(&self.line().await?, 16)?;
            body += &self.text(length).await?;
            // A chunk ends with an empty line. The last one may have trailers before it.
            while !self.line().await?.is_empty() {}
            if length == 0 {
                return Ok(body);
            }
        }
    }
}

#[derive(Clone, Copy)]
pub enum Operation {
    Get,
    Put,
}

impl Operation {
    pub fn label(self) -> &'static str {
        match self {
            Operation::Get => "Linearizable get as JSON",
            Operation::Put => "Put as JSON",
        }
    }
}

/// Sends the operation with the given sequence number to one of `keys` keys, and checks the response.
pub async fn send(connection: &mut HttpConnection, operation: Operation, number: u64, keys: u64) -> Result<(), Error> {
    let pair = put(scatter(number, keys));
    let [key, value] = [pair.key, pair.value].map(|bytes| BASE64_STANDARD.encode(bytes));
    let (path, request, expected) = match operation {
        Operation::Get => ("/v3/kv/range", format!(r#"{{"key":"{key}"}}"#), value.as_str()),
        Operation::Put => ("/v3/kv/put", format!(r#"{{"key":"{key}","value":"{value}"}}"#), r#""revision""#),
    };
    let response = connection.send("POST", path, &request).await?;
    if response.contains(expected) { Ok(()) } else { Err(format!("unexpected response: {response}").into()) }
}

/// Returns the upper bound and the cumulative count of each bucket of a histogram without other labels.
pub async fn histogram(address: &str, name: &str) -> Result<Vec<(f64, f64)>, Error> {
    let page = HttpConnection::open(address).await?.send("GET", "/metrics", "").await?;
    let prefix = format!("{name}_bucket{{le=\"");
    let buckets = page.lines().filter_map(|line| line.strip_prefix(&prefix)?.split_once("\"} "));
    buckets.map(|(bound, count)| Ok((bound.parse()?, count.parse()?))).collect()
}

/// Returns the value of a metric without labels.
pub async fn metric(address: &str, name: &str) -> Result<f64, Error> {
    let page = HttpConnection::open(address).await?.send("GET", "/metrics", "").await?;
    let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    Ok(value.ok_or_else(|| format!("the server has no metric {name}"))?.parse()?)
}

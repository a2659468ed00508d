//! The agent's Prometheus metrics.

use std::io;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use evenkeel_archive::agent::{Agent, Status};
use evenkeel_archive::{Error, Result};
use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{Gauge, IntCounter, Opts, TEXT_FORMAT, TextEncoder};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

const NAMESPACE: &str = "evenkeel_archive";
const CONNECTIONS_MAX: usize = 16;
const REQUEST_BYTES_MAX: u64 = 16 << 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

fn gauge(name: &str, value: f64, help: &str) -> Vec<MetricFamily> {
    let gauge = Gauge::with_opts(Opts::new(name, help).namespace(NAMESPACE)).expect("a valid name");
    gauge.set(value);
    gauge.collect()
}

fn counter(name: &str, value: u64, help: &str) -> Vec<MetricFamily> {
    let counter = IntCounter::with_opts(Opts::new(name, help).namespace(NAMESPACE)).expect("a valid name");
    counter.inc_by(value);
    counter.collect()
}

fn page(status: Status) -> String {
    let point = status.restorable.map(|(_, point)| point);
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    let age = point.map_or(f64::INFINITY, |point| now.abs_diff(point.time) as f64 / 1e3);
    let is_mixed = f64::from(status.has_mixed_endpoints);
    let unrelated = status.unrelated_timelines as f64;
    let metrics = [
        gauge("age_seconds", age, "The age of the newest restorable point. It is infinite if the agent knows none."),
        gauge("revision", point.unwrap_or_default().revision as f64, "The revision of that point."),
        gauge("mixed_endpoints", is_mixed, "1 if the endpoints belong to different clusters."),
        gauge(
            "unrelated_timelines",
            unrelated,
            "The timelines that are kept because the cluster was not recovered from them.",
        ),
        counter("snapshots_total", status.snapshots, "The full snapshots that were stored."),
        counter("losses_total", status.losses, "The times that objects have disappeared from the storage."),
        counter("gaps_total", status.gaps, "The times that no member had the next change."),
        counter("failures_total", status.failures, "The attempts that failed because of the cluster or the storage."),
    ];
    TextEncoder::new().encode_to_string(&metrics.concat()).expect("each metric has a name and a value")
}

async fn respond(mut socket: TcpStream, agent: &Agent) -> io::Result<()> {
    let mut lines = BufReader::new((&mut socket).take(REQUEST_BYTES_MAX)).lines();
    let is_known = lines.next_line().await?.is_some_and(|line| line.starts_with("GET /metrics"));
    while lines.next_line().await?.is_some_and(|line| !line.is_empty()) {}
    let (status, body) =
        if is_known { ("200 OK", page(agent.status())) } else { ("404 Not Found", "See /metrics.\n".into()) };
    let headers = format!("Content-Type: {TEXT_FORMAT}\r\nContent-Length: {}\r\nConnection: close", body.len());
    socket.write_all(format!("HTTP/1.1 {status}\r\n{headers}\r\n\r\n{body}").as_bytes()).await
}

/// Serves the metrics in the background.
pub async fn listen(address: &str, agent: Arc<Agent>) -> Result<()> {
    let address = address.trim_start_matches("http://");
    let listener =
        TcpListener::bind(format!("{}{address}", if address.starts_with(':') { "0.0.0.0" } else { "" })).await;
    let listener = Arc::new(listener.map_err(|error| Error::Refused(format!("cannot listen on {address}: {error}")))?);
    for (listener, agent) in std::iter::repeat_n((listener, agent), CONNECTIONS_MAX) {
        tokio::spawn(async move {
            loop {
                match listener.accept().await {
                    Ok((socket, _)) => _ = tokio::time::timeout(REQUEST_TIMEOUT, respond(socket, &agent)).await,
                    Err(_) => tokio::time::sleep(REQUEST_TIMEOUT).await,
                }
            }
        });
    }
    Ok(())
}

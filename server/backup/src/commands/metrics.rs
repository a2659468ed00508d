//! The agent's Prometheus metrics.

use std::io;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use evenkeel_archive::agent::{Agent, Status};
use evenkeel_archive::{Error, Result};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

const CONNECTIONS_MAX: usize = 16;
const REQUEST_BYTES_MAX: u64 = 16 << 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

fn page(status: Status) -> String {
    let (point, now) = (status.restorable.map(|it| it.1), UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64);
    let age = point.map_or("+Inf".into(), |point| (now.abs_diff(point.time) as f64 / 1e3).to_string());
    let metrics = [
        ("age_seconds", age, "The age of the newest restorable point. It is infinite if the agent knows none."),
        ("revision", point.unwrap_or_default().revision.to_string(), "The revision of that point."),
        (
            "mixed_endpoints",
            u8::from(status.has_mixed_endpoints).to_string(),
            "1 if the endpoints belong to different clusters.",
        ),
        (
            "unrelated_timelines",
            status.unrelated_timelines.to_string(),
            "The timelines that are kept because the cluster was not recovered from them.",
        ),
        ("snapshots_total", status.snapshots.to_string(), "The full snapshots that were stored."),
        ("losses_total", status.losses.to_string(), "The times that objects have disappeared from the storage."),
        ("gaps_total", status.gaps.to_string(), "The times that no member had the next change."),
        (
            "failures_total",
            status.failures.to_string(),
            "The attempts that failed because of the cluster or the storage.",
        ),
    ];
    String::from_iter(metrics.map(|(name, value, help)| {
        let (kind, name) =
            (if name.ends_with("_total") { "counter" } else { "gauge" }, format!("evenkeel_archive_{name}"));
        format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}\n")
    }))
}

async fn respond(mut socket: TcpStream, agent: &Agent) -> io::Result<()> {
    let mut lines = BufReader::new((&mut socket).take(REQUEST_BYTES_MAX)).lines();
    let is_known = lines.next_line().await?.is_some_and(|line| line.starts_with("GET /metrics"));
    while lines.next_line().await?.is_some_and(|line| !line.is_empty()) {}
    let (status, body) =
        if is_known { ("200 OK", page(agent.status())) } else { ("404 Not Found", "See /metrics.\n".into()) };
    let headers =
        format!("Content-Type: text/plain; version=0.0.4\r\nContent-Length: {}\r\nConnection: close", body.len());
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

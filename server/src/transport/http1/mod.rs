//! HTTP/1.0 and HTTP/1.1 for the JSON gateway, probes and metric scrapes, and their detection on a port that also serves
//! HTTP/2. hyper implements the protocol, `exchange` handles one request, and `socket` enforces the memory budget.

mod exchange;
mod socket;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use evenkeel_http2::PREFACE;
use futures_util::FutureExt;
use hyper::http::Extensions;
use hyper::server::conn::http1::Builder;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::AsyncReadExt;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::CallInfo;
use super::connection::{GRACE, ListenerConfig};
use super::socket::Stream;
use crate::util::poll_on_wake::PollOnWake;
use exchange::Exchanges;
use socket::Socket;

/// The timeout for a client's first line, and again for the rest of the first request's headers.
pub(super) const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for each later request. Scrapers reuse their connection and may send a request only every few minutes.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// A first line of this length or more is not an HTTP/2 preface.
const FIRST_LINE_BYTES_MAX: usize = 1 << 10;

/// Reads the first line, and possibly more. Returns `None` on timeout or if the connection closes.
pub(super) async fn first_line(io: &mut Stream) -> Option<BytesMut> {
    let mut input = BytesMut::with_capacity(FIRST_LINE_BYTES_MAX);
    let reading = async {
        while input.len() < FIRST_LINE_BYTES_MAX && !input.iter().any(u8::is_ascii_control) {
            io.read_buf(&mut input).await.ok().filter(|bytes| 0 < *bytes)?;
        }
        Some(())
    };
    timeout(HEADER_TIMEOUT, reading).await.ok()??;
    Some(input)
}

/// Returns whether a connection that starts with `input` should be served as HTTP/1. A line of text without an HTTP
/// version is treated as an invalid HTTP/2 preface.
pub(super) fn is_http1(input: &[u8]) -> bool {
    let line = input.split(u8::is_ascii_control).next().unwrap_or_default();
    let names_version = line.windows(5).any(|word| word == b"HTTP/") && !PREFACE.starts_with(line);
    names_version || line.is_empty() || FIRST_LINE_BYTES_MAX <= line.len()
}

/// Serves a connection from which `input` has already been read.
pub(super) async fn serve(
    io: Stream,
    input: BytesMut,
    known: Extensions,
    listener: Arc<ListenerConfig>,
    mut stop: watch::Receiver<bool>,
) {
    let mut call_info = CallInfo::new(&known);
    call_info.allowance = listener.allowance();
    let socket = Socket::new(io, input, call_info.allowance.account.clone());
    let exchanges = Exchanges { listener, socket: socket.clone(), known, call_info, upgraded: Default::default() };
    let has_request = AtomicBool::new(false);
    let service = hyper::service::service_fn(|request| {
        has_request.store(true, Ordering::Relaxed);
        exchanges.respond(request)
    });
    let mut builder = Builder::new();
    // With `writev`, hyper keeps the parts of a response, and their reservations, instead of copying them.
    builder.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT).half_close(true).writev(true);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(socket), service).with_upgrades());
    // The connection is polled several times for each request, and polling the shared stop signal would take a lock.
    let mut stopped = PollOnWake::new(async move { _ = stop.wait_for(|stop| *stop).await });
    // An error here means that the client disconnected or used another protocol, which needs no handling.
    let is_stopping = tokio::select! {
        biased;
        _ = connection.as_mut() => false,
        false = sleep(HEADER_TIMEOUT).map(|()| has_request.load(Ordering::Relaxed)) => return,
        () = &mut stopped => true,
    };
    if is_stopping {
        connection.as_mut().graceful_shutdown();
        _ = timeout(GRACE, connection).await;
        return;
    }
    let Some(session) = exchanges.upgraded.lock().expect("not poisoned").take() else { return };
    tokio::select! {
        biased;
        () = session => {}
        () = stopped.then(|()| sleep(GRACE)) => {}
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::time::Instant;

    use super::*;
    use crate::service::tests::rig::StillClock;

    const REQUEST: &[u8] = b"GET /health HTTP/1.1\r\nhost: a\r\n\r\n";

    /// Sends each chunk after a pause of the given number of seconds. Returns the time in seconds at which the
    /// connection closed, and the number of responses.
    async fn end_of(said: &[(u64, &[u8])]) -> (u64, usize) {
        let ((mut client, server), (_running, stop)) = (tokio::io::duplex(1 << 16), watch::channel(false));
        let (listener, began) = (Arc::new(ListenerConfig::new(Arc::new(StillClock::default()), None)), Instant::now());
        tokio::spawn(serve(Box::new(server), BytesMut::new(), Extensions::new(), listener, stop));
        for (pause, bytes) in said {
            sleep(Duration::from_secs(*pause)).await;
            client.write_all(bytes).await.expect("it is open");
        }
        let mut answers = String::new();
        client.read_to_string(&mut answers).await.unwrap();
        (began.elapsed().as_secs(), answers.matches("HTTP/1.1 ").count())
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_request_has_ten_seconds_and_each_further_one_five_minutes() {
        assert_eq!(end_of(&[(0, &REQUEST[..25])]).await, (10, 0));
        assert_eq!(end_of(&[(0, REQUEST)]).await, (300, 1));
        assert_eq!(end_of(&[(9, REQUEST), (299, REQUEST)]).await, (608, 2));
    }
}

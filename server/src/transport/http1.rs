//! HTTP/1.0 and HTTP/1.1 for probes, metric scrapes and load balancers, and their detection on a port that also serves
//! HTTP/2.

use std::convert::Infallible;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::BytesMut;
use evenkeel_http2::PREFACE;
use futures_util::FutureExt;
use hyper::Request;
use hyper::body::Incoming;
use hyper::http::Extensions;
use hyper::server::conn::http1::Builder;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::connection::{GRACE, ListenerConfig};
use super::socket::Stream;
use crate::member::budget::{Account, Reservation};

/// The timeout for a client's first line, and again for the rest of the first request's headers.
pub(super) const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for each later request. Scrapers reuse their connection and may send a request only every few minutes.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// A first line of this length or more is not an HTTP/2 preface.
const FIRST_LINE_BYTES_MAX: usize = 1 << 10;
/// The minimum that is charged to the memory budget for a connection's buffer.
const BUFFER_BYTES_MIN: usize = 16 << 10;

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

/// A reader that charges the memory budget for the buffer in which hyper collects request headers. Reads fail when the
/// budget is exhausted.
struct Charged<R> {
    reader: R,
    /// The number of bytes read since the last request was dispatched.
    head_bytes: Arc<AtomicUsize>,
    account: Arc<Account>,
    buffer: Reservation,
}

impl<R: AsyncRead + Unpin> AsyncRead for Charged<R> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.reader).poll_read(cx, buffer))?;
        let read = buffer.filled().len() - before;
        let capacity = (self.head_bytes.fetch_add(read, Ordering::Relaxed) + read).next_power_of_two();
        if self.buffer.bytes() < capacity {
            self.buffer = Reservation::default();
            self.buffer = self.account.try_charge(capacity).ok_or(io::ErrorKind::OutOfMemory)?;
        }
        Poll::Ready(Ok(()))
    }
}

/// Serves a connection from which `input` has already been read.
pub(super) async fn serve(
    io: Stream,
    input: BytesMut,
    known: Extensions,
    listener: Arc<ListenerConfig>,
    mut stop: watch::Receiver<bool>,
) {
    let (has_asked, head_bytes) = (AtomicBool::new(false), Arc::new(AtomicUsize::new(0)));
    let service = hyper::service::service_fn(|mut request: Request<Incoming>| {
        has_asked.store(true, Ordering::Relaxed);
        head_bytes.store(0, Ordering::Relaxed);
        request.extensions_mut().extend(known.clone());
        listener.page(Some(request.map(drop))).map(Ok::<_, Infallible>)
    });
    let (reader, writer) = tokio::io::split(io);
    let account = listener.budget.account();
    let reader = Charged { reader, head_bytes: head_bytes.clone(), buffer: account.charge(BUFFER_BYTES_MIN), account };
    let io = TokioIo::new(tokio::io::join(std::io::Cursor::new(input).chain(reader), writer));
    let mut builder = Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(IDLE_TIMEOUT).half_close(true);
    let mut connection = pin!(builder.serve_connection(io, service));
    // An error here means that the client disconnected or used another protocol, which needs no handling.
    tokio::select! {
        biased;
        _ = connection.as_mut() => return,
        false = sleep(HEADER_TIMEOUT).map(|()| has_asked.load(Ordering::Relaxed)) => return,
        _ = stop.wait_for(|stop| *stop) => connection.as_mut().graceful_shutdown(),
    }
    let _ = timeout(GRACE, connection).await;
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

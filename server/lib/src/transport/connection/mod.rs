//! The event loop of one connection, over either a socket or a simulated byte stream. gRPC, plain HTTP and WebSocket all use it, so
//! they share one memory budget and one policy for stalled clients.
//!
//! One task serves all calls of a connection. In each iteration, called a *turn*, it reads the available input, polls
//! the calls that can make progress, and writes all their responses at once. The driver therefore receives the requests
//! of one read as a batch.
//!
//! [`ListenerConfig`] configures a listener. `calls` manages the lifecycle of a call, `requests` and
//! `responses` handle its two directions, `events` sends watch events from the fast path, `in_flight` enforces the
//! limits, `window` sizes the flow-control windows, and `stalls` handles clients that hold memory without making progress.
//! `wire` hides the protocol, and `plain` is the interface for requests other than gRPC.

mod calls;
mod events;
mod in_flight;
mod listener_config;
mod plain;
mod ready;
mod requests;
mod responses;
mod stalls;
#[cfg(all(test, not(madsim)))]
mod tests;
mod unsent;
mod window;
mod wire;

use std::future::poll_fn;
use std::io::IoSlice;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use evenkeel_types::thresholds;
use futures_core::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;
use tonic::codegen::http::Extensions;

use super::Origin;
use crate::util::poll_on_wake::PollOnWake;
use calls::Calls;

pub use in_flight::too_many_bytes;
pub use listener_config::{ClientInfo, ListenerConfig, Router, client_limits, request_of};
pub use plain::{Decoder, ErrorPage, HttpCall, HttpHandler, HttpReply, redirect};
pub use wire::Protocol;

/// The time after a shutdown's GOAWAY at which a connection is closed forcibly.
pub const GRACE: Duration = Duration::from_secs(5);
/// How long the remote end has to read why its connection ends. Closing a socket with unread input resets it.
const LINGER: Duration = Duration::from_secs(1);
/// The maximum input that is read and discarded during `LINGER`.
const LINGER_BYTES: u64 = 1 << 20;
/// The minimum and maximum size of a read. The size adapts to recent reads.
const READ_BYTES: (usize, usize) = (2 << 10, 128 << 10);
/// While the member is overloaded, a turn reads about this much.
const SHORT_READ_BYTES: usize = 8 << 10;
/// Buffers that have grown beyond [`SHORT_READ_BYTES`] are freed after this long without a large read.
const SHRINK_AFTER: Duration = Duration::from_secs(5);
/// The estimated memory of a connection, excluding its buffers: its task, header tables and TLS session.
const CONNECTION_BYTES: usize = 16 << 10;
/// The most output that TLS encrypts ahead of the socket. It has room for a full HTTP/2 output buffer, so that this takes one
/// system call.
pub(super) const ENCRYPTED_BYTES_MAX: usize = 272 << 10;

/// Serves an HTTP/2 connection until it ends. A graceful shutdown begins when `stop` becomes true or its sender is dropped.
pub async fn serve(
    io: impl AsyncRead + AsyncWrite + Send + Unpin,
    origin: Origin,
    listener: Arc<ListenerConfig>,
    stop: watch::Receiver<bool>,
) {
    let mut known = Extensions::new();
    known.insert(origin);
    resume(io, Protocol::Http2, BytesMut::new(), known, listener, stop).await;
}

/// Like [`serve`], for a connection of any protocol from which `input` has already been read. The extensions in `known` are attached to
/// each request.
pub async fn resume(
    io: impl AsyncRead + AsyncWrite + Send + Unpin,
    protocol: Protocol,
    input: BytesMut,
    known: Extensions,
    listener: Arc<ListenerConfig>,
    mut stop: watch::Receiver<bool>,
) {
    let calls = Calls::new(&listener, protocol, ClientInfo::new(known));
    let stop = PollOnWake::new(async move { _ = stop.wait_for(|stop| *stop).await });
    let mut serving = Serving {
        io,
        input,
        read_bytes: READ_BYTES.0,
        encrypted_bytes: 0,
        shrink_at: None,
        calls,
        listener,
        stop,
        cut_at: None,
        timer: None,
    };
    let end = loop {
        let mut place = serving.calls.queue_up().await;
        let mut is_first = true;
        let turns = poll_fn(|cx| {
            let _place = place.take();
            let must_queue = !std::mem::take(&mut is_first) && serving.calls.is_busy();
            if must_queue { Poll::Ready(Ok(())) } else { serving.poll_turn(cx) }
        });
        match turns.await {
            Ok(()) if serving.calls.is_busy() => {}
            Ok(()) => tokio::task::yield_now().await,
            Err(end) => break end,
        }
    };
    serving.calls.forget_some();
    while let Some(_place) = serving.calls.queue_up().await {
        serving.calls.forget_some();
    }
    match end {
        End::Lost => return,
        End::Done => {}
        End::Failed(error) => serving.listener.report_closed(&serving.calls.client_info, &error),
    }
    serving.close().await;
}

struct Serving<Io> {
    io: Io,
    input: BytesMut,
    read_bytes: usize,
    /// An upper bound on the output that TLS holds because the socket is full.
    encrypted_bytes: usize,
    shrink_at: Option<Duration>,
    calls: Calls,
    listener: Arc<ListenerConfig>,
    stop: PollOnWake<()>,
    cut_at: Option<Duration>,
    /// Replaced only when it has expired or an earlier deadline appears, because most deadlines are never reached.
    timer: Option<(Duration, BoxFuture<'static, ()>)>,
}

enum End {
    /// Nothing more can be sent.
    Lost,
    /// The connection was shut down gracefully.
    Done,
    /// The remote end violated the protocol, flooded the server, or stopped responding.
    Failed(evenkeel_http2::Error),
}

impl<Io: AsyncRead + AsyncWrite + Unpin> Serving<Io> {
    /// Runs one turn. Returns `Ready(Ok(()))` if work remains, which continues after other tasks have run.
    fn poll_turn(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), End>> {
        let now = self.listener.clock.monotonic();
        if self.cut_at.is_none() && Pin::new(&mut self.stop).poll(cx).is_ready() {
            self.cut_at = Some(now + GRACE);
            self.calls.wire.go_away(now);
            self.calls.refuse_silent_calls();
        }
        // Read before checking timers: after a pause of this process, a ping acknowledgement may be waiting.
        let may_read = self.read(cx, now)?;
        if self.cut_at.is_some_and(|at| at <= now) {
            return Poll::Ready(Err(End::Lost));
        }
        self.calls.tick(now).map_err(End::Failed)?;
        self.calls.advance();
        if SHORT_READ_BYTES < self.calls.scratch_bytes() {
            self.shrink_at.get_or_insert(now + SHRINK_AFTER);
        }
        let may_write = self.write_all_possible(cx)?;
        if self.calls.wire.is_done() && !self.is_flushing(cx) {
            return Poll::Ready(Err(End::Done));
        }
        let has_more = may_write || self.calls.wire.can_resume() || may_read && self.calls.wants_input();
        if has_more || self.poll_timer(cx, now).is_ready() || self.calls.can_advance(cx.waker()) {
            self.calls.streak += self.listener.clock.monotonic().saturating_sub(now);
            return Poll::Ready(Ok(()));
        }
        self.calls.streak = Duration::ZERO;
        Poll::Pending
    }

    /// Returns whether TLS still holds the end of the last response, which a slow client would lose after [`LINGER`].
    fn is_flushing(&mut self, cx: &mut Context<'_>) -> bool {
        self.calls.wire.http1().map_or(self.cut_at.is_some(), |wire| wire.has_responded())
            && Pin::new(&mut self.io).poll_flush(cx).is_pending()
    }

    /// Reads and processes input. Returns false if no input remains and the next bytes will wake this task.
    fn read(&mut self, cx: &mut Context<'_>, now: Duration) -> Result<bool, End> {
        let mut read = 0;
        let has_rest = self.calls.has_inflated_enough();
        (self.calls.read_bytes, self.calls.inflated_bytes) = (0, 0);
        if has_rest || self.calls.wire.can_resume() {
            self.calls.receive(&mut self.input, now).map_err(End::Failed)?;
        }
        if self.shrink_at.take_if(|at| *at <= now).is_some() {
            (self.input, self.read_bytes) = (BytesMut::from(&self.input[..]), READ_BYTES.0);
            self.calls.shrink_scratch();
        }
        let most = if self.listener.is_overloaded() { SHORT_READ_BYTES } else { READ_BYTES.1 };
        while read < most && self.calls.wants_input() && !self.calls.has_inflated_enough() {
            let most = self.calls.wire.http1().map_or(most, |wire| most.min(wire.input_room()));
            if self.input.capacity() - self.input.len() < self.read_bytes / 2 {
                self.input.reserve(self.read_bytes);
            }
            let mut room = (&mut self.input).limit(most);
            let outcome = pin!(self.io.read_buf(&mut room)).poll(cx);
            self.calls.receive(&mut self.input, now).map_err(End::Failed)?;
            match outcome {
                Poll::Pending => return Ok(self.calls.has_inflated_enough()),
                // An HTTP/1 client may close its direction and still wait for the response.
                Poll::Ready(Ok(0)) => self.calls.wire.http1().ok_or(End::Lost)?.end_input(),
                // TLS reports this if the client has sent no `close_notify`.
                Poll::Ready(Err(error)) if error.kind() == std::io::ErrorKind::UnexpectedEof => {
                    self.calls.wire.http1().ok_or(End::Lost)?.end_input();
                }
                Poll::Ready(Err(_)) => return Err(End::Lost),
                Poll::Ready(Ok(bytes)) => {
                    read += bytes.max(READ_BYTES.0);
                    self.calls.read_bytes += bytes;
                    self.read_bytes = (4 * bytes).max(self.read_bytes / 2).clamp(READ_BYTES.0, most);
                    if SHORT_READ_BYTES < self.read_bytes {
                        self.shrink_at = Some(now + SHRINK_AFTER);
                    }
                }
            }
        }
        Ok(true)
    }

    /// Writes output until the turn's limit. Returns true if output remains and the socket may accept more.
    fn write_all_possible(&mut self, cx: &mut Context<'_>) -> Result<bool, End> {
        let mut total = 0;
        loop {
            let written = self.write(cx)?;
            total += written;
            let is_last = written == 0 || thresholds::WRITE_TURN_BYTES.get() <= total || self.listener.is_overloaded();
            self.encrypted_bytes = match Pin::new(&mut self.io).poll_flush(cx) {
                Poll::Ready(flushed) => flushed.map(|()| 0).map_err(|_| End::Lost)?,
                Poll::Pending => ENCRYPTED_BYTES_MAX.min(self.encrypted_bytes + written),
            };
            if self.calls.sent(written, CONNECTION_BYTES + self.input.capacity() + self.encrypted_bytes, is_last) {
                return Ok(false);
            }
            if is_last {
                return Ok(0 < written);
            }
        }
    }

    /// Writes once, and returns the number of bytes that the socket has accepted.
    fn write(&mut self, cx: &mut Context<'_>) -> Result<usize, End> {
        let wire = &mut self.calls.wire;
        let io = Pin::new(&mut self.io);
        let slices = wire.vectored_output().filter(|_| io.is_write_vectored());
        let outcome = match slices.map(|slices| Vec::from_iter(slices.map(IoSlice::new))) {
            Some(slices) => io.poll_write_vectored(cx, &slices),
            None => match wire.output() {
                [] => return Ok(0),
                output => io.poll_write(cx, output),
            },
        };
        match outcome {
            Poll::Pending => Ok(0),
            Poll::Ready(Ok(0) | Err(_)) => Err(End::Lost),
            Poll::Ready(Ok(bytes)) => Ok(bytes),
        }
    }

    fn poll_timer(&mut self, cx: &mut Context<'_>, now: Duration) -> Poll<()> {
        let Some(due) = self.calls.next_tick().into_iter().chain(self.cut_at).chain(self.shrink_at).min() else {
            return Poll::Pending;
        };
        self.timer.take_if(|(at, _)| due < *at || *at < now);
        let (_, timer) = self.timer.get_or_insert_with(|| (due, self.listener.clock.sleep(due.saturating_sub(now))));
        timer.as_mut().poll(cx).map(|()| self.timer = None)
    }

    async fn close(self) {
        let Serving { mut io, mut calls, listener, .. } = self;
        let last_words = calls.wire.output().to_vec();
        let linger_bytes = if calls.wire.http1().is_none_or(|wire| wire.expects_input()) { LINGER_BYTES } else { 0 };
        drop(calls);
        let said = async {
            io.write_all(&last_words).await?;
            io.shutdown().await?;
            tokio::io::copy(&mut io.take(linger_bytes), &mut tokio::io::sink()).await
        };
        tokio::select! {
            biased;
            _ = said => {}
            () = listener.clock.sleep(LINGER) => {}
        }
    }
}

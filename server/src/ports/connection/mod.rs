//! The loop of one HTTP/2 connection, the same over a socket and over a simulated stream of bytes.
//!
//! One task serves all calls of a connection, in turns: it reads what has come, lets every call go on that can, and writes
//! all their answers at once. So the driver finds the requests of one read together.
//!
//! [`Site`] says what is served. `calls` has the life of a call, `requests` and `answers` its two directions, `events` what
//! comes by the feed, `in_flight` the limits, and `stalls` what happens to a client that holds memory without making progress.
//! The protocol itself is [`evenkeel_http2`].

mod answers;
mod calls;
mod events;
mod in_flight;
mod ready;
mod requests;
mod site;
mod stalls;
#[cfg(all(test, not(madsim)))]
mod tests;
mod unsent;

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use futures_core::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;
use tonic::codegen::http::Extensions;

use crate::env::seldom::Seldom;
use crate::service::Origin;
use calls::Calls;

pub use site::{Pages, Router, Site, Visitor, request_of};

/// Connections that were told to go away are cut after this.
pub const GRACE: Duration = Duration::from_secs(5);
/// The other end has so long to read why its connection ends. A socket that is closed with bytes unread is reset.
const LINGER: Duration = Duration::from_secs(1);
/// It may send so much meanwhile.
const LINGER_BYTES: u64 = 1 << 20;
/// One read takes between these, as the last ones suggest.
const READ_BYTES: (usize, usize) = (2 << 10, 128 << 10);
/// While the member is overloaded, a turn reads about this much.
const SHORT_READ_BYTES: usize = 8 << 10;
/// What a connection is taken to cost beside its buffers: its task, its tables of headers, and its TLS session.
const CONNECTION_BYTES: usize = 16 << 10;

/// Serves a connection to its end. It is told to go away when `stop` turns true, or its sender is gone.
pub async fn serve(
    io: impl AsyncRead + AsyncWrite + Send + Unpin,
    origin: Origin,
    site: Arc<Site>,
    stop: watch::Receiver<bool>,
) {
    let mut known = Extensions::new();
    known.insert(origin);
    resume(io, BytesMut::new(), known, site, stop).await;
}

/// The same for one of which `input` was read already. What is `known` of it goes with each request.
pub async fn resume(
    io: impl AsyncRead + AsyncWrite + Send + Unpin,
    input: BytesMut,
    known: Extensions,
    site: Arc<Site>,
    mut stop: watch::Receiver<bool>,
) {
    let calls = Calls::new(&site, Visitor::new(known));
    let stop = Seldom::new(async move { _ = stop.wait_for(|stop| *stop).await });
    let mut serving = Serving { io, input, read_bytes: READ_BYTES.0, calls, site, stop, cut_at: None, timer: None };
    let end = loop {
        let (mut place, mut is_first) = (serving.calls.queue_up().await, true);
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
        End::Failed(error) => serving.site.tell_closed(&serving.calls.visitor, &error),
    }
    serving.close().await;
}

struct Serving<Io> {
    io: Io,
    input: BytesMut,
    read_bytes: usize,
    calls: Calls,
    site: Arc<Site>,
    stop: Seldom<()>,
    cut_at: Option<Duration>,
    /// Set anew only when it is due or too late: most deadlines are never reached.
    timer: Option<(Duration, BoxFuture<'static, ()>)>,
}

enum End {
    /// Nothing more can be said.
    Lost,
    /// It has gone away in good order.
    Done,
    /// The other end broke the protocol, floods, or is silent.
    Failed(evenkeel_http2::Error),
}

impl<Io: AsyncRead + AsyncWrite + Unpin> Serving<Io> {
    /// One turn. Ready when there is more to do, once others have had theirs.
    fn poll_turn(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), End>> {
        let now = self.site.clock.monotonic();
        if self.cut_at.is_none() && Pin::new(&mut self.stop).poll(cx).is_ready() {
            self.cut_at = Some(now + GRACE);
            self.calls.http2.go_away(now);
        }
        // Before the timers: after a pause of this process, the answer to a ping may have been waiting.
        let may_read = self.read(cx, now)?;
        if self.cut_at.is_some_and(|at| at <= now) {
            return Poll::Ready(Err(End::Lost));
        }
        self.calls.tick(now).map_err(End::Failed)?;
        self.calls.advance();
        let may_write = self.write(cx)?;
        if self.calls.http2.is_done() {
            return Poll::Ready(Err(End::Done));
        }
        let has_more = may_write || may_read && self.calls.wants_input();
        if has_more || self.poll_timer(cx, now).is_ready() || self.calls.can_advance(cx.waker()) {
            self.calls.streak += self.site.clock.monotonic().saturating_sub(now);
            return Poll::Ready(Ok(()));
        }
        self.calls.streak = Duration::ZERO;
        Poll::Pending
    }

    /// False when the next bytes will wake this task.
    fn read(&mut self, cx: &mut Context<'_>, now: Duration) -> Result<bool, End> {
        let (mut read, has_rest) = (0, self.calls.has_inflated_enough());
        (self.calls.read_bytes, self.calls.inflated_bytes) = (0, 0);
        if has_rest {
            self.calls.receive(&mut self.input, now).map_err(End::Failed)?;
        }
        let most = if self.site.is_overloaded() { SHORT_READ_BYTES } else { READ_BYTES.1 };
        while read < most && self.calls.wants_input() && !self.calls.has_inflated_enough() {
            if self.input.capacity() - self.input.len() < self.read_bytes / 2 {
                self.input.reserve(self.read_bytes);
            }
            let mut room = (&mut self.input).limit(most);
            let outcome = pin!(self.io.read_buf(&mut room)).poll(cx);
            self.calls.receive(&mut self.input, now).map_err(End::Failed)?;
            match outcome {
                Poll::Pending => return Ok(self.calls.has_inflated_enough()),
                Poll::Ready(Ok(0) | Err(_)) => return Err(End::Lost),
                Poll::Ready(Ok(bytes)) => {
                    read += bytes.max(READ_BYTES.0);
                    self.calls.read_bytes += bytes;
                    self.read_bytes = (4 * bytes).max(self.read_bytes / 2).clamp(READ_BYTES.0, most);
                }
            }
        }
        Ok(true)
    }

    /// True when there is more, and the other end may take it.
    fn write(&mut self, cx: &mut Context<'_>) -> Result<bool, End> {
        let output = self.calls.http2.output();
        let written = match output.is_empty() {
            true => 0,
            false => match Pin::new(&mut self.io).poll_write(cx, output) {
                Poll::Pending => 0,
                Poll::Ready(Ok(0) | Err(_)) => return Err(End::Lost),
                Poll::Ready(Ok(bytes)) => bytes,
            },
        };
        let is_all = self.calls.sent(written, CONNECTION_BYTES + self.input.capacity());
        if is_all && matches!(Pin::new(&mut self.io).poll_flush(cx), Poll::Ready(Err(_))) {
            return Err(End::Lost);
        }
        Ok(0 < written && !is_all)
    }

    fn poll_timer(&mut self, cx: &mut Context<'_>, now: Duration) -> Poll<()> {
        let Some(due) = self.calls.next_tick().into_iter().chain(self.cut_at).min() else { return Poll::Pending };
        self.timer.take_if(|(at, _)| due < *at || *at < now);
        let (_, timer) = self.timer.get_or_insert_with(|| (due, self.site.clock.sleep(due.saturating_sub(now))));
        timer.as_mut().poll(cx).map(|()| self.timer = None)
    }

    async fn close(self) {
        let Serving { mut io, mut calls, site, .. } = self;
        let last_words = calls.http2.output().to_vec();
        drop(calls);
        let said = async {
            io.write_all(&last_words).await?;
            io.shutdown().await?;
            tokio::io::copy(&mut io.take(LINGER_BYTES), &mut tokio::io::sink()).await
        };
        tokio::select! {
            biased;
            _ = said => {}
            () = site.clock.sleep(LINGER) => {}
        }
    }
}

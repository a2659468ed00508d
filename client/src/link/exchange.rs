//! The caller's side of one attempt at a call. Dropping it cancels the call.
//!
//! The client extends the stream's flow-control window only when the caller asks for a message and none is buffered. A
//! slow reader therefore blocks only its own stream.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use evenkeel_http2::grpc::{self, Deframer};
use evenkeel_http2::{OpenError, StreamId};
use tonic::Status;

use super::state::Pending;
use super::{BUSY, Health, LANE_WINDOW_BYTES, Link, PREFIX_BYTES, Phase, WINDOW_BYTES};
use crate::balancer::lanes::{self, StreamPermit};
use crate::call::Call;
use crate::error::{Error, Result};
use crate::time::NEVER;

/// The maximum number of request bytes that can be queued on one stream.
const QUEUED_BYTES_MAX: usize = 16 << 20;

/// How a call starts, and how long its deadline applies.
#[derive(Clone, Copy)]
pub(crate) enum Shape<'a> {
    /// A unary call with its request. The deadline applies until the call ends.
    Unary(&'a [u8]),
    /// A server-streaming call with its only request. The deadline applies until the first response.
    ServerStreaming(&'a [u8]),
    /// A bidirectional stream with its first request. The deadline applies until the first response.
    Bidirectional(&'a [u8]),
    /// A stream that is opened without sending a request or waiting for a response.
    Open,
}

pub(crate) struct Attempt<'a> {
    pub call: &'a Call<'a>,
    pub shape: Shape<'a>,
    pub token: &'a str,
    pub deadline: Duration,
    /// True unless the channel is pinned. The balancer then learns when the call is slow and may move it.
    pub is_balanced: bool,
}

/// The sending half of a stream. Dropping it does not end the stream.
#[derive(Clone)]
pub struct Sender {
    link: Arc<Link>,
    stream: StreamId,
}

impl Sender {
    /// Queues a request. Fails if the stream has ended or if 16 MiB are already queued.
    pub fn send(&self, request: &impl prost::Message) -> Result<()> {
        self.send_bytes(&request.encode_to_vec())
    }

    /// Like [`Self::send`], but takes an encoded request.
    pub fn send_bytes(&self, request: &[u8]) -> Result<()> {
        self.queue(framed(request, self.link.uses_gzip()), false)
    }

    /// Waits until flow control has let all queued requests pass, or the stream has ended. Only one task may wait.
    pub async fn drained(&self) {
        poll_fn(|cx| {
            let mut state = self.link.state();
            let is_queued = 0 < state.core.queued(self.stream);
            let call = state.calls.get_mut(&self.stream).filter(|call| is_queued && call.end.is_none());
            let Some(call) = call else { return Poll::Ready(()) };
            call.sender = Some(cx.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// Closes the sending half of the stream. Responses can still be received.
    pub fn finish(&self) {
        _ = self.queue(Bytes::new(), true);
    }

    fn queue(&self, data: Bytes, is_last: bool) -> Result<()> {
        let mut state = self.link.state();
        if !is_last && QUEUED_BYTES_MAX <= state.core.queued(self.stream) {
            return Err(Error::Unavailable(Status::resource_exhausted(
                "the member does not take the stream's requests",
            )));
        }
        let call = state.calls.get_mut(&self.stream).filter(|call| call.end.is_none() && !call.has_said_all);
        call.ok_or_else(|| Error::unsent("the stream has ended"))?.has_said_all = is_last;
        state.core.send_data(self.stream, data, is_last);
        state.flush();
        Ok(())
    }

    /// Cancels the call.
    pub(crate) fn cancel(&self) {
        let mut state = self.link.state();
        state.end(self.stream, Ok(()));
        state.flush();
    }
}

fn framed(message: &[u8], gzip: bool) -> Bytes {
    let packed = gzip.then(|| grpc::gzip(message));
    let message = packed.as_deref().unwrap_or(message);
    [&grpc::prefix(message.len(), gzip)[..], message].concat().into()
}

pub(crate) struct Exchange {
    pub sender: Sender,
    deframer: Deframer,
    /// The bytes of flow-control window that were granted and have not yet been passed to the deframer.
    window_bytes: usize,
    /// How much the member may send beyond what [`Self::read`] asks for.
    pub ahead_bytes: usize,
    _permit: Option<StreamPermit>,
}

impl Exchange {
    /// Starts the attempt and waits for as much as its [`Shape`] requires. Also returns the first response, which is
    /// empty for `Shape::Open`. Of a call in a lane, it returns only the prefix of that response.
    pub async fn begin(link: &Arc<Link>, attempt: &Attempt<'_>) -> Result<(Exchange, Bytes)> {
        let mut exchange = match attempt.call.lane {
            Some(lane) => {
                let (link, permit) = Box::pin(lanes::connect(link, lane, attempt.deadline)).await?;
                Exchange::open(&link, attempt, Some(permit))?
            }
            None => Exchange::open(link, attempt, None)?,
        };
        if matches!(attempt.shape, Shape::Open) {
            return Ok((exchange, Bytes::new()));
        }
        let missing = || Error::cut_off("the call ended without an answer");
        if attempt.call.lane.is_some() {
            let prefix = exchange.read(PREFIX_BYTES).await?.ok_or_else(missing)?;
            return Ok((exchange, prefix));
        }
        let answer = exchange.next().await?.ok_or_else(missing)?;
        if !matches!(attempt.shape, Shape::Unary(_)) {
            link.state().set_alarm(exchange.sender.stream, NEVER);
        } else if exchange.next().await.map_err(|error| Error::InDoubt(error.into()))?.is_some() {
            return Err(Error::garbled("more than one answer"));
        }
        Ok((exchange, answer))
    }

    fn open(link: &Arc<Link>, attempt: &Attempt<'_>, _permit: Option<StreamPermit>) -> Result<Exchange> {
        let &Attempt { call, shape, token, deadline, is_balanced } = attempt;
        let options = &link.options;
        let now = link.clock.now();
        let is_unary = matches!(shape, Shape::Unary(_));
        if deadline <= now {
            return Err(Error::Unavailable(Status::deadline_exceeded("no time was left to ask")));
        }
        // Round up to milliseconds, so that the header usually equals that of the previous call and HPACK can reuse it.
        let millis = deadline.saturating_sub(now).as_nanos().div_ceil(1_000_000).max(1) as u64;
        let timeout = (is_unary && deadline < NEVER).then(|| grpc::format_timeout(Duration::from_millis(millis)));
        let gzip = link.uses_gzip().then_some("gzip");
        let own = [
            (":method", Some("POST")),
            (":scheme", Some(link.scheme)),
            (":path", Some(call.path)),
            (":authority", Some(link.authority.as_str())),
            ("content-type", Some("application/grpc")),
            ("te", Some("trailers")),
            ("grpc-timeout", timeout.as_deref()),
            ("grpc-encoding", gzip),
            ("grpc-accept-encoding", gzip),
            ("hasleader", (call.needs_leader && options.require_leader).then_some("true")),
            ("token", (!token.is_empty()).then_some(token)),
        ];
        let mut fields = Vec::with_capacity(own.len() + call.metadata.len());
        fields.extend(own.iter().filter_map(|&(name, value)| Some((name.as_bytes(), value?.as_bytes()))));
        fields.extend(call.metadata.iter().map(|(name, value)| (name.as_bytes(), &value[..])));
        let (request, has_said_all) = match shape {
            Shape::Unary(request) | Shape::ServerStreaming(request) => (Some(framed(request, gzip.is_some())), true),
            Shape::Bidirectional(request) => (Some(framed(request, gzip.is_some())), false),
            Shape::Open => (None, false),
        };

        let mut state = link.state();
        let stream = match (state.phase == Phase::Open).then(|| state.core.open(&fields, false)) {
            Some(Ok(stream)) => stream,
            Some(Err(OpenError::Busy)) => return Err(Error::unsent(BUSY)),
            Some(Err(OpenError::TooLarge)) => {
                return Err(Error::invalid("the metadata are more than the member takes"));
            }
            Some(Err(OpenError::Closed)) | None => {
                state.drain();
                return Err(Error::unsent("the connection is going away"));
            }
        };
        let is_movable = is_balanced && call.is_repeatable;
        state
            .calls
            .insert(stream, Pending { is_unary, is_movable, has_said_all, began: now, deadline, ..Pending::default() });
        if let Some(request) = request {
            state.core.send_data(stream, request, has_said_all);
            state.set_alarm(
                stream,
                if is_balanced { deadline.min(now.saturating_add(options.check_timeout)) } else { deadline },
            );
        }
        let window_bytes = state.core.stream_window();
        let ahead_bytes = if is_unary { LANE_WINDOW_BYTES.1 } else { LANE_WINDOW_BYTES.0 };
        state.flush();
        let deframer = Deframer::new(options.answer_bytes_max, options.gzip);
        Ok(Exchange { sender: Sender { link: link.clone(), stream }, deframer, window_bytes, ahead_bytes, _permit })
    }

    /// Returns the next response. The future is safe to cancel.
    pub async fn next(&mut self) -> Result<Option<Bytes>> {
        poll_fn(|cx| self.poll(cx)).await.inspect_err(|error| self.report(error))
    }

    /// Returns exactly `len` bytes, or `None` if the call has succeeded without further data. A call uses either this
    /// or [`Self::next`].
    pub async fn read(&mut self, len: usize) -> Result<Option<Bytes>> {
        poll_fn(|cx| self.poll_read(cx, len)).await.inspect_err(|error| self.report(error))
    }

    fn report(&self, error: &Error) {
        if error.code() == tonic::Code::DeadlineExceeded {
            self.sender.link.miss(Health::Suspect);
        } else if error.is_transient() {
            self.sender.link.doubt(Health::Suspect);
        }
    }

    fn poll_read(&mut self, cx: &mut Context<'_>, len: usize) -> Poll<Result<Option<Bytes>>> {
        let Sender { link, stream } = &self.sender;
        let mut state = link.state();
        let wanted = len + self.ahead_bytes;
        let is_large = self.ahead_bytes < len;
        if self.window_bytes < wanted - self.ahead_bytes / 2 {
            state.core.grant(*stream, wanted - std::mem::replace(&mut self.window_bytes, wanted));
            state.flush();
        }
        let Pending { data, end, caller, .. } = state.calls.get_mut(stream).expect("a call stays until it is dropped");
        if len <= data.len() {
            self.window_bytes -= len;
            // The result and the remainder never share a buffer, so that neither keeps the other's memory alive.
            if is_large {
                let rest = BytesMut::from(&data[len..]);
                return Poll::Ready(Ok(Some(std::mem::replace(data, rest).freeze().slice(..len))));
            }
            let bytes = Bytes::copy_from_slice(&data[..len]);
            if data.len() == len {
                *data = BytesMut::new()
            } else {
                data.advance(len)
            }
            return Poll::Ready(Ok(Some(bytes)));
        }
        match end {
            Some(Ok(())) if !data.is_empty() => Poll::Ready(Err(Error::garbled("the answer ends inside a message"))),
            Some(end) => Poll::Ready(end.clone().map(|()| None)),
            None => {
                data.reserve(if is_large { wanted - data.len() } else { 0 });
                *caller = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>>> {
        let Sender { link, stream } = &self.sender;
        loop {
            let message = self.deframer.next_message();
            if let Some(message) = message.map_err(|no| Error::InDoubt(Status::new(no.code.into(), no.message)))? {
                return Poll::Ready(Ok(Some(message)));
            }
            let mut state = link.state();
            let call = state.calls.get_mut(stream).expect("a call stays until it is dropped");
            if !call.data.is_empty() {
                let data = std::mem::take(&mut call.data).freeze();
                drop(state);
                self.window_bytes = self.window_bytes.saturating_sub(data.len());
                self.deframer.push(data);
                continue;
            }
            match &call.end {
                Some(Ok(())) if 0 < self.deframer.buffered() => {
                    return Poll::Ready(Err(Error::garbled("the answer ends inside a message")));
                }
                Some(end) => return Poll::Ready(end.clone().map(|()| None)),
                None => call.caller = Some(cx.waker().clone()),
            }
            let wanted = self.deframer.missing().clamp(WINDOW_BYTES, 64 * WINDOW_BYTES);
            if self.window_bytes <= wanted / 2 {
                state.core.grant(*stream, wanted - self.window_bytes);
                self.window_bytes = wanted;
                state.flush();
            }
            return Poll::Pending;
        }
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        let Sender { link, stream } = &self.sender;
        let mut state = link.state();
        let was_waiting = state.calls.get_mut(stream).is_some_and(|call| {
            call.caller = None;
            call.alarm.is_some()
        });
        state.end(*stream, Ok(()));
        state.calls.remove(stream);
        state.flush();
        drop(state);
        // Count a canceled wait against the member. Otherwise callers whose timeouts are shorter than the client's
        // would prevent it from detecting an unresponsive member.
        if was_waiting {
            link.miss(Health::Suspect);
        }
    }
}

//! An outgoing HTTP/2 connection to a peer port. The task that owns it performs all I/O, so a message goes from the send
//! queue to the socket without passing through another task.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use evenkeel_client::Duplex;
use evenkeel_http2::grpc::{self, Deframer};
use evenkeel_http2::{ErrorCode, Event, Headers, Limits, StreamId};
use evenkeel_proto::url::Url;
use evenkeel_types::thresholds;
use futures_core::future::BoxFuture;
use futures_util::StreamExt;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use tokio::io::{AsyncReadExt, AsyncWrite};
use tonic::{Code, Status};

use super::inbound::{ACKS_HEADER, NEEDS_HTTP2};
use super::lane::Drain;
use crate::env::Clock;

/// The size of a read buffer, and the free space below which a new one is begun.
const READ_BYTES: (usize, usize) = (64 << 10, 2 << 10);
/// The field of a `Frame` that holds the envelope.
const ENVELOPE_FIELD: u32 = 1;

/// What has arrived for a call.
pub(super) enum Response {
    Headers,
    Message(Bytes),
    End(Status),
    /// The other end is draining the connection. This concerns no call in particular.
    GoAway,
}

pub(super) struct Connection {
    io: Box<dyn Duplex>,
    http2: evenkeel_http2::Connection,
    scheme: &'static str,
    authority: String,
    calls: BTreeMap<StreamId, Deframer>,
    /// The call that carries the messages of a send queue.
    outgoing: Option<(StreamId, Drain)>,
    input: BytesMut,
    scratch: Vec<u8>,
    owes_flush: bool,
    /// When the last bytes of a response body arrived.
    pub(super) last_data: Option<Duration>,
    has_settings: bool,
    /// It is reported after the remaining input, which may have the peer's reason for closing.
    write_error: Option<io::Error>,
    clock: Arc<dyn Clock>,
    /// It is replaced only when it has fired or must fire earlier.
    timer: Option<(Duration, BoxFuture<'static, ()>)>,
}

impl Connection {
    pub(super) fn new(io: Box<dyn Duplex>, url: &str, limits: Limits, clock: Arc<dyn Clock>) -> Connection {
        let url = Url::of(url);
        Connection {
            io,
            http2: evenkeel_http2::Connection::client(limits, clock.monotonic()),
            scheme: if url.is_tls { "https" } else { "http" },
            authority: if url.is_unix { "localhost" } else { url.address }.to_owned(),
            calls: BTreeMap::new(),
            outgoing: None,
            input: BytesMut::new(),
            scratch: Vec::new(),
            owes_flush: false,
            last_data: None,
            has_settings: false,
            write_error: None,
            clock,
            timer: None,
        }
    }

    /// Begins a call with one request. Returns `None` if the peer accepts no further call.
    pub(super) fn call(&mut self, path: &str, request: &impl Message, response_bytes_max: usize) -> Option<StreamId> {
        let stream = self.open(path, None, response_bytes_max)?;
        let request = request.encode_to_vec();
        self.http2.send_slice(stream, &grpc::prefix(request.len(), false));
        self.http2.send_data(stream, request.into(), true);
        Some(stream)
    }

    /// Begins the first call of the connection, which sends `frames` as fast as flow control allows. It asks for acknowledgments.
    pub(super) fn stream(&mut self, path: &str, frames: Drain) -> StreamId {
        let stream = self.open(path, Some((ACKS_HEADER, "1")), READ_BYTES.0).expect("a new connection accepts a call");
        self.outgoing = Some((stream, frames));
        stream
    }

    /// Ends that call after the messages that it has taken.
    pub(super) fn finish_stream(&mut self) {
        if let Some((stream, _)) = self.outgoing.take() {
            self.http2.send_data(stream, Bytes::new(), true);
        }
    }

    fn open(&mut self, path: &str, extra: Option<(&str, &str)>, response_bytes_max: usize) -> Option<StreamId> {
        let fields = [
            (":method", "POST"),
            (":scheme", self.scheme),
            (":path", path),
            (":authority", &self.authority),
            ("content-type", "application/grpc"),
            ("te", "trailers"),
        ];
        let fields = fields.into_iter().chain(extra).map(|(name, value)| (name.as_bytes(), value.as_bytes()));
        let stream = self.http2.open(&Vec::from_iter(fields), false).ok()?;
        self.calls.insert(stream, Deframer::new(response_bytes_max, false));
        Some(stream)
    }

    pub(super) fn cancel(&mut self, stream: StreamId) {
        self.calls.remove(&stream);
        self.http2.reset(stream, ErrorCode::Cancel);
    }

    /// Runs the connection until something arrives for a call. Returns `None` when the clock has reached `until`.
    pub(super) async fn next(&mut self, until: Option<Duration>) -> io::Result<Option<(StreamId, Response)>> {
        poll_fn(|cx| {
            loop {
                if let Some(response) = self.parse()? {
                    return Poll::Ready(Ok(Some(response)));
                }
                if self.write_error.is_none()
                    && let Poll::Ready(Err(error)) = self.write(cx)
                {
                    self.write_error = Some(error);
                }
                // Read before checking the timer, so that a pause of this process does not look like a silent peer.
                if self.read(cx)?.is_ready() {
                    continue;
                }
                self.write_error.take().map_or(Ok(()), Err)?;
                ready!(self.poll_timer(cx, until));
                let now = self.clock.monotonic();
                self.http2.tick(now).map_err(broken)?;
                if until.is_some_and(|until| until <= now) {
                    return Poll::Ready(Ok(None));
                }
            }
        })
        .await
    }

    fn parse(&mut self) -> io::Result<Option<(StreamId, Response)>> {
        loop {
            for (stream, deframer) in &mut self.calls {
                if let Some(message) = deframer.next_message().map_err(|error| io::Error::other(error.message))? {
                    return Ok(Some((*stream, Response::Message(message))));
                }
            }
            if !self.has_settings && self.input.starts_with(b"HTTP/1.") {
                return Err(io::Error::other(NEEDS_HTTP2));
            }
            let now = self.clock.monotonic();
            let (stream, status) = match self.http2.receive(&mut self.input, now).map_err(broken)? {
                None => return Ok(None),
                Some(Event::Settings) => {
                    self.has_settings = true;
                    continue;
                }
                Some(Event::GoAway { .. }) => return Ok(Some((StreamId(0), Response::GoAway))),
                Some(Event::Data { stream, data, end: false }) => {
                    self.last_data = Some(now);
                    self.http2.grant(stream, data.len());
                    self.calls.entry(stream).and_modify(|deframer| deframer.push(data));
                    continue;
                }
                Some(Event::Data { stream, end: true, .. }) => (stream, Status::internal(NO_STATUS)),
                Some(Event::Reset { stream, code }) => (stream, Status::unavailable(format!("stream reset: {code:?}"))),
                Some(Event::Headers { stream, end }) => match status_of(self.http2.headers(), end) {
                    Some(status) => (stream, status),
                    None => return Ok(Some((stream, Response::Headers))),
                },
            };
            self.cancel(stream);
            return Ok(Some((stream, Response::End(status))));
        }
    }

    fn read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.http2.wants_input() {
            return Poll::Pending;
        }
        if self.input.capacity() - self.input.len() < READ_BYTES.1 {
            self.input.reserve(READ_BYTES.0);
        }
        match ready!(pin!(self.io.read_buf(&mut self.input)).poll(cx))? {
            0 => Poll::Ready(Err(io::Error::other("the peer closed the connection"))),
            _ => Poll::Ready(Ok(())),
        }
    }

    fn write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            self.take_frames(cx);
            let io = Pin::new(&mut self.io);
            let slices = self.http2.vectored_output().filter(|_| io.is_write_vectored());
            let written = match slices.map(|slices| Vec::from_iter(slices.map(io::IoSlice::new))) {
                Some(slices) => io.poll_write_vectored(cx, &slices),
                None => match self.http2.output() {
                    [] => break,
                    output => io.poll_write(cx, output),
                },
            };
            match ready!(written)? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                bytes => self.http2.sent(bytes),
            }
            self.owes_flush = true;
            while self.http2.next_drained().is_some() {}
        }
        if self.owes_flush {
            ready!(Pin::new(&mut self.io).poll_flush(cx))?;
            self.owes_flush = false;
        }
        Poll::Ready(Ok(()))
    }

    /// Takes messages until one has to wait. The others stay in the send queue, whose limits then apply.
    fn take_frames(&mut self, cx: &mut Context<'_>) {
        let Connection { outgoing: Some((stream, frames)), http2, scratch, .. } = self else { return };
        while http2.queued(*stream) == 0
            && let Poll::Ready(Some(frame)) = frames.poll_next_unpin(cx)
        {
            scratch.clear();
            encode_key(ENVELOPE_FIELD, WireType::LengthDelimited, scratch);
            encode_varint(frame.envelope.len() as u64, scratch);
            http2.send_slice(*stream, &grpc::prefix(scratch.len() + frame.envelope.len(), false));
            http2.send_slice(*stream, scratch);
            if frame.envelope.len() <= thresholds::PEER_COPIED_BYTES.get() {
                http2.send_slice(*stream, &frame.envelope);
            } else {
                http2.send_data(*stream, frame.envelope, false);
            }
        }
    }

    fn poll_timer(&mut self, cx: &mut Context<'_>, until: Option<Duration>) -> Poll<()> {
        let Some(due) = self.http2.next_tick().into_iter().chain(until).min() else { return Poll::Pending };
        self.timer.take_if(|(at, _)| due < *at);
        let new = || (due, self.clock.sleep(due.saturating_sub(self.clock.monotonic())));
        ready!(self.timer.get_or_insert_with(new).1.as_mut().poll(cx));
        self.timer = None;
        Poll::Ready(())
    }
}

const NO_STATUS: &str = "the response has no gRPC status";

/// Returns the status of the call if these headers end it.
fn status_of(headers: &Headers, is_last: bool) -> Option<Status> {
    match (headers.get("grpc-status"), headers.get(":status")) {
        (Some(code), _) => Some(Status::new(
            Code::from_bytes(code),
            grpc::decode_text(headers.get("grpc-message").unwrap_or_default()),
        )),
        (None, Some(b"200") | None) => is_last.then(|| Status::internal(NO_STATUS)),
        (None, Some(b"505")) => Some(Status::unavailable(NEEDS_HTTP2)),
        (None, Some(status)) => Some(Status::unavailable(format!("HTTP status {}", status.escape_ascii()))),
    }
}

fn broken(error: evenkeel_http2::Error) -> io::Error {
    io::Error::other(error.to_string())
}

//! The request side of a call: turns headers into calls and frames into messages, and grants flow-control windows.
//!
//! A stream's initial window is small. A larger request announces its length, and then either receives a window for the
//! entire message or waits. With partial windows, many large requests could use all the capacity without any of them
//! completing. Malformed requests are rejected with the texts of grpc-go.

use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use evenkeel_http2::grpc::{self, Deframer, MessageError};
use evenkeel_http2::{Error, Event, Headers, StreamId};
use futures_util::{FutureExt, stream};
use tonic::Status;

use super::calls::{Call, Calls};
use super::in_flight::{InFlight, too_many_bytes};
use super::plain::page_encoder;
use super::responses::ResponseState;
use super::wire::Wire;
use super::{Decoder, ErrorPage, HttpCall, HttpReply, ListenerConfig, request_of};
use crate::member::budget::{Pool, Reservation, SMALL_BYTES};
use crate::transport::CallInfo;
use crate::transport::call::{Piece, Requests, Route, Weigh, Work};

/// The estimated memory of a call, excluding its headers and its request.
const CALL_BYTES: usize = 512;
/// The estimated additional memory of a plain HTTP call: its header maps and the state of its conversions.
const PLAIN_CALL_BYTES: usize = 4 << 10;
/// A plain HTTP request is admitted only when so little of its window is left, because it may be far shorter than its limit.
const PLAIN_WINDOW_LEFT: isize = 8 << 10;
/// This many header bytes of a watch stream are not charged, because the stream's fixed cost stands for them.
const OPEN_STREAM_BYTES: usize = 8 << 10;
/// The estimated additional memory of any other stream once it is open.
const STREAM_BYTES: usize = 1 << 10;
/// The keys and values of a request are copied twice, such as on their way into the log. The bytes that came are counted apart.
const REQUEST_COPIES: usize = 2;
/// The request bytes that a long-lived stream may send ahead of its handler.
const AHEAD_BYTES: usize = 2 << 20;
/// The input that a stream may consume per turn: its decompressed messages, plus [`CALL_BYTES`] for each.
const TURN_BYTES: usize = 512 << 10;
/// The maximum length of a client's header value that is quoted in an error.
const QUOTED_BYTES_MAX: usize = 256;

/// The unary methods that change nothing and can have large responses.
const READS: [&str; 4] = [
    "/etcdserverpb.KV/Range",
    "/etcdserverpb.Lease/LeaseLeases",
    "/etcdserverpb.Lease/LeaseTimeToLive",
    "/etcdserverpb.Auth/RoleGet",
];

/// The client's half of a call.
pub(super) struct RequestState {
    body: Body,
    /// What the client may still send. It is negative if the initial window has shrunk below what the client had sent.
    window: isize,
    head_bytes: usize,
    body_bytes: usize,
    large_bytes: usize,
    /// All bytes of the body that have arrived.
    pub(super) received_bytes: usize,
    /// The reservation of a large request, from the time it is admitted.
    memory: Reservation,
}

enum Body {
    Unary {
        frames: Frames,
        message: Option<Bytes>,
        begin: Box<dyn FnOnce(Bytes) -> Work + Send>,
        weigh: Weigh,
    },
    Stream(Arc<Mutex<Inbox>>),
    /// The body is discarded, and over HTTP/2 the response is sent after the body has ended.
    Ignored(Work),
    Taken,
}

/// What a stream's handler has not taken yet. It needs no waker: the connection wakes the call when it adds to it.
struct Inbox {
    frames: Frames,
    has_ended: bool,
    /// The handler waits for the rest of a message.
    is_starved: bool,
    /// The bytes that the handler has consumed in this turn.
    taken_bytes: usize,
}

impl Inbox {
    fn new(frames: Frames) -> Arc<Mutex<Inbox>> {
        Arc::new(Mutex::new(Inbox { frames, has_ended: false, is_starved: false, taken_bytes: 0 }))
    }
}

/// Splits a body into requests.
enum Frames {
    Grpc(Deframer),
    Plain(Box<dyn Decoder>),
}

impl Frames {
    fn push(&mut self, data: Bytes) {
        match self {
            Frames::Grpc(frames) => frames.push(data),
            Frames::Plain(decoder) => decoder.push(&data),
        }
    }

    fn next_message(&mut self, has_ended: bool) -> Result<Option<Bytes>, Status> {
        match self {
            Frames::Grpc(frames) => frames.next_message().map_err(refused),
            Frames::Plain(decoder) => decoder.next_message(has_ended),
        }
    }

    fn buffered(&self) -> usize {
        match self {
            Frames::Grpc(frames) => frames.buffered(),
            Frames::Plain(decoder) => decoder.buffered(),
        }
    }

    fn missing(&self) -> usize {
        match self {
            Frames::Grpc(frames) => frames.missing(),
            Frames::Plain(decoder) => decoder.missing(),
        }
    }
}

/// Returns how the body of a call is received, and its work if that starts immediately.
fn body_of(route: Route, frames: Frames, weigh: Weigh) -> Result<(Body, Option<Work>), Status> {
    match route {
        Route::Unary(begin) => Ok((Body::Unary { frames, message: None, begin, weigh }, None)),
        Route::Stream(begin) => {
            let inbox = Inbox::new(frames);
            Ok((Body::Stream(inbox.clone()), Some(begin(requests(inbox)))))
        }
        Route::Refused(status) => Err(status),
    }
}

/// Like [`body_of`], for a plain HTTP request.
fn plain_body(reply: HttpReply, wire: &mut Wire) -> (Body, Option<Work>, Option<ErrorPage>) {
    let encode = page_encoder(wire.headers());
    let HttpCall { route, decoder, weigh, error_page, may_wait, is_websocket, subprotocol } = match reply {
        HttpReply::Page(page) => {
            // Java's client ignores a response that comes before it was asked for the body.
            wire.http1().into_iter().for_each(|wire| wire.invite_body());
            let page = page.map(move |page| Piece::Page(Box::new(encode(page))));
            return (Body::Ignored(Box::pin(page.into_stream())), None, None);
        }
        HttpReply::Call(call) => call,
    };
    match (wire.http1(), is_websocket) {
        _ if matches!(route, Route::Refused(_)) => {}
        (Some(wire), true) => wire.upgrade(subprotocol),
        (Some(wire), false) => wire.accept(may_wait),
        (None, true) => return plain_body(HttpReply::text(400, "a WebSocket needs HTTP/1.1\n"), wire),
        (None, false) => {}
    }
    match body_of(route, Frames::Plain(decoder), weigh) {
        Ok((body, work)) => (body, work, Some(error_page)),
        Err(status) => plain_body(HttpReply::now(error_page(&status)), wire),
    }
}

impl RequestState {
    pub(super) fn is_stream(&self) -> bool {
        matches!(self.body, Body::Stream(_))
    }

    /// The bytes that a unary request still lacks.
    pub(super) fn missing(&self) -> usize {
        if let Body::Unary { frames, .. } = &self.body { frames.missing() } else { 0 }
    }

    pub(super) fn is_admitted(&self) -> bool {
        0 < self.large_bytes
    }

    /// Whether nothing of a unary request has arrived.
    pub(super) fn is_silent(&self) -> bool {
        self.received_bytes == 0 && matches!(self.body, Body::Unary { message: None, .. })
    }

    /// Whether a stream holds a sizable part of a message, and its handler waits for the rest.
    pub(super) fn is_inside_message(&self) -> bool {
        OPEN_STREAM_BYTES < self.body_bytes
            && matches!(&self.body, Body::Stream(inbox) if inbox.lock().expect("not poisoned").is_starved)
    }

    /// How much more memory a whole request takes once it is decoded.
    pub(super) fn weight(&self) -> usize {
        let Body::Unary { message: Some(message), weigh, .. } = &self.body else { return 0 };
        weigh(message) + REQUEST_COPIES * message.len().saturating_sub(self.large_bytes)
    }

    /// Hands a whole request to its handler.
    pub(super) fn begin(&mut self) -> Work {
        match std::mem::replace(&mut self.body, Body::Taken) {
            Body::Unary { message: Some(message), begin, .. } => begin(message),
            Body::Ignored(work) => work,
            _ => unreachable!("only whole requests wait"),
        }
    }

    /// Updates the memory accounting when the call becomes a long-lived stream.
    pub(super) fn opened(&mut self, is_watch: bool, in_flight: &mut InFlight) {
        let head_bytes =
            if is_watch { self.head_bytes.saturating_sub(OPEN_STREAM_BYTES) } else { self.head_bytes + STREAM_BYTES };
        in_flight.held_bytes = in_flight.held_bytes - std::mem::replace(&mut self.head_bytes, head_bytes) + head_bytes;
        in_flight.large_bytes -= std::mem::take(&mut self.large_bytes);
        self.memory = Reservation::default();
    }

    pub(super) fn release(&mut self, in_flight: &mut InFlight) {
        in_flight.held_bytes -= std::mem::take(&mut self.head_bytes) + std::mem::take(&mut self.body_bytes);
        in_flight.large_bytes -= std::mem::take(&mut self.large_bytes);
    }

    fn holds(&mut self, body_bytes: usize, in_flight: &mut InFlight) {
        in_flight.held_bytes = in_flight.held_bytes - std::mem::replace(&mut self.body_bytes, body_bytes) + body_bytes;
    }

    /// Replenishes a stream's flow-control window as its handler consumes requests.
    pub(super) fn renew_window(
        &mut self,
        wire: &mut Wire,
        stream: StreamId,
        in_flight: &mut InFlight,
        listener: &ListenerConfig,
    ) {
        let (Body::Stream(inbox), 1..) = (&self.body, self.body_bytes) else { return };
        let mut inbox = inbox.lock().expect("not poisoned");
        inbox.taken_bytes = 0;
        let buffered = inbox.frames.buffered();
        let usual = listener.limits.stream_window as usize;
        let missing = if inbox.is_starved { inbox.frames.missing() } else { 0 };
        drop(inbox);
        self.holds(buffered, in_flight);
        let room = usual.max(AHEAD_BYTES).saturating_sub(buffered).max(missing) as isize;
        if self.window < usual as isize / 2 && self.window < room {
            wire.grant(stream, (room - std::mem::replace(&mut self.window, room)) as usize);
        }
    }

    /// Applies a change of the initial window. Returns whether the request must now be admitted as a large one.
    pub(super) fn resize_window(&mut self, wire: &mut Wire, stream: StreamId, change: isize) -> bool {
        let is_unadmitted = matches!(self.body, Body::Unary { message: None, .. }) && self.large_bytes == 0;
        if change < 0 && !is_unadmitted {
            wire.grant(stream, change.unsigned_abs());
            return false;
        }
        self.window += change;
        is_unadmitted && self.window.max(0) < self.missing() as isize
    }
}

impl Calls {
    /// Whether this turn has decompressed so much that the rest of the input waits for the next one.
    pub(super) fn has_inflated_enough(&self) -> bool {
        TURN_BYTES <= self.inflated_bytes
    }

    /// Takes the whole frames out of `input`, until it [has inflated enough](Calls::has_inflated_enough).
    pub(super) fn receive(&mut self, input: &mut BytesMut, now: Duration) -> Result<(), Error> {
        while !self.has_inflated_enough()
            && let Some(event) = self.wire.receive(input, now)?
        {
            let (stream, data, end) = match event {
                Event::Headers { stream, end } => {
                    // Trailers have no method.
                    if self.wire.headers().get(":method").is_some() {
                        self.open(stream, now);
                    }
                    (stream, Bytes::new(), end)
                }
                Event::Data { stream, data, end } => (stream, data, end),
                Event::Reset { stream, .. } => {
                    self.forget(stream);
                    continue;
                }
                _ => continue,
            };
            if let Err(status) = self.take(stream, data, end) {
                self.refuse(stream, &status);
            }
        }
        Ok(())
    }

    fn open(&mut self, stream: StreamId, now: Duration) {
        let headers = self.wire.headers();
        let listener = &self.listener;
        let subtype = headers.get("content-type").and_then(|kind| kind.strip_prefix(b"application/grpc"));
        let is_grpc = matches!(subtype, Some([] | [b'+' | b';', ..]));
        let router = listener.router.as_ref().filter(|_| is_grpc && matches!(self.wire, Wire::Http2(_)));
        let head_bytes = CALL_BYTES + headers.size() + if router.is_none() { PLAIN_CALL_BYTES } else { 0 };
        let is_read = READS.iter().any(|path| headers.get(":path") == Some(path.as_bytes()));
        let (deadline, body, work, answering) = match router {
            None => {
                let reply = listener.reply(request_of(headers, &self.client_info));
                let (body, work, error_page) = plain_body(reply, &mut self.wire);
                (None, body, work, ResponseState::plain(stream, error_page))
            }
            Some(router) => {
                let terms = match Terms::of(headers, now) {
                    Ok(terms) => terms,
                    Err((http, status)) => {
                        return ResponseState::new(stream, false).reject(&mut self.wire, http, &status);
                    }
                };
                let frames = Deframer::new(listener.message_bytes_max, terms.is_gzip);
                self.client_info.call_info.hear(CallInfo::METADATA.map(|name| headers.get(name)), terms.deadline);
                self.client_info.call_info.call = (!terms.is_gzip).then_some(stream.0);
                let path = headers.get(":path").unwrap_or_default();
                let route = router.route(path, headers, &self.client_info);
                if OPEN_STREAM_BYTES < headers.size() {
                    // Clear large metadata, so that it does not outlive the call that is charged for it.
                    self.client_info.call_info.hear(Default::default(), None);
                }
                match body_of(route, Frames::Grpc(frames), router.weigher(path)) {
                    Ok((body, work)) => (terms.deadline, body, work, ResponseState::new(stream, terms.is_gzip)),
                    Err(status) => {
                        return ResponseState::new(stream, false).reject(&mut self.wire, "200", &status);
                    }
                }
            }
        };
        self.in_flight.held_bytes += head_bytes;
        self.deadlines.extend(deadline.map(|at| (at, stream)));
        let call = Call {
            asking: RequestState {
                body,
                window: self.wire.stream_window() as isize,
                head_bytes,
                body_bytes: 0,
                large_bytes: 0,
                received_bytes: 0,
                memory: Reservation::default(),
            },
            answering,
            work,
            waker: self.ready.waker(stream),
            deadline,
            running_bytes: None,
            is_pulled: false,
            is_listed: false,
            is_read,
        };
        self.open.insert(stream, Box::new(call));
    }

    fn take(&mut self, stream: StreamId, data: Bytes, end: bool) -> Result<(), Status> {
        let Some(call) = self.open.get_mut(&stream) else { return Ok(()) };
        let asking = &mut call.asking;
        let in_flight = &mut self.in_flight;
        // Never reject an admitted request, or a stream whose handler keeps up with its requests.
        let is_in = asking.is_admitted()
            || matches!(asking.body, Body::Taken)
            || call.answering.has_begun() && asking.body_bytes + data.len() < OPEN_STREAM_BYTES;
        if !is_in && in_flight.is_full_beside(asking.head_bytes + asking.body_bytes) {
            in_flight.bytes_reached();
            return Err(too_many_bytes());
        }
        asking.window -= data.len() as isize;
        asking.received_bytes = asking.received_bytes.wrapping_add(data.len());
        let must_wait = !in_flight.takes_call(self.waiting.len());
        let mut is_whole = end;
        match &mut asking.body {
            Body::Taken => return Ok(()),
            Body::Ignored(_) => {
                asking.window += data.len() as isize;
                self.wire.grant(stream, data.len());
            }
            Body::Stream(inbox) => {
                let mut inbox = inbox.lock().expect("not poisoned");
                let held = asking.body_bytes + data.len();
                inbox.frames.push(data);
                (inbox.has_ended, inbox.is_starved) = (end, false);
                drop(inbox);
                asking.holds(held, in_flight);
                asking.renew_window(&mut self.wire, stream, in_flight, &self.listener);
                self.wake(stream);
                return Ok(());
            }
            Body::Unary { message: Some(_), .. } => return Ok(()),
            // As in grpc-go, a unary call starts with its first message, regardless of what follows.
            Body::Unary { frames, message, .. } => {
                frames.push(data);
                // Copy a message that may be held for long, because a slice would keep the read buffer alive.
                let stays = (must_wait || in_flight.is_backed_up()) && asking.large_bytes == 0;
                *message =
                    frames.next_message(end)?.map(|whole| if stays { Bytes::copy_from_slice(&whole) } else { whole });
                let missing = if message.is_some() { 0 } else { frames.missing() };
                if end && message.is_none() {
                    return Err(Status::unknown(if missing == 0 { "EOF" } else { "unexpected EOF" }));
                }
                let is_plain = call.answering.is_plain();
                if asking.window.max(0) < missing as isize
                    && (!is_plain || asking.window <= PLAIN_WINDOW_LEFT)
                    && self.large.insert(stream)
                    && !in_flight.takes_large(missing)
                {
                    in_flight.bytes_reached();
                }
                is_whole = message.is_some();
                let held = frames.buffered() + message.as_ref().map_or(0, Bytes::len);
                asking.holds(held, in_flight);
                if is_plain && is_whole {
                    asking.memory.resize(REQUEST_COPIES * held);
                    self.wire.http1().into_iter().for_each(|wire| wire.discard_body());
                } else if is_plain && OPEN_STREAM_BYTES < held {
                    self.incomplete.entry(stream).or_default();
                }
                // Only a compressed message is this much larger than its window.
                let inflated = held.saturating_sub(asking.large_bytes);
                if is_whole && SMALL_BYTES < inflated {
                    self.inflated_bytes += inflated;
                    if !in_flight.takes_one(inflated) {
                        in_flight.bytes_reached();
                        return Err(too_many_bytes());
                    }
                    in_flight.settle();
                }
            }
        }
        if is_whole {
            self.waiting.insert(stream);
            must_wait.then(|| in_flight.calls_reached());
            self.forget_upload(stream);
        }
        Ok(())
    }

    /// Removes the upload state once the request is complete or its call has ended.
    pub(super) fn forget_upload(&mut self, stream: StreamId) {
        self.large.remove(&stream);
        self.incomplete.remove(&stream);
        self.reserving.take_if(|(reserving, _)| *reserving == stream);
    }

    /// Opens the windows of large requests, the oldest first, as the connection's share and the member's budget allow.
    pub(super) fn admit_large_requests(&mut self) {
        while let Some(stream) = self.reserving.as_ref().map(|(stream, _)| *stream).or(self.large.first().copied()) {
            let Call { asking, waker, .. } = &mut **self.open.get_mut(&stream).expect("a waiting call is open");
            let Body::Unary { frames, .. } = &mut asking.body else {
                unreachable!("only a unary call waits for a window")
            };
            let bytes = frames.buffered() + frames.missing();
            if self.reserving.is_none() && !self.in_flight.takes_large(bytes) {
                return;
            }
            let account = &self.client_info.call_info.allowance.account;
            let reserve = || (stream, account.clone().reserve(Pool::Requests, REQUEST_COPIES * bytes).boxed());
            let (_, reserving) = self.reserving.get_or_insert_with(reserve);
            let Poll::Ready(memory) = reserving.poll_unpin(&mut Context::from_waker(waker)) else { return };
            if let Frames::Plain(decoder) = frames {
                decoder.admitted(bytes);
            }
            self.reserving = None;
            self.large.remove(&stream);
            self.incomplete.insert(stream, Default::default());
            self.in_flight.large_bytes += bytes;
            (asking.large_bytes, asking.window, asking.memory) =
                (asking.large_bytes + bytes, asking.window + bytes as isize, memory);
            self.wire.grant(stream, bytes);
            self.grow_window(bytes);
        }
    }
}

/// What the headers of a gRPC call demand.
#[derive(Default)]
struct Terms {
    is_gzip: bool,
    deadline: Option<Duration>,
}

impl Terms {
    /// Parses the headers. An error contains both an HTTP status and a gRPC status.
    fn of(headers: &Headers, now: Duration) -> Result<Terms, (&'static str, Status)> {
        let quoted =
            |value: &[u8]| format!("{:?}", String::from_utf8_lossy(&value[..value.len().min(QUOTED_BYTES_MAX)]));
        let mut terms = Terms::default();
        for field in headers.iter() {
            match field {
                (b":method", b"POST") | (b"grpc-encoding", b"" | b"identity") => {}
                (b":method", method) => {
                    let text = format!("Received a HEADERS frame with :method {} which should be POST", quoted(method));
                    return Err(("405", Status::internal(text)));
                }
                (b"grpc-encoding", b"gzip") => terms.is_gzip = true,
                (b"grpc-encoding", unknown) => {
                    let text = format!("grpc: Decompressor is not installed for grpc-encoding {}", quoted(unknown));
                    return Err(("200", Status::unimplemented(text)));
                }
                (b"grpc-timeout", timeout) => {
                    let malformed =
                        || ("400", Status::internal(format!("malformed grpc-timeout: {}", quoted(timeout))));
                    terms.deadline = Some(now + grpc::parse_timeout(timeout).ok_or_else(malformed)?);
                }
                _ => {}
            }
        }
        Ok(terms)
    }
}

fn requests(inbox: Arc<Mutex<Inbox>>) -> Requests {
    Box::pin(stream::poll_fn(move |cx| {
        let mut inbox = inbox.lock().expect("not poisoned");
        if TURN_BYTES <= inbox.taken_bytes {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let has_ended = inbox.has_ended;
        let next = inbox.frames.next_message(has_ended).transpose();
        inbox.is_starved = next.is_none();
        inbox.taken_bytes += next.iter().flatten().map(|message| CALL_BYTES + message.len()).sum::<usize>();
        match next {
            None if !has_ended => Poll::Pending,
            None if 0 < inbox.frames.missing() => Poll::Ready(Some(Err(Status::internal("unexpected EOF")))),
            next => Poll::Ready(next),
        }
    }))
}

fn refused(refusal: MessageError) -> Status {
    Status::new(refusal.code.into(), refusal.message)
}

//! The server side of HTTP/1.0, HTTP/1.1 and WebSocket, as a state machine without I/O, clocks or tasks.
//!
//! It has the interface of an HTTP/2 connection with one stream at a time, so the same [connection loop](super::connection) admits its
//! requests, counts its memory and ends its stalled clients. It never collects a body or a message. Flow control is emulated: input
//! beyond the stream's window stays in the socket.
//!
//! `head` parses the head of a request, `body` and `websocket` decode what follows it, and `output` holds the unsent bytes.

mod body;
mod head;
mod output;
pub mod websocket;

use std::time::{Duration, UNIX_EPOCH};

use bytes::{Bytes, BytesMut};
use evenkeel_http2::{Error, ErrorCode, Event, Headers, StreamId};
use evenkeel_raft::{Mutants, mutant};
use tonic::codegen::http::StatusCode;

use body::{Body, Item};
use head::{Head, HeadParser};
use output::Output;

/// The timeout for a client's first line, and again for the head of each request.
pub(super) const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout between requests. Scrapers reuse their connection and may send a request only every few minutes.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// After a response, the rest of its request is read and discarded, because many clients read only once they have sent everything.
/// The connection is closed if the client pauses for this long,
const DISCARD_TIMEOUT: Duration = Duration::from_secs(5);
/// or if it sends more than this.
const DISCARDED_BYTES_MAX: usize = 256 << 20;
/// The initial window of a request.
const WINDOW_BYTES: usize = 32 << 10;
/// The input that is read before it can be used, in order to notice that the client has disconnected.
const AHEAD_BYTES: usize = 8 << 10;

/// One connection. Its methods have the meaning of those of [`evenkeel_http2::Connection`].
#[derive(Default)]
pub struct Connection {
    parser: HeadParser,
    headers: Headers,
    /// The number of the current request.
    stream: u32,
    exchange: Option<Exchange>,
    output: Output,
    /// The bytes of input that wait for a window or for the end of the response.
    ahead_bytes: usize,
    can_resume: bool,
    has_input_ended: bool,
    /// No further request is accepted.
    is_closing: bool,
    /// The connection ends without completing its exchange.
    is_broken: bool,
    now: Duration,
    /// The wall-clock time at which `now` was zero.
    epoch: Duration,
    close_at: Option<Duration>,
    mutants: Mutants,
}

/// A request and its response.
struct Exchange {
    head: Head,
    window: usize,
    /// Whether the call still receives the body.
    is_receiving: bool,
    /// Whether the call reads the body at all.
    is_accepted: bool,
    /// Whether the end of the input cancels the call. Otherwise the client may have closed only its own direction.
    may_wait: bool,
    discarded_bytes: usize,
    response: Response,
}

/// The state of a response, and the framing of its body.
#[derive(Clone, Copy, PartialEq)]
enum Response {
    Pending,
    Unframed,
    Chunked,
    Omitted,
    WebSocket { is_in_message: bool },
    Ended,
}

impl Connection {
    /// Creates a connection at the monotonic time `now`, which is `wall` after the Unix epoch.
    pub fn new(now: Duration, wall: Duration) -> Connection {
        Connection {
            now,
            epoch: wall.saturating_sub(now),
            close_at: Some(now + HEADER_TIMEOUT),
            ..Connection::default()
        }
    }

    pub(super) fn with_mutants(self, mutants: Mutants) -> Connection {
        Connection { mutants, ..self }
    }

    /// Consumes input up to the next event. Malformed input gets an error response and ends the connection.
    pub fn receive(&mut self, input: &mut BytesMut, now: Duration) -> Option<Event> {
        (self.now, self.ahead_bytes) = (now, 0);
        let event = self.next_event(input).unwrap_or_else(|status| {
            if self.exchange.as_ref().is_none_or(|it| it.response == Response::Pending) {
                let fields = format!("connection: close\r\ncontent-length: {}", status.to_string().len());
                self.output.push(format!("HTTP/1.1 {status}\r\n{fields}\r\n\r\n{status}").into());
            }
            self.break_off(websocket::PROTOCOL_ERROR);
            None
        });
        self.can_resume = event.is_some();
        event
    }

    fn next_event(&mut self, input: &mut BytesMut) -> Result<Option<Event>, StatusCode> {
        let stream = StreamId(self.stream);
        while !self.is_broken {
            let Some(exchange) = &mut self.exchange else { return self.next_request(input) };
            let is_complete = matches!(exchange.head.body, Body::Complete);
            if exchange.is_receiving && (is_complete || !exchange.is_accepted) {
                exchange.is_receiving = false;
                return Ok(Some(Event::Data { stream, data: Bytes::new(), end: true }));
            }
            let room = if exchange.is_receiving { exchange.window } else { usize::MAX };
            let item = match exchange.head.body.next(input, room) {
                Ok(Item::Incomplete) if self.has_input_ended => Err(StatusCode::BAD_REQUEST),
                item => item,
            };
            if item.is_err() && !exchange.is_receiving {
                // The call has its request and may have had an effect, so it still responds.
                (exchange.head.body, self.is_closing) = (Body::Complete, true);
                self.finish_exchange();
                continue;
            }
            match item? {
                Item::Data(data) if exchange.is_receiving => {
                    exchange.window -= data.len();
                    return Ok(Some(Event::Data { stream, data, end: false }));
                }
                Item::Data(data) => {
                    exchange.discarded_bytes += data.len();
                    self.is_broken = DISCARDED_BYTES_MAX < exchange.discarded_bytes;
                    self.finish_exchange();
                }
                Item::Framing => self.finish_exchange(),
                Item::Ping(payload) => self.output.set_pong(websocket::pong(&payload)),
                Item::Close(code) => self.break_off(code),
                Item::Blocked => {
                    self.ahead_bytes = input.len();
                    break;
                }
                Item::Incomplete => break,
            }
        }
        Ok(None)
    }

    fn next_request(&mut self, input: &mut BytesMut) -> Result<Option<Event>, StatusCode> {
        if self.is_closing {
            self.ahead_bytes = input.len();
            return Ok(None);
        }
        let Some((head, headers)) = self.parser.next(input)? else {
            self.is_closing = self.has_input_ended;
            if !input.is_empty() {
                self.close_at = self.close_at.min(Some(self.now + HEADER_TIMEOUT));
            }
            return Ok(None);
        };
        (self.headers, self.stream) = (headers, self.stream.wrapping_add(1));
        (self.is_closing, self.close_at) = (!head.keeps_alive, None);
        self.exchange = Some(Exchange {
            head,
            window: WINDOW_BYTES,
            is_receiving: true,
            is_accepted: false,
            may_wait: false,
            discarded_bytes: 0,
            response: Response::Pending,
        });
        Ok(Some(Event::Headers { stream: StreamId(self.stream), end: false }))
    }

    /// Moves on to the next request if the current one and its response are complete.
    fn finish_exchange(&mut self) {
        let Some(exchange) = self.exchange.as_ref().filter(|it| it.response == Response::Ended) else { return };
        self.can_resume |= 0 < self.ahead_bytes || self.has_input_ended;
        if 0 < self.output.queued() {
            return;
        }
        match exchange.head.body {
            Body::Complete => (self.exchange, self.close_at) = (None, Some(self.now + IDLE_TIMEOUT)),
            Body::WebSocket(_) => _ = self.close_at.get_or_insert(self.now + IDLE_TIMEOUT),
            _ => self.close_at = Some(self.now + DISCARD_TIMEOUT),
        }
    }

    /// Discards the rest of the body, because the call has its request.
    pub(super) fn discard_body(&mut self) {
        self.exchange.iter_mut().for_each(|exchange| exchange.is_receiving = false);
    }

    /// Asks for the body of the request whose head was just received. Otherwise the body is discarded. A call that `may_wait` is
    /// canceled when the input ends.
    pub fn accept(&mut self, may_wait: bool) {
        let Some(exchange) = &mut self.exchange else { return };
        (exchange.is_accepted, exchange.may_wait) = (true, may_wait);
        self.invite_body();
    }

    /// Sends `100 Continue` if the client waits for it.
    pub fn invite_body(&mut self) {
        if self.exchange.as_mut().is_some_and(|exchange| std::mem::take(&mut exchange.head.expects_continue)) {
            self.output.push("HTTP/1.1 100 Continue\r\n\r\n".into());
        }
    }

    /// Like [`Connection::accept`], but switches to the WebSocket protocol and confirms this subprotocol.
    pub fn upgrade(&mut self, subprotocol: Option<&str>) {
        let Some(exchange) = &mut self.exchange else { return };
        (exchange.is_accepted, exchange.may_wait, self.is_closing) = (true, true, true);
        exchange.head.body = Body::WebSocket(websocket::Frames::new(self.mutants));
        exchange.response = Response::WebSocket { is_in_message: false };
        self.output.push(websocket::handshake(self.headers.get("sec-websocket-key").unwrap_or_default(), subprotocol));
    }

    /// Sends the head of the response. The first field is `:status`. A WebSocket has no place for a head.
    pub fn send_headers(&mut self, stream: StreamId, fields: &[(&[u8], &[u8])], end: bool) {
        if let Some(Exchange { head, response: response @ Response::Pending, .. }) = &mut self.exchange {
            let has_length = fields.iter().any(|(name, _)| *name == b"content-length");
            let (framing, framing_field) = match () {
                () if head.omits_response_body => (Response::Omitted, ""),
                () if has_length => (Response::Unframed, ""),
                () if end => (Response::Unframed, "content-length: 0\r\n"),
                () if head.minor_version == 0 => {
                    self.is_closing = true;
                    (Response::Unframed, "")
                }
                () => (Response::Chunked, "transfer-encoding: chunked\r\n"),
            };
            *response = framing;
            // A client that was not asked for its body may or may not send it.
            self.is_closing |= head.expects_continue;
            let connection = match (self.is_closing, head.minor_version) {
                (true, 1) => "connection: close\r\n",
                (false, 0) => "connection: keep-alive\r\n",
                _ => "",
            };
            let status = StatusCode::from_bytes(fields[0].1).expect("the first field is the status");
            let reason = status.canonical_reason().unwrap_or_default();
            let date = httpdate::HttpDate::from(UNIX_EPOCH + self.epoch + self.now);
            mutant!(self.mutants, Http1ClosesUnannounced => self.is_closing = true);
            let minor = head.minor_version;
            let code = status.as_str();
            self.output
                .push(format!("HTTP/1.{minor} {code} {reason}\r\ndate: {date}\r\n{connection}{framing_field}").into());
            for (name, value) in &fields[1..] {
                [name, &b": "[..], value, b"\r\n"].into_iter().for_each(|part| self.output.push_slice(part));
            }
            self.output.push_slice(b"\r\n");
        }
        self.send_data(stream, Bytes::new(), end);
    }

    /// Sends a part of the response body. On a WebSocket, a part that ends with a line break ends a message.
    pub fn send_data(&mut self, _: StreamId, mut data: Bytes, end: bool) {
        let Some(exchange) = self.exchange.as_mut().filter(|_| !self.is_broken) else { return };
        match &mut exchange.response {
            _ if data.is_empty() => {}
            Response::Unframed => self.output.push(data),
            Response::Chunked => {
                self.output.push(format!("{:X}\r\n", data.len()).into());
                self.output.push(data);
                self.output.push_slice(b"\r\n");
            }
            Response::WebSocket { is_in_message } => {
                let ends_line = data.ends_with(b"\n");
                data.truncate(data.len() - usize::from(ends_line));
                let is_first = !std::mem::replace(is_in_message, !ends_line && !end);
                self.output.push(websocket::text_header(data.len(), is_first, !*is_in_message));
                self.output.push(data);
            }
            Response::Pending | Response::Omitted | Response::Ended => {}
        }
        if end {
            match std::mem::replace(&mut exchange.response, Response::Ended) {
                Response::Chunked => self.output.push_slice(b"0\r\n\r\n"),
                Response::WebSocket { .. } => self.output.push(websocket::close(websocket::NORMAL_CLOSURE)),
                _ => {}
            }
            exchange.is_receiving = false;
            self.finish_exchange();
        }
    }

    /// Ends the connection, which is the only way to tell the client that a response is incomplete.
    fn break_off(&mut self, code: u16) {
        if let Some(exchange) = &mut self.exchange
            && let Response::WebSocket { .. } = std::mem::replace(&mut exchange.response, Response::Ended)
        {
            self.output.push(websocket::close(code));
        }
        self.is_broken = true;
    }

    pub(super) fn reset(&mut self, _: StreamId, _: ErrorCode) {
        self.break_off(websocket::INTERNAL_ERROR);
    }

    pub(super) fn abort(&mut self, error: Error) -> Error {
        self.break_off(websocket::INTERNAL_ERROR);
        error
    }

    /// Lets the call receive `bytes` more of the body.
    pub fn grant(&mut self, _: StreamId, bytes: usize) {
        self.exchange.iter_mut().for_each(|exchange| exchange.window += bytes);
        self.can_resume |= 0 < self.ahead_bytes;
    }

    /// Returns the head of the last request.
    pub fn headers(&self) -> &Headers {
        &self.headers
    }

    pub(super) fn stream_window(&self) -> usize {
        WINDOW_BYTES
    }

    pub(super) fn streams(&self) -> usize {
        self.exchange.iter().len()
    }

    pub(super) fn wants_input(&self) -> bool {
        !self.has_input_ended && !self.is_broken && self.ahead_bytes < AHEAD_BYTES
    }

    /// Returns how much input is worth reading at once.
    pub(super) fn input_room(&self) -> usize {
        let room = |exchange: &Exchange| match exchange.head.body {
            Body::Complete => 0,
            _ if exchange.is_receiving => exchange.window,
            _ => usize::MAX,
        };
        self.exchange.as_ref().map_or(0, room).max(AHEAD_BYTES)
    }

    /// Returns whether [`Connection::receive`] can make progress without new input.
    pub(super) fn can_resume(&self) -> bool {
        self.can_resume
    }

    /// Records that the client has closed its direction of the connection.
    pub(super) fn end_input(&mut self) {
        (self.has_input_ended, self.can_resume) = (true, true);
    }

    /// Returns whether the client may still be sending.
    pub(super) fn expects_input(&self) -> bool {
        self.is_broken || self.exchange.is_some() || 0 < self.ahead_bytes
    }

    pub(super) fn unfinished_header_bytes(&self) -> usize {
        self.parser.scanned_bytes()
    }

    pub(super) fn total_queued(&self) -> usize {
        self.output.queued()
    }

    pub(super) fn queued(&self, _: StreamId) -> usize {
        self.output.queued()
    }

    pub(super) fn next_drained(&mut self) -> Option<StreamId> {
        self.output.take_drained().then(|| {
            self.finish_exchange();
            StreamId(self.stream)
        })
    }

    /// Returns the bytes to write to the socket.
    pub fn output(&mut self) -> &[u8] {
        self.output.fill()
    }

    /// Reports that the first `bytes` bytes of the output were written.
    pub fn sent(&mut self, bytes: usize) {
        self.output.sent(bytes);
    }

    pub(super) fn buffer_bytes(&self) -> usize {
        self.output.buffer_bytes()
    }

    pub(super) fn release_buffers(&mut self, _is_short: bool) {
        self.headers = Headers::default();
        self.output.release();
    }

    pub(super) fn go_away(&mut self, _: Duration) {
        self.is_closing = true;
    }

    /// Returns whether the socket can be closed.
    pub fn is_done(&self) -> bool {
        match &self.exchange {
            _ if self.is_broken => true,
            None => self.is_closing && self.output.is_empty(),
            Some(Exchange { response: Response::Ended, head, .. }) => {
                self.output.is_empty() && matches!(&head.body, Body::WebSocket(frames) if frames.is_between_messages())
            }
            Some(exchange) => exchange.may_wait && self.has_input_ended,
        }
    }

    /// Returns whether the last response is complete, and the timeout for closing the connection has not expired.
    pub(super) fn has_responded(&self) -> bool {
        !self.is_broken && self.close_at.is_some()
    }

    pub(super) fn next_tick(&self) -> Option<Duration> {
        self.close_at
    }

    /// Ends the connection if a timeout has expired.
    pub fn tick(&mut self, now: Duration) -> Result<(), Error> {
        self.now = now;
        self.is_broken |= self.close_at.is_some_and(|at| at <= now);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REQUEST: &[u8] = b"GET /health HTTP/1.1\r\nhost: a\r\n\r\n";

    /// Sends each chunk at the given second, and responds to each request. Returns the second at which the connection closes.
    fn end_of(chunks: &[(u64, &[u8])]) -> u64 {
        let mut connection = Connection::new(Duration::ZERO, Duration::ZERO);
        let mut input = BytesMut::new();
        let is_closed = |second: &u64| {
            let now = Duration::from_secs(*second);
            chunks.iter().filter(|(at, _)| at == second).for_each(|(_, bytes)| input.extend_from_slice(bytes));
            while let Some(Event::Headers { stream, .. }) = connection.receive(&mut input, now) {
                connection.send_headers(stream, &[(b":status", b"200")], true);
            }
            connection.tick(now).unwrap();
            connection.is_done()
        };
        (0..1_000).find(is_closed).unwrap()
    }

    #[test]
    fn heads_idle_connections_and_discarded_bodies_have_timeouts() {
        assert_eq!(end_of(&[(0, &REQUEST[..25])]), 10);
        assert_eq!(end_of(&[(0, REQUEST)]), 300);
        assert_eq!(end_of(&[(9, REQUEST), (308, REQUEST)]), 608);
        assert_eq!(end_of(&[(0, REQUEST), (100, b"G"), (105, b"E")]), 110);
        assert_eq!(end_of(&[(0, b"POST / HTTP/1.1\r\ncontent-length: 9\r\n\r\n"), (4, b"a")]), 9);
    }
}

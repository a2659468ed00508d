//! One end of a connection: its state, and how it begins.
//!
//! `receive` takes frames apart and handles data, `blocks` headers, `control` the other frames. `send` has windows and
//! turns, `lifetime` timers and the end. A stream is gone once both ends have ended it or one has reset it; there are
//! no events for it from then on, and calls that name it do nothing.

mod blocks;
mod control;
mod lifetime;
mod receive;
mod send;

use std::time::Duration;

use bytes::Bytes;

use crate::floods::{Flood, Floods};
use crate::frame::{CONNECTION, FIRST_WINDOW, PAYLOAD_BYTES, PAYLOAD_BYTES_MAX, WINDOW_MAX, kind, setting};
use crate::hpack::Decoder;
use crate::output::Output;
use crate::streams::Streams;
use crate::{Error, ErrorCode, Headers, Limits, StreamId};
use lifetime::{Phase, Timers};

/// What the peer did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A well-formed request, final response or list of trailers is in [`Connection::headers`].
    Headers {
        /// A new one, for a request.
        stream: StreamId,
        /// The peer sends no more on it.
        end: bool,
    },
    /// A piece of a body. Call [`Connection::grant`] to get more.
    Data {
        /// Whose.
        stream: StreamId,
        /// A slice of the input. Empty only at the end.
        data: Bytes,
        /// The peer sends no more on it.
        end: bool,
    },
    /// A stream is gone: reset by the peer, by us for the peer's fault, or refused by a GOAWAY.
    Reset {
        /// One that was open.
        stream: StreamId,
        /// Why.
        code: ErrorCode,
    },
    /// The peer's settings came.
    Settings,
    /// The peer takes no new streams. Resets follow for those that it has not taken.
    GoAway {
        /// Why.
        code: ErrorCode,
    },
}

type Received = Result<Option<Event>, Error>;

/// How far the peer has come with its first words.
#[derive(Clone, Copy, PartialEq)]
enum Greeting {
    Preface,
    Settings,
    Done,
}

/// What the peer has said of itself.
struct Peer {
    greeting: Greeting,
    knows_our_settings: bool,
    streams: u32,
    stream_window: u32,
    header_list_bytes: u32,
    /// The last stream that a server which goes away has taken.
    last_taken: Option<StreamId>,
}

/// One end of an HTTP/2 connection. Times are since any fixed moment.
pub struct Connection {
    is_server: bool,
    limits: Limits,
    peer: Peer,
    phase: Phase,
    timers: Timers,
    floods: Floods,
    streams: Streams,
    /// The highest that the client has used.
    last_stream: StreamId,
    /// The highest that we have reset or ignored. Up to here, frames for streams that are gone may be innocent.
    last_dropped: StreamId,
    decoder: Decoder,
    headers: Headers,
    unfinished: Option<blocks::Unfinished>,
    /// Bytes of input that the last call left.
    unread: usize,
    /// Bytes of data since the connection's window was last renewed.
    unrenewed: u32,
    /// At most so much of the output was caused by input alone.
    reply_bytes: usize,
    flow: send::Flow,
    output: Output,
}

impl Connection {
    /// The end that accepted. Its settings are in the output.
    pub fn server(limits: Limits, now: Duration) -> Self {
        Self::new(true, limits, now)
    }

    /// The end that dialled. Its preface is in the output, and streams may be opened at once.
    pub fn client(limits: Limits, now: Duration) -> Self {
        Self::new(false, limits, now)
    }

    fn new(is_server: bool, mut limits: Limits, now: Duration) -> Self {
        limits.stream_window = limits.stream_window.min(WINDOW_MAX);
        limits.connection_window = limits.connection_window.clamp(FIRST_WINDOW, WINDOW_MAX);
        limits.frame_bytes = limits.frame_bytes.clamp(PAYLOAD_BYTES as u32, PAYLOAD_BYTES_MAX);
        Self {
            is_server,
            output: first_words(is_server, &limits),
            limits,
            peer: Peer {
                greeting: if is_server { Greeting::Preface } else { Greeting::Settings },
                knows_our_settings: false,
                streams: u32::MAX,
                stream_window: FIRST_WINDOW,
                header_list_bytes: u32::MAX,
                last_taken: None,
            },
            phase: Phase::Open,
            timers: Timers::new(now),
            floods: Floods::default(),
            streams: Streams::default(),
            last_stream: CONNECTION,
            last_dropped: CONNECTION,
            decoder: Decoder::default(),
            headers: Headers::default(),
            unfinished: None,
            unread: 0,
            unrenewed: 0,
            reply_bytes: 0,
            flow: send::Flow::new(),
        }
    }

    /// The fields of the last [`Event::Headers`], until the next call of `receive` or `tick`.
    pub fn headers(&self) -> &Headers {
        &self.headers
    }

    /// How many streams are open, in one direction or both.
    pub fn streams(&self) -> usize {
        self.streams.len()
    }

    /// Whether this one is.
    pub fn is_open(&self, stream: StreamId) -> bool {
        self.streams.get(stream).is_some()
    }

    fn count(&mut self, flood: Flood) -> Result<(), Error> {
        self.floods.count(flood, 1, &self.limits, self.timers.now)
    }
}

fn first_words(is_server: bool, limits: &Limits) -> Output {
    let mut output = Output::default();
    let mut settings = Vec::new();
    let mut set = |id: u16, value: u32| settings.extend(id.to_be_bytes().into_iter().chain(value.to_be_bytes()));
    if !is_server {
        output.preface();
        set(setting::ENABLE_PUSH, 0);
    } else if limits.streams != u32::MAX {
        set(setting::MAX_CONCURRENT_STREAMS, limits.streams);
    }
    set(setting::INITIAL_WINDOW_SIZE, limits.stream_window);
    set(setting::MAX_FRAME_SIZE, limits.frame_bytes);
    set(setting::MAX_HEADER_LIST_SIZE, limits.header_list_bytes);
    output.frame(kind::SETTINGS, 0, CONNECTION, &settings);
    if FIRST_WINDOW < limits.connection_window {
        output.window_update(CONNECTION, limits.connection_window - FIRST_WINDOW);
    }
    output
}

//! The state of one endpoint of a connection, and connection setup.
//!
//! `receive` parses frames and handles DATA frames, `blocks` handles header blocks, and `control` handles all other
//! frames. `send` implements flow control and scheduling, and `lifetime` implements timers and shutdown. A stream is
//! closed once both endpoints have ended it or either has reset it. A closed stream produces no more events, and method
//! calls for it do nothing.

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

/// An event caused by input from the peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A well-formed request, final response or trailer section is available from [`Connection::headers`].
    Headers {
        /// The stream. For a request, it is a new stream.
        stream: StreamId,
        /// Whether the peer has ended the stream.
        end: bool,
    },
    /// A chunk of a body has arrived. Call [`Connection::grant`] to let the peer send more.
    Data {
        /// The stream that the data belongs to.
        stream: StreamId,
        /// A slice of the input buffer. It can be empty only if `end` is true.
        data: Bytes,
        /// Whether the peer has ended the stream.
        end: bool,
    },
    /// A stream was reset by the peer, reset by this endpoint because of an error by the peer, or refused by a GOAWAY.
    Reset {
        /// The stream, which was open until this event.
        stream: StreamId,
        /// The error code.
        code: ErrorCode,
    },
    /// The peer's settings have arrived.
    Settings,
    /// The peer sent GOAWAY and accepts no new streams. A `Reset` event follows for each stream that it did not accept.
    GoAway {
        /// The error code.
        code: ErrorCode,
    },
}

type Received = Result<Option<Event>, Error>;

/// The part of the peer's connection preface that is expected next.
#[derive(Clone, Copy, PartialEq)]
enum PrefaceState {
    Preface,
    Settings,
    Done,
}

/// The settings and state that the peer has announced.
struct Peer {
    greeting: PrefaceState,
    /// The number of our SETTINGS frames that it has not acknowledged.
    unacknowledged_settings: u32,
    /// The largest initial window that it may still assume for its streams.
    assumed_window: u32,
    /// When our first SETTINGS frame was queued, and when the peer acknowledged it.
    greeted: (Duration, Option<Duration>),
    streams: u32,
    stream_window: u32,
    header_list_bytes: u32,
    /// The last stream ID in the server's GOAWAY: the highest stream that it accepted.
    last_taken: Option<StreamId>,
}

/// One endpoint of an HTTP/2 connection. Times are durations since an arbitrary fixed instant.
pub struct Connection {
    is_server: bool,
    limits: Limits,
    peer: Peer,
    phase: Phase,
    timers: Timers,
    floods: Floods,
    streams: Streams,
    /// The highest stream ID that the client has used.
    last_stream: StreamId,
    /// The highest stream ID that we have reset or ignored. Frames for closed streams up to this ID may have been in
    /// flight, so they are not errors.
    last_dropped: StreamId,
    decoder: Decoder,
    headers: Headers,
    unfinished: Option<blocks::Unfinished>,
    /// The number of input bytes that the last call of `receive` left unconsumed.
    unread: usize,
    /// The bytes of DATA frames received since the last WINDOW_UPDATE for the connection.
    unrenewed: u32,
    /// An upper bound on the unsent output that was generated in response to input, such as acknowledgements.
    reply_bytes: usize,
    flow: send::Flow,
    output: Output,
}

impl Connection {
    /// Creates the server endpoint. Its SETTINGS frame is already in the output.
    pub fn server(limits: Limits, now: Duration) -> Self {
        Self::new(true, limits, now)
    }

    /// Creates the client endpoint. Its preface is already in the output, and streams can be opened immediately.
    pub fn client(limits: Limits, now: Duration) -> Self {
        Self::new(false, limits, now)
    }

    fn new(is_server: bool, mut limits: Limits, now: Duration) -> Self {
        limits.stream_window = limits.stream_window.min(WINDOW_MAX);
        limits.connection_window = limits.connection_window.clamp(FIRST_WINDOW, WINDOW_MAX);
        limits.frame_bytes = limits.frame_bytes.clamp(PAYLOAD_BYTES as u32, PAYLOAD_BYTES_MAX);
        Self {
            is_server,
            output: initial_output(is_server, &limits),
            limits,
            peer: Peer {
                greeting: if is_server { PrefaceState::Preface } else { PrefaceState::Settings },
                unacknowledged_settings: 1,
                assumed_window: FIRST_WINDOW,
                greeted: (now, None),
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

    /// Returns the fields of the last [`Event::Headers`]. They are valid until the next call of `receive` or `tick`.
    pub fn headers(&self) -> &Headers {
        &self.headers
    }

    /// Returns the time that the peer took to acknowledge our first SETTINGS frame, once it has done so.
    pub fn first_round_trip(&self) -> Option<Duration> {
        Some(self.peer.greeted.1?.saturating_sub(self.peer.greeted.0))
    }

    /// Returns the initial flow-control window of the peer's side of a stream.
    pub fn stream_window(&self) -> usize {
        self.limits.stream_window as usize
    }

    /// Changes that window. The windows of all open streams change by the same amount, and may become negative.
    pub fn set_stream_window(&mut self, bytes: u32) {
        let before = self.limits.stream_window;
        let bytes = bytes.min(WINDOW_MAX);
        self.limits.stream_window = bytes;
        self.streams.resize_windows(bytes as i32 - before as i32);
        self.peer.assumed_window = self.peer.assumed_window.max(before);
        self.peer.unacknowledged_settings += 1;
        let setting = [&setting::INITIAL_WINDOW_SIZE.to_be_bytes()[..], &bytes.to_be_bytes()].concat();
        self.output.frame(kind::SETTINGS, 0, CONNECTION, &setting);
    }

    /// Returns the number of open or half-closed streams.
    pub fn streams(&self) -> usize {
        self.streams.len()
    }

    /// Returns the peer's limit on concurrent streams.
    pub fn peer_streams_max(&self) -> usize {
        self.peer.streams as usize
    }

    /// Returns whether the stream is open or half-closed.
    pub fn is_open(&self, stream: StreamId) -> bool {
        self.streams.get(stream).is_some()
    }

    fn count(&mut self, flood: Flood) -> Result<(), Error> {
        self.floods.count(flood, 1, &self.limits, self.timers.now)
    }
}

fn initial_output(is_server: bool, limits: &Limits) -> Output {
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

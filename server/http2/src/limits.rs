//! The limits that an endpoint imposes on its peer. The defaults suit a gRPC server.

use std::time::Duration;

/// An idle connection keeps buffers up to this size.
pub(crate) const IDLE_BUFFER_BYTES: usize = 4 << 10;

/// The limits of one connection. Sizes outside the range that the protocol allows are clamped to that range.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The maximum number of concurrent streams of a client. Further streams are reset with `REFUSED_STREAM`.
    /// `u32::MAX` is not advertised.
    pub streams: u32,
    /// The initial flow-control window of a stream, in bytes.
    pub stream_window: u32,
    /// The flow-control window of the connection: the bytes that the peer may have in flight on all streams together.
    pub connection_window: u32,
    /// The maximum payload size of a frame from the peer.
    pub frame_bytes: u32,
    /// The maximum size of a header list: its names and values, plus 32 bytes per field. A larger list resets the
    /// stream. A list that exceeds the limit by more than 1 MiB closes the connection.
    pub header_list_bytes: u32,
    /// A keep-alive ping is sent after the peer has been silent for this long. A client pings only while a stream is
    /// open.
    pub ping_interval: Option<Duration>,
    /// How long the peer may remain silent after a keep-alive ping.
    pub ping_timeout: Duration,
    /// The timeout for the peer's connection preface and first SETTINGS frame.
    pub preface_timeout: Duration,
    /// During graceful shutdown, how long a server accepts new streams from a client that does not acknowledge the ping
    /// after the first GOAWAY.
    pub go_away_timeout: Duration,
    /// While more than this many bytes are queued, some data must be sent within `stall_timeout`.
    pub stall_bytes: usize,
    /// How long flow control or the socket may block all data while more than `stall_bytes` are queued.
    pub stall_timeout: Duration,
    /// The maximum number of CONTINUATION frames smaller than 1 KiB in one header block.
    pub small_continuations: u32,
    /// The period to which each of the following limits applies. For `hasty_resets` the period is twelve times as long.
    pub flood_period: Duration,
    /// The limit on rapid resets: streams that a client resets within the millisecond in which they arrived. Each
    /// completed response allows a few more.
    pub hasty_resets: u32,
    /// The limit on streams that are reset because of an error by the peer. Each completed response allows a few more.
    pub stream_errors: u32,
    /// The limit on PING frames. Each HEADERS or DATA frame allows a few more.
    pub pings: u32,
    /// The limit on SETTINGS frames.
    pub settings: u32,
    /// The limit on frames that carry no part of a request or response: empty DATA frames, priorities, window updates,
    /// late resets and unknown frame types. Each HEADERS or DATA frame allows a few more.
    pub empty_frames: u32,
    /// The limit on bytes by which decoded header lists exceed the size that legitimate compression can explain. It
    /// protects against HPACK bombs.
    pub inflated_header_bytes: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            streams: u32::MAX,
            stream_window: 64 << 10,
            connection_window: 16 << 20,
            frame_bytes: 16 << 10,
            header_list_bytes: 16 << 20,
            ping_interval: None,
            ping_timeout: Duration::from_secs(20),
            preface_timeout: Duration::from_secs(20),
            go_away_timeout: Duration::from_secs(1),
            stall_bytes: 64 << 20,
            stall_timeout: Duration::from_secs(60),
            small_continuations: 128,
            flood_period: Duration::from_secs(10),
            hasty_resets: 200_000,
            stream_errors: 10_000,
            pings: 1_000,
            settings: 1_000,
            empty_frames: 10_000,
            inflated_header_bytes: 32 << 20,
        }
    }
}

//! What one end allows the other. The defaults suit a server of gRPC.

use std::time::Duration;

/// A buffer of this size is kept even by an idle connection.
pub(crate) const IDLE_BUFFER_BYTES: usize = 4 << 10;

/// The limits of one connection. Sizes that the protocol cannot express are taken as the nearest that it can.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Streams that a client may have open; more are refused. `u32::MAX` is not announced.
    pub streams: u32,
    /// Bytes that the peer may send on a stream before any are granted.
    pub stream_window: u32,
    /// Bytes that the peer may have under way on all streams.
    pub connection_window: u32,
    /// The largest payload of a frame from the peer.
    pub frame_bytes: u32,
    /// Names and values of one list, and 32 for each field. More costs the stream, over 1 MiB more the connection.
    pub header_list_bytes: u32,
    /// A peer that was silent for so long is pinged; by a client only while a stream is open.
    pub ping_interval: Option<Duration>,
    /// How long it may stay silent after that.
    pub ping_timeout: Duration,
    /// How long the peer may take for its preface and first settings.
    pub preface_timeout: Duration,
    /// How long a server that goes away takes new streams from a client that does not confirm the news.
    pub go_away_timeout: Duration,
    /// With more than this queued, some data must leave within `stall_timeout`.
    pub stall_bytes: usize,
    /// How long windows, or the socket, may stay shut on more than `stall_bytes`.
    pub stall_timeout: Duration,
    /// CONTINUATION frames of under 1 KiB in one header block.
    pub small_continuations: u32,
    /// The time in which each of the following is counted; hasty resets in twelve times that.
    pub flood_period: Duration,
    /// Streams that a client resets in the millisecond in which they came, beyond a few for each that was answered.
    pub hasty_resets: u32,
    /// Streams that had to be reset for the peer's fault, beyond a few for each that was answered.
    pub stream_errors: u32,
    /// Pings, beyond a few for each frame of headers or data.
    pub pings: u32,
    /// SETTINGS frames.
    pub settings: u32,
    /// Frames that carry nothing for a call (empty data, priorities, window updates, late resets, unknown kinds),
    /// beyond a few for each frame of headers or data.
    pub empty_frames: u32,
    /// Bytes by which header lists are larger than any honest packing explains.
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

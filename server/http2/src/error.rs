//! Why a stream or a connection ends, and why a stream does not begin.

use std::fmt;

/// The reason in a RST_STREAM or GOAWAY frame. `as u32` gives its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorCode {
    /// Nothing is wrong.
    NoError = 0,
    /// A rule was broken.
    ProtocolError = 1,
    /// The sender's own fault, or a code that is not known.
    InternalError = 2,
    /// A window was overrun, or grew too large.
    FlowControlError = 3,
    /// Settings were not confirmed.
    SettingsTimeout = 4,
    /// A frame came after the end of its stream.
    StreamClosed = 5,
    /// A frame or a header list had the wrong size.
    FrameSizeError = 6,
    /// Nothing was done for the stream: it may be tried again.
    RefusedStream = 7,
    /// The stream is no longer wanted.
    Cancel = 8,
    /// A header block could not be unpacked.
    CompressionError = 9,
    /// A tunnel broke.
    ConnectError = 10,
    /// The peer causes too much load.
    EnhanceYourCalm = 11,
    /// The transport is not safe enough.
    InadequateSecurity = 12,
    /// HTTP/1.1 is to be used.
    Http11Required = 13,
}

impl From<u32> for ErrorCode {
    fn from(number: u32) -> Self {
        match number {
            0 => Self::NoError,
            1 => Self::ProtocolError,
            3 => Self::FlowControlError,
            4 => Self::SettingsTimeout,
            5 => Self::StreamClosed,
            6 => Self::FrameSizeError,
            7 => Self::RefusedStream,
            8 => Self::Cancel,
            9 => Self::CompressionError,
            10 => Self::ConnectError,
            11 => Self::EnhanceYourCalm,
            12 => Self::InadequateSecurity,
            13 => Self::Http11Required,
            _ => Self::InternalError,
        }
    }
}

/// The connection is over, with all its streams. Write the output if that takes no long wait, then close.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    /// The peer broke a rule: the code that it is told, and what it sent.
    Protocol(ErrorCode, &'static str),
    /// The peer does not speak HTTP/2.
    Preface,
    /// A header block cannot be unpacked.
    Compression,
    /// A header list is far over the limit.
    HeadersTooLarge,
    /// Small header blocks unpack to huge lists.
    HeaderFlood,
    /// A header block comes in too many small frames.
    ContinuationFlood,
    /// Too many streams were reset as soon as opened.
    ResetFlood,
    /// Too many streams broke the rules.
    StreamErrorFlood,
    /// Too many pings.
    PingFlood,
    /// Too many settings.
    SettingsFlood,
    /// Too many frames carry nothing.
    EmptyFrameFlood,
    /// Much waits to be sent, and the peer takes none of it.
    Stalled,
    /// The peer's settings did not come in time.
    PrefaceTimeout,
    /// The peer did not answer a ping in time.
    PingTimeout,
}

impl Error {
    /// All that [`Error::name`] returns.
    pub const NAMES: &[&str] = &[
        "protocol",
        "preface",
        "compression",
        "headers_too_large",
        "header_flood",
        "continuation_flood",
        "reset_flood",
        "stream_error_flood",
        "ping_flood",
        "settings_flood",
        "empty_frame_flood",
        "stalled",
        "preface_timeout",
        "ping_timeout",
    ];

    /// Its kind, as a label for a metric.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Protocol(..) => "protocol",
            Self::Preface => "preface",
            Self::Compression => "compression",
            Self::HeadersTooLarge => "headers_too_large",
            Self::HeaderFlood => "header_flood",
            Self::ContinuationFlood => "continuation_flood",
            Self::ResetFlood => "reset_flood",
            Self::StreamErrorFlood => "stream_error_flood",
            Self::PingFlood => "ping_flood",
            Self::SettingsFlood => "settings_flood",
            Self::EmptyFrameFlood => "empty_frame_flood",
            Self::Stalled => "stalled",
            Self::PrefaceTimeout => "preface_timeout",
            Self::PingTimeout => "ping_timeout",
        }
    }

    /// What the peer is told.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Protocol(code, _) => *code,
            Self::Preface => ErrorCode::ProtocolError,
            Self::Compression => ErrorCode::CompressionError,
            Self::PrefaceTimeout => ErrorCode::SettingsTimeout,
            Self::PingTimeout => ErrorCode::NoError,
            Self::HeadersTooLarge
            | Self::HeaderFlood
            | Self::ContinuationFlood
            | Self::ResetFlood
            | Self::StreamErrorFlood
            | Self::PingFlood
            | Self::SettingsFlood
            | Self::EmptyFrameFlood
            | Self::Stalled => ErrorCode::EnhanceYourCalm,
        }
    }

    pub(crate) fn protocol(what: &'static str) -> Self {
        Self::Protocol(ErrorCode::ProtocolError, what)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Protocol(_, what) => what,
            Self::Preface => "the peer does not speak HTTP/2",
            Self::Compression => "a header block cannot be unpacked",
            Self::HeadersTooLarge => "a header list is far over the limit",
            Self::HeaderFlood => "small header blocks unpack to huge lists",
            Self::ContinuationFlood => "a header block comes in too many small frames",
            Self::ResetFlood => "too many streams were reset as soon as opened",
            Self::StreamErrorFlood => "too many streams broke the rules",
            Self::PingFlood => "too many pings",
            Self::SettingsFlood => "too many settings",
            Self::EmptyFrameFlood => "too many frames carry nothing",
            Self::Stalled => "much waits to be sent, and the peer takes none of it",
            Self::PrefaceTimeout => "the peer's settings did not come in time",
            Self::PingTimeout => "the peer did not answer a ping in time",
        })
    }
}

impl std::error::Error for Error {}

/// No stream was opened, and nothing was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenError {
    /// The server allows no more streams. Try again when one has ended, or settings came.
    Busy,
    /// The connection is going away, or has used up its numbers. Take another.
    Closed,
    /// The server takes no header list of this size. Fail the call.
    TooLarge,
}

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Busy => "the server allows no more streams",
            Self::Closed => "the connection takes no new streams",
            Self::TooLarge => "the header list is larger than the server allows",
        })
    }
}

impl std::error::Error for OpenError {}

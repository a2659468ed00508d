//! Error codes, connection errors, and the errors of opening a stream.

use std::fmt;

/// The error code of a RST_STREAM or GOAWAY frame. `as u32` gives its value on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorCode {
    /// No error occurred, as in a graceful shutdown.
    NoError = 0,
    /// The protocol was violated.
    ProtocolError = 1,
    /// The sender had an internal error. Unknown codes also map to this one.
    InternalError = 2,
    /// A flow-control window was exceeded or grew too large.
    FlowControlError = 3,
    /// A SETTINGS frame was not acknowledged in time.
    SettingsTimeout = 4,
    /// A frame arrived after the end of its stream.
    StreamClosed = 5,
    /// A frame or a header list had the wrong size.
    FrameSizeError = 6,
    /// The stream was not processed, so the request can be retried.
    RefusedStream = 7,
    /// The stream is no longer needed.
    Cancel = 8,
    /// A header block could not be decoded.
    CompressionError = 9,
    /// The connection of a CONNECT request failed.
    ConnectError = 10,
    /// The peer causes too much load.
    EnhanceYourCalm = 11,
    /// The transport does not meet the security requirements.
    InadequateSecurity = 12,
    /// The request must use HTTP/1.1.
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

/// A fatal error that ends the connection and all of its streams. The owner should write the remaining output, if that
/// is possible without a long wait, and then close the socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    /// The peer violated the protocol. The fields are the error code to send to it and a description of the violation.
    Protocol(ErrorCode, &'static str),
    /// The peer does not speak HTTP/2.
    Preface,
    /// A header block cannot be decoded.
    Compression,
    /// A header list is far over the limit.
    HeadersTooLarge,
    /// Small header blocks decode to very large header lists (an HPACK bomb).
    HeaderFlood,
    /// A header block is split into too many small CONTINUATION frames.
    ContinuationFlood,
    /// Too many streams were reset immediately after they were opened (a rapid reset attack).
    ResetFlood,
    /// The peer caused too many stream errors.
    StreamErrorFlood,
    /// The peer sent too many PING frames.
    PingFlood,
    /// The peer sent too many SETTINGS frames.
    SettingsFlood,
    /// The peer sent too many frames that carry no part of a request or response.
    EmptyFrameFlood,
    /// A large amount of data is queued, and the peer has accepted none of it within the stall timeout.
    Stalled,
    /// The peer's preface and settings did not arrive in time.
    PrefaceTimeout,
    /// The peer did not respond to a keep-alive ping in time.
    PingTimeout,
}

impl Error {
    /// Every value that [`Error::name`] can return.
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

    /// Returns the kind of error, for use as a metric label.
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

    /// Returns the error code that is sent to the peer in the GOAWAY frame.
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

/// The reason why a stream could not be opened. Nothing was sent to the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenError {
    /// The server's limit on concurrent streams is reached. Retry after a stream has ended or new settings have
    /// arrived.
    Busy,
    /// The connection is shutting down or has run out of stream IDs. Use another connection.
    Closed,
    /// The header list exceeds the server's limit. Fail the request.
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

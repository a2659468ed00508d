//! Protocol constants, and the parsing and validation of frames that needs no connection state.

use std::ops::Range;

use crate::{Error, ErrorCode};

/// The connection preface, which a client sends first.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A stream ID. IDs are odd and increase within a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(pub u32);

/// The stream ID of frames that apply to the whole connection.
pub const CONNECTION: StreamId = StreamId(0);
pub const STREAM_MAX: StreamId = StreamId(i32::MAX as u32);

pub const HEAD_BYTES: usize = 9;
/// The payload size that every peer must accept. We never send larger frames, and a stream sends at most this much per
/// round-robin turn.
pub const PAYLOAD_BYTES: usize = 1 << 14;
pub const PAYLOAD_BYTES_MAX: u32 = (1 << 24) - 1;
pub const PRIORITY_BYTES: usize = 5;
pub const SETTING_BYTES: usize = 6;
pub const FIRST_WINDOW: u32 = 65_535;
pub const WINDOW_MAX: u32 = i32::MAX as u32;

pub mod kind {
    pub const DATA: u8 = 0;
    pub const HEADERS: u8 = 1;
    pub const PRIORITY: u8 = 2;
    pub const RST_STREAM: u8 = 3;
    pub const SETTINGS: u8 = 4;
    pub const PUSH_PROMISE: u8 = 5;
    pub const PING: u8 = 6;
    pub const GOAWAY: u8 = 7;
    pub const WINDOW_UPDATE: u8 = 8;
    pub const CONTINUATION: u8 = 9;
}

pub mod flag {
    pub const ACK: u8 = 1;
    pub const END_STREAM: u8 = 1;
    pub const END_HEADERS: u8 = 4;
    pub const PADDED: u8 = 8;
    pub const PRIORITY: u8 = 0x20;
}

pub mod setting {
    pub const HEADER_TABLE_SIZE: u16 = 1;
    pub const ENABLE_PUSH: u16 = 2;
    pub const MAX_CONCURRENT_STREAMS: u16 = 3;
    pub const INITIAL_WINDOW_SIZE: u16 = 4;
    pub const MAX_FRAME_SIZE: u16 = 5;
    pub const MAX_HEADER_LIST_SIZE: u16 = 6;
}

/// A frame header.
#[derive(Clone, Copy)]
pub struct FrameHeader {
    pub len: usize,
    pub kind: u8,
    pub flags: u8,
    pub stream: StreamId,
}

impl FrameHeader {
    pub fn parse(bytes: &[u8; HEAD_BYTES]) -> Self {
        Self {
            len: (number(bytes) >> 8) as usize,
            kind: bytes[3],
            flags: bytes[4],
            stream: StreamId(number_31(&bytes[5..])),
        }
    }

    pub fn bytes(self) -> [u8; HEAD_BYTES] {
        let len = (self.len as u32).to_be_bytes();
        let id = self.stream.0.to_be_bytes();
        [len[1], len[2], len[3], self.kind, self.flags, id[0], id[1], id[2], id[3]]
    }

    pub fn has(self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// Checks that the length and stream ID are valid for the frame type. On success, the payload is long enough for
    /// its fixed-size fields.
    pub fn check(self, len_max: u32) -> Result<(), Error> {
        let on_stream = self.stream != CONNECTION;
        let padding = usize::from(self.has(flag::PADDED));
        let (is_in_place, has_size) = match self.kind {
            kind::DATA => (on_stream, padding <= self.len),
            kind::HEADERS => (on_stream, padding + self.priority_bytes() <= self.len),
            kind::PRIORITY => (on_stream, self.len == PRIORITY_BYTES),
            kind::RST_STREAM => (on_stream, self.len == 4),
            kind::SETTINGS if self.has(flag::ACK) => (!on_stream, self.len == 0),
            kind::SETTINGS => (!on_stream, self.len.is_multiple_of(SETTING_BYTES)),
            kind::PUSH_PROMISE => return Err(Error::protocol("a push, which is not allowed")),
            kind::PING => (!on_stream, self.len == 8),
            kind::GOAWAY => (!on_stream, 8 <= self.len),
            kind::WINDOW_UPDATE => (true, self.len == 4),
            _ => (true, true),
        };
        if !has_size || (len_max as usize) < self.len {
            return Err(Error::Protocol(ErrorCode::FrameSizeError, "a frame of the wrong size"));
        }
        if is_in_place { Ok(()) } else { Err(Error::protocol("a frame on the wrong kind of stream")) }
    }

    fn priority_bytes(self) -> usize {
        if self.kind == kind::HEADERS && self.has(flag::PRIORITY) { PRIORITY_BYTES } else { 0 }
    }

    /// Returns the range of the data or header block in the payload, which excludes the priority fields and the
    /// padding.
    pub fn content(self, payload: &[u8]) -> Result<Range<usize>, Error> {
        let (before, after) = if self.has(flag::PADDED) { (1, payload[0].into()) } else { (0, 0) };
        let start = before + self.priority_bytes();
        if self.len < start + after {
            return Err(Error::protocol("more padding than payload"));
        }
        Ok(start..self.len - after)
    }
}

/// Reads the first four bytes as a big-endian integer.
pub fn number(bytes: &[u8]) -> u32 {
    u32::from_be_bytes(*bytes.first_chunk().expect("the frame's size was checked"))
}

/// Like `number`, but clears the reserved bit.
pub fn number_31(bytes: &[u8]) -> u32 {
    number(bytes) & (u32::MAX >> 1)
}

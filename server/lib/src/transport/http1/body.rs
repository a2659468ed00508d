//! Removes the framing from the body of an HTTP/1 request, as its bytes arrive.

use bytes::{Bytes, BytesMut};
use tonic::codegen::http::StatusCode;

use super::websocket::Frames;

/// The maximum length of the line with a chunk's size, and of a trailer field.
const LINE_BYTES_MAX: usize = 4 << 10;
const TRAILERS_MAX: usize = 128;

/// What comes next in a body.
pub(super) enum Body {
    /// This many bytes, which end the body.
    Length(u64),
    ChunkSize,
    /// This many bytes of a chunk, and a line break.
    Chunk(u64),
    /// At most this many lines of trailers.
    Trailers(usize),
    WebSocket(Frames),
    Complete,
}

/// The result of one step through a body.
pub(super) enum Item {
    Data(Bytes),
    /// The decoder has advanced without finding data.
    Framing,
    Ping(Bytes),
    /// The client closes a WebSocket with this code.
    Close(u16),
    /// More input is needed.
    Incomplete,
    /// The input cannot be used yet.
    Blocked,
}

impl Body {
    /// Consumes the next item, which has at most `room` bytes of data.
    pub fn next(&mut self, input: &mut BytesMut, room: usize) -> Result<Item, StatusCode> {
        *self = match self {
            Body::Complete => return Ok(Item::Blocked),
            Body::WebSocket(frames) => return frames.next(input, room),
            Body::Length(0) => Body::Complete,
            Body::Length(left) | Body::Chunk(left @ 1..) => return Ok(data(input, left, room, |_| {})),
            Body::ChunkSize | Body::Chunk(0) | Body::Trailers(_) => {
                let Some(end) = input.iter().take(LINE_BYTES_MAX).position(|byte| *byte == b'\n') else {
                    return if input.len() < LINE_BYTES_MAX {
                        Ok(Item::Incomplete)
                    } else {
                        Err(StatusCode::BAD_REQUEST)
                    };
                };
                let line = input.split_to(end + 1);
                let line = line.strip_suffix(b"\r\n").filter(|line| !line.contains(&b'\r'));
                self.after_line(line.ok_or(StatusCode::BAD_REQUEST)?)?
            }
        };
        Ok(Item::Framing)
    }

    fn after_line(&self, line: &[u8]) -> Result<Body, StatusCode> {
        Ok(match (self, line) {
            (Body::ChunkSize, _) => {
                match number(line.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii_end(), 16)? {
                    0 => Body::Trailers(TRAILERS_MAX),
                    size => Body::Chunk(size),
                }
            }
            (Body::Chunk(_), []) => Body::ChunkSize,
            (Body::Trailers(_), []) => Body::Complete,
            (Body::Trailers(left @ 1..), _) => Body::Trailers(left - 1),
            _ => return Err(StatusCode::BAD_REQUEST),
        })
    }
}

/// Consumes as many of the `left` bytes of data as have arrived and fit into `room`.
pub(super) fn data(input: &mut BytesMut, left: &mut u64, room: usize, decode: impl FnOnce(&mut [u8])) -> Item {
    match (*left).min(input.len().min(room) as u64) {
        0 if input.is_empty() => Item::Incomplete,
        0 => Item::Blocked,
        len => {
            *left -= len;
            let mut data = input.split_to(len as usize);
            decode(&mut data);
            Item::Data(data.freeze())
        }
    }
}

/// Parses a number that consists only of digits.
pub(super) fn number(digits: &[u8], radix: u32) -> Result<u64, StatusCode> {
    let digits = str::from_utf8(digits).ok().filter(|digits| !digits.starts_with('+'));
    digits.and_then(|digits| u64::from_str_radix(digits, radix).ok()).ok_or(StatusCode::BAD_REQUEST)
}

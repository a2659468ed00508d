//! Writes HTTP/2 frames and reads the member's reaction.

use evenkeel_client::Duplex;
pub use evenkeel_raw_client::frames::{
    ACK, CONTINUATION, DATA, END_HEADERS, END_STREAM, HEADERS, PING, RST_STREAM, SETTINGS, WINDOW_UPDATE, frame,
    prefixed as grpc_message,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

// Further frame types.
pub const PRIORITY: u8 = 2;
pub const PUSH_PROMISE: u8 = 5;
pub const GOAWAY: u8 = 7;

// Further flags.
pub const PADDED: u8 = 8;
pub const HAS_PRIORITY: u8 = 0x20;

// HTTP/2 error codes.
pub const PROTOCOL_ERROR: u32 = 1;
pub const INTERNAL_ERROR: u32 = 2;
pub const FLOW_CONTROL_ERROR: u32 = 3;
pub const STREAM_CLOSED: u32 = 5;
pub const FRAME_SIZE_ERROR: u32 = 6;
pub const COMPRESSION_ERROR: u32 = 9;
pub const REFUSED_STREAM: u32 = 7;
pub const ENHANCE_YOUR_CALM: u32 = 11;

// Settings.
pub const HEADER_TABLE_SIZE: u16 = 1;
pub const ENABLE_PUSH: u16 = 2;
pub const INITIAL_WINDOW_SIZE: u16 = 4;
pub const MAX_FRAME_SIZE: u16 = 5;

/// An RPC that every serving member answers in the same way, and its response.
pub const HEALTH: &str = "/grpc.health.v1.Health/Check";
pub const SERVING: [u8; 7] = [0, 0, 0, 0, 2, 8, 1];

/// The description of a connection that has ended too early.
pub const CLOSED: &str = "the member closes a connection";

/// The gRPC codes that a fault or a memory shortage can cause for any call.
const UNRELATED_CODES: [u8; 2] = [8, 14];

pub fn settings(values: &[(u16, u32)]) -> Vec<u8> {
    let pairs = values.iter().flat_map(|(id, value)| [&id.to_be_bytes()[..], &value.to_be_bytes()].concat());
    frame(SETTINGS, 0, 0, &pairs.collect::<Vec<_>>())
}

pub fn data(stream: u32, flags: u8, payload: &[u8]) -> Vec<u8> {
    frame(DATA, flags, stream, payload)
}

pub fn window_update(stream: u32, bytes: u32) -> Vec<u8> {
    frame(WINDOW_UPDATE, 0, stream, &bytes.to_be_bytes())
}

/// Encodes an HPACK integer in the low `bits` bits of `first`, and in further bytes if it needs them.
pub fn integer(first: u8, bits: u32, value: usize) -> Vec<u8> {
    let full = (1 << bits) - 1;
    let Some(mut rest) = value.checked_sub(full) else { return vec![first | value as u8] };
    let mut bytes = vec![first | full as u8];
    while 128 <= rest {
        bytes.push(0x80 | rest as u8);
        rest /= 128;
    }
    [bytes, vec![rest as u8]].concat()
}

/// Encodes a header field as two plain strings that are not added to the dynamic table.
pub fn literal(name: &str, value: &str) -> Vec<u8> {
    let string = |text: &str| [integer(0, 7, text.len()), text.into()].concat();
    [vec![0], string(name), string(value)].concat()
}

/// Returns the header block of a gRPC request. A field of `changes` replaces the one of the same name, or is appended.
pub fn block(path: &str, changes: &[(&str, &str)]) -> Vec<u8> {
    let mut fields =
        vec![(":method", "POST"), (":scheme", "http"), (":path", path), ("content-type", "application/grpc")];
    for change in changes {
        match fields.iter_mut().find(|(name, _)| *name == change.0) {
            Some(field) => *field = *change,
            None => fields.push(*change),
        }
    }
    fields.into_iter().flat_map(|(name, value)| literal(name, value)).collect()
}

pub fn request(stream: u32, path: &str, changes: &[(&str, &str)]) -> Vec<u8> {
    frame(HEADERS, END_HEADERS, stream, &block(path, changes))
}

/// Decodes a big-endian number.
pub fn number(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0, |number, byte| number << 8 | u32::from(*byte))
}

/// A frame from the member.
pub struct Frame {
    pub kind: u8,
    pub flags: u8,
    pub stream: u32,
    pub payload: Vec<u8>,
}

/// How a member reacted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reaction {
    /// It ended the connection with this HTTP/2 error code.
    GoAway(u32),
    /// It reset the stream with this HTTP/2 error code.
    Reset(u32),
    /// It ended the call with this gRPC code.
    Status(u8),
    /// It ended the stream without a gRPC status.
    Page,
    /// It acknowledged a ping that was sent after the frames in question.
    Nothing,
}

/// The client's end of a connection. Its methods return `None` if the connection ends for an unrelated reason.
pub struct Peer {
    io: Box<dyn Duplex>,
    /// The payloads of the DATA frames of the last call, and its last header block.
    pub body: Vec<u8>,
    pub trailers: Vec<u8>,
    /// If set, the client grants this many bytes of window after each DATA frame.
    pub trickle: Option<u32>,
}

impl Peer {
    pub fn new(io: Box<dyn Duplex>) -> Peer {
        Peer { io, body: Vec::new(), trailers: Vec::new(), trickle: None }
    }

    pub async fn send(&mut self, frames: impl IntoIterator<Item = Vec<u8>>) -> Option<()> {
        let bytes: Vec<u8> = frames.into_iter().flatten().collect();
        self.io.write_all(&bytes).await.ok()
    }

    /// Sends the preface. It disables the member's dynamic table, so that its header blocks contain plain strings.
    pub async fn greet(&mut self, more: &[(u16, u32)]) -> Option<()> {
        let values = [&[(HEADER_TABLE_SIZE, 0)], more].concat();
        self.send([PREFACE.to_vec(), settings(&values), frame(SETTINGS, ACK, 0, &[])]).await
    }

    pub async fn read(&mut self) -> Option<Frame> {
        let mut head = [0; 9];
        self.io.read_exact(&mut head).await.ok()?;
        let mut payload = vec![0; number(&head[..3]) as usize];
        self.io.read_exact(&mut payload).await.ok()?;
        Some(Frame { kind: head[3], flags: head[4], stream: number(&head[5..]), payload })
    }

    /// Skips frames until one satisfies `is_wanted`.
    pub async fn read_until(&mut self, is_wanted: impl Fn(&Frame) -> bool) -> Result<Frame, &'static str> {
        loop {
            let frame = self.read().await.ok_or(CLOSED)?;
            if is_wanted(&frame) {
                return Ok(frame);
            }
        }
    }

    /// Reads frames until `stream` or the connection ends, or until a ping with the payload `b"sentinel"` is acknowledged.
    pub async fn reaction(&mut self, stream: u32) -> Option<Reaction> {
        self.body.clear();
        loop {
            let Frame { kind, flags, stream: target, payload } = self.read().await?;
            let is_ours = target == stream;
            match kind {
                // Without an error code, the member is shutting down.
                GOAWAY => return Some(number(&payload[4..8])).filter(|code| *code != 0).map(Reaction::GoAway),
                PING if flags == ACK && payload == b"sentinel" => return Some(Reaction::Nothing),
                RST_STREAM if is_ours => return Some(Reaction::Reset(number(&payload))),
                DATA if is_ours && flags & END_STREAM != 0 => return Some(Reaction::Page),
                DATA if is_ours => {
                    self.body.extend(payload);
                    self.send(self.trickle.map(|bytes| window_update(stream, bytes))).await?;
                }
                HEADERS if is_ours && flags & END_STREAM != 0 => {
                    self.trailers = payload;
                    let code = self.field("grpc-status").and_then(|code| code.parse().ok());
                    let is_unrelated = self.says("not supported for learner")
                        || code.is_some_and(|code| UNRELATED_CODES.contains(&code) && !self.says("larger than max"));
                    return (!is_unrelated).then(|| code.map_or(Reaction::Page, Reaction::Status));
                }
                _ => {}
            }
        }
    }

    /// Returns whether the last header block contains `text`.
    pub fn says(&self, text: &str) -> bool {
        self.trailers.windows(text.len()).any(|window| window == text.as_bytes())
    }

    /// Returns a field of the last header block.
    pub fn field(&self, name: &str) -> Option<&str> {
        let end = self.trailers.windows(name.len()).position(|window| window == name.as_bytes())? + name.len();
        str::from_utf8(self.trailers.get(end + 1..)?.get(..self.trailers[end].into())?).ok()
    }
}

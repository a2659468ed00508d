//! Builds raw HTTP/2 client frames, and floods of them. This module shares no code with the server and validates
//! nothing.

/// The frame type that carries a body.
pub const DATA: u8 = 0;
/// The frame type that starts a header block.
pub const HEADERS: u8 = 1;
/// The frame type that cancels a stream.
pub const RST_STREAM: u8 = 3;
/// The frame type that sets connection parameters.
pub const SETTINGS: u8 = 4;
/// The frame type that requests an echo.
pub const PING: u8 = 6;
/// The frame type that enlarges a flow-control window.
pub const WINDOW_UPDATE: u8 = 8;
/// The frame type that continues a header block.
pub const CONTINUATION: u8 = 9;

/// The flag of a stream's last frame.
pub const END_STREAM: u8 = 1;
/// The flag that acknowledges a SETTINGS or PING frame.
pub const ACK: u8 = 1;
/// The flag of a header block's last frame.
pub const END_HEADERS: u8 = 4;

/// The payload size that every server must accept.
pub const FRAME_BYTES: usize = 16_384;
/// A flow-control window that is large enough never to block.
pub const WIDE: u32 = 1 << 30;
const CANCEL: u32 = 8;

/// Encodes one frame.
pub fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Returns the client's connection preface, with `window` as the initial window of each stream.
pub fn preface(window: u32) -> Vec<u8> {
    let settings = frame(SETTINGS, 0, 0, &[&[0, 4][..], &window.to_be_bytes()].concat());
    [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &settings, &frame(WINDOW_UPDATE, 0, 0, &WIDE.to_be_bytes())].concat()
}

/// Returns the request headers of a gRPC call.
pub fn call(path: &str) -> Vec<(&str, &str)> {
    let pseudo = [(":method", "POST"), (":scheme", "http"), (":path", path), (":authority", "localhost")];
    [&pseudo[..], &[("content-type", "application/grpc"), ("te", "trailers")]].concat()
}

/// Encodes a header block as HPACK literals, without indexing or Huffman coding.
fn block(fields: &[(&str, &str)]) -> Vec<u8> {
    let mut block = Vec::new();
    for (name, value) in fields {
        block.push(0);
        for text in [name, value] {
            block.push(text.len().min(127) as u8);
            if let Some(rest) = text.len().checked_sub(127) {
                prost::encoding::encode_varint(rest as u64, &mut block);
            }
            block.extend_from_slice(text.as_bytes());
        }
    }
    block
}

/// Returns a HEADERS frame with these flags, followed by as many CONTINUATION frames as needed.
pub fn headers(stream: u32, flags: u8, fields: &[(&str, &str)]) -> Vec<u8> {
    let block = block(fields);
    let mut frames = Vec::new();
    for (at, piece) in block.chunks(FRAME_BYTES).enumerate() {
        let (kind, flags) = if at == 0 { (HEADERS, flags) } else { (CONTINUATION, 0) };
        let end = if block.len() <= (at + 1) * FRAME_BYTES { END_HEADERS } else { 0 };
        frames.append(&mut frame(kind, flags | end, stream, piece));
    }
    frames
}

/// Adds the gRPC message prefix to `bytes`.
pub fn prefixed(compressed: u8, bytes: &[u8]) -> Vec<u8> {
    [&[compressed][..], &(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

/// Encodes an uncompressed gRPC message.
pub fn message(message: &impl prost::Message) -> Vec<u8> {
    prefixed(0, &message.encode_to_vec())
}

/// An endless sequence of frames that request no useful work.
#[derive(Clone, Copy, Debug)]
pub enum Flood {
    /// Requests that are reset immediately.
    Resets,
    /// A header block that never ends.
    Continuations,
    /// PING frames.
    Pings,
    /// Empty SETTINGS frames.
    Settings,
    /// Empty DATA frames on one stream.
    EmptyFrames,
}

impl Flood {
    /// Returns the next 1,000 steps of the flood. `turn` counts from 0 on each connection.
    pub fn burst(self, turn: u32) -> Vec<u8> {
        const STEPS: u32 = 1_000;
        let fields = block(&call("/etcdserverpb.KV/Range"));
        let step = |step: u32| match (self, step) {
            (Flood::Resets, _) => {
                let stream = 2 * step + 1;
                [frame(HEADERS, END_HEADERS, stream, &fields), frame(RST_STREAM, 0, stream, &CANCEL.to_be_bytes())]
                    .concat()
            }
            (Flood::Continuations, 0) => frame(HEADERS, 0, 1, &fields),
            (Flood::Continuations, _) => frame(CONTINUATION, 0, 1, &[]),
            (Flood::Pings, _) => frame(PING, 0, 0, &[0; 8]),
            (Flood::Settings, _) => frame(SETTINGS, 0, 0, &[]),
            (Flood::EmptyFrames, 0) => frame(HEADERS, END_HEADERS, 1, &fields),
            (Flood::EmptyFrames, _) => frame(DATA, 0, 1, &[]),
        };
        (turn * STEPS..(turn + 1) * STEPS).map(step).collect::<Vec<_>>().concat()
    }
}

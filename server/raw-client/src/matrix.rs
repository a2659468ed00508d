//! The same four ways to hold a server's memory, over each protocol of a client port.

use std::io::{self, Read, Write};

use evenkeel_proto::etcdserverpb as pb;

use super::frames::{
    self, ACK, DATA, END_STREAM, FRAME_BYTES, HEADERS, RST_STREAM, SETTINGS, WIDE, WINDOW_UPDATE, frame,
};
use super::misbehavior;

/// The size of a large request on the wire.
const LARGE_BYTES: usize = 1_400_000;
/// This much of a request fits into the initial window of an HTTP/2 stream.
const WINDOW_BYTES: usize = 65_535;
const STREAMS: usize = 64;

/// How a connection makes its calls.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Protocol {
    /// gRPC.
    Grpc,
    /// JSON over HTTP/1.1.
    Http1,
    /// JSON over HTTP/2.
    Http2,
    /// JSON over a WebSocket.
    WebSocket,
}

/// What a connection does before it falls silent.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Behavior {
    /// It sends a large put without its last bytes.
    StalledUpload,
    /// It requests all keys of [`misbehavior::store`].
    UnreadResponse,
    /// It creates a watcher with a request that has a large unknown field.
    IdleAfterLarge,
    /// It creates many watchers, each on its own stream if the protocol has streams.
    ManyStreams,
}

/// Every combination, with its name on the command line.
pub const MATRIX: [(&str, Protocol, Behavior); 16] = [
    ("grpc-stalled-upload", Protocol::Grpc, Behavior::StalledUpload),
    ("grpc-unread-response", Protocol::Grpc, Behavior::UnreadResponse),
    ("grpc-idle-after-large", Protocol::Grpc, Behavior::IdleAfterLarge),
    ("grpc-many-streams", Protocol::Grpc, Behavior::ManyStreams),
    ("http1-stalled-upload", Protocol::Http1, Behavior::StalledUpload),
    ("http1-unread-response", Protocol::Http1, Behavior::UnreadResponse),
    ("http1-idle-after-large", Protocol::Http1, Behavior::IdleAfterLarge),
    ("http1-many-streams", Protocol::Http1, Behavior::ManyStreams),
    ("http2-stalled-upload", Protocol::Http2, Behavior::StalledUpload),
    ("http2-unread-response", Protocol::Http2, Behavior::UnreadResponse),
    ("http2-idle-after-large", Protocol::Http2, Behavior::IdleAfterLarge),
    ("http2-many-streams", Protocol::Http2, Behavior::ManyStreams),
    ("websocket-stalled-upload", Protocol::WebSocket, Behavior::StalledUpload),
    ("websocket-unread-response", Protocol::WebSocket, Behavior::UnreadResponse),
    ("websocket-idle-after-large", Protocol::WebSocket, Behavior::IdleAfterLarge),
    ("websocket-many-streams", Protocol::WebSocket, Behavior::ManyStreams),
];

/// The bytes that a connection sends.
pub struct Script {
    first: Vec<u8>,
    /// The data of the first HTTP/2 stream that must wait for a window.
    rest: Vec<u8>,
}

impl Script {
    /// Builds the script of one combination.
    pub fn new(protocol: Protocol, behavior: Behavior) -> Script {
        let (path, request) = if protocol == Protocol::Grpc { grpc_request(behavior) } else { json_request(behavior) };
        let count = if behavior == Behavior::ManyStreams { STREAMS } else { 1 };
        let withheld = if behavior == Behavior::StalledUpload { 100 } else { 0 };
        let (head, body) = match protocol {
            Protocol::Http1 => {
                let len = count * request.len();
                (format!("POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len}\r\n\r\n"), request)
            }
            Protocol::WebSocket => (websocket_upgrade(path), websocket_frame(0x81, &request, [0; 4])),
            Protocol::Grpc | Protocol::Http2 => {
                let mut fields = frames::call(path);
                let len = request.len().to_string();
                if protocol == Protocol::Http2 {
                    fields.retain(|(name, _)| name.starts_with(':'));
                    fields.push(("content-length", &len));
                }
                let (start, rest) = request[..request.len() - withheld].split_at(WINDOW_BYTES.min(request.len()));
                let flags = if behavior == Behavior::UnreadResponse { END_STREAM } else { 0 };
                let mut first = [frames::preface(WIDE), frame(SETTINGS, ACK, 0, &[])].concat();
                for stream in (1..).step_by(2).take(count) {
                    first.extend(frames::headers(stream, 0, &fields));
                    start.chunks(FRAME_BYTES).for_each(|data| first.extend(frame(DATA, flags, stream, data)));
                }
                return Script { first, rest: rest.to_vec() };
            }
        };
        Script { first: [head.as_bytes(), &body[..body.len() - withheld].repeat(count)].concat(), rest: Vec::new() }
    }

    /// Sends the bytes, and blocks for as long as the server does not take them. Fails if the server ends the call before that.
    pub fn send(&self, mut socket: impl Read + Write) -> io::Result<()> {
        socket.write_all(&self.first)?;
        let mut rest = &self.rest[..];
        while !rest.is_empty() {
            let mut head = [0; 9];
            socket.read_exact(&mut head)?;
            let mut payload = vec![0; number(&head[..3])];
            socket.read_exact(&mut payload)?;
            match (head[3], number(&head[5..])) {
                (WINDOW_UPDATE, 1) => {
                    let granted = rest.split_off(..number(&payload).min(rest.len())).unwrap_or_default();
                    granted.chunks(FRAME_BYTES).try_for_each(|data| socket.write_all(&frame(DATA, 0, 1, data)))?;
                }
                (kind @ (HEADERS | RST_STREAM), 1) if kind == RST_STREAM || head[4] & END_STREAM != 0 => {
                    return Err(io::ErrorKind::ConnectionAborted.into());
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn number(big_endian: &[u8]) -> usize {
    big_endian.iter().fold(0, |number, byte| number << 8 | usize::from(*byte))
}

fn grpc_request(behavior: Behavior) -> (&'static str, Vec<u8>) {
    match behavior {
        Behavior::StalledUpload => ("/etcdserverpb.KV/Put", frames::prefixed(0, &vec![0; LARGE_BYTES])),
        Behavior::UnreadResponse => ("/etcdserverpb.KV/Range", frames::message(&misbehavior::all())),
        Behavior::IdleAfterLarge | Behavior::ManyStreams => {
            let mut request = Vec::new();
            let create = pb::WatchCreateRequest { key: "w".into(), ..Default::default() };
            pb::watch_request::RequestUnion::CreateRequest(create).encode(&mut request);
            if behavior == Behavior::IdleAfterLarge {
                prost::encoding::bytes::encode(15, &vec![0; LARGE_BYTES], &mut request);
            }
            ("/etcdserverpb.Watch/Watch", frames::prefixed(0, &request))
        }
    }
}

fn json_request(behavior: Behavior) -> (&'static str, Vec<u8>) {
    let large = "A".repeat(LARGE_BYTES);
    let create = r#""create_request":{"key":"dw=="}"#;
    let (path, fields) = match behavior {
        Behavior::StalledUpload => ("/v3/kv/put", format!(r#""key":"dw==","value":"{large}""#)),
        Behavior::UnreadResponse => ("/v3/kv/range", r#""key":"YmlnLw==","range_end":"YmlnMA==""#.into()),
        Behavior::IdleAfterLarge => ("/v3/watch", format!(r#"{create},"comment":"{large}""#)),
        Behavior::ManyStreams => ("/v3/watch", create.into()),
    };
    (path, format!("{{{fields}}}").into())
}

/// Returns the request that opens a WebSocket.
pub fn websocket_upgrade(path: &str) -> String {
    let fields = "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==";
    format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n{fields}\r\n\r\n")
}

/// Encodes a client's frame that starts with the byte `first`.
pub fn websocket_frame(first: u8, payload: &[u8], mask: [u8; 4]) -> Vec<u8> {
    let len = (payload.len() as u64).to_be_bytes();
    let (short_len, long_len) = match payload.len() {
        ..126 => (len[7], &len[8..]),
        126..=0xffff => (126, &len[6..]),
        _ => (127, &len[..]),
    };
    let mut frame = [&[first, 0x80 | short_len], long_len, &mask].concat();
    frame.extend(payload.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask));
    frame
}

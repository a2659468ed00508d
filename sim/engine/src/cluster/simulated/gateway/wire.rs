//! The client side of HTTP/1.1 and WebSocket, written independently of the server's.

use std::fmt::Display;
use std::io;

use evenkeel_raw_client::matrix::websocket_frame;
use evenkeel_scenario::client::GatewayProtocol;
use tokio::io::{AsyncBufReadExt, AsyncReadExt};
use tonic::Status;

use super::Reader;

pub(super) const LAST_CHUNK: &[u8] = b"0\r\n\r\n";

/// The example key of RFC 6455, and the header that accepts it.
const KEY: &str = "dGhlIHNhbXBsZSBub25jZQ==";
const ACCEPT: &str = "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=";

const FINAL: u8 = 0x80;
const CONTINUATION: u8 = 0;
const TEXT: u8 = 1;
const CLOSE: u8 = 8;
const PING: u8 = 9;
const PONG: u8 = 10;
const PING_PAYLOAD: &[u8] = b"ping";
const NORMAL_CLOSURE: [u8; 2] = 1000u16.to_be_bytes();

pub(super) fn malformed(why: impl Display) -> Status {
    Status::internal(format!("the gateway's response is malformed: {why}"))
}

pub(super) fn reset(error: io::Error) -> Status {
    Status::unavailable(format!("the connection to the gateway has ended: {error}"))
}

fn closed() -> Status {
    reset(io::ErrorKind::UnexpectedEof.into())
}

/// Returns the head of a request. Without `len`, the body must be [`framed`].
pub(crate) fn head(protocol: GatewayProtocol, route: &str, fields: &[String], len: Option<usize>) -> Vec<u8> {
    let (method, framing) = match (protocol, len) {
        (GatewayProtocol::WebSocket, _) => (
            "GET",
            format!(
                "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {KEY}"
            ),
        ),
        (_, Some(len)) => ("POST", format!("Content-Length: {len}")),
        (_, None) => ("POST", "Transfer-Encoding: chunked".to_owned()),
    };
    format!("{method} /v3/{route} HTTP/1.1\r\nHost: member\r\n{}\r\n\r\n", [fields, &[framing]].concat().join("\r\n"))
        .into()
}

/// Splits `text` at random into HTTP chunks, or into the frames of a WebSocket message with pings between them.
pub(crate) fn framed(protocol: GatewayProtocol, mut text: &[u8], below: &dyn Fn(u64) -> u64) -> Vec<u8> {
    let mut out = Vec::new();
    let mut opcode = TEXT;
    while !text.is_empty() {
        let part;
        (part, text) = text.split_at(if below(3) == 0 { 1 + below(text.len() as u64) as usize } else { text.len() });
        if protocol == GatewayProtocol::WebSocket {
            let mask = (below(1 << 32) as u32).to_be_bytes();
            if below(8) == 0 {
                out.extend(websocket_frame(FINAL | PING, PING_PAYLOAD, mask));
            }
            out.extend(websocket_frame(if text.is_empty() { FINAL | opcode } else { opcode }, part, mask));
            opcode = CONTINUATION;
        } else {
            out.extend([format!("{:x}\r\n", part.len()).as_bytes(), part, b"\r\n"].concat());
        }
    }
    out
}

/// What remains of a response's body.
enum Rest {
    Bytes(usize),
    Chunks,
    Frames,
    Nothing,
}

/// A response whose head has been read.
pub(super) struct Response<'a> {
    pub status: u16,
    pub keeps_alive: bool,
    reader: &'a mut Reader,
    rest: Rest,
}

impl Response<'_> {
    pub async fn read_head(reader: &mut Reader) -> Result<Response<'_>, Status> {
        let mut response = Response { status: 0, keeps_alive: true, reader, rest: Rest::Nothing };
        let line = response.line().await?;
        let status = line.strip_prefix("HTTP/1.1 ").and_then(|rest| rest.get(..3)?.parse().ok());
        response.status = status.ok_or_else(|| malformed(line))?;
        while let Some((name, value)) = response.line().await?.split_once(": ") {
            match (name.to_ascii_lowercase().as_str(), value) {
                ("content-length", len) => response.rest = Rest::Bytes(len.parse().map_err(malformed)?),
                ("transfer-encoding", "chunked") => response.rest = Rest::Chunks,
                ("sec-websocket-accept", ACCEPT) => response.rest = Rest::Frames,
                ("connection", "close" | "Upgrade") => response.keeps_alive = false,
                _ => {}
            }
        }
        if matches!(response.rest, Rest::Nothing) { Err(malformed("the body has no framing")) } else { Ok(response) }
    }

    /// Returns the next JSON text. As some clients of etcd do, it relies on a stream's messages ending with their chunk.
    pub async fn next_message(&mut self) -> Result<Option<Vec<u8>>, Status> {
        let mut text = Vec::new();
        while !text.ends_with(b"\n") {
            match self.rest {
                Rest::Bytes(len) => (text, self.rest) = (self.bytes(len).await?, Rest::Nothing),
                Rest::Chunks => text.extend(self.chunk().await?),
                Rest::Frames => return self.websocket_message().await,
                Rest::Nothing => break,
            }
        }
        Ok(Some(text).filter(|text| !text.is_empty()))
    }

    async fn chunk(&mut self) -> Result<Vec<u8>, Status> {
        let len = usize::from_str_radix(&self.line().await?, 16).map_err(malformed)?;
        self.rest = if len == 0 { Rest::Nothing } else { Rest::Chunks };
        let chunk = self.bytes(len).await?;
        if self.line().await?.is_empty() { Ok(chunk) } else { Err(malformed("a chunk exceeds its length")) }
    }

    async fn websocket_message(&mut self) -> Result<Option<Vec<u8>>, Status> {
        let mut text = Vec::new();
        let mut expected = TEXT;
        loop {
            let [first, short_len] = self.reader.read_u16().await.map_err(reset)?.to_be_bytes();
            let len = match short_len {
                ..126 => short_len.into(),
                126 => self.reader.read_u16().await.map_err(reset)?.into(),
                127 => self.reader.read_u64().await.map_err(reset)? as usize,
                _ => return Err(malformed("a frame is masked")),
            };
            let payload = self.bytes(len).await?;
            match first & !FINAL {
                PONG if payload == PING_PAYLOAD => continue,
                CLOSE if payload != NORMAL_CLOSURE => return Err(closed()),
                CLOSE if expected == TEXT => return Ok(None),
                opcode if opcode == expected => text.extend(payload),
                opcode => return Err(malformed(format!("a frame with the opcode {opcode} is unexpected"))),
            }
            if first & FINAL != 0 {
                return Ok(Some(text));
            }
            expected = CONTINUATION;
        }
    }

    async fn line(&mut self) -> Result<String, Status> {
        let mut line = Vec::new();
        self.reader.read_until(b'\n', &mut line).await.map_err(reset)?;
        let line = line.strip_suffix(b"\n").ok_or_else(closed)?;
        Ok(String::from_utf8_lossy(line.strip_suffix(b"\r").ok_or_else(|| malformed("a line lacks its CR"))?).into())
    }

    async fn bytes(&mut self, len: usize) -> Result<Vec<u8>, Status> {
        let mut bytes = Vec::new();
        (&mut *self.reader).take(len as u64).read_to_end(&mut bytes).await.map_err(reset)?;
        if bytes.len() == len { Ok(bytes) } else { Err(closed()) }
    }
}

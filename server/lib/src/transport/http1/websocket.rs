//! The handshake and the frames of a WebSocket (RFC 6455), without extensions.
//!
//! The payloads of the client's messages form the request body. They are passed on as they arrive, so their size and their encoding
//! are checked by the body's decoder.

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use evenkeel_raft::{Mutants, mutant};
use sha1::{Digest, Sha1};
use tonic::codegen::http::{Method, Request, StatusCode, header};

use super::body::{self, Item};

const KEY_SUFFIX: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

const FINAL: u8 = 0x80;
const MASKED: u8 = 0x80;
const CONTINUATION: u8 = 0;
const TEXT: u8 = 1;
const BINARY: u8 = 2;
const CLOSE: u8 = 8;
const PING: u8 = 9;
const PONG: u8 = 10;
/// These lengths announce that the real length follows in 2 or in 8 bytes.
const LENGTH_16: u8 = 126;
const LENGTH_64: u8 = 127;

pub(super) const NORMAL_CLOSURE: u16 = 1000;
pub(super) const PROTOCOL_ERROR: u16 = 1002;
pub(super) const INTERNAL_ERROR: u16 = 1011;

/// Returns whether the request asks for a WebSocket connection.
pub fn is_upgrade<B>(request: &Request<B>) -> bool {
    let headers = request.headers();
    request.method() == Method::GET
        && headers.get(header::UPGRADE).is_some_and(|to| to.as_bytes().eq_ignore_ascii_case(b"websocket"))
        && headers.contains_key(header::SEC_WEBSOCKET_KEY)
}

/// Returns the response that accepts a request with this `Sec-WebSocket-Key`.
pub(super) fn handshake(key: &[u8], subprotocol: Option<&str>) -> Bytes {
    let accept = BASE64_STANDARD.encode(Sha1::new().chain_update(key).chain_update(KEY_SUFFIX).finalize());
    let subprotocol = subprotocol.map(|name| format!("sec-websocket-protocol: {name}\r\n")).unwrap_or_default();
    let start = "HTTP/1.1 101 Switching Protocols\r\nconnection: Upgrade\r\nupgrade: websocket";
    format!("{start}\r\nsec-websocket-accept: {accept}\r\n{subprotocol}\r\n").into()
}

/// Returns the header of a frame with `len` bytes of a text message.
pub(super) fn text_header(len: usize, is_first: bool, is_last: bool) -> Bytes {
    let opcode = if is_first { TEXT } else { CONTINUATION };
    let mut header = vec![if is_last { FINAL | opcode } else { opcode }];
    if len < LENGTH_16.into() {
        header.put_u8(len as u8);
    } else if let Ok(len) = u16::try_from(len) {
        header.put_u8(LENGTH_16);
        header.put_u16(len);
    } else {
        header.put_u8(LENGTH_64);
        header.put_u64(len as u64);
    }
    header.into()
}

pub(super) fn pong(payload: &[u8]) -> Bytes {
    [&[FINAL | PONG, payload.len() as u8], payload].concat().into()
}

pub(super) fn close(code: u16) -> Bytes {
    [[FINAL | CLOSE, 2], code.to_be_bytes()].concat().into()
}

/// The decoder of a client's frames.
#[derive(Default)]
pub(super) struct Frames {
    /// The bytes of the current data frame that have not been consumed.
    left: u64,
    mask: [u8; 4],
    expects_continuation: bool,
    mutants: Mutants,
}

impl Frames {
    pub fn new(mutants: Mutants) -> Frames {
        Frames { mutants, ..Frames::default() }
    }

    pub fn is_between_messages(&self) -> bool {
        self.left == 0 && !self.expects_continuation
    }

    /// Consumes the next item, which has at most `room` bytes of data.
    pub fn next(&mut self, input: &mut BytesMut, room: usize) -> Result<Item, StatusCode> {
        if 0 < self.left {
            mutant!(self.mutants, WebSocketMaskRestarts =>
                return Ok(body::data(input, &mut self.left, room, |data| unmask(data, &mut self.mask.clone()))));
            return Ok(body::data(input, &mut self.left, room, |data| unmask(data, &mut self.mask)));
        }
        let [first, second, ..] = input[..] else { return Ok(Item::Incomplete) };
        // The reserved bits stay in the opcode, which makes it invalid.
        let is_final = first & FINAL != 0;
        let opcode = first & !FINAL;
        let short_len = second & !MASKED;
        let control_bytes = match opcode {
            _ if second & MASKED == 0 => return Err(StatusCode::BAD_REQUEST),
            CONTINUATION if self.expects_continuation => 0,
            TEXT | BINARY if !self.expects_continuation => 0,
            CLOSE | PING | PONG if is_final && short_len < LENGTH_16 => usize::from(short_len),
            _ => return Err(StatusCode::BAD_REQUEST),
        };
        let len_bytes = match short_len {
            LENGTH_16 => 2,
            LENGTH_64 => 8,
            _ => 0,
        };
        if input.len() < 2 + len_bytes + self.mask.len() + control_bytes {
            return Ok(Item::Incomplete);
        }
        input.advance(2);
        let len = if len_bytes == 0 { short_len.into() } else { input.get_uint(len_bytes) };
        input.copy_to_slice(&mut self.mask);
        let mut payload = input.split_to(control_bytes);
        unmask(&mut payload, &mut self.mask);
        Ok(match opcode {
            CLOSE => Item::Close(close_code(&payload)?),
            PING => Item::Ping(payload.freeze()),
            PONG => Item::Framing,
            _ => {
                (self.left, self.expects_continuation) = (len, !is_final);
                Item::Framing
            }
        })
    }
}

/// The code of a close frame, which the response repeats.
fn close_code(payload: &[u8]) -> Result<u16, StatusCode> {
    let code = match *payload {
        [] => NORMAL_CLOSURE,
        [high, low, ..] => u16::from_be_bytes([high, low]),
        [_] => return Err(StatusCode::BAD_REQUEST),
    };
    // The other codes are reserved (RFC 6455, 7.4).
    matches!(code, 1000..=1003 | 1007..=1014 | 3000..=4999).then_some(code).ok_or(StatusCode::BAD_REQUEST)
}

/// Unmasks the next bytes of a payload, and aligns the mask with the bytes that follow.
fn unmask(data: &mut [u8], mask: &mut [u8; 4]) {
    let wide = u128::from_ne_bytes(std::array::from_fn(|at| mask[at % 4]));
    let (blocks, rest) = data.as_chunks_mut();
    for block in blocks {
        *block = (u128::from_ne_bytes(*block) ^ wide).to_ne_bytes();
    }
    rest.iter_mut().zip(wide.to_ne_bytes()).for_each(|(byte, mask)| *byte ^= mask);
    mask.rotate_left(data.len() % 4);
}

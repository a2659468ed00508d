//! Decodes one direction of a connection between two other endpoints, for a proxy that forwards the frames unchanged.
//!
//! Pings, settings and flow control stay between the two endpoints. The frames that this module builds do not depend on
//! the HPACK state, so a proxy can insert them between any two [`Unit`]s.

use bytes::{Bytes, BytesMut};

use crate::frame::{CONNECTION, FrameHeader, HEAD_BYTES, PAYLOAD_BYTES_MAX, flag, kind};
use crate::hpack::{self, Decoder};
use crate::{Error, ErrorCode, Headers, PREFACE, StreamId};

/// The maximum size of a header block, and of the list that it decodes to.
const HEADER_BYTES_MAX: usize = 16 << 20;

/// Bytes that must be forwarded together: the preface, one frame, or all frames of one header block.
#[derive(Debug)]
pub struct Unit {
    /// The bytes as they arrived.
    pub bytes: Bytes,
    /// The stream, which is 0 for frames about the connection.
    pub stream: StreamId,
    /// What the bytes contain.
    pub content: Content,
    /// Whether the sender has ended the stream.
    pub is_last: bool,
}

/// The content of a [`Unit`].
#[derive(Debug)]
pub enum Content {
    /// A request, a response or trailers.
    Headers(Headers),
    /// A chunk of a body.
    Data(Bytes),
    /// A reset of the stream.
    Reset,
    /// Anything else.
    Other,
}

impl Unit {
    /// Returns the frame that gives the sender back the connection window that this unit has used. A proxy must send it
    /// if it discards the unit.
    pub fn refund(&self) -> Bytes {
        match (&self.content, self.bytes.len().saturating_sub(HEAD_BYTES) as u32) {
            (Content::Data(_), used @ 1..) => frame(kind::WINDOW_UPDATE, 0, CONNECTION, &used.to_be_bytes()),
            _ => Bytes::new(),
        }
    }
}

/// Splits the bytes that one endpoint sends into units.
pub struct Reader {
    expects_preface: bool,
    decoder: Decoder,
}

impl Reader {
    /// Creates a reader for the bytes of a client, which start with the preface, or for those of a server.
    pub fn new(is_client: bool) -> Reader {
        Reader { expects_preface: is_client, decoder: Decoder::default() }
    }

    /// Removes the next unit from `input`, or returns `None` if it is incomplete. After an error, `input` is unchanged
    /// and the reader must not be used again.
    pub fn next_unit(&mut self, input: &mut BytesMut) -> Result<Option<Unit>, Error> {
        if self.expects_preface {
            if !PREFACE.starts_with(&input[..input.len().min(PREFACE.len())]) {
                return Err(Error::Preface);
            }
            self.expects_preface = input.len() < PREFACE.len();
            let bytes = (!self.expects_preface).then(|| input.split_to(PREFACE.len()).freeze());
            return Ok(bytes.map(|bytes| Unit { bytes, stream: CONNECTION, content: Content::Other, is_last: false }));
        }
        let Some((head, payload)) = split(input)? else { return Ok(None) };
        let mut length = HEAD_BYTES + head.len;
        let content = match head.kind {
            kind::HEADERS => {
                let mut block = payload[head.content(payload)?].to_vec();
                let mut last = head;
                while !last.has(flag::END_HEADERS) {
                    let Some((next, payload)) = split(&input[length..])? else { return Ok(None) };
                    length += HEAD_BYTES + next.len;
                    if next.kind != kind::CONTINUATION || HEADER_BYTES_MAX < length {
                        return Err(Error::Compression);
                    }
                    block.extend_from_slice(payload);
                    last = next;
                }
                let mut headers = Headers::default();
                self.decoder.decode(&block, &mut headers, HEADER_BYTES_MAX)?;
                Content::Headers(headers)
            }
            kind::DATA => Content::Data(Bytes::copy_from_slice(&payload[head.content(payload)?])),
            kind::RST_STREAM => Content::Reset,
            _ => Content::Other,
        };
        let is_last = matches!(head.kind, kind::HEADERS | kind::DATA) && head.has(flag::END_STREAM);
        Ok(Some(Unit { bytes: input.split_to(length).freeze(), stream: head.stream, content, is_last }))
    }
}

/// Returns the header and the payload of the first frame, if it is complete.
fn split(input: &[u8]) -> Result<Option<(FrameHeader, &[u8])>, Error> {
    let Some((head, rest)) = input.split_first_chunk() else { return Ok(None) };
    let head = FrameHeader::parse(head);
    head.check(PAYLOAD_BYTES_MAX)?;
    Ok(rest.get(..head.len).map(|payload| (head, payload)))
}

fn frame(kind: u8, flags: u8, stream: StreamId, payload: &[u8]) -> Bytes {
    [&FrameHeader { len: payload.len(), kind, flags, stream }.bytes(), payload].concat().into()
}

/// Returns the frame that ends a stream with these trailers, which must fit into one frame.
pub fn trailers(stream: StreamId, fields: &[(&[u8], &[u8])]) -> Bytes {
    frame(kind::HEADERS, flag::END_HEADERS | flag::END_STREAM, stream, &hpack::encode_without_table(fields))
}

/// Returns the frame that resets a stream.
pub fn reset(stream: StreamId, code: ErrorCode) -> Bytes {
    frame(kind::RST_STREAM, 0, stream, &(code as u32).to_be_bytes())
}

//! Follows one direction of an HTTP/1 connection. The n-th request and the n-th response form the stream n.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use bytes::{Bytes, BytesMut};
use evenkeel_http2::StreamId;
use httparse::Status::{Complete, Partial};

use super::wire::{Content, Headers, Opaque, Unit, field};

const FIELDS_MAX: usize = 128;
/// The maximum size of a head, and of a line of chunked framing.
const HEAD_BYTES_MAX: usize = 1 << 20;

/// What comes next.
#[derive(Clone, Copy, PartialEq)]
enum Next {
    Head,
    /// This many bytes, which end the body.
    Body(u64),
    ChunkSize,
    /// This many bytes of a chunk, and a line break.
    Chunk(u64),
    Trailer,
}

pub(super) struct Reader {
    is_client: bool,
    next: Next,
    stream: u32,
    /// The stream of the last `HEAD` request, whose response announces a body that it does not have.
    bodiless: Arc<AtomicU32>,
}

impl Reader {
    /// Returns the readers for the client's bytes and for the server's.
    pub fn pair() -> (Reader, Reader) {
        let bodiless = Arc::new(AtomicU32::new(u32::MAX));
        [true, false]
            .map(|is_client| Reader { is_client, next: Next::Head, stream: 0, bodiless: bodiless.clone() })
            .into()
    }

    pub fn next_unit(&mut self, input: &mut BytesMut) -> Result<Option<Unit>, Opaque> {
        let Some((len, content, next)) = self.parse(input)? else {
            return if input.len() <= HEAD_BYTES_MAX { Ok(None) } else { Err(Opaque) };
        };
        // An interim response, such as `100 Continue`, is followed by another head.
        let is_interim = self.next == Next::Head && matches!(content, Content::Other);
        let stream = StreamId(self.stream);
        let is_last = next == Next::Head && !is_interim;
        (self.next, self.stream) = (next, self.stream.wrapping_add(is_last.into()));
        Ok(Some(Unit { bytes: input.split_to(len).freeze(), stream, content, is_last, refund: Bytes::new() }))
    }

    fn parse(&self, input: &[u8]) -> Result<Option<(usize, Content, Next)>, Opaque> {
        let data = |left: u64, next: fn(u64) -> Next| {
            let len = left.min(input.len() as u64) as usize;
            (0 < len).then(|| (len, Content::Data(Bytes::copy_from_slice(&input[..len])), next(left - len as u64)))
        };
        let line = || input.iter().position(|byte| *byte == b'\n').map(|end| end + 1);
        Ok(match self.next {
            Next::Head => return self.head(input),
            Next::Body(left) => data(left, body),
            Next::Chunk(0) => line().map(|len| (len, Content::Other, Next::ChunkSize)),
            Next::Chunk(left) => data(left, Next::Chunk),
            Next::ChunkSize => match httparse::parse_chunk_size(input).map_err(|_| Opaque)? {
                Complete((len, size)) => {
                    Some((len, Content::Other, if size == 0 { Next::Trailer } else { Next::Chunk(size) }))
                }
                Partial => None,
            },
            Next::Trailer => line().map(|len| (len, Content::Other, if len <= 2 { Next::Head } else { Next::Trailer })),
        })
    }

    fn head(&self, input: &[u8]) -> Result<Option<(usize, Content, Next)>, Opaque> {
        let mut fields = [httparse::EMPTY_HEADER; FIELDS_MAX];
        let (len, (name, value), unframed) = if self.is_client {
            let mut request = httparse::Request::new(&mut fields);
            let Complete(len) = request.parse(input).map_err(|_| Opaque)? else { return Ok(None) };
            if request.method == Some("HEAD") {
                self.bodiless.store(self.stream, Relaxed);
            }
            (len, (":path", request.path.ok_or(Opaque)?.to_owned()), 0)
        } else {
            let mut response = httparse::Response::new(&mut fields);
            let Complete(len) = response.parse(input).map_err(|_| Opaque)? else { return Ok(None) };
            match response.code.ok_or(Opaque)? {
                101 => return Err(Opaque),
                ..200 => return Ok(Some((len, Content::Other, Next::Head))),
                code => (len, (":status", code.to_string()), if matches!(code, 204 | 304) { 0 } else { u64::MAX }),
            }
        };
        let mut headers = Headers::from_iter(fields.iter().map(|it| field(it.name.as_bytes(), it.value)));
        headers.insert(name.to_owned(), value);
        let next = match headers.get("content-length") {
            _ if !self.is_client && self.bodiless.load(Relaxed) == self.stream => Next::Head,
            _ if headers.contains_key("transfer-encoding") => Next::ChunkSize,
            Some(length) => body(length.trim().parse().map_err(|_| Opaque)?),
            None => body(unframed),
        };
        Ok(Some((len, Content::Headers(headers), next)))
    }
}

fn body(left: u64) -> Next {
    if left == 0 { Next::Head } else { Next::Body(left) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_found_however_their_bytes_are_split() {
        let text = "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nab\
                    HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nc\r\n2\r\nde\r\n0\r\nA: b\r\n\r\n\
                    HTTP/1.0 200 OK\r\n\r\nrest";
        for size in 1..=text.len() {
            let mut reader = Reader::pair().1;
            let mut input = BytesMut::new();
            let mut forwarded = vec![];
            let mut bodies = vec![];
            for part in text.as_bytes().chunks(size) {
                input.extend_from_slice(part);
                while let Some(unit) = reader.next_unit(&mut input).unwrap() {
                    forwarded.extend(unit.bytes);
                    if let Content::Data(data) = unit.content {
                        bodies.extend(data);
                    }
                    bodies.extend(unit.is_last.then_some(b'0' + unit.stream.0 as u8));
                }
            }
            assert_eq!((&forwarded[..], &bodies[..]), (text.as_bytes(), &b"ab0cde1rest"[..]));
        }
    }
}

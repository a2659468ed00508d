//! Splits the bytes of one direction of a connection into units, in the same form for HTTP/2 and HTTP/1.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use evenkeel_http2::{StreamId, passive};

use super::http1;

/// The traffic can no longer be followed.
#[derive(Debug)]
pub(super) struct Opaque;

/// The fields by their lowercase names, including `:path` or `:status`.
pub(super) type Headers = BTreeMap<String, String>;

pub(super) enum Content {
    Headers(Headers),
    Data(Bytes),
    Reset,
    Other,
}

/// See [`passive::Unit`].
pub(super) struct Unit {
    pub bytes: Bytes,
    pub stream: StreamId,
    pub content: Content,
    pub is_last: bool,
    pub refund: Bytes,
}

pub(super) enum Reader {
    Http2(Box<passive::Reader>),
    Http1(http1::Reader),
}

pub(super) fn field(name: &[u8], value: &[u8]) -> (String, String) {
    (String::from_utf8_lossy(name).to_lowercase(), String::from_utf8_lossy(value).into_owned())
}

impl Reader {
    /// Returns the readers for a client's bytes and for the server's, once the client's first bytes show the protocol.
    pub fn pair(start: &[u8]) -> Option<(Reader, Reader)> {
        if start.get(..4)? == b"PRI " {
            return Some(
                [true, false].map(|is_client| Reader::Http2(Box::new(passive::Reader::new(is_client)))).into(),
            );
        }
        let (client, server) = http1::Reader::pair();
        Some((Reader::Http1(client), Reader::Http1(server)))
    }

    pub fn next_unit(&mut self, input: &mut BytesMut) -> Result<Option<Unit>, Opaque> {
        let unit = match self {
            Reader::Http1(reader) => return reader.next_unit(input),
            Reader::Http2(reader) => reader.next_unit(input).map_err(|_| Opaque)?,
        };
        Ok(unit.map(|unit| Unit {
            refund: unit.refund(),
            content: match unit.content {
                passive::Content::Headers(it) => {
                    Content::Headers(it.iter().map(|(name, value)| field(name, value)).collect())
                }
                passive::Content::Data(data) => Content::Data(data),
                passive::Content::Reset => Content::Reset,
                passive::Content::Other => Content::Other,
            },
            bytes: unit.bytes,
            stream: unit.stream,
            is_last: unit.is_last,
        }))
    }
}

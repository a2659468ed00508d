//! Parses the head of an HTTP/1 request with `httparse`, and determines how its body is framed.
//!
//! A proxy in front of the member must agree on where a request ends, so an ambiguous length is rejected.

use bytes::{Buf, BytesMut};
use evenkeel_http2::Headers;
use tonic::codegen::http::StatusCode;

use super::body::Body;

/// The maximum size of a head, which is the same as etcd's.
const HEAD_BYTES_MAX: usize = 1 << 20;
const FIELDS_MAX: usize = 1 << 10;

/// What the head of a request means for its connection.
pub(super) struct Head {
    pub minor_version: u8,
    pub keeps_alive: bool,
    /// Whether the client waits for `100 Continue` before it sends the body.
    pub expects_continue: bool,
    pub omits_response_body: bool,
    pub body: Body,
}

/// Finds the end of a head without scanning its bytes again when more arrive.
#[derive(Default)]
pub(super) struct HeadParser {
    scanned_bytes: usize,
}

impl HeadParser {
    pub fn scanned_bytes(&self) -> usize {
        self.scanned_bytes
    }

    /// Consumes a head if it is complete. The method and the target become pseudo-header fields.
    pub fn next(&mut self, input: &mut BytesMut) -> Result<Option<(Head, Headers)>, StatusCode> {
        input.advance(input.iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count());
        let is_end = |end: &usize| matches!(input[..*end], [.., b'\n', b'\n'] | [.., b'\n', b'\r', b'\n']);
        let end = (self.scanned_bytes..=input.len()).find(is_end);
        let text = &input[..end.unwrap_or(input.len())];
        if HEAD_BYTES_MAX < text.len() {
            return Err(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE);
        }
        // The first bytes are parsed in any case, so that a client of another protocol fails at once.
        let is_start = std::mem::replace(&mut self.scanned_bytes, text.len()) == 0;
        if end.is_none() && !is_start {
            return Ok(None);
        }
        let mut fields =
            vec![httparse::EMPTY_HEADER; text.iter().filter(|byte| **byte == b'\n').count().min(FIELDS_MAX)];
        let mut request = httparse::Request::new(&mut fields);
        let (parsed, len) = match request.parse(text) {
            Ok(httparse::Status::Complete(len)) => (interpret(&request)?, len),
            Ok(httparse::Status::Partial) if end.is_none() => return Ok(None),
            Err(httparse::Error::TooManyHeaders) => return Err(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE),
            _ => return Err(StatusCode::BAD_REQUEST),
        };
        input.advance(len);
        self.scanned_bytes = 0;
        Ok(Some(parsed))
    }
}

fn interpret(request: &httparse::Request<'_, '_>) -> Result<(Head, Headers), StatusCode> {
    let (Some(method), Some(path), Some(minor_version)) = (request.method, request.path, request.version) else {
        return Err(StatusCode::BAD_REQUEST);
    };
    let mut fields = Vec::from_iter(request.headers.iter().map(|it| (it.name.to_ascii_lowercase(), it.value)));
    let values = |name: &'static str| fields.iter().filter(move |field| field.0 == name).map(|field| field.1);
    let has = |name, token: &[u8]| {
        values(name)
            .flat_map(|list| list.split(|byte| *byte == b','))
            .any(|it| it.trim_ascii().eq_ignore_ascii_case(token))
    };
    let mut length = None;
    for value in values("content-length") {
        let value = super::body::number(value, 10)?;
        if *length.get_or_insert(value) != value {
            return Err(StatusCode::BAD_REQUEST);
        }
    }
    let is_chunked = match Vec::from_iter(values("transfer-encoding"))[..] {
        [] => false,
        _ if minor_version == 0 => return Err(StatusCode::BAD_REQUEST),
        [coding] if coding.eq_ignore_ascii_case(b"chunked") => true,
        _ => return Err(StatusCode::NOT_IMPLEMENTED),
    };
    let must_close = has("connection", b"close") || is_chunked && length.is_some();
    let head = Head {
        minor_version,
        keeps_alive: !must_close && (minor_version == 1 || has("connection", b"keep-alive")),
        expects_continue: minor_version == 1 && has("expect", b"100-continue") && (is_chunked || Some(0) < length),
        omits_response_body: method == "HEAD",
        body: if is_chunked { Body::ChunkSize } else { Body::Length(length.unwrap_or(0)) },
    };
    fields.retain(|(name, _)| !is_chunked || name != "content-length");
    let pseudo = [(&b":method"[..], method.as_bytes()), (b":path", path.as_bytes())];
    Ok((head, pseudo.into_iter().chain(fields.iter().map(|(name, value)| (name.as_bytes(), *value))).collect()))
}

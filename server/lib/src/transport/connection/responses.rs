//! The response side of a call: headers, messages and a status, or a plain HTTP response.
//!
//! Responses are compressed with gzip only if the client compresses its requests, regardless of the encodings that it
//! accepts. Most responses are small, so CPU time matters more than size. A very large message is always sent
//! uncompressed, which gRPC allows per message.

use bytes::Bytes;
use evenkeel_http2::{ErrorCode, StreamId, grpc};
use evenkeel_types::thresholds;
use tonic::Status;
use tonic::codegen::http::Response;
use tonic::codegen::http::header::CONTENT_LENGTH;

use super::ErrorPage;
use super::wire::Wire;
use crate::env::{Clock, block_in_place};
use crate::member::budget::Reservation;
use crate::transport::call::Encoded;

/// Compressing more than this takes milliseconds, so it runs in `block_in_place`.
const QUICKLY_COMPRESSED_BYTES: usize = 64 << 10;
/// Larger messages are not compressed, because no memory is reserved for the second copy.
const COMPRESSED_BYTES_MAX: usize = 4 << 20;

type Field = (&'static [u8], &'static [u8]);

const OK: Field = (b":status", b"200");
const GRPC: Field = (b"content-type", b"application/grpc");
const GZIP: Field = (b"grpc-encoding", b"gzip");

/// Ends a call whose response has begun, without the bytes that are still queued.
pub(super) fn cut(wire: &mut Wire, stream: StreamId, status: &Status) {
    let code = (status.code() as i32).to_string();
    let text = grpc::encode_text(status.message());
    wire.end_with_trailers(stream, &[(b"grpc-status", code.as_bytes()), (b"grpc-message", text.as_bytes())]);
}

/// The server's half of a call.
pub(super) struct ResponseState {
    stream: StreamId,
    is_gzip: bool,
    /// Whether the request is plain HTTP instead of gRPC.
    is_plain: bool,
    has_begun: bool,
    is_in_parts: bool,
    /// Whether the plain response so far ends with a complete line, so that an error can follow.
    is_after_line: bool,
    error_page: Option<ErrorPage>,
}

impl ResponseState {
    pub(super) fn new(stream: StreamId, is_gzip: bool) -> ResponseState {
        ResponseState {
            stream,
            is_gzip,
            is_plain: false,
            has_begun: false,
            is_in_parts: false,
            is_after_line: false,
            error_page: None,
        }
    }

    pub(super) fn plain(stream: StreamId, error_page: Option<ErrorPage>) -> ResponseState {
        ResponseState { is_plain: true, error_page, ..ResponseState::new(stream, false) }
    }

    pub(super) fn is_plain(&self) -> bool {
        self.is_plain
    }

    /// Returns whether the response headers have been sent.
    pub(super) fn has_begun(&self) -> bool {
        self.has_begun
    }

    pub(super) fn is_in_parts(&self) -> bool {
        self.is_in_parts
    }

    pub(super) fn begin(&mut self, wire: &mut Wire) {
        if !std::mem::replace(&mut self.has_begun, true) {
            wire.send_headers(self.stream, if self.is_gzip { &[OK, GRPC, GZIP] } else { &[OK, GRPC] }, false);
        }
    }

    /// Sends a message, or adds it to those `gathered`. Appends its length on the wire to `lengths`. Returns its
    /// uncompressed length, and its reservation reduced to the memory that is still in use.
    pub(super) fn message(
        &mut self,
        wire: &mut Wire,
        gathered: &mut Vec<u8>,
        lengths: &mut Vec<usize>,
        message: Encoded,
        clock: &dyn Clock,
    ) -> (usize, Reservation) {
        self.begin(wire);
        let Encoded { mut own, mut shared, mut memory } = message;
        let unpacked = own.len() + shared.len();
        let is_packed = self.is_gzip && unpacked <= COMPRESSED_BYTES_MAX;
        if is_packed {
            let rest = std::mem::take(&mut shared);
            own = block_in_place(clock, QUICKLY_COMPRESSED_BYTES < unpacked, move || match own.is_empty() {
                true => grpc::gzip(&rest),
                false => {
                    own.extend_from_slice(&rest);
                    grpc::gzip(&own)
                }
            });
        }
        let len = own.len() + shared.len();
        let prefix = grpc::prefix(len, is_packed);
        lengths.push(prefix.len() + len);
        memory.resize(own.capacity() + shared.len() + shared.len() / 8);
        gathered.extend_from_slice(&prefix);
        if len <= thresholds::GATHERED_BYTES.get() {
            gathered.extend_from_slice(&own);
            gathered.extend_from_slice(&shared);
        } else {
            self.flush(wire, gathered);
            for part in [Bytes::from(own), shared].into_iter().filter(|part| !part.is_empty()) {
                wire.send_data(self.stream, part, false);
            }
        }
        (prefix.len() + unpacked, memory)
    }

    /// Starts a message of `len` bytes, whose uncompressed parts the caller sends afterwards. Returns the length of
    /// its prefix.
    pub(super) fn begin_message(&mut self, wire: &mut Wire, len: usize) -> usize {
        self.is_in_parts = true;
        self.begin(wire);
        let prefix = grpc::prefix(len, false);
        wire.send_slice(self.stream, &prefix);
        prefix.len()
    }

    pub(super) fn part(&mut self, wire: &mut Wire, part: Bytes) {
        self.is_after_line = part.ends_with(b"\n");
        wire.send_data(self.stream, part, false);
    }

    pub(super) fn flush(&self, wire: &mut Wire, gathered: &mut Vec<u8>) {
        if !gathered.is_empty() {
            wire.send_slice(self.stream, gathered);
            gathered.clear();
        }
    }

    /// Ends the call with the status in `failed`, or with OK if there is none.
    pub(super) fn end(&mut self, wire: &mut Wire, gathered: &mut Vec<u8>, failed: Option<&Status>) {
        self.flush(wire, gathered);
        match failed {
            None if self.is_plain => wire.send_data(self.stream, Bytes::new(), true),
            Some(status) if self.is_plain => match self.error_page.take() {
                Some(page) if self.is_after_line => wire.send_data(self.stream, page(status).into_body().into(), true),
                _ if self.has_begun => wire.reset(self.stream, ErrorCode::InternalError),
                Some(page) => self.page(wire, page(status)),
                // The connection rejects the request for a page only for lack of memory.
                None => {
                    let page = Response::builder().status(429).body(format!("{}\n", status.message()));
                    self.page(wire, page.expect("a valid status"));
                }
            },
            Some(status) => self.reject(wire, "200", status),
            None => {
                self.begin(wire);
                wire.send_headers(self.stream, &[(b"grpc-status", b"0")], true);
            }
        }
    }

    pub(super) fn reject(&self, wire: &mut Wire, http_status: &str, status: &Status) {
        let code = (status.code() as i32).to_string();
        let text = grpc::encode_text(status.message());
        let fields = [
            (OK.0, http_status.as_bytes()),
            GRPC,
            (b"grpc-status", code.as_bytes()),
            (b"grpc-message", text.as_bytes()),
        ];
        wire.send_headers(self.stream, &fields[if self.has_begun { 2 } else { 0 }..], true);
    }

    pub(super) fn head<B>(&mut self, wire: &mut Wire, head: &Response<B>, is_end: bool) {
        self.has_begun = true;
        let status = head.status();
        let mut fields = vec![(OK.0, status.as_str().as_bytes())];
        fields.extend(head.headers().iter().map(|(name, value)| (name.as_str().as_bytes(), value.as_bytes())));
        wire.send_headers(self.stream, &fields, is_end);
    }

    pub(super) fn page(&mut self, wire: &mut Wire, page: Response<impl Into<Bytes>>) {
        let mut page: Response<Bytes> = page.map(Into::into);
        if let len @ 1.. = page.body().len() {
            page.headers_mut().insert(CONTENT_LENGTH, len.into());
        }
        self.head(wire, &page, page.body().is_empty());
        let body = page.into_body();
        if !body.is_empty() {
            wire.send_data(self.stream, body, true);
        }
    }
}

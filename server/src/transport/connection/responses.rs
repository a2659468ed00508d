//! The response side of a call: headers, messages and a status, or a plain HTTP response.
//!
//! Responses are compressed with gzip only if the client compresses its requests, regardless of the encodings that it
//! accepts. Most responses are small, so CPU time matters more than size. A very large message is always sent
//! uncompressed, which gRPC allows per message.

use bytes::Bytes;
use evenkeel_http2::{Connection, ErrorCode, StreamId, grpc};
use tonic::Status;
use tonic::codegen::http::Response;

use crate::env::{Clock, block_in_place};
use crate::member::budget::Reservation;
use crate::transport::call::Encoded;

/// A message larger than this is not copied into the buffer that coalesces small messages.
const GATHERED_BYTES_MAX: usize = 16 << 10;
/// Compressing more than this takes milliseconds, so it runs in `block_in_place`.
const QUICKLY_COMPRESSED_BYTES: usize = 64 << 10;
/// Larger messages are not compressed, because no memory is reserved for the second copy.
const COMPRESSED_BYTES_MAX: usize = 4 << 20;

type Field = (&'static [u8], &'static [u8]);

const OK: Field = (b":status", b"200");
const GRPC: Field = (b"content-type", b"application/grpc");
const GZIP: Field = (b"grpc-encoding", b"gzip");

/// Ends a call whose response has begun, without the bytes that are still queued.
pub(super) fn cut(http2: &mut Connection, stream: StreamId, status: &Status) {
    let (code, text) = ((status.code() as i32).to_string(), grpc::encode_text(status.message()));
    http2.end_with_trailers(stream, &[(b"grpc-status", code.as_bytes()), (b"grpc-message", text.as_bytes())]);
}

/// The server's half of a call.
pub(super) struct ResponseState {
    stream: StreamId,
    is_gzip: bool,
    /// Whether the request is plain HTTP instead of gRPC.
    is_plain: bool,
    has_begun: bool,
    is_in_parts: bool,
}

impl ResponseState {
    pub(super) fn new(stream: StreamId, is_gzip: bool) -> ResponseState {
        ResponseState { stream, is_gzip, is_plain: false, has_begun: false, is_in_parts: false }
    }

    pub(super) fn plain(stream: StreamId) -> ResponseState {
        ResponseState { is_plain: true, ..ResponseState::new(stream, false) }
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

    pub(super) fn begin(&mut self, http2: &mut Connection) {
        if !std::mem::replace(&mut self.has_begun, true) {
            http2.send_headers(self.stream, if self.is_gzip { &[OK, GRPC, GZIP] } else { &[OK, GRPC] }, false);
        }
    }

    /// Sends a message, or adds it to those `gathered`. Appends its length on the wire to `lengths`. Returns its
    /// uncompressed length, and its reservation reduced to the memory that is still in use.
    pub(super) fn message(
        &mut self,
        http2: &mut Connection,
        gathered: &mut Vec<u8>,
        lengths: &mut Vec<usize>,
        message: Encoded,
        clock: &dyn Clock,
    ) -> (usize, Reservation) {
        self.begin(http2);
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
        if len <= GATHERED_BYTES_MAX {
            gathered.extend_from_slice(&own);
            gathered.extend_from_slice(&shared);
        } else {
            self.flush(http2, gathered);
            for part in [Bytes::from(own), shared].into_iter().filter(|part| !part.is_empty()) {
                http2.send_data(self.stream, part, false);
            }
        }
        (prefix.len() + unpacked, memory)
    }

    /// Starts a message of `len` bytes, whose uncompressed parts the caller sends afterwards. Returns the length of
    /// its prefix.
    pub(super) fn begin_message(&mut self, http2: &mut Connection, len: usize) -> usize {
        self.is_in_parts = true;
        self.begin(http2);
        let prefix = grpc::prefix(len, false);
        http2.send_slice(self.stream, &prefix);
        prefix.len()
    }

    pub(super) fn flush(&self, http2: &mut Connection, gathered: &mut Vec<u8>) {
        if !gathered.is_empty() {
            http2.send_slice(self.stream, gathered);
            gathered.clear();
        }
    }

    /// Ends the call with the status in `failed`, or with OK if there is none.
    pub(super) fn end(&mut self, http2: &mut Connection, gathered: &mut Vec<u8>, failed: Option<&Status>) {
        self.flush(http2, gathered);
        match failed {
            None if self.is_plain => http2.send_data(self.stream, Bytes::new(), true),
            Some(_) if self.is_plain && self.has_begun => http2.reset(self.stream, ErrorCode::InternalError),
            // The connection rejects a plain request only for lack of memory.
            Some(status) if self.is_plain => {
                let page = Response::builder().status(429).body(format!("{}\n", status.message()));
                self.page(http2, page.expect("a valid status"));
            }
            Some(status) => self.reject(http2, "200", status),
            None => {
                self.begin(http2);
                http2.send_headers(self.stream, &[(b"grpc-status", b"0")], true);
            }
        }
    }

    pub(super) fn reject(&self, http2: &mut Connection, http_status: &str, status: &Status) {
        let (code, text) = ((status.code() as i32).to_string(), grpc::encode_text(status.message()));
        let fields = [
            (OK.0, http_status.as_bytes()),
            GRPC,
            (b"grpc-status", code.as_bytes()),
            (b"grpc-message", text.as_bytes()),
        ];
        http2.send_headers(self.stream, &fields[if self.has_begun { 2 } else { 0 }..], true);
    }

    pub(super) fn head<B>(&mut self, http2: &mut Connection, head: &Response<B>, is_end: bool) {
        self.has_begun = true;
        let status = head.status();
        let mut fields = vec![(OK.0, status.as_str().as_bytes())];
        fields.extend(head.headers().iter().map(|(name, value)| (name.as_str().as_bytes(), value.as_bytes())));
        http2.send_headers(self.stream, &fields, is_end);
    }

    pub(super) fn page(&mut self, http2: &mut Connection, page: Response<String>) {
        self.head(http2, &page, page.body().is_empty());
        let body = page.into_body();
        if !body.is_empty() {
            http2.send_data(self.stream, body.into(), true);
        }
    }
}

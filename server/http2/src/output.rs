//! The output buffer, which collects outgoing frames for a single write. Bytes never change after they have been
//! returned to the connection's owner.

use crate::ErrorCode;
use crate::frame::{CONNECTION, FrameHeader, HEAD_BYTES, PAYLOAD_BYTES, PREFACE, StreamId, flag, kind};
use crate::hpack::Encoder;
use crate::limits::IDLE_BUFFER_BYTES;

/// DATA frames are added until the buffer reaches this size. Other frames are always added.
const FULL_BYTES: usize = 256 << 10;

#[derive(Default)]
pub(crate) struct Output {
    bytes: Vec<u8>,
    /// The bytes before this offset have been sent.
    start: usize,
    /// The offset and header of the last DATA frame, until the owner sees it. More data of the same stream may be
    /// appended to that frame.
    growing: Option<(usize, FrameHeader)>,
    /// The maximum length since the last trim.
    peak: usize,
    pub encoder: Encoder,
}

impl Output {
    pub fn len(&self) -> usize {
        self.bytes.len() - self.start
    }

    pub fn room(&self) -> usize {
        FULL_BYTES.saturating_sub(self.len())
    }

    pub fn show(&mut self) -> &[u8] {
        self.growing = None;
        &self.bytes[self.start..]
    }

    pub fn sent(&mut self, bytes: usize) {
        assert!(bytes <= self.len(), "{bytes} bytes sent of {}", self.len());
        self.peak = self.peak.max(self.bytes.len());
        self.growing = None;
        self.start += bytes;
        if self.len() <= self.start {
            self.bytes.drain(..std::mem::take(&mut self.start));
        }
    }

    pub fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// Frees unused capacity, down to the size that an idle connection keeps.
    pub fn shrink(&mut self) {
        self.bytes.shrink_to(IDLE_BUFFER_BYTES);
    }

    pub fn is_big(&self) -> bool {
        IDLE_BUFFER_BYTES < self.bytes.capacity()
    }

    /// Frees the capacity that has not been needed since the last trim.
    pub fn trim(&mut self) {
        self.bytes.shrink_to(2 * std::mem::take(&mut self.peak));
    }

    pub fn preface(&mut self) {
        self.bytes.extend_from_slice(PREFACE);
    }

    pub fn frame(&mut self, kind: u8, flags: u8, stream: StreamId, payload: &[u8]) {
        self.bytes.extend_from_slice(&FrameHeader { len: payload.len(), kind, flags, stream }.bytes());
        self.bytes.extend_from_slice(payload);
    }

    pub fn reset(&mut self, stream: StreamId, code: ErrorCode) {
        self.frame(kind::RST_STREAM, 0, stream, &(code as u32).to_be_bytes());
    }

    pub fn window_update(&mut self, stream: StreamId, bytes: u32) {
        self.frame(kind::WINDOW_UPDATE, 0, stream, &bytes.to_be_bytes());
    }

    pub fn go_away(&mut self, last: StreamId, code: ErrorCode, why: &str) {
        let payload = [&last.0.to_be_bytes(), &(code as u32).to_be_bytes(), why.as_bytes()].concat();
        self.frame(kind::GOAWAY, 0, CONNECTION, &payload);
    }

    pub fn data(&mut self, stream: StreamId, mut data: &[u8], end: bool) {
        loop {
            let can_grow = |(at, head): &(usize, FrameHeader)| {
                head.stream == stream && head.len < PAYLOAD_BYTES && at + HEAD_BYTES + head.len == self.bytes.len()
            };
            let (at, mut head) = self.growing.filter(can_grow).unwrap_or_else(|| self.begin(kind::DATA, stream));
            let piece;
            (piece, data) = data.split_at(data.len().min(PAYLOAD_BYTES - head.len));
            self.bytes.extend_from_slice(piece);
            head.len += piece.len();
            head.flags = if end && data.is_empty() { flag::END_STREAM } else { 0 };
            self.bytes[at..at + HEAD_BYTES].copy_from_slice(&head.bytes());
            self.growing = Some((at, head));
            if data.is_empty() {
                return;
            }
        }
    }

    pub fn headers(&mut self, stream: StreamId, fields: &[(&[u8], &[u8])], end: bool) {
        let (at, mut head) = self.begin(kind::HEADERS, stream);
        self.encoder.encode(fields, &mut self.bytes);
        head.len = PAYLOAD_BYTES.min(self.bytes.len() - at - HEAD_BYTES);
        let rest = self.bytes.split_off(at + HEAD_BYTES + head.len);
        let mut pieces = rest.chunks(PAYLOAD_BYTES);
        let ends_if_none = |left: usize| if left == 0 { flag::END_HEADERS } else { 0 };
        head.flags = ends_if_none(pieces.len()) | if end { flag::END_STREAM } else { 0 };
        self.bytes[at..at + HEAD_BYTES].copy_from_slice(&head.bytes());
        while let Some(piece) = pieces.next() {
            self.frame(kind::CONTINUATION, ends_if_none(pieces.len()), stream, piece);
        }
    }

    /// Reserves space for a frame header, which is written once the length is known.
    fn begin(&mut self, kind: u8, stream: StreamId) -> (usize, FrameHeader) {
        self.bytes.extend_from_slice(&[0; HEAD_BYTES]);
        (self.bytes.len() - HEAD_BYTES, FrameHeader { len: 0, kind, flags: 0, stream })
    }
}

//! The output buffer, which collects outgoing frames for a single write. Bytes never change after they have been
//! returned to the connection's owner.
//!
//! Large payloads are *shared*: the buffer refers to them instead of copying them, so that a vectored write can send them from
//! where they are. A reference keeps its whole allocation alive, so they are copied after all if the write has to wait.

use std::collections::VecDeque;

use bytes::{Buf, Bytes};

use crate::ErrorCode;
use crate::frame::{CONNECTION, FrameHeader, HEAD_BYTES, PAYLOAD_BYTES, PREFACE, StreamId, flag, kind};
use crate::hpack::Encoder;
use crate::limits::IDLE_BUFFER_BYTES;

/// DATA frames are added until the buffer reaches this size. Other frames are always added.
const FULL_BYTES: usize = 256 << 10;
/// Copying a smaller payload costs less than a reference to it.
const SHARED_BYTES_MIN: usize = 8 << 10;

#[derive(Default)]
pub(crate) struct Output {
    bytes: Vec<u8>,
    /// The bytes before this offset have been sent.
    start: usize,
    /// The shared payloads, each with the offset in `bytes` before which it is sent.
    shared: VecDeque<(usize, Bytes)>,
    shared_len: usize,
    /// The start and end in `bytes` and the header of the last DATA frame, until the owner sees it. More data of the same
    /// stream may be appended to that frame.
    growing: Option<(usize, usize, FrameHeader)>,
    /// The maximum length since the last trim.
    peak: usize,
    pub encoder: Encoder,
}

impl Output {
    pub fn len(&self) -> usize {
        self.bytes.len() - self.start + self.shared_len
    }

    pub fn room(&self) -> usize {
        FULL_BYTES.saturating_sub(self.len())
    }

    /// Returns the unsent bytes as one slice, which ends all sharing.
    pub fn show(&mut self) -> &[u8] {
        self.growing = None;
        if let Some(&(first, _)) = self.shared.front() {
            let own = self.bytes[first..].to_vec();
            let mut done = 0;
            self.bytes.truncate(first);
            self.bytes.reserve(own.len() + std::mem::take(&mut self.shared_len));
            for (at, payload) in self.shared.drain(..) {
                self.bytes.extend_from_slice(&own[done..at - first]);
                self.bytes.extend_from_slice(&payload);
                done = at - first;
            }
            self.bytes.extend_from_slice(&own[done..]);
        }
        &self.bytes[self.start..]
    }

    /// Returns the unsent bytes as slices that are not empty.
    pub fn slices(&mut self) -> impl Iterator<Item = &[u8]> {
        self.growing = None;
        let bytes = &self.bytes;
        let mut done = self.start;
        let shared = self.shared.iter().map(|(at, payload)| (*at, &payload[..])).chain([(bytes.len(), &[][..])]);
        let slices = shared.flat_map(move |(at, payload)| [&bytes[std::mem::replace(&mut done, at)..at], payload]);
        slices.filter(|slice| !slice.is_empty())
    }

    pub fn is_sharing(&self) -> bool {
        0 < self.shared_len
    }

    pub fn sent(&mut self, mut bytes: usize) {
        assert!(bytes <= self.len(), "{bytes} bytes sent of {}", self.len());
        self.peak = self.peak.max(self.bytes.len());
        self.growing = None;
        while let Some((at, payload)) = self.shared.front_mut().filter(|(at, _)| *at < self.start + bytes) {
            bytes -= *at - std::mem::replace(&mut self.start, *at);
            let taken = bytes.min(payload.len());
            payload.advance(taken);
            (bytes, self.shared_len) = (bytes - taken, self.shared_len - taken);
            self.shared.pop_front_if(|(_, payload)| payload.is_empty());
        }
        self.start += bytes;
        if self.bytes.len() <= 2 * self.start {
            self.shared.iter_mut().for_each(|(at, _)| *at -= self.start);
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

    /// Adds data to a stream. `owner` is the buffer that contains it, if that may be shared.
    pub fn data(&mut self, stream: StreamId, mut data: &[u8], owner: Option<&Bytes>, end: bool) {
        loop {
            let (at, mut head) = match self.growing {
                Some((at, last, head))
                    if head.stream == stream && head.len < PAYLOAD_BYTES && last == self.bytes.len() =>
                {
                    (at, head)
                }
                _ => self.begin(kind::DATA, stream),
            };
            let piece;
            (piece, data) = data.split_at(data.len().min(PAYLOAD_BYTES - head.len));
            match owner.filter(|_| SHARED_BYTES_MIN <= piece.len()) {
                Some(owner) => {
                    self.shared.push_back((self.bytes.len(), owner.slice_ref(piece)));
                    self.shared_len += piece.len();
                }
                None => self.bytes.extend_from_slice(piece),
            }
            head.len += piece.len();
            head.flags = if end && data.is_empty() { flag::END_STREAM } else { 0 };
            self.bytes[at..at + HEAD_BYTES].copy_from_slice(&head.bytes());
            self.growing = Some((at, self.bytes.len(), head));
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

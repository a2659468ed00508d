//! The send queue of one stream. Large chunks are shared without copying. Small chunks are copied into a common buffer,
//! so that the queue's length stays close to the memory that it retains.

use std::collections::VecDeque;

use bytes::{Buf, Bytes, BytesMut};

use crate::frame::PAYLOAD_BYTES;

const SHARED_BYTES_MIN: usize = 256;

/// Queued trailers. They are encoded only when they are sent, because HPACK requires header blocks to be sent in the
/// order of encoding.
pub(crate) type Trailers = Vec<(Vec<u8>, Vec<u8>)>;

#[derive(Default)]
pub(crate) struct Queue {
    pieces: VecDeque<Bytes>,
    /// The data that follows `pieces`.
    tail: BytesMut,
    len: usize,
    pub trailers: Option<Trailers>,
}

impl Queue {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn push(&mut self, data: Bytes) {
        if data.len() < SHARED_BYTES_MIN {
            return self.push_slice(&data);
        }
        self.seal_tail();
        self.len += data.len();
        self.pieces.push_back(data);
    }

    pub fn push_slice(&mut self, data: &[u8]) {
        if PAYLOAD_BYTES < self.tail.len() + data.len() {
            self.seal_tail();
        }
        self.len += data.len();
        self.tail.extend_from_slice(data);
    }

    fn seal_tail(&mut self) {
        if !self.tail.is_empty() {
            self.pieces.push_back(std::mem::take(&mut self.tail).freeze());
        }
    }

    /// Removes the first `bytes` bytes and passes them to `to` in chunks, each with its buffer if that may be shared.
    pub fn take(&mut self, mut bytes: usize, mut to: impl FnMut(&[u8], Option<&Bytes>)) {
        self.len -= bytes;
        while let Some(piece) = self.pieces.pop_front_if(|piece| piece.len() <= bytes) {
            to(&piece, Some(&piece));
            bytes -= piece.len();
        }
        match self.pieces.front_mut() {
            _ if bytes == 0 => {}
            Some(piece) => {
                to(&piece[..bytes], Some(piece));
                piece.advance(bytes);
            }
            None => {
                to(&self.tail[..bytes], None);
                self.tail.advance(bytes);
            }
        }
    }
}

//! What one stream has yet to send. Large pieces are shared; small ones are copied together, so that the count of
//! bytes is near the memory that they hold.

use std::collections::VecDeque;

use bytes::{Buf, Bytes, BytesMut};

use crate::frame::PAYLOAD_BYTES;

const SHARED_BYTES_MIN: usize = 256;

/// Fields that wait. They are packed only when they leave, for blocks must keep their order.
pub(crate) type Trailers = Vec<(Vec<u8>, Vec<u8>)>;

#[derive(Default)]
pub(crate) struct Queue {
    pieces: VecDeque<Bytes>,
    /// Comes after the pieces.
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

    /// Hands over the first `bytes`, in pieces.
    pub fn take(&mut self, mut bytes: usize, mut to: impl FnMut(&[u8])) {
        self.len -= bytes;
        while let Some(piece) = self.pieces.pop_front_if(|piece| piece.len() <= bytes) {
            to(&piece);
            bytes -= piece.len();
        }
        if 0 < bytes {
            let next: &mut dyn Buf = match self.pieces.front_mut() {
                Some(piece) => piece,
                None => &mut self.tail,
            };
            to(&next.chunk()[..bytes]);
            next.advance(bytes);
        }
    }
}

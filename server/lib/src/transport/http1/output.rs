//! The unsent bytes of an HTTP/1 connection: a small buffer for the next write, and a queue of what did not fit into it.
//!
//! The connection loop polls a call only while the queue is empty, and keeps the call's reservations until then.

use std::collections::VecDeque;

use bytes::Bytes;

const BUFFER_BYTES_MAX: usize = 64 << 10;
/// An empty buffer of up to this size is kept.
const IDLE_BUFFER_BYTES: usize = 2 << 10;

#[derive(Default)]
pub(super) struct Output {
    buffer: Vec<u8>,
    queue: VecDeque<Bytes>,
    queued_bytes: usize,
    is_drained: bool,
    /// The response to the latest WebSocket ping, while there is no room for it. RFC 6455 allows skipping earlier ones.
    pong: Option<Bytes>,
}

impl Output {
    fn has_room(&self, bytes: usize) -> bool {
        self.queue.is_empty() && self.buffer.len() + bytes <= BUFFER_BYTES_MAX
    }

    pub fn push(&mut self, bytes: Bytes) {
        if self.has_room(bytes.len()) {
            self.buffer.extend_from_slice(&bytes);
        } else if !bytes.is_empty() {
            self.queued_bytes += bytes.len();
            self.queue.push_back(bytes);
        }
    }

    pub fn push_slice(&mut self, bytes: &[u8]) {
        match self.has_room(bytes.len()) {
            true => self.buffer.extend_from_slice(bytes),
            false => self.push(Bytes::copy_from_slice(bytes)),
        }
    }

    pub fn set_pong(&mut self, frame: Bytes) {
        self.pong = None;
        match self.has_room(frame.len()) {
            true => self.push(frame),
            false => self.pong = Some(frame),
        }
    }

    /// Moves queued bytes into the buffer, and returns the buffer.
    pub fn fill(&mut self) -> &[u8] {
        while let Some(first) = self.queue.front_mut().filter(|_| self.buffer.len() < BUFFER_BYTES_MAX) {
            let part = first.split_to(first.len().min(BUFFER_BYTES_MAX - self.buffer.len()));
            self.buffer.extend_from_slice(&part);
            self.queued_bytes -= part.len();
            if first.is_empty() {
                self.queue.pop_front();
                self.is_drained = self.queue.is_empty();
            }
        }
        if let Some(frame) = self.pong.take() {
            self.set_pong(frame);
        }
        &self.buffer
    }

    pub fn sent(&mut self, bytes: usize) {
        self.buffer.drain(..bytes);
    }

    /// Returns whether the queue has become empty since the last call.
    pub fn take_drained(&mut self) -> bool {
        std::mem::take(&mut self.is_drained)
    }

    pub fn queued(&self) -> usize {
        self.queued_bytes
    }

    pub fn is_empty(&self) -> bool {
        self.buffer.is_empty() && self.queue.is_empty()
    }

    pub fn buffer_bytes(&self) -> usize {
        self.buffer.capacity() + self.queue.capacity() * size_of::<Bytes>()
    }

    /// Frees buffers that have grown, once everything has been sent.
    pub fn release(&mut self) {
        if self.is_empty() && IDLE_BUFFER_BYTES < self.buffer_bytes() {
            (self.buffer, self.queue) = Default::default();
        }
    }
}

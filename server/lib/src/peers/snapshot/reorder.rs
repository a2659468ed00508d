//! Reorders the chunks of an incoming Raft snapshot.
//!
//! Chunks can arrive out of order or more than once. The next chunk in sequence is delivered, and chunks after a gap
//! are buffered up to a limit. A chunk that does not fit is dropped, and the sender retransmits it.

use std::collections::BTreeMap;

use super::window::Chunk;

/// A reorder buffer for snapshot chunks.
#[derive(Debug)]
pub struct ReorderBuffer {
    /// The maximum number of chunks and of bytes to buffer after a gap.
    max: (usize, usize),
    received: u64,
    held: BTreeMap<u64, Chunk>,
    bytes: usize,
    ended: bool,
}

impl ReorderBuffer {
    /// Creates an empty buffer. The limits should cover what the sender may have in flight.
    pub fn new(pieces_max: usize, bytes_max: usize) -> ReorderBuffer {
        ReorderBuffer { max: (pieces_max, bytes_max), received: 0, held: BTreeMap::new(), bytes: 0, ended: false }
    }

    /// Adds a received chunk.
    pub fn take(&mut self, piece: Chunk) {
        let known = piece.offset < self.received || self.held.contains_key(&piece.offset) || self.ended;
        let next = piece.offset == self.received;
        let fits = self.held.len() < self.max.0 && self.bytes + piece.data.len() <= self.max.1;
        if !known && (next || fits) {
            self.bytes += piece.data.len();
            self.held.insert(piece.offset, piece);
        }
    }

    /// Removes the next chunk in sequence, if it has arrived, and counts it as received.
    pub fn pop(&mut self) -> Option<Chunk> {
        let piece = self.held.remove(&self.received)?;
        self.bytes -= piece.data.len();
        self.received += piece.data.len() as u64;
        self.ended = piece.last;
        Some(piece)
    }

    /// The offset up to which all bytes have been delivered.
    pub fn received(&self) -> u64 {
        self.received
    }

    /// The offsets of the chunks that are buffered after a gap.
    pub fn held(&self) -> Vec<u64> {
        self.held.keys().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn piece(offset: u64, bytes: usize, last: bool) -> Chunk {
        Chunk { offset, data: vec![1; bytes].into(), last }
    }

    #[test]
    fn pieces_behind_a_gap_wait_for_it() {
        let mut assembly = ReorderBuffer::new(16, 1_000);
        assembly.take(piece(10, 5, true));
        assert_eq!((assembly.pop(), assembly.held()), (None, vec![10]));
        assembly.take(piece(0, 10, false));
        assert_eq!(assembly.pop().map(|piece| piece.offset), Some(0));
        assert_eq!(assembly.pop().map(|piece| piece.offset), Some(10));
        assembly.take(piece(15, 5, false));
        assert_eq!((assembly.pop(), assembly.received()), (None, 15), "nothing follows the end");
    }

    #[test]
    fn what_is_held_is_bounded_but_the_next_piece_always_fits() {
        let mut assembly = ReorderBuffer::new(16, 1_000);
        for place in 1..100 {
            assembly.take(piece(place * 10, 10, false));
        }
        assert_eq!(assembly.held().len(), 16);
        assembly.take(piece(0, 10, false));
        let taken = std::iter::from_fn(|| assembly.pop()).count();
        assert_eq!((taken, assembly.bytes), (17, 0));
    }
}

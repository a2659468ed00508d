//! One direction of a connection: bytes that were written and are not read yet. Pure: it is told the time.
//!
//! Bytes arrive once and in order, as with TCP: a piece that is quick waits for the slow one before it.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::{Buf, BytesMut};

/// What the buffers of both kernels and the way between them hold.
const BYTES_MAX: usize = 128 << 10;

/// When what is held back arrives.
pub(super) const NEVER: Duration = Duration::MAX;

/// What a reader finds after the last byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// The writer has closed it.
    Closed,
    /// The connection is broken.
    Reset,
}

#[derive(Default)]
pub(super) struct Pipe {
    bytes: BytesMut,
    /// When each piece of them arrives, and its length.
    pieces: VecDeque<(Duration, usize)>,
    ending: Option<(Duration, Ending)>,
}

impl Pipe {
    /// So many bytes more may be written.
    pub fn room(&self) -> usize {
        BYTES_MAX - self.bytes.len()
    }

    pub fn write(&mut self, due: Duration, piece: &[u8]) {
        assert!(piece.len() <= self.room());
        self.bytes.extend_from_slice(piece);
        self.pieces.push_back((due, piece.len()));
    }

    /// Nothing follows. The first ending counts.
    pub fn end(&mut self, due: Duration, ending: Ending) {
        self.ending.get_or_insert((due, ending));
    }

    /// When there is something to read.
    pub fn next_due(&self) -> Duration {
        self.pieces.front().map(|(due, _)| *due).or(self.ending.map(|(due, _)| due)).unwrap_or(NEVER)
    }

    /// Hands over what has arrived, `most` bytes at most, or tells the ending once that is all that is left.
    pub fn read(&mut self, now: Duration, most: usize, take: impl FnOnce(&[u8])) -> Option<Ending> {
        if self.pieces.is_empty() {
            return self.ending.filter(|(due, _)| *due <= now).map(|(_, ending)| ending);
        }
        let mut count = 0;
        while let Some((_, left)) = self.pieces.front_mut().filter(|(due, _)| *due <= now && count < most) {
            let part = (*left).min(most - count);
            (count, *left) = (count + part, *left - part);
            if *left == 0 {
                self.pieces.pop_front();
            }
        }
        take(&self.bytes[..count]);
        self.bytes.advance(count);
        None
    }

    /// What has not arrived by `now` does so at `due`.
    pub fn put_off(&mut self, now: Duration, due: Duration) {
        let all = self.pieces.iter_mut().map(|(due, _)| due).chain(self.ending.as_mut().map(|(due, _)| due));
        all.filter(|at| now < **at).for_each(|at| *at = due);
    }

    /// What has not arrived by `now` is lost.
    pub fn lose(&mut self, now: Duration) {
        let arrived = self.pieces.iter().take_while(|(due, _)| *due <= now).count();
        self.ending = self.ending.filter(|(due, _)| *due <= now && arrived == self.pieces.len());
        self.pieces.truncate(arrived);
        self.bytes.truncate(self.pieces.iter().map(|(_, len)| len).sum());
    }

    pub fn has_ended(&self) -> bool {
        self.ending.is_some()
    }

    pub fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }
}

//! One direction of a connection: the bytes that were written but not yet read. The caller passes in the time.
//!
//! As with TCP, bytes arrive exactly once and in order, so a fast write waits for a slower one before it.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::{Buf, BytesMut};

/// The combined capacity of both socket buffers and the network path between them.
const BYTES_MAX: usize = 128 << 10;

/// The arrival time of bytes that are held back indefinitely.
pub(super) const NEVER: Duration = Duration::MAX;

/// What a reader finds after the last byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// The writer closed the connection.
    Closed,
    /// The connection was reset.
    Reset,
}

#[derive(Default)]
pub(super) struct Pipe {
    bytes: BytesMut,
    /// The arrival time and length of each write in `bytes`.
    pieces: VecDeque<(Duration, usize)>,
    /// The latency and length of each write after `pieces`. These writes are still waiting for bandwidth.
    queued: VecDeque<(Duration, usize)>,
    ending: Option<(Duration, Ending)>,
}

impl Pipe {
    /// Returns the free capacity in bytes.
    pub fn room(&self) -> usize {
        BYTES_MAX - self.bytes.len()
    }

    /// Adds a write that arrives at `due`, delayed by the time that passes until [`Pipe::transmitted`] reports it.
    pub fn write(&mut self, now: Duration, due: Duration, piece: &[u8]) {
        assert!(piece.len() <= self.room());
        self.bytes.extend_from_slice(piece);
        self.queued.push_back((latency(now, due), piece.len()));
    }

    /// Records that the oldest waiting write has been transmitted. Returns false if there is none.
    pub fn transmitted(&mut self, now: Duration) -> bool {
        let Some((latency, len)) = self.queued.pop_front() else { return false };
        self.pieces.push_back((now.saturating_add(latency), len));
        true
    }

    /// Ends the stream at `due`. Only the first call has an effect.
    pub fn end(&mut self, due: Duration, ending: Ending) {
        self.ending.get_or_insert((due, ending));
    }

    /// Returns the time at which the next bytes, or the end of the stream, can be read.
    pub fn next_due(&self) -> Duration {
        let ending = self.ending.filter(|_| self.queued.is_empty());
        self.pieces.front().map(|(due, _)| *due).or(ending.map(|(due, _)| due)).unwrap_or(NEVER)
    }

    /// Passes up to `most` bytes that have arrived to `take`. Returns the ending once it has arrived and all bytes have
    /// been read.
    pub fn read(&mut self, now: Duration, most: usize, take: impl FnOnce(&[u8])) -> Option<Ending> {
        if self.is_empty() {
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

    /// Reschedules everything that has not arrived by `now` to arrive at `due`.
    pub fn put_off(&mut self, now: Duration, due: Duration) {
        let all = self.pieces.iter_mut().map(|(due, _)| due).chain(self.ending.as_mut().map(|(due, _)| due));
        all.filter(|at| now < **at).for_each(|at| *at = due);
        self.queued.iter_mut().for_each(|(delay, _)| *delay = latency(now, due));
    }

    /// Discards everything that has not arrived by `now`.
    pub fn lose(&mut self, now: Duration) {
        let arrived = self.pieces.iter().take_while(|(due, _)| *due <= now).count();
        self.ending = self.ending.filter(|(due, _)| *due <= now && arrived == self.pieces.len() + self.queued.len());
        self.queued.clear();
        self.pieces.truncate(arrived);
        self.bytes.truncate(self.pieces.iter().map(|(_, len)| len).sum());
    }

    /// Returns the size of the largest write that has not arrived by `now`.
    pub fn largest_in_flight(&self, now: Duration) -> usize {
        let in_flight = self.pieces.iter().filter(|(due, _)| now < *due).chain(&self.queued);
        in_flight.map(|(_, len)| *len).max().unwrap_or(0)
    }

    pub fn has_ended(&self) -> bool {
        self.ending.is_some()
    }

    pub fn is_empty(&self) -> bool {
        self.pieces.is_empty() && self.queued.is_empty()
    }
}

fn latency(now: Duration, due: Duration) -> Duration {
    if due == NEVER { NEVER } else { due - now }
}

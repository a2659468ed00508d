//! Tracks responses that the client has not yet read, with their size when queued and their memory reservations.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_http2::StreamId;

use super::stalls::Progress;
use crate::member::budget::Reservation;

/// The memory overhead of a queued response: its stream, its queue and its trailers.
const ENTRY_BYTES: usize = 512;

#[derive(Default)]
pub(super) struct Unsent {
    entries: BTreeMap<StreamId, Entry>,
    by_size: BTreeSet<(usize, StreamId)>,
    bytes: usize,
    unreserved_bytes: usize,
}

#[derive(Default)]
struct Entry {
    bytes: usize,
    reservations: Vec<Reservation>,
    /// The queue lengths at which the client has received only complete messages, in ascending order.
    boundaries: Vec<usize>,
    progress: Progress,
    /// The call has changed nothing, so it can be repeated.
    is_read: bool,
}

impl Entry {
    fn unreserved_bytes(&self) -> usize {
        let reserved = self.reservations.iter().map(Reservation::bytes).sum();
        ENTRY_BYTES + size_of_val(&self.boundaries[..]) + self.bytes.saturating_sub(reserved)
    }
}

impl Unsent {
    /// Records that so many bytes are queued for a stream. Keeps the `reservations` for them until the stream is removed.
    /// `lengths` are those of the messages that the stream has just produced, if any. The queue ends with them.
    pub(super) fn set(
        &mut self,
        stream: StreamId,
        bytes: usize,
        lengths: &[usize],
        reservations: impl Iterator<Item = Reservation>,
    ) {
        let mut entry = self.take(stream).unwrap_or_default();
        if 0 < bytes {
            entry.bytes = bytes;
            if !lengths.is_empty() {
                let boundaries = lengths.iter().rev().scan(0, |sum, len| {
                    *sum += len;
                    (*sum <= bytes).then_some(*sum)
                });
                entry.boundaries = boundaries.collect();
            }
            entry.reservations.extend(reservations);
            self.by_size.insert((bytes, stream));
            self.bytes += bytes;
            self.unreserved_bytes += entry.unreserved_bytes();
            self.entries.insert(stream, entry);
        }
    }

    /// Removes a stream's entry, and returns whether there was one.
    pub(super) fn remove(&mut self, stream: StreamId) -> bool {
        self.take(stream).is_some()
    }

    fn take(&mut self, stream: StreamId) -> Option<Entry> {
        let entry = self.entries.remove(&stream)?;
        self.by_size.remove(&(entry.bytes, stream));
        self.bytes -= entry.bytes;
        self.unreserved_bytes -= entry.unreserved_bytes();
        assert!(
            !self.entries.is_empty() || self.bytes + self.unreserved_bytes == 0,
            "bytes are counted without a response"
        );
        Some(entry)
    }

    pub(super) fn mark_as_read(&mut self, stream: StreamId) {
        self.entries.entry(stream).and_modify(|entry| entry.is_read = true);
    }

    pub(super) fn is_read(&self, stream: StreamId) -> bool {
        self.entries.get(&stream).is_some_and(|entry| entry.is_read)
    }

    pub(super) fn contains(&self, stream: StreamId) -> bool {
        self.entries.contains_key(&stream)
    }

    /// Returns whether the client has received only complete messages of a stream that has `queued` bytes left.
    pub(super) fn is_boundary(&self, stream: StreamId, queued: usize) -> bool {
        self.entries.get(&stream).is_some_and(|entry| entry.boundaries.binary_search(&queued).is_ok())
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the queued bytes, excluding the largest entry, so that one response of any size does not block others.
    pub(super) fn bytes(&self) -> usize {
        self.bytes - self.by_size.last().map_or(0, |(bytes, _)| *bytes)
    }

    /// The memory that no reservation covers.
    pub(super) fn unreserved_bytes(&self) -> usize {
        self.unreserved_bytes
    }

    pub(super) fn progress(&mut self) -> impl Iterator<Item = (StreamId, &mut Progress)> {
        self.entries.iter_mut().map(|(stream, entry)| (*stream, &mut entry.progress))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_answer_of_any_size_does_not_count() {
        let mut unsent = Unsent::default();
        let steps = [(1, 900), (3, 20), (5, 30), (1, 0), (5, 10)].map(|(stream, bytes)| {
            unsent.set(StreamId(stream), bytes, &[], std::iter::empty());
            unsent.bytes()
        });
        assert_eq!(steps, [0, 20, 50, 20, 10]);
        assert_eq!(unsent.unreserved_bytes(), 30 + 2 * ENTRY_BYTES);
    }

    #[test]
    fn message_boundaries_are_counted_from_the_end_of_the_queue() {
        let mut unsent = Unsent::default();
        unsent.set(StreamId(1), 55, &[10, 20, 30], std::iter::empty());
        // Trailers that are queued later add no message.
        unsent.set(StreamId(1), 52, &[], std::iter::empty());
        assert_eq!(Vec::from_iter((1..=60).filter(|queued| unsent.is_boundary(StreamId(1), *queued))), [30, 50]);
    }
}

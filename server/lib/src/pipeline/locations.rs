//! The WAL locations of the payloads of entries that are durable but not yet applied.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};

use evenkeel_mvcc::ValueRef;
use evenkeel_raft::{Entry, Index, Payload};
use evenkeel_storage::ValueLocation;
use tokio::sync::Notify;

/// The queue is not shrunk below this capacity.
const CAPACITY_MIN: usize = 4_096;

/// A queue that the WAL task fills and the apply task drains.
#[derive(Default)]
pub struct PayloadLocations {
    /// In log order.
    known: Mutex<VecDeque<(Index, ValueLocation)>>,
    /// The payloads that the start has [evicted](crate::state::evicted), in log order.
    evicted: Mutex<VecDeque<(Index, ValueRef)>>,
    filled: Notify,
}

impl PayloadLocations {
    /// Records the locations of entries, replacing those of overwritten entries.
    pub fn put(&self, indexes: impl Iterator<Item = Index>, places: &[ValueLocation]) {
        self.restore(indexes.zip(places.iter().copied()));
        self.filled.notify_one();
    }

    /// Records the locations of the entries that were recovered at startup.
    pub fn restore(&self, found: impl Iterator<Item = (Index, ValueLocation)>) {
        let mut known = self.known();
        for (index, place) in found {
            // A new entry replaces the entry at its index and all later ones.
            while known.pop_back_if(|(last, _)| index <= *last).is_some() {}
            known.push_back((index, place));
        }
    }

    /// Records the payloads that the start has left in the WAL.
    pub fn set_evicted(&self, evicted: impl Iterator<Item = (Index, ValueRef)>) {
        *self.evicted() = evicted.collect();
    }

    /// The location of the payload that the start has evicted at this index. Another entry may have replaced that one since.
    pub fn evicted_at(&self, index: Index) -> Option<ValueRef> {
        let evicted = self.evicted();
        evicted.binary_search_by_key(&index, |(index, _)| *index).ok().map(|at| evicted[at].1)
    }

    /// Returns those of `entries` whose payloads are evicted, and forgets the payloads of earlier entries.
    pub fn evicted_among<'a>(&self, entries: &'a mut [Entry]) -> Vec<(&'a mut Entry, ValueRef)> {
        let Some(first) = entries.first() else { return Vec::new() };
        if !self.forget_evicted(first.index.prev()) {
            return Vec::new();
        }
        let empty = entries.iter_mut().filter(|entry| matches!(&entry.payload, Payload::Data(data) if data.is_empty()));
        empty.filter_map(|entry| self.evicted_at(entry.index).map(|payload| (entry, payload))).collect()
    }

    /// Returns whether any evicted payloads remain.
    fn forget_evicted(&self, upto: Index) -> bool {
        let mut evicted = self.evicted();
        while evicted.pop_front_if(|(index, _)| *index <= upto).is_some() {}
        if evicted.is_empty() {
            evicted.shrink_to_fit();
        }
        !evicted.is_empty()
    }

    /// Drops the entries that a snapshot at `index` covers.
    pub fn forget_upto(&self, index: Index) {
        self.forget_evicted(index);
        self.known().retain(|(known, _)| index < *known);
    }

    /// Drops the entries beyond a snapshot at `index` that has replaced the log.
    pub fn forget_after(&self, index: Index) {
        self.known().retain(|(known, _)| *known <= index);
    }

    /// Removes and returns an entry's location. It is always present, because entries are applied only when durable.
    /// The exception is a mutant that releases entries early, in which case the caller waits for
    /// [`PayloadLocations::filled`].
    pub fn take(&self, index: Index) -> Option<ValueLocation> {
        let mut known = self.known();
        while known.pop_front_if(|(first, _)| *first < index).is_some() {}
        if known.len() < known.capacity() / 8 {
            let room = CAPACITY_MIN.max(known.capacity() / 2);
            known.shrink_to(room);
        }
        known.pop_front_if(|(first, _)| *first == index).map(|(_, place)| place)
    }

    /// The location of an entry that has not been applied yet.
    pub fn get(&self, index: Index) -> Option<ValueLocation> {
        let known = self.known();
        known.binary_search_by_key(&index, |(index, _)| *index).ok().map(|at| known[at].1)
    }

    /// The number of known locations.
    pub fn count(&self) -> usize {
        self.known().len()
    }

    /// Resolves when new locations may have been recorded.
    pub async fn filled(&self) {
        self.filled.notified().await;
    }

    fn evicted(&self) -> MutexGuard<'_, VecDeque<(Index, ValueRef)>> {
        self.evicted.lock().expect("not poisoned")
    }

    fn known(&self) -> MutexGuard<'_, VecDeque<(Index, ValueLocation)>> {
        self.known.lock().expect("not poisoned")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_replaces_those_from_its_index_on() {
        let places = PayloadLocations::default();
        let place = |offset| ValueLocation { segment: 1, offset, len: 1 };
        places.put([1, 2, 3, 4, 3].map(Index).into_iter(), &[10, 20, 30, 40, 50].map(place));
        places.forget_upto(Index(1));
        assert_eq!(
            [1, 2, 3, 3, 4].map(|index| places.take(Index(index))),
            [None, Some(place(20)), Some(place(50)), None, None]
        );
    }
}

//! Where the payloads of entries lie that are durable but not yet applied.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};

use evenkeel_raft::Index;
use evenkeel_storage::Place;
use tokio::sync::Notify;

/// Room for so many places stays when all are taken.
const IDLE_ROOM: usize = 4_096;

/// Filled by the log task, emptied by the apply task.
#[derive(Default)]
pub struct Places {
    /// In the order of the log.
    known: Mutex<VecDeque<(Index, Place)>>,
    filled: Notify,
}

impl Places {
    /// Notes the places of entries; those of an overwritten entry are replaced.
    pub fn put(&self, indexes: impl Iterator<Item = Index>, places: &[Place]) {
        self.restore(indexes.zip(places.iter().copied()));
        self.filled.notify_one();
    }

    /// The places of the log's entries as a restart found them.
    pub fn restore(&self, found: impl Iterator<Item = (Index, Place)>) {
        let mut known = self.known();
        for (index, place) in found {
            // It replaces the entry that had its index, and all behind that.
            while known.pop_back_if(|(last, _)| index <= *last).is_some() {}
            known.push_back((index, place));
        }
    }

    /// Forgets the entries that a snapshot stands for.
    pub fn forget_upto(&self, index: Index) {
        self.known().retain(|(known, _)| index < *known);
    }

    /// The place of an entry. Entries are applied only when durable, so it is there, unless a planted bug hands
    /// entries out early: then it has to be waited for ([`Places::filled`]).
    pub fn take(&self, index: Index) -> Option<Place> {
        let mut known = self.known();
        while known.pop_front_if(|(first, _)| *first < index).is_some() {}
        if known.len() < known.capacity() / 8 {
            let room = IDLE_ROOM.max(known.capacity() / 2);
            known.shrink_to(room);
        }
        known.pop_front_if(|(first, _)| *first == index).map(|(_, place)| place)
    }

    /// The place of an entry that has not been applied yet.
    pub fn get(&self, index: Index) -> Option<Place> {
        let known = self.known();
        known.binary_search_by_key(&index, |(index, _)| *index).ok().map(|at| known[at].1)
    }

    /// Resolves when places may have come.
    pub async fn filled(&self) {
        self.filled.notified().await;
    }

    fn known(&self) -> MutexGuard<'_, VecDeque<(Index, Place)>> {
        self.known.lock().expect("not poisoned")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_replaces_those_from_its_index_on() {
        let (places, place) = (Places::default(), |offset| Place { segment: 1, offset, len: 1 });
        places.put([1, 2, 3, 4, 3].map(Index).into_iter(), &[10, 20, 30, 40, 50].map(place));
        places.forget_upto(Index(1));
        assert_eq!(
            [1, 2, 3, 3, 4].map(|index| places.take(Index(index))),
            [None, Some(place(20)), Some(place(50)), None, None]
        );
    }
}

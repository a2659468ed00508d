//! The queue of a stream's watchers that may have pending events.

use std::collections::{BTreeSet, VecDeque};

use evenkeel_mvcc::WatcherId;

/// A queue from which any watcher can be removed without a search, because a stream may cancel a million of them.
#[derive(Default)]
pub(super) struct ReadyQueue {
    /// The first one is never removed.
    order: VecDeque<WatcherId>,
    /// The watchers in `order` that have been removed. They are at most half of it.
    removed: BTreeSet<WatcherId>,
}

impl ReadyQueue {
    pub fn len(&self) -> usize {
        self.order.len() - self.removed.len()
    }

    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &WatcherId> {
        self.order.iter().filter(|watcher| !self.removed.contains(watcher))
    }

    pub fn front(&self) -> Option<WatcherId> {
        self.order.front().copied()
    }

    pub fn push_back(&mut self, watcher: WatcherId) {
        self.order.push_back(watcher);
    }

    pub fn pop_front(&mut self) -> Option<WatcherId> {
        let first = self.order.pop_front();
        self.skip_removed();
        first
    }

    /// Removes a watcher that is in the queue and will not be added again.
    pub fn remove(&mut self, watcher: WatcherId) {
        self.removed.insert(watcher);
        self.skip_removed();
    }

    fn skip_removed(&mut self) {
        if self.removed.is_empty() {
            return;
        }
        if self.order.len() < 2 * self.removed.len() {
            let removed = std::mem::take(&mut self.removed);
            self.order.retain(|watcher| !removed.contains(watcher));
        }
        while self.order.pop_front_if(|first| self.removed.remove(first)).is_some() {}
    }
}

#[test]
fn removed_watchers_are_neither_counted_nor_returned() {
    let mut queue = ReadyQueue::default();
    (0..10).map(WatcherId).for_each(|watcher| queue.push_back(watcher));
    [1, 2, 9, 0].map(WatcherId).into_iter().for_each(|watcher| queue.remove(watcher));
    assert_eq!((queue.len(), queue.iter().count(), queue.front()), (6, 6, Some(WatcherId(3))));
    [7, 5, 6].map(WatcherId).into_iter().for_each(|watcher| queue.remove(watcher));
    assert_eq!(Vec::from_iter(std::iter::from_fn(|| queue.pop_front())), [3, 4, 8].map(WatcherId));
    assert!(queue.is_empty());
}

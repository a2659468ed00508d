//! The most recent part of a log. Positions start at 1, and the items at the oldest positions may have been discarded.

use std::collections::VecDeque;

/// The number of recent log positions that are kept, which bounds memory use in long runs. A member's reports about
/// older positions are not checked.
pub(crate) const POSITIONS_KEPT: usize = 1 << 15;

/// Items by position. The items up to and including `base` have been discarded.
#[derive(Clone, Debug)]
pub(crate) struct Tail<T> {
    base: u64,
    items: VecDeque<T>,
}

impl<T> Default for Tail<T> {
    fn default() -> Self {
        Tail { base: 0, items: VecDeque::new() }
    }
}

impl<T: Copy> Tail<T> {
    /// The last position.
    pub fn last(&self) -> u64 {
        self.base + self.items.len() as u64
    }

    /// The last discarded position.
    pub fn base(&self) -> u64 {
        self.base
    }

    /// Returns the item, unless it was discarded or lies past the end.
    pub fn get(&self, position: u64) -> Option<T> {
        self.items.get(position.checked_sub(self.base + 1)? as usize).copied()
    }

    /// Puts an item at `position` and drops all later items. Returns `false`, and changes nothing, if that would leave
    /// a gap or if the position has been discarded.
    #[must_use]
    pub fn put(&mut self, position: u64, item: T) -> bool {
        if position <= self.base || self.last() + 1 < position {
            return false;
        }
        self.truncate(position - 1);
        self.items.push_back(item);
        true
    }

    /// Drops everything after `position`.
    pub fn truncate(&mut self, position: u64) {
        self.items.truncate(position.saturating_sub(self.base) as usize);
    }

    /// Discards all items. The next item goes at `base + 1`.
    pub fn restart(&mut self, base: u64) {
        self.base = base;
        self.items.clear();
    }

    /// Discards and returns the oldest item if there are more than [`POSITIONS_KEPT`].
    pub fn forget(&mut self) -> Option<T> {
        if self.items.len() <= POSITIONS_KEPT {
            return None;
        }
        self.base += 1;
        self.items.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_goes_on_for_ever_remembers_its_end() {
        let mut tail = Tail::default();
        for position in 1..=3 * POSITIONS_KEPT as u64 {
            assert!(tail.put(position, position));
            assert!(tail.forget().is_none_or(|gone| gone + POSITIONS_KEPT as u64 == position));
        }
        let last = 3 * POSITIONS_KEPT as u64;
        assert_eq!((tail.last(), tail.base()), (last, 2 * POSITIONS_KEPT as u64));
        assert_eq!((tail.get(last), tail.get(tail.base())), (Some(last), None));
        assert!(!tail.put(tail.base(), 0), "what is forgotten cannot be replaced");
        tail.truncate(last - 1);
        assert_eq!((tail.last(), tail.get(last)), (last - 1, None));
    }
}

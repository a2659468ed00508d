//! The Raft log in memory: all entries after the base, and the base's term. A checkpoint covers the base.
//!
//! ```text
//!   ...............| base | first ............................ last |
//!    forgotten      term   entries, contiguous, terms never decrease
//! ```
//!
//! This module handles only indexes and terms. `pending_writes` tracks durability, and `Raft` tracks the commit index.
//!
//! The data of the oldest entries can be *evicted*: the caller keeps it, and the log keeps only its size.

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::types::{Entry, Index, Payload, Term};

/// The maximum number of entries in one slice. The byte limit alone is not enough, because entries can be empty.
pub(crate) const SLICE_ENTRIES_MAX: usize = 16_384;

#[derive(Clone, Debug, Hash)]
pub(crate) struct Log {
    base: Index,
    base_term: Term,
    entries: VecDeque<Entry>,
    /// Payload bytes of `entries`.
    bytes: usize,
    /// The size of the evicted data of each of the oldest entries. It is 0 for an entry that has kept its payload.
    evicted: VecDeque<usize>,
}

impl Log {
    /// Panics if the entries do not follow the base without gaps and with non-decreasing terms.
    pub(crate) fn new(base: Index, base_term: Term, entries: Vec<Entry>) -> Log {
        let mut log = Log {
            base,
            base_term,
            entries: VecDeque::with_capacity(entries.len()),
            bytes: 0,
            evicted: VecDeque::new(),
        };
        for entry in entries {
            log.push(entry);
        }
        log
    }

    pub(crate) fn base(&self) -> Index {
        self.base
    }

    pub(crate) fn first(&self) -> Index {
        self.base.next()
    }

    pub(crate) fn last(&self) -> Index {
        Index(self.base.0 + self.entries.len() as u64)
    }

    pub(crate) fn last_term(&self) -> Term {
        self.entries.back().map_or(self.base_term, |entry| entry.term)
    }

    fn position(&self, index: Index) -> Option<usize> {
        index.0.checked_sub(self.base.0 + 1).map(|position| position as usize)
    }

    /// Returns an entry, unless it is missing or its data is evicted.
    pub(crate) fn get(&self, index: Index) -> Option<&Entry> {
        let position = self.position(index)?;
        self.entries.get(position).filter(|_| self.evicted_bytes(position) == 0)
    }

    /// Returns whether the log has this entry. Evicted data is not compared.
    pub(crate) fn contains(&self, entry: &Entry) -> bool {
        self.get(entry.index).map_or_else(|| self.term_at(entry.index) == Some(entry.term), |own| own == entry)
    }

    fn evicted_bytes(&self, position: usize) -> usize {
        self.evicted.get(position).copied().unwrap_or(0)
    }

    /// The index up to which data is evicted, or the base if none is.
    pub(crate) fn last_evicted(&self) -> Index {
        Index(self.base.0 + self.evicted.len() as u64)
    }

    /// Replaces the data of all commands up to and including `upto` with empty data.
    pub(crate) fn evict(&mut self, upto: Index) {
        let empty = Arc::<[u8]>::default();
        while self.last_evicted() < upto {
            let size = match &mut self.entries[self.evicted.len()].payload {
                Payload::Data(data) => core::mem::replace(data, empty.clone()).len(),
                Payload::Empty | Payload::Config(_) => 0,
            };
            self.bytes -= size;
            self.evicted.push_back(size);
        }
    }

    /// Records that a command, which has empty data, had `bytes` before. Calls must be in log order.
    pub(crate) fn mark_evicted(&mut self, index: Index, bytes: usize) {
        assert!(self.last_evicted() < index, "entry {index} is out of order");
        let position = self.position(index).expect("it is after the base");
        let is_empty = matches!(&self.entries[position].payload, Payload::Data(data) if data.is_empty());
        assert!(is_empty, "entry {index} is not a command with empty data");
        self.evicted.resize(position, 0);
        self.evicted.push_back(bytes);
    }

    /// `None` outside `base..=last`.
    pub(crate) fn term_at(&self, index: Index) -> Option<Term> {
        if index == self.base {
            Some(self.base_term)
        } else {
            self.entries.get(self.position(index)?).map(|entry| entry.term)
        }
    }

    pub(crate) fn push(&mut self, entry: Entry) {
        assert_eq!(entry.index, self.last().next(), "a gap in the log");
        assert!(self.last_term() <= entry.term, "the term decreases at index {}", entry.index);
        self.bytes += entry.payload.size_bytes();
        self.entries.push_back(entry);
    }

    /// Payload bytes of all entries in memory.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the lowest index after which the entries hold at most `max_bytes`.
    pub(crate) fn newest_within(&self, max_bytes: usize) -> Index {
        let mut bytes = self.bytes;
        let mut at = self.base;
        for entry in &self.entries {
            if bytes <= max_bytes {
                break;
            }
            bytes -= entry.payload.size_bytes();
            at = entry.index;
        }
        at
    }

    /// Removes all entries after `keep`.
    pub(crate) fn truncate(&mut self, keep: Index) {
        assert!(self.base <= keep, "cannot truncate to {keep}: the log is compacted up to {}", self.base);
        self.bytes -= self.size_bytes(keep.next(), self.last());
        let count = (keep.0 - self.base.0) as usize;
        self.entries.truncate(count);
        self.evicted.truncate(count);
    }

    /// Removes all entries up to and including `upto`, which becomes the base.
    pub(crate) fn compact(&mut self, upto: Index) {
        let Some(term) = self.term_at(upto).filter(|_| self.base < upto) else { return };
        self.bytes -= self.size_bytes(self.first(), upto);
        let count = (upto.0 - self.base.0) as usize;
        self.entries.drain(..count);
        self.evicted.drain(..count.min(self.evicted.len()));
        (self.base, self.base_term) = (upto, term);
    }

    /// Removes all entries and makes a snapshot's last entry the base.
    pub(crate) fn reset(&mut self, base: Index, base_term: Term) {
        *self = Log::new(base, base_term, Vec::new());
    }

    /// Copies entries from `from..=upto` and returns them with their payload bytes. The result is limited to
    /// [`SLICE_ENTRIES_MAX`] entries and `max_bytes`, except that the first entry may exceed `max_bytes`. Evicted
    /// data counts with its original size.
    pub(crate) fn slice(&self, from: Index, upto: Index, max_bytes: usize) -> (Vec<Entry>, usize) {
        let Some(start) = self.position(from).filter(|_| from <= upto) else { return (Vec::new(), 0) };
        let max_count = ((upto.0 - from.0 + 1) as usize).min(SLICE_ENTRIES_MAX);
        let mut count = 0;
        let mut bytes = 0;
        for entry in self.entries.range(start..).take(max_count) {
            let size = entry.payload.size_bytes() + self.evicted_bytes(start + count);
            if count > 0 && bytes + size > max_bytes {
                break;
            }
            count += 1;
            bytes += size;
        }
        (self.entries.range(start..start + count).cloned().collect(), bytes)
    }

    /// Copies all entries from `from` on.
    pub(crate) fn suffix(&self, from: Index) -> Vec<Entry> {
        let start = self.position(from).expect("the suffix is in memory").min(self.entries.len());
        self.entries.range(start..).cloned().collect()
    }

    /// Payload bytes of the entries in `from..=upto`.
    pub(crate) fn size_bytes(&self, from: Index, upto: Index) -> usize {
        let Some(start) = self.position(from).filter(|_| from <= upto) else { return 0 };
        let end = start + (upto.0 - from.0 + 1) as usize;
        self.entries.range(start..end).map(|entry| entry.payload.size_bytes()).sum()
    }

    /// Returns the newest position at or before `index` whose term is at most `term`. A log that has an entry of `term`
    /// at `index` cannot match this log at any later position. The returned term is 0 if the position was compacted.
    pub(crate) fn find_conflict_by_term(&self, index: Index, term: Term) -> (Index, Term) {
        if index < self.base {
            return (index, Term(0));
        }
        let count = self.entries.partition_point(|entry| entry.index <= index && entry.term <= term);
        match count.checked_sub(1) {
            Some(at) => (self.entries[at].index, self.entries[at].term),
            None if self.base_term <= term => (self.base, self.base_term),
            None => (self.base.prev(), Term(0)),
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::sync::Arc;
    use alloc::vec::Vec;

    use super::*;
    use crate::types::Payload;

    /// A log after base 10 (term 1) with an entry of three bytes for each term.
    fn log(terms: &[u64]) -> Log {
        let entry = |(at, &term): (usize, &u64)| Entry {
            term: Term(term),
            index: Index(11 + at as u64),
            payload: Payload::Data(Arc::from(&b"abc"[..])),
        };
        Log::new(Index(10), Term(1), terms.iter().enumerate().map(entry).collect())
    }

    #[test]
    fn slice_is_bounded_by_bytes_but_never_empty() {
        let log = log(&[1, 1, 2, 3]);
        let check = |from, upto, max_bytes, expected: &[u64]| {
            let (entries, bytes) = log.slice(Index(from), Index(upto), max_bytes);
            assert_eq!(entries.iter().map(|entry| entry.index.0).collect::<Vec<_>>(), expected);
            assert_eq!(bytes, 3 * expected.len());
        };
        check(11, 14, 1000, &[11, 12, 13, 14]);
        check(11, 14, 6, &[11, 12]);
        check(11, 14, 1, &[11]);
        check(12, 13, 1000, &[12, 13]);
        check(14, 20, 1000, &[14]);
        check(13, 12, 1000, &[]);
        check(15, 14, 1000, &[]);
    }

    #[test]
    fn conflict_search_skips_whole_terms() {
        let log = log(&[1, 2, 2, 5]);
        let check = |index, term, expected: (u64, u64)| {
            assert_eq!(log.find_conflict_by_term(Index(index), Term(term)), (Index(expected.0), Term(expected.1)));
        };
        check(14, 5, (14, 5));
        check(14, 4, (13, 2));
        check(14, 1, (11, 1));
        check(12, 2, (12, 2));
        check(99, 9, (14, 5));
        check(10, 1, (10, 1));
        check(14, 0, (9, 0));
        check(5, 9, (5, 0));
    }

    #[test]
    fn compaction_keeps_the_base_term() {
        let mut log = log(&[1, 2, 2, 5]);
        log.compact(Index(13));
        assert_eq!((log.first(), log.last(), log.term_at(Index(13))), (Index(14), Index(14), Some(Term(2))));
        assert_eq!(log.term_at(Index(12)), None);
        log.compact(Index(11));
        assert_eq!(log.first(), Index(14), "compaction must not move the base backwards");
        log.truncate(Index(13));
        assert_eq!((log.last(), log.last_term()), (Index(13), Term(2)));
        assert_eq!(log.bytes(), 0);
    }

    #[test]
    fn bytes_are_counted_through_every_change() {
        let mut log = log(&[1, 2, 2, 5]);
        assert_eq!((log.bytes(), log.newest_within(12), log.newest_within(11)), (12, Index(10), Index(11)));
        assert_eq!((log.newest_within(6), log.newest_within(0)), (Index(12), Index(14)));
        log.truncate(Index(13));
        assert_eq!(log.bytes(), 9);
        log.compact(Index(12));
        assert_eq!(log.bytes(), 3);
        log.reset(Index(40), Term(6));
        assert_eq!((log.bytes(), log.newest_within(0)), (0, Index(40)));
    }

    #[test]
    fn an_entry_that_replaces_an_evicted_one_has_its_own_data() {
        let entry = |index, term, data: &[u8]| Entry {
            term: Term(term),
            index: Index(index),
            payload: Payload::Data(data.into()),
        };
        let mut log = Log::new(Index(0), Term(0), [entry(1, 1, b"kept"), entry(2, 1, b""), entry(3, 1, b"")].into());
        [2, 3].into_iter().for_each(|index| log.mark_evicted(Index(index), 10));
        log.truncate(Index(2));
        log.push(entry(3, 2, b"new"));
        assert_eq!([1, 2, 3].map(|index| log.get(Index(index)).is_some()), [true, false, true]);
        assert_eq!((log.last_evicted(), log.slice(Index(1), Index(3), 100).1), (Index(2), 17));
    }

    #[test]
    fn evicted_data_takes_no_memory_but_still_limits_a_slice() {
        let entry =
            |index, term| Entry { term: Term(term), index: Index(index), payload: Payload::Data([7; 10].into()) };
        let mut log = Log::new(Index(2), Term(1), (3..=8).map(|index| entry(index, 1)).collect());
        log.evict(Index(6));
        log.compact(Index(3));
        assert_eq!((log.bytes(), log.last_evicted(), log.term_at(Index(6))), (20, Index(6), Some(Term(1))));
        assert_eq!((log.get(Index(6)), log.get(Index(7))), (None, Some(&entry(7, 1))));
        assert_eq!([entry(6, 1), entry(6, 2), entry(9, 1)].map(|entry| log.contains(&entry)), [true, false, false]);
        let (entries, bytes) = log.slice(Index(5), Index(8), 35);
        assert!(bytes == 30 && entries.iter().map(|entry| entry.payload.size_bytes()).eq([0, 0, 10]));
        log.compact(Index(7));
        assert_eq!((log.bytes(), log.last_evicted()), (10, Index(7)));
    }
}

//! A bounded cache of values, keyed by where they lie. A hit changes nothing in it, so a list pays no upkeep.
//!
//! It has two parts, each first in, first out. Values that were just written are wanted for a moment, by watchers, and most
//! of them never again: they have the small part. A value that had to be read from the log has shown that it is wanted, and
//! comes into the large one. So writes alone never fill it, and never push out what is read.

use std::cell::Cell;
use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use hashbrown::HashTable;

/// Segment and offset.
pub(crate) type Key = (u32, u32);

/// Bytes a cached value costs beside its own.
const SLOT_BYTES: usize = 96;
/// Values that were just written have this part of the cache.
const WRITTEN_PART: usize = 8;
/// A value longer than this part of its part is not kept.
const LARGEST_PART: usize = 2;
/// Small values share allocations of this size, or of a sixteenth of their part. They come and go together.
const CHUNK_BYTES: usize = 64 << 10;

/// Why a value is taken in.
#[derive(Clone, Copy)]
pub(crate) enum Origin {
    Written,
    Read,
}

#[derive(Default)]
struct Part {
    limit_bytes: usize,
    bytes: usize,
    /// Oldest first, with what each costs.
    queue: VecDeque<(Key, usize)>,
    /// What is left of the newest chunk.
    chunk: BytesMut,
}

pub(crate) struct Cache {
    /// Never walked in its own order.
    values: HashTable<(Key, Bytes)>,
    parts: [Part; 2],
    was_used: Cell<bool>,
}

fn hash((segment, offset): Key) -> u64 {
    let spread = u128::from(u64::from(segment) << 32 | u64::from(offset)) * 0x9e37_79b9_7f4a_7c15;
    (spread >> 64) as u64 ^ spread as u64
}

impl Cache {
    pub fn new(limit_bytes: usize) -> Cache {
        let written = limit_bytes / WRITTEN_PART;
        let parts = [written, limit_bytes - written].map(|limit_bytes| Part { limit_bytes, ..Part::default() });
        Cache { values: HashTable::new(), parts, was_used: Cell::new(false) }
    }

    pub fn bytes(&self) -> usize {
        self.parts.iter().map(|part| part.bytes).sum()
    }

    #[inline]
    pub fn get(&self, key: Key) -> Option<&Bytes> {
        self.was_used.set(true);
        self.values.find(hash(key), |(own, _)| *own == key).map(|(_, value)| value)
    }

    /// Keeps a copy.
    pub fn insert(&mut self, key: Key, value: &[u8], origin: Origin) {
        let cost = value.len() + SLOT_BYTES;
        if self.get(key).is_some() || self.parts[origin as usize].limit_bytes / LARGEST_PART < cost {
            return;
        }
        let part = &mut self.parts[origin as usize];
        while part.limit_bytes < part.bytes + cost {
            let (oldest, cost) = part.queue.pop_front().expect("it has bytes");
            part.bytes -= cost;
            if let Ok(found) = self.values.find_entry(hash(oldest), |(own, _)| *own == oldest) {
                found.remove();
            }
        }
        part.bytes += cost;
        part.queue.push_back((key, cost));
        self.values.insert_unique(hash(key), (key, part.copy(value)), |(key, _)| hash(*key));
    }

    /// Forgets everything of a segment.
    pub fn forget(&mut self, segment: u32) {
        self.values.retain(|(key, _)| key.0 != segment);
    }

    /// Gives all memory back, unless somebody has asked for a value or brought one since the last call.
    pub fn clear_if_unused(&mut self) {
        if !self.was_used.take() {
            *self = Cache::new(self.parts.iter().map(|part| part.limit_bytes).sum());
        }
    }
}

impl Part {
    fn copy(&mut self, value: &[u8]) -> Bytes {
        let chunk_bytes = CHUNK_BYTES.min(self.limit_bytes / 16);
        if chunk_bytes / 16 < value.len() {
            return Bytes::copy_from_slice(value);
        }
        if self.chunk.capacity() < value.len() {
            self.chunk = BytesMut::with_capacity(chunk_bytes);
        }
        self.chunk.extend_from_slice(value);
        self.chunk.split().freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn never_exceeds_its_limit_and_gives_back_what_it_was_given() {
        let (mut cache, value) = (Cache::new(100_000), |offset: u32| vec![offset as u8; 1 + offset as usize % 700]);
        for offset in 0..3_000 {
            cache.insert((1, offset), &value(offset), if offset % 3 == 0 { Origin::Written } else { Origin::Read });
            let held = cache.values.iter().map(|(_, value)| value.len() + SLOT_BYTES).sum::<usize>();
            assert!(held == cache.bytes() && held <= 100_000);
            assert_eq!(cache.get((1, offset)).unwrap(), &value(offset));
        }
        assert!(cache.values.iter().all(|((_, offset), kept)| *kept == value(*offset)));
    }

    #[test]
    fn writes_have_a_small_part_of_it_and_push_out_nothing_that_was_read() {
        let mut cache = Cache::new(10_000);
        cache.insert((1, 0), &[7; 100], Origin::Read);
        (1..1_000).for_each(|offset| cache.insert((1, offset), &[7; 100], Origin::Written));
        assert!(cache.get((1, 0)).is_some() && cache.get((1, 999)).is_some());
        assert!(cache.bytes() <= 10_000 / WRITTEN_PART + 100 + SLOT_BYTES);
    }

    #[test]
    fn forgets_a_segment_and_nothing_else() {
        let mut cache = Cache::new(10_000);
        (1..4).for_each(|segment| cache.insert((segment, 0), &[7; 10], Origin::Read));
        cache.forget(2);
        assert_eq!([1, 2, 3].map(|segment| cache.get((segment, 0)).is_some()), [true, false, true]);
    }

    #[test]
    fn huge_value_is_not_kept() {
        let mut cache = Cache::new(10_000);
        cache.insert((1, 0), &[7; 5_000], Origin::Read);
        assert!(cache.get((1, 0)).is_none());
    }

    #[test]
    fn it_is_emptied_only_after_a_whole_interval_without_use() {
        let mut cache = Cache::new(10_000);
        cache.insert((1, 0), &[7; 10], Origin::Read);
        cache.clear_if_unused();
        assert!(cache.get((1, 0)).is_some());
        cache.clear_if_unused();
        assert!(0 < cache.bytes());
        cache.clear_if_unused();
        assert_eq!((cache.bytes(), cache.values.capacity()), (0, 0));
    }
}

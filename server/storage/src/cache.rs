//! A bounded cache of values, keyed by their location in the WAL. A hit does not reorder anything, so a large range
//! request causes no bookkeeping.
//!
//! The cache has two FIFO partitions. The small one holds values that were just written: watchers need them briefly,
//! and most are never read again. The large one holds values that had to be read from the WAL. Writes alone therefore
//! never fill the cache and never evict values that are being read. Large or scattered values that are read repeatedly
//! have a separate cache, `hot`.

use std::cell::Cell;
use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use hashbrown::HashTable;

mod hot;

pub(crate) use hot::HotValues;

/// A segment number and an offset in that segment.
pub(crate) type Key = (u32, u32);

/// The overhead of one cached value in bytes.
const SLOT_BYTES: usize = 96;
/// The partition for newly written values gets 1/N of the cache.
const WRITTEN_PART: usize = 8;
/// A value that is larger than 1/N of its partition is not cached.
const LARGEST_PART: usize = 2;
/// Small values share allocations of this size, or of 1/16 of their partition if that is less. FIFO order means that
/// the values of one allocation are evicted at about the same time.
const CHUNK_BYTES: usize = 64 << 10;

/// The memory accounting and allocation of one partition.
#[derive(Default)]
struct Partition {
    limit_bytes: usize,
    bytes: usize,
    /// The unused remainder of the newest chunk.
    chunk: BytesMut,
}

/// The partition for newly written values. They arrive in WAL order, so binary search replaces a hash table, in which
/// each write would touch two cold cache lines.
#[derive(Default)]
struct Written {
    room: Partition,
    /// The locations of the values, in ascending order.
    places: VecDeque<u64>,
    values: VecDeque<Bytes>,
}

#[derive(Default)]
struct Read {
    room: Partition,
    /// The location and cost of each value, oldest first.
    queue: VecDeque<(u64, usize)>,
    /// No behavior depends on this table's iteration order.
    values: HashTable<(u64, Bytes)>,
}

#[derive(Default)]
pub(crate) struct Cache {
    written: Written,
    read: Read,
    was_used: Cell<bool>,
}

fn number((segment, offset): Key) -> u64 {
    u64::from(segment) << 32 | u64::from(offset)
}

fn hash(place: u64) -> u64 {
    let spread = u128::from(place) * 0x9e37_79b9_7f4a_7c15;
    (spread >> 64) as u64 ^ spread as u64
}

fn cost(value: &[u8]) -> usize {
    value.len() + SLOT_BYTES
}

impl Cache {
    pub fn new(limit_bytes: usize) -> Cache {
        let mut cache = Cache::default();
        cache.written.room.limit_bytes = limit_bytes / WRITTEN_PART;
        cache.read.room.limit_bytes = limit_bytes - limit_bytes / WRITTEN_PART;
        cache
    }

    pub fn bytes(&self) -> usize {
        self.written.room.bytes + self.read.room.bytes
    }

    #[inline]
    pub fn get(&self, key: Key) -> Option<&Bytes> {
        self.was_used.set(true);
        self.written.get(number(key)).or_else(|| self.read.get(number(key)))
    }

    /// Caches a copy of a newly written value, unless its location is not after that of the previous one.
    pub fn written(&mut self, key: Key, value: &[u8]) {
        self.was_used.set(true);
        let Written { room, places, values } = &mut self.written;
        if !room.takes(value) || places.back().is_some_and(|last| number(key) <= *last) {
            return;
        }
        while room.limit_bytes < room.bytes + cost(value) {
            places.pop_front();
            room.bytes -= cost(&values.pop_front().expect("a partition over its limit is not empty"));
        }
        places.push_back(number(key));
        values.push_back(room.copy(value));
    }

    /// Caches a copy of a value that was read from the disk.
    pub fn read(&mut self, key: Key, value: &[u8]) {
        if self.get(key).is_none() {
            self.read.insert(key, value);
        }
    }

    /// Evicts all values of a segment.
    pub fn forget(&mut self, segment: u32) {
        let first = number((segment, 0));
        let last = number((segment, u32::MAX));
        self.read.forget(segment);
        let Written { room, places, values } = &mut self.written;
        let gone = places.partition_point(|place| *place < first)..places.partition_point(|place| *place <= last);
        places.drain(gone.clone());
        room.bytes -= values.drain(gone).map(|value| cost(&value)).sum::<usize>();
    }

    /// Frees all memory, unless a value was looked up or inserted since the previous call.
    pub fn clear_if_unused(&mut self) {
        if !self.was_used.take() {
            *self = Cache::new(self.written.room.limit_bytes + self.read.room.limit_bytes);
        }
    }
}

impl Written {
    #[inline]
    fn get(&self, place: u64) -> Option<&Bytes> {
        let is_within = *self.places.front()? <= place && place <= *self.places.back()?;
        self.values.get(is_within.then(|| self.places.binary_search(&place).ok())??)
    }
}

impl Read {
    /// Caches a copy of a value that is not cached yet, and evicts the oldest values to make room.
    fn insert(&mut self, key: Key, value: &[u8]) {
        if !self.room.takes(value) {
            return;
        }
        let Read { room, queue, values } = self;
        while room.limit_bytes < room.bytes + cost(value) {
            let (oldest, cost) = queue.pop_front().expect("a partition over its limit is not empty");
            room.bytes -= cost;
            if let Ok(found) = values.find_entry(hash(oldest), |(own, _)| *own == oldest) {
                found.remove();
            }
        }
        queue.push_back((number(key), cost(value)));
        values.insert_unique(hash(number(key)), (number(key), room.copy(value)), |(place, _)| hash(*place));
    }

    /// Makes the values of a segment unreachable. They count until they are evicted, because they may share a chunk.
    fn forget(&mut self, segment: u32) {
        self.values.retain(|(place, _)| *place >> 32 != u64::from(segment));
    }

    #[inline]
    fn get(&self, place: u64) -> Option<&Bytes> {
        self.values.find(hash(place), |(own, _)| *own == place).map(|(_, value)| value)
    }
}

impl Partition {
    fn takes(&self, value: &[u8]) -> bool {
        cost(value) <= self.limit_bytes / LARGEST_PART
    }

    /// Copies a value and adds its cost to the partition's usage.
    fn copy(&mut self, value: &[u8]) -> Bytes {
        self.bytes += cost(value);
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
        let mut cache = Cache::new(100_000);
        let value = |offset: u32| vec![offset as u8; 1 + offset as usize % 700];
        for offset in 0..3_000 {
            let keep = if offset % 3 == 0 { Cache::written } else { Cache::read };
            keep(&mut cache, (1, offset), &value(offset));
            let held = cache
                .read
                .values
                .iter()
                .map(|(_, value)| value)
                .chain(&cache.written.values)
                .map(|value| cost(value))
                .sum::<usize>();
            assert!(held == cache.bytes() && held <= 100_000);
            assert_eq!(cache.get((1, offset)).unwrap(), &value(offset));
        }
        assert!((0..3_000).all(|offset| cache.get((1, offset)).is_none_or(|kept| *kept == value(offset))));
    }

    #[test]
    fn writes_have_a_small_part_of_it_and_push_out_nothing_that_was_read() {
        let mut cache = Cache::new(10_000);
        cache.read((1, 0), &[7; 100]);
        (1..1_000).for_each(|offset| cache.written((1, offset), &[7; 100]));
        assert!(cache.get((1, 0)).is_some() && cache.get((1, 999)).is_some());
        assert!(cache.bytes() <= 10_000 / WRITTEN_PART + 100 + SLOT_BYTES);
    }

    #[test]
    fn forgets_a_segment_and_nothing_else() {
        for keep in [Cache::written, Cache::read] {
            let mut cache = Cache::new(10_000);
            let keys = [(1, u32::MAX), (2, 0), (2, u32::MAX), (3, 0)];
            keys.into_iter().for_each(|key| keep(&mut cache, key, &[key.0 as u8]));
            cache.forget(2);
            assert_eq!(keys.map(|key| cache.get(key).map(|value| value[0])), [Some(1), None, None, Some(3)]);
            assert_eq!(cache.written.room.bytes, cache.written.values.len() * cost(&[0]));
        }
    }

    #[test]
    fn a_value_written_out_of_order_hides_no_other() {
        let mut cache = Cache::new(10_000);
        [10, 30, 20, 30, 40].into_iter().for_each(|offset| cache.written((1, offset), &[offset as u8]));
        let found = [10, 20, 30, 40].map(|offset| cache.get((1, offset)).map(|value| value[0]));
        assert_eq!(found, [Some(10), None, Some(30), Some(40)]);
    }

    #[test]
    fn huge_value_is_not_kept() {
        let mut cache = Cache::new(10_000);
        cache.read((1, 0), &[7; 5_000]);
        assert!(cache.get((1, 0)).is_none());
    }

    #[test]
    fn it_is_emptied_only_after_a_whole_interval_without_use() {
        let mut cache = Cache::new(10_000);
        cache.read((1, 0), &[7; 10]);
        cache.clear_if_unused();
        assert!(cache.get((1, 0)).is_some());
        cache.clear_if_unused();
        assert!(0 < cache.bytes());
        cache.clear_if_unused();
        assert_eq!((cache.bytes(), cache.read.values.capacity()), (0, 0));
    }
}

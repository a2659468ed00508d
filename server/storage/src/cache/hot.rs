//! A cache of large or scattered values that are read repeatedly. A hit saves a system call and a checksum.
//!
//! A value is admitted at its second read, so a single scan costs no memory. A full cache admits only a few of those.
//! Otherwise a repeated scan that is larger than the cache would evict each value before it needs that value again.
//!
//! Each value has its own allocation, so that an overwritten value can give its memory to its successor.
//!
//! A value is large from 1.5 KiB on.

use std::sync::Arc;

use hashbrown::HashTable;

use super::{Key, LARGEST_PART, cost, hash, number};

/// The table of values that were read once has one byte for this many bytes of the cache.
const BYTES_PER_FINGERPRINT: usize = 256;
/// A full cache admits one of this many values.
const ADMISSION_INTERVAL: u32 = 32;
/// One of this many new fingerprints replaces the first entry of a full bucket, which therefore outlasts a long scan.
const STICKY_INTERVAL: u64 = 8;

struct Cached {
    place: u64,
    /// Its position in [`HotValues::places`].
    position: usize,
    value: Arc<[u8]>,
}

#[derive(Default)]
pub(crate) struct HotValues {
    limit_bytes: usize,
    value_bytes: usize,
    /// No behavior depends on this table's iteration order.
    values: HashTable<Cached>,
    /// The locations of the values. They are evicted round-robin, beginning at `next_victim`.
    places: Vec<u64>,
    next_victim: usize,
    /// A lossy hash table of the locations that were read. It is allocated on first use.
    fingerprints: Vec<[u8; 2]>,
    /// Chooses the entry that is replaced in a full bucket.
    random: u64,
    /// The number of values that were rejected since the full cache last admitted one.
    rejected: u32,
    had_hit: bool,
}

impl HotValues {
    pub fn new(limit_bytes: usize) -> HotValues {
        HotValues { limit_bytes, ..HotValues::default() }
    }

    pub fn bytes(&self) -> usize {
        self.value_bytes + self.fingerprints.as_flattened().len()
    }

    fn value_bytes_max(&self) -> usize {
        self.limit_bytes - self.limit_bytes / BYTES_PER_FINGERPRINT
    }

    fn get(&self, place: u64) -> Option<&Arc<[u8]>> {
        self.values.find(hash(place), |cached| cached.place == place).map(|cached| &cached.value)
    }

    pub fn get_all(&mut self, keys: impl Iterator<Item = Key>) -> Vec<Option<Arc<[u8]>>> {
        let found = Vec::from_iter(keys.map(|key| self.get(number(key))));
        // The CPU overlaps the cache misses of plain loads, but would wait for each atomic increment in turn.
        let references: usize = found.iter().flatten().map(|value| Arc::strong_count(value)).sum();
        let found = found.into_iter().map(Option::<&_>::cloned).collect();
        self.had_hit |= 0 < references;
        found
    }

    /// Records that a value was read from the WAL, and caches a copy if it is admitted.
    pub fn offer(&mut self, key: Key, value: &[u8]) {
        let slots = self.limit_bytes / BYTES_PER_FINGERPRINT / 2;
        let mixed = hash(number(key));
        if slots == 0 {
            return;
        }
        if self.fingerprints.is_empty() {
            self.fingerprints = vec![[0; 2]; slots];
        }
        let fingerprint = ((mixed >> 56) as u8).max(1);
        let is_full = self.value_bytes_max() < self.value_bytes + cost(value);
        let bucket = &mut self.fingerprints[mixed as usize % slots];
        let Some(entry) = bucket.iter_mut().find(|entry| **entry == fingerprint) else {
            // With a fixed order of replacement, three values in one bucket would displace each other in every scan.
            self.random = hash(self.random ^ mixed);
            let empty = bucket.iter().position(|entry| *entry == 0);
            let victim = usize::from(!self.random.is_multiple_of(STICKY_INTERVAL));
            bucket[empty.unwrap_or(victim)] = fingerprint;
            return;
        };
        self.rejected = if is_full { (self.rejected + 1) % ADMISSION_INTERVAL } else { 0 };
        if self.rejected == 0 {
            *entry = 0;
            self.insert(key, value);
        }
    }

    /// Caches a copy of a value, unless another reader has just done so, and evicts others to make room.
    pub fn insert(&mut self, key: Key, value: &[u8]) {
        let place = number(key);
        if self.value_bytes_max() / LARGEST_PART < cost(value) || self.get(place).is_some() {
            return;
        }
        while self.value_bytes_max() < self.value_bytes + cost(value) {
            let victim = self.next_victim % self.places.len();
            self.next_victim = victim + 1;
            self.evict(self.places[victim]);
        }
        let cached = Cached { place, position: self.places.len(), value: value.into() };
        self.values.insert_unique(hash(place), cached, |cached| hash(cached.place));
        self.places.push(place);
        self.value_bytes += cost(value);
    }

    pub fn remove(&mut self, key: Key) -> Option<Arc<[u8]>> {
        self.evict(number(key))
    }

    fn evict(&mut self, place: u64) -> Option<Arc<[u8]>> {
        let found = self.values.find_entry(hash(place), |cached| cached.place == place).ok()?;
        let (Cached { position, value, .. }, _) = found.remove();
        self.value_bytes -= cost(&value);
        self.places.swap_remove(position);
        if let Some(&moved) = self.places.get(position) {
            let cached = self.values.find_mut(hash(moved), |cached| cached.place == moved);
            cached.expect("each listed value is in the table").position = position;
        }
        Some(value)
    }

    pub fn forget(&mut self, segment: u32) {
        for place in Vec::from_iter(self.places.iter().copied().filter(|place| place >> 32 == u64::from(segment))) {
            self.evict(place);
        }
    }

    /// Empties the cache unless it has had a hit since the previous call. Returns the old contents, so that the caller can free
    /// them without holding a lock.
    pub fn clear_if_useless(&mut self) -> Option<HotValues> {
        (!std::mem::take(&mut self.had_hit)).then(|| std::mem::replace(self, HotValues::new(self.limit_bytes)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Enough for 100 values.
    const LIMIT: usize = 412_000;

    /// Reads `count` values of a segment, and returns the number of hits.
    fn scan(cache: &mut HotValues, segment: u32, count: u32) -> usize {
        let is_hit = |number: &u32| {
            let key = (segment, number * 4_100);
            let value = [*number as u8; 4_000];
            let found = cache.get_all([key].into_iter()).remove(0).inspect(|found| assert_eq!(found[..], value));
            if found.is_none() {
                cache.offer(key, &value);
            }
            assert!(cache.bytes() <= LIMIT);
            found.is_some()
        };
        (0..count).filter(is_hit).count()
    }

    #[test]
    fn a_single_scan_is_not_cached_and_a_repeated_one_is_even_if_it_does_not_fit() {
        let mut cache = HotValues::new(LIMIT);
        scan(&mut cache, 1, 200);
        assert!(cache.bytes() < LIMIT / 20);
        scan(&mut cache, 1, 200);
        assert!((0..10).all(|_| 90 <= scan(&mut cache, 1, 200)));
    }

    #[test]
    fn a_full_cache_adapts_to_other_values() {
        let mut cache = HotValues::new(LIMIT);
        (0..2).for_each(|_| _ = scan(&mut cache, 1, 200));
        assert!((0..100).any(|_| 40 <= scan(&mut cache, 2, 50)));
        cache.forget(2);
        assert_eq!(scan(&mut cache, 2, 50), 0);
    }

    #[test]
    fn overwritten_values_make_room_for_their_successors() {
        let mut cache = HotValues::new(LIMIT);
        (0..50).for_each(|number| cache.insert((1, number * 4_100), &[number as u8; 4_000]));
        let bytes = cache.bytes();
        for (segment, number) in (2..20).flat_map(|segment| (0..25).map(move |number| (segment, number))) {
            assert!(cache.remove((segment - 1, number * 4_100)).is_some());
            cache.insert((segment, number * 4_100), &[number as u8; 4_000]);
        }
        assert_eq!((cache.bytes(), scan(&mut cache, 1, 50), scan(&mut cache, 19, 50)), (bytes, 25, 25));
    }

    #[test]
    fn repeated_scans_admit_more_tiny_values_than_there_are_fingerprints() {
        let mut cache = HotValues::new(LIMIT);
        for key in (0..30).flat_map(|_| (0..3_500).map(|number| (1, number * 50))) {
            if cache.get(number(key)).is_none() {
                cache.offer(key, &[7; 8]);
            }
        }
        assert!(3_300 < cache.places.len(), "{}", cache.places.len());
    }

    #[test]
    fn only_hits_keep_the_memory() {
        let mut cache = HotValues::new(LIMIT);
        (0..3).for_each(|_| _ = scan(&mut cache, 1, 10));
        assert!(cache.clear_if_useless().is_none());
        scan(&mut cache, 2, 10);
        cache.clear_if_useless();
        assert_eq!(cache.bytes(), 0);
    }
}

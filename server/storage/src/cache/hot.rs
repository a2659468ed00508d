//! A cache of large values that are read repeatedly. A hit saves a system call and a checksum.
//!
//! A value is admitted at its second read, so a single scan costs no memory. A full cache admits only a few of those.
//! Otherwise a repeated scan that is larger than the cache would evict each value before it needs that value again.

use bytes::Bytes;

use super::{Key, Read, cost, hash, number};

/// The table of values that were read once has one byte for this many bytes of the cache.
const BYTES_PER_FINGERPRINT: usize = 256;
/// A full cache admits one of this many values.
const ADMISSION_INTERVAL: u32 = 32;

#[derive(Default)]
pub(crate) struct HotValues {
    limit_bytes: usize,
    values: Read,
    /// A lossy hash table of the locations that were read. It is allocated on first use.
    fingerprints: Vec<u8>,
    /// The number of values that were rejected since the full cache last admitted one.
    rejected: u32,
    had_hit: bool,
}

impl HotValues {
    pub fn new(limit_bytes: usize) -> HotValues {
        let mut cache = HotValues { limit_bytes, ..HotValues::default() };
        cache.values.room.limit_bytes = limit_bytes - limit_bytes / BYTES_PER_FINGERPRINT;
        cache
    }

    pub fn bytes(&self) -> usize {
        self.values.room.bytes + self.fingerprints.len()
    }

    pub fn get(&mut self, key: Key) -> Option<Bytes> {
        let value = self.values.get(number(key)).cloned();
        self.had_hit |= value.is_some();
        value
    }

    /// Records that a value was read from the WAL, and caches a copy if it is admitted.
    pub fn offer(&mut self, key: Key, value: &[u8]) {
        let (slots, hash) = (self.limit_bytes / BYTES_PER_FINGERPRINT, hash(number(key)));
        if slots == 0 {
            return;
        }
        self.fingerprints.resize(slots, 0);
        let fingerprint = ((hash >> 56) as u8).max(1);
        if std::mem::replace(&mut self.fingerprints[hash as usize % slots], fingerprint) != fingerprint {
            return;
        }
        let is_full = self.values.room.limit_bytes < self.values.room.bytes + cost(value);
        self.rejected = if is_full { (self.rejected + 1) % ADMISSION_INTERVAL } else { 0 };
        // Another reader may have offered the same value in the meantime.
        if self.rejected == 0 && self.values.get(number(key)).is_none() {
            self.values.insert(key, value);
        }
    }

    pub fn forget(&mut self, segment: u32) {
        self.values.forget(segment);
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
            let (key, value) = ((segment, number * 4_100), [*number as u8; 4_000]);
            let found = cache.get(key).inspect(|found| assert_eq!(found[..], value));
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
    fn only_hits_keep_the_memory() {
        let mut cache = HotValues::new(LIMIT);
        (0..3).for_each(|_| _ = scan(&mut cache, 1, 10));
        assert!(cache.clear_if_useless().is_none());
        scan(&mut cache, 2, 10);
        cache.clear_if_useless();
        assert_eq!(cache.bytes(), 0);
    }
}

//! The space that each key and its history take.

use core::ops::Bound;

use crate::revision::At;
use crate::store::Store;

/// The stored versions of one key. Like [`Store::usage`], it counts the key's length once for each version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyUsage {
    /// The size of the key and its current value, or `None` if the key is deleted.
    pub current_bytes: Option<u64>,
    /// The number of older versions and tombstones that have not been compacted.
    pub history_versions: u64,
    /// The size of their keys and values.
    pub history_bytes: u64,
}

impl Store {
    /// Calls `each` in key order for every key that starts with `prefix` and has a stored version.
    pub fn each_key_usage(&self, prefix: &[u8], mut each: impl FnMut(&[u8], KeyUsage)) {
        let entries = self.keys.scan(Some(prefix), Bound::Unbounded, |_| true);
        for (key, history) in entries.take_while(|(key, _)| key.starts_with(prefix)) {
            let mut usage = KeyUsage::default();
            let latest = history.latest().at;
            for stored in history.kept(At::BEFORE_ALL, self.compacted) {
                let bytes = key.len() as u64 + u64::from(stored.version.value().len);
                if stored.at == latest && stored.version.is_live() {
                    usage.current_bytes = Some(bytes);
                } else {
                    usage.history_versions += 1;
                    usage.history_bytes += bytes;
                }
            }
            if usage != KeyUsage::default() {
                each(key, usage);
            }
        }
    }
}

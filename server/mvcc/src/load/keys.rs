//! The keys of a store that is being loaded, in a hash table.
//!
//! Versions arrive in random key order, so each would need a search through the whole tree. A hash table finds a key
//! with a few cache misses, and the tree is built once at the end. The hash function is not secret, so a key that
//! collides too often is kept in an ordered map instead, which bounds the cost of any set of keys.

use crate::hash;
use crate::history::History;
use crate::interval::Key;
use crate::tree::{Builder, Tree};
use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use core::hint::black_box;

/// The number of slots in which a key may be.
const PROBES_MAX: usize = if cfg!(test) { 2 } else { 16 };
const SLOTS_MIN: usize = 16;
/// The number of key bytes that one sorting pass compares. The eighth byte of the word holds their count.
const SORTED_BYTES: usize = 7;

#[derive(Clone, Copy, Default)]
struct Slot {
    hash: u32,
    /// The position in `entries` plus one, or 0 if the slot is empty.
    entry: u32,
}

pub(super) struct Keys {
    entries: Vec<(Key, History)>,
    /// At most half of the slots are used. Their number is a power of two.
    slots: Vec<Slot>,
    /// The keys that found no empty slot.
    overflow: BTreeMap<Key, Slot>,
}

impl Default for Keys {
    fn default() -> Keys {
        Keys { entries: Vec::new(), slots: vec![Slot::default(); SLOTS_MIN], overflow: BTreeMap::new() }
    }
}

impl Keys {
    /// The positions of the slots in which a key with this hash may be.
    fn probes(&self, hash: u32) -> impl Iterator<Item = usize> + use<> {
        let mask = self.slots.len() - 1;
        (0..PROBES_MAX).map(move |probe| (hash as usize).wrapping_add(probe) & mask)
    }

    fn candidates(&self, hash: u32) -> impl Iterator<Item = usize> {
        let used = self.probes(hash).map(|at| self.slots[at]).take_while(|slot| slot.entry != 0);
        used.filter(move |slot| slot.hash == hash).map(|slot| slot.entry as usize - 1)
    }

    /// Loads what the keys with these hashes need into the CPU's cache. Each loop overlaps its cache misses.
    pub fn prefetch(&self, hashes: &[u32]) {
        black_box(hashes.iter().fold(0, |all, hash| all ^ self.slots[*hash as usize & (self.slots.len() - 1)].hash));
        let found = || hashes.iter().filter_map(|hash| self.candidates(*hash).next()).map(|at| &self.entries[at]);
        black_box(found().fold(0, |all, (key, _)| all ^ key.len()));
        black_box(found().fold(0, |all, (key, _)| all ^ key[0] ^ key[key.len() - 1]));
        black_box(found().fold(0, |all, (_, history)| all ^ history.latest().at.main ^ history.dead_at()));
        black_box(found().flat_map(|(_, history)| history.open_ends()).fold(0, |all, byte| all ^ byte));
    }

    /// Returns the history of `key`, whose [`hash::key`] is `hash`.
    pub fn get_mut(&mut self, key: &[u8], hash: u32) -> Option<&mut History> {
        let found = self.candidates(hash).find(|at| *self.entries[*at].0 == *key);
        let at = found.or_else(|| self.overflow.get(key).map(|slot| slot.entry as usize - 1))?;
        Some(&mut self.entries[at].1)
    }

    /// Adds a key that is not empty and not in the table.
    pub fn insert(&mut self, key: Key, hash: u32, history: History) {
        debug_assert_eq!(hash, hash::key(&key));
        self.entries.push((key, history));
        if self.slots.len() < 2 * self.entries.len() {
            let larger = vec![Slot::default(); 2 * self.slots.len()];
            let used = core::mem::replace(&mut self.slots, larger).into_iter().filter(|slot| slot.entry != 0);
            used.chain(core::mem::take(&mut self.overflow).into_values()).for_each(|slot| self.place(slot));
        }
        self.place(Slot { hash, entry: self.entries.len().try_into().expect("a store has fewer than 2^32 keys") });
    }

    fn place(&mut self, slot: Slot) {
        match self.probes(slot.hash).find(|at| self.slots[*at].entry == 0) {
            Some(at) => self.slots[at] = slot,
            None => _ = self.overflow.insert(self.entries[slot.entry as usize - 1].0.clone(), slot),
        }
    }

    pub fn into_tree(self) -> Tree<Key, History> {
        let Keys { entries, slots, overflow } = self;
        drop((slots, overflow));
        let order = sorted(&entries);
        let mut entries = Vec::from_iter(entries.into_iter().map(Some));
        let mut tree = Builder::new();
        for (_, at) in order {
            let (key, history) = entries[at].take().expect("each position occurs once");
            tree.push(key, history);
        }
        tree.finish()
    }
}

/// Returns the positions of distinct keys in key order.
///
/// Comparing the keys themselves would cause two cache misses for each comparison. This sorts by a copy of a few bytes
/// of each key, and then sorts each group with equal bytes by the following ones.
fn sorted<T>(entries: &[(Key, T)]) -> Vec<(u64, usize)> {
    let mut order = Vec::from_iter((0..entries.len()).map(|at| (0, at)));
    let mut groups = vec![(0..order.len(), 0)];
    while let Some((range, depth)) = groups.pop() {
        let mut start = range.start;
        let group = &mut order[range];
        for (word, at) in group.iter_mut() {
            let rest = entries[*at].0.get(depth..).expect("only a repeated key ends before its group does");
            let mut bytes = [0; 8];
            let count = rest.len().min(SORTED_BYTES);
            bytes[..count].copy_from_slice(&rest[..count]);
            *word = u64::from_be_bytes(bytes) | count as u64;
        }
        group.sort_unstable_by_key(|(word, _)| *word);
        for equal in group.chunk_by(|one, other| one.0 == other.0) {
            if 1 < equal.len() {
                groups.push((start..start + equal.len(), depth + SORTED_BYTES));
            }
            start += equal.len();
        }
    }
    order
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Version;
    use crate::revision::At;
    use proptest::prelude::*;

    proptest! {
        /// Long common prefixes, zero bytes and keys that are prefixes of others are frequent here.
        #[test]
        fn every_key_is_found_and_the_tree_is_in_key_order(
            names in proptest::collection::vec((0..16usize, proptest::collection::vec(0..2u8, 1..9)), 0..300),
        ) {
            let (mut keys, mut expected) = (Keys::default(), BTreeMap::new());
            for ((zeros, rest), main) in names.into_iter().zip(1..) {
                let key = Key::from([vec![0; zeros], rest].concat());
                let hash = hash::key(&key);
                keys.prefetch(&[hash]);
                let found = keys.get_mut(&key, hash).map(|history| history.latest().at.main);
                prop_assert_eq!(found, expected.get(&key).copied());
                if found.is_none() {
                    expected.insert(key.clone(), main);
                    keys.insert(key, hash, History::one(At { main, sub: 0 }, Version::TOMBSTONE));
                }
            }
            let tree = keys.into_tree();
            let built = Vec::from_iter(tree.iter().map(|(key, history)| (key.clone(), history.latest().at.main)));
            prop_assert_eq!(built, Vec::from_iter(expected));
        }
    }
}

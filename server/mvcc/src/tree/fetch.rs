//! Binary search, and prefetching for many keys at once.
//!
//! A binary search touches the fewest cache lines, but must wait for each one before it knows the next. Searches for
//! different keys are independent, so running them in lockstep overlaps their cache misses. The writes that follow take
//! the same paths and find the data in the cache.

use super::*;
use crate::interval::Key;
use core::hint::{black_box, select_unpredictable};

/// The number of keys searched together, which is about the number of cache misses that a CPU can have outstanding.
pub const FETCHED_KEYS_MAX: usize = 16;

/// The remaining range of a binary search within a node.
#[derive(Clone, Copy)]
struct Halves {
    start: usize,
    len: usize,
}

impl Halves {
    fn middle(self) -> Option<usize> {
        (1 < self.len).then_some(self.start + self.len / 2)
    }

    fn keep(&mut self, middle: usize, lower: bool) {
        self.start = select_unpredictable(lower, self.start, middle);
        self.len -= self.len / 2;
    }
}

/// Binary search: returns the last index below `len` for which `is_above` is false, or 0 if there is none. `is_above`
/// is never called for index 0.
pub(super) fn binary_search(len: usize, is_above: impl Fn(usize) -> bool) -> usize {
    evenkeel_thresholds::steps::count();
    let mut halves = Halves { start: 0, len };
    while let Some(middle) = halves.middle() {
        halves.keep(middle, is_above(middle));
    }
    halves.start
}

impl<V: Summarize> Node<Key, V> {
    fn key(&self, at: usize) -> &[u8] {
        match self {
            Node::Leaf(entries) => &entries[at].0,
            Node::Inner(children) => &children[at].first,
        }
    }
}

impl<V: Summarize> Tree<Key, V> {
    /// Like [`Tree::get`], for a key that is about to be written. It reads the same cache lines as [`Tree::fetch`] and the write.
    pub fn get_before_write(&self, key: &[u8]) -> Option<&V> {
        let mut node = &*self.root;
        loop {
            match node {
                Node::Inner(children) => node = &children[binary_search(children.len(), |at| key < node.key(at))].node,
                Node::Leaf(entries) => {
                    return change::find_by_binary_search(entries, key).ok().map(|at| &entries[at].1);
                }
            }
        }
    }

    /// Returns the value of each of the first [`FETCHED_KEYS_MAX`] keys, or a neighbouring value if the key is absent.
    pub fn fetch(&self, keys: &[&[u8]]) -> [Option<&V>; FETCHED_KEYS_MAX] {
        let mut found = [None; FETCHED_KEYS_MAX];
        let mut searches = [(&*self.root, Halves { start: 0, len: 0 }); FETCHED_KEYS_MAX];
        let searches = &mut searches[..keys.len().min(FETCHED_KEYS_MAX)];
        // All leaves are at the same depth, so all searches finish together.
        while !searches.is_empty() && 0 < self.len && found[0].is_none() {
            searches.iter_mut().for_each(|(node, halves)| *halves = Halves { start: 0, len: node.len() });
            while searches.iter().any(|(_, halves)| halves.middle().is_some()) {
                // This tight loop lets the CPU load all of the keys in parallel. Most keys span two cache lines.
                let middles = searches.iter().filter_map(|(node, halves)| Some(node.key(halves.middle()?)));
                black_box(middles.fold(0, |all, key| all ^ key.last().map_or(0, |last| key[0] ^ last)));
                for ((node, halves), key) in searches.iter_mut().zip(keys) {
                    if let Some(middle) = halves.middle() {
                        halves.keep(middle, *key < node.key(middle));
                    }
                }
            }
            for ((node, halves), found) in searches.iter_mut().zip(&mut found) {
                match node {
                    Node::Inner(children) => *node = &children[halves.start].node,
                    Node::Leaf(entries) => *found = Some(&entries[halves.start].1),
                }
            }
        }
        found
    }
}

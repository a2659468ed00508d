//! Searching by halves, and for many keys at once.
//!
//! A search by halves touches the fewest cache lines, but waits for each before it knows the next. Searches for different keys
//! do not depend on each other: taken a step at a time, all wait together. The change that follows takes the same steps, and
//! finds everything at hand.

use super::*;
use crate::interval::Key;
use core::hint::{black_box, select_unpredictable};

/// Keys searched together: about as many lines as a processor waits for at once.
pub const FETCHED_KEYS_MAX: usize = 16;

/// What is left to search of a node.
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

/// The last of so many places of which `is_above` says no; else the first, of which it is not asked.
pub(super) fn by_halves(len: usize, is_above: impl Fn(usize) -> bool) -> usize {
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
    /// For each of the first [`FETCHED_KEYS_MAX`] keys its value, or that of the entry beside which it would be.
    pub fn fetch(&self, keys: &[&[u8]]) -> [Option<&V>; FETCHED_KEYS_MAX] {
        let mut found = [None; FETCHED_KEYS_MAX];
        let mut searches = [(&*self.root, Halves { start: 0, len: 0 }); FETCHED_KEYS_MAX];
        let searches = &mut searches[..keys.len().min(FETCHED_KEYS_MAX)];
        // All leaves are at one depth.
        while !searches.is_empty() && 0 < self.len && found[0].is_none() {
            searches.iter_mut().for_each(|(node, halves)| *halves = Halves { start: 0, len: node.len() });
            while searches.iter().any(|(_, halves)| halves.middle().is_some()) {
                // In a loop that does nothing else, the processor runs ahead to all of them.
                let middles = searches.iter().filter_map(|(node, halves)| node.key(halves.middle()?).first());
                black_box(middles.fold(0, |all, byte| all ^ byte));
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

//! Interval queries: scans that skip subtrees by their summary, and folds that use a summary instead of a subtree.

use super::*;

/// An iterator over an interval in key order that skips the subtrees whose summary `admit` rejects.
pub(crate) struct Scan<'a, K, V: Summarize, Q: ?Sized, F> {
    /// For each level, the children that remain, and whether the last of them may extend past the interval. Only the
    /// last child can.
    inner: Vec<(core::slice::Iter<'a, Child<K, V>>, bool)>,
    leaf: core::slice::Iter<'a, (K, V)>,
    to: Bound<&'a Q>,
    admit: F,
}

impl<K: Ord + Clone, V: Summarize + Clone> Tree<K, V> {
    /// Iterates over the entries from `from` to `to`, skipping every subtree whose summary `admit` rejects. Entries
    /// within a leaf are not filtered, so the caller must check each one.
    pub fn scan<'a, Q: Ord + ?Sized, F: Fn(&V::Summary) -> bool>(
        &'a self,
        from: Option<&Q>,
        to: Bound<&'a Q>,
        admit: F,
    ) -> Scan<'a, K, V, Q, F>
    where
        K: Borrow<Q>,
    {
        let mut scan = Scan { inner: Vec::new(), leaf: [].iter(), to, admit };
        scan.enter(&self.root, from, true);
        scan
    }

    /// Visits an interval. The summary of a subtree that lies completely inside is passed to `whole`, which returns
    /// true if it does not need the subtree's entries. All other entries are passed to `entry`.
    pub fn fold<Q: Ord + ?Sized, B>(
        &self,
        from: Option<&Q>,
        to: Bound<&Q>,
        state: &mut B,
        whole: impl Fn(&mut B, &V::Summary) -> bool,
        entry: impl Fn(&mut B, &K, &V),
    ) where
        K: Borrow<Q>,
    {
        fold(&self.root, from, to, state, &whole, &entry);
    }
}

fn fold<K: Borrow<Q>, V: Summarize, Q: Ord + ?Sized, B>(
    node: &Node<K, V>,
    from: Option<&Q>,
    to: Bound<&Q>,
    state: &mut B,
    whole: &impl Fn(&mut B, &V::Summary) -> bool,
    entry: &impl Fn(&mut B, &K, &V),
) {
    match node {
        Node::Leaf(entries) => {
            let start = from.map_or(0, |from| entries.partition_point(|(key, _)| key.borrow() < from));
            for (key, value) in &entries[start..] {
                if is_past(key.borrow(), to) {
                    return;
                }
                evenkeel_thresholds::steps::count();
                entry(state, key, value);
            }
        }
        Node::Inner(children) => {
            let start = from.map_or(0, |from| child_of(children, from));
            for at in start..children.len() {
                if start < at && is_past(children[at].first.borrow(), to) {
                    return;
                }
                // A bound is passed down only to the child that contains it.
                let from = if at == start { from } else { None };
                let next_is_inside = children.get(at + 1).is_some_and(|next| !is_past(next.first.borrow(), to));
                let to = if next_is_inside { Bound::Unbounded } else { to };
                let inside = from.is_none() && matches!(to, Bound::Unbounded);
                if !(inside && whole(state, &children[at].summary)) {
                    fold(&children[at].node, from, to, state, whole, entry);
                }
            }
        }
    }
}

impl<'a, K: Borrow<Q>, V: Summarize, Q: Ord + ?Sized, F: Fn(&V::Summary) -> bool> Scan<'a, K, V, Q, F> {
    /// Returns the remaining entries of the current leaf.
    pub fn rest_of_leaf(&self) -> &'a [(K, V)] {
        self.leaf.as_slice()
    }

    /// Prefetches what `touch` reads of each entry, one leaf at a time. The tight loop lets the CPU overlap the cache misses.
    pub fn prefetching(mut self, touch: impl Fn(&K, &V) -> i64) -> impl Iterator<Item = (&'a K, &'a V)> {
        core::iter::from_fn(move || {
            let is_new_leaf = self.rest_of_leaf().is_empty();
            let entry = self.next()?;
            if is_new_leaf {
                core::hint::black_box(self.rest_of_leaf().iter().fold(0, |all, (key, value)| all ^ touch(key, value)));
            }
            Some(entry)
        })
    }

    /// Descends to the first leaf that can have keys at or after `from`, and stops at a rejected subtree. Keys are
    /// compared with the end bound only if `may_end` is set, because each comparison can be a cache miss.
    fn enter(&mut self, mut node: &'a Node<K, V>, from: Option<&Q>, mut may_end: bool) {
        loop {
            match node {
                Node::Leaf(entries) => {
                    let start = from.map_or(0, |from| entries.partition_point(|(key, _)| key.borrow() < from));
                    self.leaf = self.inside(&entries[start..], may_end, |(key, _)| key).iter();
                    return;
                }
                Node::Inner(children) => {
                    let start = from.map_or(0, |from| child_of(children, from));
                    let others = self.inside(&children[start + 1..], may_end, |child| &child.first);
                    self.inner.push((others.iter(), may_end));
                    if !(self.admit)(&children[start].summary) {
                        return;
                    }
                    (node, may_end) = (&children[start].node, may_end && others.is_empty());
                }
            }
        }
    }

    fn inside<T>(&self, all: &'a [T], may_end: bool, key: impl Fn(&T) -> &K) -> &'a [T] {
        if may_end { &all[..all.partition_point(|one| !is_past(key(one).borrow(), self.to))] } else { all }
    }
}

impl<'a, K: Borrow<Q>, V: Summarize, Q: Ord + ?Sized, F: Fn(&V::Summary) -> bool> Iterator for Scan<'a, K, V, Q, F> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            evenkeel_thresholds::steps::count();
            if let Some((key, value)) = self.leaf.next() {
                return Some((key, value));
            }
            let (children, may_end) = self.inner.last_mut()?;
            let Some(child) = children.next() else {
                self.inner.pop();
                continue;
            };
            let may_end = *may_end && children.len() == 0;
            if (self.admit)(&child.summary) {
                self.enter(&child.node, None, may_end);
            }
        }
    }
}

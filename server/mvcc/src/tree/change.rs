//! Insert, update and remove. Each copies shared nodes on the way down and updates summaries on the way back up.

use super::fetch::binary_search;
use super::*;

/// The summary of the changed entry before and after a change, for updating its ancestors.
struct Delta<S> {
    old: S,
    new: S,
    /// The node was split and has a new right neighbour.
    split: bool,
}

impl<K: Ord + Clone, V: Summarize + Clone> Tree<K, V> {
    /// Calls `change` with the value of `key`, to be modified in place. If the key is absent, `change` gets `None` and
    /// may return an entry to insert, whose key must equal `key`.
    pub fn upsert<Q: Ord + ?Sized, R>(
        &mut self,
        key: &Q,
        change: impl FnOnce(Option<&mut V>) -> (Option<(K, V)>, R),
    ) -> R
    where
        K: Borrow<Q>,
    {
        let mut inserted = false;
        let (right, _, result) = upsert(&mut self.root, key, change, &mut inserted);
        self.len += usize::from(inserted);
        if let Some(right) = right {
            let left = mem::replace(&mut self.root, Arc::new(Node::Inner(Vec::new())));
            let left = child(left);
            self.root = Arc::new(Node::Inner(alloc::vec![left, right]));
        }
        result
    }

    /// Calls `change` with the entries of each leaf whose summary `admit` accepts, in key order, until it returns false.
    /// It must not change the keys. Unlike an update of each key, this compares no keys and recomputes each summary once.
    pub fn update_leaves(
        &mut self,
        admit: impl Fn(&V::Summary) -> bool,
        mut change: impl FnMut(&mut [(K, V)]) -> bool,
    ) {
        if admit(&self.summary()) {
            update_leaves(&mut self.root, &admit, &mut change);
        }
    }

    /// Removes `key` and returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.get(key)?; // An absent key must not copy a path.
        let removed = remove(&mut self.root, key);
        self.len -= 1;
        while let Node::Inner(children) = &*self.root {
            match children.len() {
                0 => self.root = Arc::new(Node::Leaf(Vec::new())),
                1 => self.root = Arc::clone(&children[0].node),
                _ => break,
            }
        }
        Some(removed)
    }
}

fn update_leaves<K: Clone, V: Summarize + Clone>(
    node: &mut Arc<Node<K, V>>,
    admit: &impl Fn(&V::Summary) -> bool,
    change: &mut impl FnMut(&mut [(K, V)]) -> bool,
) -> bool {
    match Arc::make_mut(node) {
        Node::Leaf(entries) => change(entries),
        Node::Inner(children) => children.iter_mut().filter(|child| admit(&child.summary)).all(|child| {
            let continues = update_leaves(&mut child.node, admit, change);
            child.summary = child.node.summary();
            continues
        }),
    }
}

/// Creates the parent's entry for a new node.
fn child<K: Clone, V: Summarize>(node: Arc<Node<K, V>>) -> Child<K, V> {
    let first = match &*node {
        Node::Leaf(entries) => entries[0].0.clone(),
        Node::Inner(children) => children[0].first.clone(),
    };
    Child { first, summary: node.summary(), node }
}

type Upserted<K, V, R> = (Option<Child<K, V>>, Delta<<V as Summarize>::Summary>, R);

fn upsert<K: Ord + Clone + Borrow<Q>, V: Summarize + Clone, Q: Ord + ?Sized, R>(
    node: &mut Arc<Node<K, V>>,
    key: &Q,
    change: impl FnOnce(Option<&mut V>) -> (Option<(K, V)>, R),
    inserted: &mut bool,
) -> Upserted<K, V, R> {
    match Arc::make_mut(node) {
        Node::Leaf(entries) => match find_by_binary_search(entries, key) {
            Ok(found) => {
                let value = &mut entries[found].1;
                let old = value.summarize();
                let (_, result) = change(Some(value));
                (None, Delta { old, new: value.summarize(), split: false }, result)
            }
            Err(place) => {
                let (entry, result) = change(None);
                let Some(entry) = entry else {
                    return (None, Delta { old: V::Summary::empty(), new: V::Summary::empty(), split: false }, result);
                };
                debug_assert!(entry.0.borrow() == key, "an entry is inserted under its own key");
                *inserted = true;
                let new = entry.1.summarize();
                let right =
                    insert_at(entries, place, entry, leaf_max()).map(|right| child(Arc::new(Node::Leaf(right))));
                let split = right.is_some();
                (right, Delta { old: V::Summary::empty(), new, split }, result)
            }
        },
        Node::Inner(children) => {
            let at = binary_search(children.len(), |at| key < children[at].first.borrow());
            let below = &mut children[at];
            let (right, delta, result) = upsert(&mut below.node, key, change, inserted);
            if delta.split || !below.summary.replace(&delta.old, &delta.new) {
                below.summary = below.node.summary();
            }
            let delta = Delta { split: false, ..delta };
            let Some(right) = right else { return (None, delta, result) };
            match insert_at(children, at + 1, right, inner_max()) {
                None => (None, delta, result),
                Some(right) => (Some(child(Arc::new(Node::Inner(right)))), Delta { split: true, ..delta }, result),
            }
        }
    }
}

/// Like [`find`], but uses binary search, which reads the cache lines that [`Tree::fetch`] has prefetched.
pub(super) fn find_by_binary_search<K: Borrow<Q>, V, Q: Ord + ?Sized>(
    entries: &[(K, V)],
    key: &Q,
) -> Result<usize, usize> {
    let at = binary_search(entries.len(), |at| key < entries[at].0.borrow());
    match entries.get(at).map(|(found, _)| key.cmp(found.borrow())) {
        Some(Ordering::Equal) => Ok(at),
        Some(Ordering::Greater) => Err(at + 1),
        Some(Ordering::Less) | None => Err(at),
    }
}

/// Inserts at `place`; when the node is full, returns its new right neighbour.
fn insert_at<T>(items: &mut Vec<T>, place: usize, item: T, max: usize) -> Option<Vec<T>> {
    if items.len() < max {
        reserve(items);
        items.insert(place, item);
        return None;
    }
    if place == items.len() {
        let mut right = Vec::with_capacity(GROWTH);
        right.push(item);
        return Some(right);
    }
    let mut right = items.split_off(max / 2);
    items.shrink_to(items.len() + GROWTH);
    let (half, place) = if place <= max / 2 { (items, place) } else { (&mut right, place - max / 2) };
    reserve(half);
    half.insert(place, item);
    Some(right)
}

fn reserve<T>(items: &mut Vec<T>) {
    if items.len() == items.capacity() {
        items.reserve_exact(GROWTH);
    }
}

/// Removes a key that must exist.
fn remove<K: Ord + Clone + Borrow<Q>, V: Summarize + Clone, Q: Ord + ?Sized>(node: &mut Arc<Node<K, V>>, key: &Q) -> V {
    match Arc::make_mut(node) {
        Node::Leaf(entries) => {
            let found = find(entries, key).expect("the key was found before");
            let (_, value) = entries.remove(found);
            entries.shrink_to(entries.len() + GROWTH);
            value
        }
        Node::Inner(children) => {
            let at = child_of(children, key);
            let below = &mut children[at];
            let removed = remove(&mut below.node, key);
            if !below.summary.replace(&removed.summarize(), &V::Summary::empty()) {
                below.summary = below.node.summary();
            }
            rebalance(children, at);
            removed
        }
    }
}

/// Drops a child that became empty; merges one that became small with a neighbour when both fit in one node.
fn rebalance<K: Ord + Clone, V: Summarize + Clone>(children: &mut Vec<Child<K, V>>, at: usize) {
    let len = children[at].node.len();
    if len == 0 {
        children.remove(at);
        return;
    }
    let max = if matches!(*children[at].node, Node::Leaf(_)) { leaf_max() } else { inner_max() };
    if max / 4 < len {
        return;
    }
    // A merged node stays at least a quarter empty, so that the next insert does not split it again.
    let fits = |a: usize, b: usize| children[a].node.len() + children[b].node.len() <= max * 3 / 4;
    if at + 1 < children.len() && fits(at, at + 1) {
        merge(children, at);
    } else if 0 < at && fits(at - 1, at) {
        merge(children, at - 1);
    }
}

/// Moves the entries of child `left + 1` to the end of child `left`.
fn merge<K: Ord + Clone, V: Summarize + Clone>(children: &mut Vec<Child<K, V>>, left: usize) {
    let right = children.remove(left + 1);
    let left = &mut children[left];
    left.summary.join(&right.summary);
    match (Arc::make_mut(&mut left.node), Arc::unwrap_or_clone(right.node)) {
        (Node::Leaf(entries), Node::Leaf(more)) => {
            entries.reserve_exact(more.len());
            entries.extend(more);
        }
        (Node::Inner(children), Node::Inner(mut more)) => {
            // The first moved child had no separator of its own, so it takes that of its former parent.
            more[0].first = right.first;
            children.reserve_exact(more.len());
            children.extend(more);
        }
        _ => unreachable!("neighbours are at the same depth"),
    }
}

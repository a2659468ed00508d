//! The sizes of the index's nodes. They affect only speed and memory. With tiny nodes, a few keys make a deep tree.

use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The usual number of entries in a full leaf. It is small because copying a leaf updates the reference count of every key.
#[doc(hidden)]
pub const LEAF_DEFAULT: usize = 32;

static LEAF_MAX: AtomicUsize = AtomicUsize::new(if cfg!(test) { 4 } else { LEAF_DEFAULT });

/// Lowers the size of a leaf for the whole process. A test calls this before it creates a store.
#[doc(hidden)]
pub fn lower_leaf_max(entries: usize) {
    LEAF_MAX.fetch_min(entries.max(4), Relaxed);
}

/// The maximum number of entries in a leaf.
pub(crate) fn leaf_max() -> usize {
    LEAF_MAX.load(Relaxed)
}

/// The maximum number of children of an inner node.
pub(crate) fn inner_max() -> usize {
    (leaf_max() / 2).max(4)
}

/// The maximum number of versions in a pack. A lookup decodes the pack from its start.
pub(crate) fn packed_max() -> usize {
    (leaf_max() / 2).max(3)
}

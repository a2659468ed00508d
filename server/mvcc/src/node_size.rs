//! The sizes of the index's nodes. They affect only speed and memory. With tiny nodes, a few keys make a deep tree.

use evenkeel_thresholds::INDEX_LEAF;

/// The usual number of entries in a full leaf.
#[doc(hidden)]
pub const LEAF_DEFAULT: usize = evenkeel_thresholds::LEAF_DEFAULT;

/// Lowers the size of a leaf for the whole process. A test calls this before it creates a store.
#[doc(hidden)]
pub fn lower_leaf_max(entries: usize) {
    INDEX_LEAF.set(entries.min(INDEX_LEAF.get()));
}

/// The maximum number of entries in a leaf.
pub(crate) fn leaf_max() -> usize {
    if cfg!(test) { INDEX_LEAF.least } else { INDEX_LEAF.get() }
}

/// The maximum number of children of an inner node.
pub(crate) fn inner_max() -> usize {
    (leaf_max() / 2).max(4)
}

/// The maximum number of versions in a pack. A lookup decodes the pack from its start.
pub(crate) fn packed_max() -> usize {
    (leaf_max() / 2).max(3)
}

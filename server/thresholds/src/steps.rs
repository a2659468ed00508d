//! Counts the steps of the cores' searches, so that a test can compare the work at two sizes without measuring time.
//!
//! Only builds with debug assertions count. Threads can lose each other's steps, so the test uses only one.

use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};

static STEPS: AtomicUsize = AtomicUsize::new(0);

/// Counts the visit of one key, version, event, watcher or permission.
#[inline(always)]
pub fn count() {
    if cfg!(debug_assertions) {
        STEPS.store(STEPS.load(Relaxed).wrapping_add(1), Relaxed);
    }
}

/// Returns the steps of this process since the last call.
pub fn take() -> usize {
    STEPS.swap(0, Relaxed)
}

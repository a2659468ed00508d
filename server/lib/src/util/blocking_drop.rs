//! A wrapper for values that are slow to drop, so that dropping them does not stall other tasks.
//!
//! An example is a pinned copy of a large store, which has become the only owner of every node that has changed since
//! it was pinned. Freeing those nodes takes about 100 ms. During that time, other worker threads cannot steal the task
//! that this thread woke last.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use crate::env::Clock;

/// Drops its value in `block_in_place`, so that other tasks keep running.
pub struct BlockingDrop<T> {
    value: Option<T>,
    /// `None` if the value is small.
    clock: Option<Arc<dyn Clock>>,
}

impl<T> BlockingDrop<T> {
    /// Wraps a value. Unless `is_large` is set, it is dropped normally.
    pub fn new(clock: &Arc<dyn Clock>, is_large: bool, value: T) -> BlockingDrop<T> {
        BlockingDrop { value: Some(value), clock: is_large.then(|| clock.clone()) }
    }
}

impl<T> Deref for BlockingDrop<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.value.as_ref().expect("the value is present until the drop")
    }
}

impl<T> DerefMut for BlockingDrop<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.value.as_mut().expect("the value is present until the drop")
    }
}

impl<T> Drop for BlockingDrop<T> {
    fn drop(&mut self) {
        if let Some(clock) = &self.clock {
            clock.block_in_place(&mut || self.value = None);
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;
    use crate::env::real::clock::RealClock;

    /// Its drop blocks until another task sends a message.
    struct Slow(mpsc::Receiver<()>);

    impl Drop for Slow {
        fn drop(&mut self) {
            self.0.recv_timeout(Duration::from_secs(30)).expect("the other task has run");
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn the_task_that_was_woken_last_does_not_wait_for_the_drop() {
        let owner = tokio::spawn(async {
            let clock = Arc::new(RealClock::new()) as Arc<dyn Clock>;
            let (ran, has_run) = mpsc::channel();
            let _slow = BlockingDrop::new(&clock, true, Slow(has_run));
            tokio::spawn(async move { ran.send(()) });
        });
        owner.await.unwrap();
    }
}

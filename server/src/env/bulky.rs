//! A value that may take long to drop, wherever and however its owner ends.
//!
//! A pinned copy of a large store is such: it has become the only owner of every node that was changed meanwhile. Freeing those
//! takes a tenth of a second, and the task that its thread has woken last cannot be taken by another one.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use super::Clock;

/// Drops its value while other tasks go on.
pub struct Bulky<T> {
    value: Option<T>,
    /// None when the value is small after all.
    clock: Option<Arc<dyn Clock>>,
}

impl<T> Bulky<T> {
    /// If it is not `large`, it is dropped as any other.
    pub fn new(clock: &Arc<dyn Clock>, is_large: bool, value: T) -> Bulky<T> {
        Bulky { value: Some(value), clock: is_large.then(|| clock.clone()) }
    }
}

impl<T> Deref for Bulky<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.value.as_ref().expect("it is there until the drop")
    }
}

impl<T> DerefMut for Bulky<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.value.as_mut().expect("it is there until the drop")
    }
}

impl<T> Drop for Bulky<T> {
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
    use crate::env::clock::RealClock;

    /// Its drop lasts until it hears from another task.
    struct Slow(mpsc::Receiver<()>);

    impl Drop for Slow {
        fn drop(&mut self) {
            self.0.recv_timeout(Duration::from_secs(30)).expect("the other task has run");
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn the_task_that_was_woken_last_does_not_wait_for_the_drop() {
        let owner = tokio::spawn(async {
            let (clock, (ran, has_run)) = (Arc::new(RealClock::new()) as Arc<dyn Clock>, mpsc::channel());
            let _slow = Bulky::new(&clock, true, Slow(has_run));
            tokio::spawn(async move { ran.send(()) });
        });
        owner.await.unwrap();
    }
}

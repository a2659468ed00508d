//! Batches concurrent linearizable reads into a single driver input.
//!
//! A read joins the group that is currently queued for the driver. The driver closes a group before it requests a read
//! index, so every read in the group started before that request.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::task::{Context, Poll, Waker};

use evenkeel_raft::Index;
use evenkeel_types::thresholds;

use crate::error::RequestError;

#[derive(Default)]
struct Group {
    /// One for each read.
    wakers: Vec<Option<Waker>>,
    is_closed: bool,
    outcome: Option<Result<Index, RequestError>>,
}

fn lock(group: &Mutex<Group>) -> MutexGuard<'_, Group> {
    group.lock().expect("not poisoned")
}

/// The driver's end of a read group. If it is dropped without a result, the reads fail with `Stopped`.
pub struct Readers(Arc<Mutex<Group>>);

/// Resolves to the index that one read must wait for.
pub struct Reader {
    group: Arc<Mutex<Group>>,
    place: usize,
}

/// The group that was most recently queued for the driver.
#[derive(Default)]
pub(super) struct Newest(Mutex<Weak<Mutex<Group>>>);

impl Newest {
    pub(super) fn join(&self) -> Option<Reader> {
        let group = self.0.lock().expect("not poisoned").upgrade()?;
        let mut open = lock(&group);
        let place = Some(open.wakers.len()).filter(|place| !open.is_closed && *place < thresholds::READ_GROUP.get())?;
        open.wakers.push(None);
        drop(open);
        Some(Reader { group, place })
    }

    pub(super) fn set(&self, first: &Reader) {
        *self.0.lock().expect("not poisoned") = Arc::downgrade(&first.group);
    }
}

impl Readers {
    /// Creates a group that contains one read.
    pub fn begin() -> (Readers, Reader) {
        let group = Arc::new(Mutex::new(Group { wakers: vec![None], ..Group::default() }));
        (Readers(group.clone()), Reader { group, place: 0 })
    }

    /// Closes the group to further reads, and returns how many have joined.
    pub fn close(&self) -> usize {
        let mut group = lock(&self.0);
        group.is_closed = true;
        group.wakers.len()
    }

    /// The number of reads that have not been canceled.
    pub fn left(&self) -> usize {
        Arc::strong_count(&self.0) - 1
    }

    /// Completes all reads in the group. Only the first result counts.
    pub fn answer(&self, outcome: Result<Index, RequestError>) {
        let mut group = lock(&self.0);
        group.is_closed = true;
        group.outcome.get_or_insert(outcome);
        let wakers = std::mem::take(&mut group.wakers);
        drop(group);
        wakers.into_iter().flatten().for_each(Waker::wake);
    }
}

impl Drop for Readers {
    fn drop(&mut self) {
        self.answer(Err(RequestError::Stopped));
    }
}

impl Future for Reader {
    type Output = Result<Index, RequestError>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut group = lock(&self.group);
        if let Some(outcome) = group.outcome {
            return Poll::Ready(outcome);
        }
        group.wakers[self.place] = Some(cx.waker().clone());
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn no_read_joins_a_group_that_the_driver_has_seen() {
        let newest = Newest::default();
        let (readers, first) = Readers::begin();
        newest.set(&first);
        let second = newest.join().expect("it is open");
        assert_eq!(readers.close(), 2);
        assert!(newest.join().is_none());
        readers.answer(Ok(Index(7)));
        drop(readers);
        assert_eq!([first, second].map(FutureExt::now_or_never), [Some(Ok(Index(7))); 2]);
        let (_, alone) = Readers::begin();
        assert_eq!(alone.now_or_never(), Some(Err(RequestError::Stopped)));
    }
}

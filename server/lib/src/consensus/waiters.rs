//! Tracks requests that are waiting for their entries to be applied, and the term in which each was proposed.
//!
//! A proposal given to the leader of term *t*, whether locally or by forwarding, can be appended only in term *t*,
//! because the Raft core drops forwarded proposals from other terms. The terms of committed entries never decrease. So
//! if this member applies an entry of a later term without having applied the proposal, **the proposal is definitely
//! lost**, and it can be proposed again with no risk of being applied twice. This is how a request survives the failure
//! of its leader: it is retried with the next one.
//!
//! Installing a Raft snapshot skips entries without revealing them. Proposals made up to the term of the snapshot's
//! last entry therefore remain in doubt, and their clients get a timeout. The same happens to a proposal whose message
//! was lost, as long as the leader does not change.

use std::ops::RangeInclusive;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Poll, Waker};
use std::time::Duration;

use evenkeel_mvcc::{Error, Response};
use evenkeel_raft::{Data, Term};
use hashbrown::HashTable;

use crate::error::RequestError;
use crate::state::values::Pin;

/// The table is not shrunk unless its capacity exceeds this many requests.
const CAPACITY_MIN: usize = 256;
/// Proposals are similar in size if their sizes have the same number of bits, up to this many classes.
const SIZE_CLASSES: usize = 24;

/// The result of an applied request.
#[derive(Debug)]
pub struct Reply {
    /// The state machine's result.
    pub result: Result<Response, Error>,
    /// The store's revision after the request was applied.
    pub revision: i64,
    /// Keeps the values in the result readable, even if a compaction frees them.
    pub pin: Option<Pin>,
}

impl Reply {
    /// A successful reply that carries no data.
    pub(crate) fn done(revision: i64) -> Reply {
        Reply { result: Ok(Response::Compact), revision, pin: None }
    }
}

/// The outcome of a request, as delivered to its caller.
pub type Answer = Result<Reply, RequestError>;

struct Waiter {
    id: u64,
    answer: Option<Answer>,
    waker: Option<Waker>,
    deadline: Duration,
    proposed: Option<Proposed>,
}

impl Waiter {
    /// Stores the result unless there already is one, and returns the waker to wake.
    fn take(&mut self, answer: Answer) -> Option<Waker> {
        self.answer.get_or_insert(answer);
        self.proposed = None;
        self.waker.take()
    }

    fn answer(&mut self, answer: Answer) {
        self.take(answer).into_iter().for_each(Waker::wake);
    }
}

struct Proposed {
    /// The term of the leader that the proposal was given to.
    term: Term,
    /// The payload for a retry, or `None` if the proposal is valid in that term only.
    again: Option<Data>,
}

impl Proposed {
    /// The size of the payload, or 0 if it is unknown.
    fn bytes(&self) -> usize {
        self.again.as_ref().map_or(0, |data| data.len())
    }

    fn size_class(&self) -> usize {
        (self.bytes().checked_ilog2().unwrap_or(0) as usize).min(SIZE_CLASSES - 1)
    }
}

/// A proposal that will never be applied.
#[derive(Debug, PartialEq, Eq)]
pub struct Lost {
    /// The request ID.
    pub id: u64,
    /// The payload to propose again, or `None` if the proposal was valid in its original term only.
    pub again: Option<Data>,
}

/// This member's pending requests, by ID.
#[derive(Default)]
pub struct Waiters {
    open: Mutex<HashTable<Waiter>>,
    has_stopped: AtomicBool,
    /// The ID of the last applied proposal of each size class.
    last_applied: [AtomicU64; SIZE_CLASSES],
}

/// IDs are sequential and complete in order. The table picks a bucket from the low bits of the hash, so consecutive IDs
/// stay adjacent in memory. It uses the top seven bits as a tag, so the low bits are mixed into those too.
fn hash(id: u64) -> u64 {
    id ^ id << 57
}

fn find(open: &mut HashTable<Waiter>, id: u64) -> Option<&mut Waiter> {
    open.find_mut(hash(id), |waiter| waiter.id == id)
}

/// Returns the waiters that match `meant`, oldest first, so that behavior does not depend on the table's order.
fn in_order(open: &mut HashTable<Waiter>, meant: impl Fn(&Waiter) -> bool) -> Vec<&mut Waiter> {
    let mut waiters = Vec::from_iter(open.iter_mut().filter(|waiter| meant(waiter)));
    waiters.sort_unstable_by_key(|waiter| waiter.id);
    waiters
}

impl Waiters {
    /// Registers the only waiter for request `id`.
    pub fn add(&self, id: u64, deadline: Duration) {
        let waiter = Waiter { id, answer: None, waker: None, deadline, proposed: None };
        self.open().entry(hash(id), |waiter| waiter.id == id, |waiter| hash(waiter.id)).insert(waiter);
    }

    /// Removes and returns the result of request `id` once it is available.
    pub fn poll(&self, id: u64, waker: &Waker) -> Poll<Answer> {
        let mut open = self.open();
        let Ok(mut waiter) = open.find_entry(hash(id), |waiter| waiter.id == id) else {
            return Poll::Ready(Err(RequestError::Stopped));
        };
        if waiter.get().answer.is_some() || self.has_stopped.load(Ordering::Acquire) {
            return Poll::Ready(waiter.remove().0.answer.unwrap_or(Err(RequestError::Stopped)));
        }
        waiter.get_mut().waker = Some(waker.clone());
        Poll::Pending
    }

    /// Fails the requests whose deadlines have passed, and returns the next deadline.
    pub fn time_out(&self, now: Duration) -> Duration {
        let mut open = self.open();
        if CAPACITY_MIN.max(8 * open.len()) < open.capacity() {
            open.shrink_to(CAPACITY_MIN / 2, |waiter| hash(waiter.id));
        }
        for waiter in in_order(&mut open, |waiter| waiter.deadline <= now) {
            waiter.answer(Err(RequestError::Timeout));
        }
        open.iter().map(|waiter| waiter.deadline).filter(|later| now < *later).min().unwrap_or(Duration::MAX)
    }

    /// Fails all current and future waiters with `Stopped`.
    pub fn stop(&self) {
        self.has_stopped.store(true, Ordering::Release);
        in_order(&mut self.open(), |_| true).into_iter().for_each(|waiter| waiter.answer(Err(RequestError::Stopped)));
    }

    /// Unregisters the waiter for request `id`.
    pub fn forget(&self, id: u64) {
        if let Ok(waiter) = self.open().find_entry(hash(id), |waiter| waiter.id == id) {
            waiter.remove();
        }
    }

    /// The number of registered waiters.
    pub(crate) fn count(&self) -> usize {
        self.open().len()
    }

    /// Whether a caller is still waiting for request `id`.
    pub fn awaits(&self, id: u64) -> bool {
        find(&mut self.open(), id).is_some_and(|waiter| waiter.answer.is_none())
    }

    /// Delivers the result of request `id`, if a caller is waiting for it.
    pub fn answer(&self, id: u64, answer: Answer) {
        self.answer_all([(id, answer)]);
    }

    /// Delivers several results. Callers are woken after the lock is released, because each of them takes it at once.
    pub fn answer_all(&self, answers: impl IntoIterator<Item = (u64, Answer)>) {
        let mut open = self.open();
        let wakers = answers.into_iter().filter_map(|(id, answer)| {
            let waiter = find(&mut open, id)?;
            if let (Some(proposed), Ok(_)) = (&waiter.proposed, &answer) {
                self.last_applied[proposed.size_class()].store(id, Ordering::Relaxed);
            }
            waiter.take(answer)
        });
        let wakers = Vec::from_iter(wakers);
        drop(open);
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Fails all requests that have already been proposed. Used when this member cannot wait to learn their outcome.
    pub fn give_up(&self, error: RequestError) {
        for waiter in in_order(&mut self.open(), |waiter| waiter.proposed.is_some()) {
            waiter.answer(Err(error));
        }
    }

    /// Records that request `id` was given to the leader of `term`.
    pub fn proposed(&self, id: u64, term: Term, again: Option<Data>) {
        if let Some(waiter) = find(&mut self.open(), id).filter(|waiter| waiter.answer.is_none()) {
            waiter.proposed = Some(Proposed { term, again });
        }
    }

    /// The IDs from the oldest to the newest request that was given to the leader of `term` and still has no result, and the size of
    /// the oldest. That is 0 if it is unknown.
    ///
    /// It omits those that a later request of a similar or larger size has overtaken, because the link that lost them works again.
    pub fn pending_proposals(&self, term: Term) -> Option<(RangeInclusive<u64>, usize)> {
        let pending = |waiter: &Waiter| {
            let proposed = waiter.proposed.as_ref().filter(|proposed| proposed.term == term)?;
            let mut applied = self.last_applied[proposed.size_class()..].iter();
            let is_overtaken = applied.any(|id| waiter.id < id.load(Ordering::Relaxed));
            (!is_overtaken).then(|| (waiter.id, proposed.bytes()))
        };
        let open = self.open();
        let (oldest, bytes) = open.iter().filter_map(pending).min()?;
        let (newest, _) = open.iter().filter_map(pending).max()?;
        Some((oldest..=newest, bytes))
    }

    /// Called after an entry of `term` is applied. Returns the pending proposals of earlier terms, each only once.
    pub fn lost_before(&self, term: Term) -> Vec<Lost> {
        self.take_proposed(|of| of < term)
    }

    /// Called when a Raft snapshot replaces entries up to `term`. Proposals up to that term have an unknown outcome and
    /// are never retried.
    pub fn in_doubt_until(&self, term: Term) {
        self.take_proposed(|of| of <= term);
    }

    fn take_proposed(&self, of: impl Fn(Term) -> bool) -> Vec<Lost> {
        let mut open = self.open();
        let lost = in_order(&mut open, |waiter| waiter.proposed.as_ref().is_some_and(|proposed| of(proposed.term)));
        lost.into_iter()
            .map(|waiter| Lost { id: waiter.id, again: waiter.proposed.take().and_then(|it| it.again) })
            .collect()
    }

    fn open(&self) -> std::sync::MutexGuard<'_, HashTable<Waiter>> {
        self.open.lock().expect("not poisoned")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proposed(terms: &[u64]) -> Waiters {
        let waiters = Waiters::default();
        let ids = 1..=terms.len() as u64;
        ids.clone().for_each(|id| waiters.add(id, Duration::from_secs(id)));
        ids.zip(terms).for_each(|(id, term)| waiters.proposed(id, Term(*term), Some([id as u8].into())));
        waiters
    }

    fn lost(waiters: &Waiters, term: u64) -> Vec<u64> {
        waiters.lost_before(Term(term)).into_iter().map(|lost| lost.id).collect()
    }

    #[test]
    fn a_proposal_is_lost_once_and_only_when_a_later_term_was_applied() {
        let waiters = proposed(&[3, 4, 5]);
        assert!(lost(&waiters, 3).is_empty());
        assert_eq!(lost(&waiters, 5), [1, 2]);
        assert!(lost(&waiters, 5).is_empty());
        waiters.proposed(1, Term(5), Some([1].into()));
        assert_eq!(lost(&waiters, 6), [1, 3]);
    }

    #[test]
    fn what_was_answered_or_never_left_is_not_lost() {
        let waiters = proposed(&[3, 3]);
        waiters.add(9, Duration::MAX);
        waiters.answer(1, Err(RequestError::NotLeader));
        waiters.forget(2);
        assert!(lost(&waiters, 9).is_empty());
        assert!(waiters.awaits(9) && !waiters.awaits(1) && !waiters.awaits(2));
    }

    #[test]
    fn only_a_later_proposal_that_is_not_much_smaller_overtakes_a_pending_one() {
        let waiters = Waiters::default();
        for (id, bytes) in (1..).zip([2_000, 2_000, 100, 1_500, 2_000]) {
            waiters.add(id, Duration::MAX);
            waiters.proposed(id, Term(1), Some(vec![0; bytes].into()));
        }
        for (applied, pending) in [(1, 2..=5), (3, 2..=5), (4, 5..=5)] {
            waiters.answer(applied, Ok(Reply::done(1)));
            assert_eq!(waiters.pending_proposals(Term(1)), Some((pending, 2_000)));
        }
    }

    #[test]
    fn only_what_was_proposed_is_given_up() {
        let waiters = proposed(&[3]);
        waiters.add(9, Duration::MAX);
        waiters.give_up(RequestError::Timeout);
        assert!(matches!(waiters.poll(1, Waker::noop()), Poll::Ready(Err(RequestError::Timeout))));
        assert!(waiters.poll(9, Waker::noop()).is_pending() && waiters.awaits(9) && !waiters.awaits(1));
    }

    #[test]
    fn each_waits_until_its_own_deadline_or_the_stop() {
        let waiters = proposed(&[3, 3]);
        let error = |id| waiters.poll(id, Waker::noop()).map(Result::unwrap_err);
        assert_eq!(waiters.time_out(Duration::from_secs(1)), Duration::from_secs(2));
        assert_eq!(lost(&waiters, 9), [2], "what has timed out is not proposed again");
        assert_eq!([1, 2].map(error), [Poll::Ready(RequestError::Timeout), Poll::Pending]);
        waiters.stop();
        waiters.add(9, Duration::MAX);
        assert_eq!([2, 9].map(error), [Poll::Ready(RequestError::Stopped); 2]);
    }

    #[test]
    fn what_a_snapshot_may_hold_is_never_tried_again() {
        let waiters = proposed(&[3, 4, 5]);
        waiters.in_doubt_until(Term(4));
        assert_eq!(lost(&waiters, 9), [3]);
        assert!(waiters.awaits(1));
    }
}

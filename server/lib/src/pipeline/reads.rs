//! Batches pending linearizable reads, so that one read index request serves all of them.
//!
//! A new request is sent when the last one has its response, or is overdue. Contexts increase and are never reused. A late response
//! confirms only the reads that had arrived before its request, so that reads complete even if every response is overdue.

use std::time::Duration;

use evenkeel_raft::message::ReadContext;
use evenkeel_raft::ready::ReadState;

use crate::consensus::readers::Readers;
use crate::error::RequestError;

/// A request is overdue after an election timeout, but within these bounds. A late response still counts, so a slow network
/// needs no longer wait, and all reads wait for a lost request.
const RETRY_MIN: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(1);

struct Waiting {
    readers: Readers,
    count: usize,
    since: Duration,
    /// The context of the first request after their arrival.
    first_context: u64,
}

/// The batch that is in flight, and the reads that wait for the next.
#[derive(Default)]
pub struct Reads {
    last_context: u64,
    in_flight: Option<(ReadContext, Duration)>,
    asked: Vec<Waiting>,
    waiting: Vec<Waiting>,
    dropped: bool,
    /// The maximum number of pending reads.
    max: usize,
    /// The current number of pending reads.
    len: usize,
}

impl Reads {
    /// Creates a queue for up to `max` reads. Contexts are derived from `base`, so that a late response to an earlier
    /// process incarnation matches none of them.
    pub fn starting_at(base: u64, max: usize) -> Reads {
        Reads { last_context: base >> 1, max, ..Reads::default() }
    }

    /// Adds a group of reads to the next batch. Returns false if it was rejected because too many are pending. Lease
    /// operations have twice the limit, so client reads cannot starve them.
    pub fn add(&mut self, readers: Readers, for_leases: bool, now: Duration) -> bool {
        let count = readers.close();
        if self.max.saturating_mul(1 + usize::from(for_leases)) < self.len + count {
            readers.answer(Err(RequestError::TooManyRequests));
            return false;
        }
        self.len += count;
        self.waiting.push(Waiting { readers, count, since: now, first_context: self.last_context + 1 });
        true
    }

    /// The number of pending reads.
    pub fn len(&self) -> usize {
        self.len
    }

    fn begin(&mut self, now: Duration) -> Option<ReadContext> {
        assert!(self.asked.is_empty(), "a batch is in flight");
        if self.waiting.is_empty() {
            return None;
        }
        self.last_context += 1;
        let context = ReadContext(self.last_context);
        self.in_flight = Some((context, now));
        std::mem::swap(&mut self.asked, &mut self.waiting);
        Some(context)
    }

    /// Handles the core's response to a read index request.
    pub fn resolve(&mut self, state: ReadState) {
        let (ReadState::Confirmed { context, .. } | ReadState::Dropped { context }) = state;
        let is_current = self.in_flight.take_if(|(current, _)| *current == context).is_some();
        match state {
            ReadState::Confirmed { index, .. } => {
                let is_covered = |it: &mut Waiting| (it.first_context..=self.last_context).contains(&context.0);
                for waiting in self.asked.extract_if(.., is_covered) {
                    self.len -= waiting.count;
                    waiting.readers.answer(Ok(index));
                }
            }
            ReadState::Dropped { .. } if !is_current => {}
            ReadState::Dropped { .. } => {
                // Retry on the next tick. Retrying immediately would spin while there is no leader.
                self.waiting.append(&mut self.asked);
                self.dropped = true;
            }
        }
    }

    /// Starts the next batch, if reads are waiting and no batch is in flight.
    pub fn next_batch(&mut self, now: Duration) -> Option<ReadContext> {
        if self.in_flight.is_some() || self.dropped { None } else { self.begin(now) }
    }

    /// Called when a leader is known, so that dropped reads are retried without waiting for the next tick.
    pub fn leader_known(&mut self) {
        self.dropped = false;
    }

    /// Runs with every tick. If the batch was dropped or is overdue, returns a new context for it.
    pub fn retry(&mut self, now: Duration, election_timeout: Duration) -> Option<ReadContext> {
        let timeout = election_timeout.clamp(RETRY_MIN, RETRY_MAX);
        match self.in_flight {
            Some((_, since)) if now < since + timeout => return None,
            Some(_) => {
                self.in_flight = None;
                self.waiting.append(&mut self.asked);
            }
            None if !self.dropped => return None,
            None => {}
        }
        self.dropped = false;
        self.begin(now)
    }

    /// Fails reads older than `limit` with a timeout, and returns their number.
    pub fn expire(&mut self, now: Duration, limit: Duration) -> u64 {
        let mut expired = 0;
        self.len = 0;
        for queue in [&mut self.asked, &mut self.waiting] {
            queue.retain_mut(|waiting| {
                waiting.count = waiting.readers.left();
                if waiting.since + limit <= now {
                    expired += std::mem::take(&mut waiting.count) as u64;
                    waiting.readers.answer(Err(RequestError::Timeout));
                }
                self.len += waiting.count;
                0 < waiting.count
            });
        }
        expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_request_is_repeated_within_a_second_whatever_the_election_timeout() {
        let ms = Duration::from_millis;
        for (election_timeout, due) in [(50, 500), (700, 700), (5_000, 1_000)] {
            let mut reads = Reads::starting_at(0, 9);
            let (readers, _reader) = Readers::begin();
            reads.add(readers, false, Duration::ZERO);
            reads.next_batch(Duration::ZERO).unwrap();
            assert_eq!(reads.retry(ms(due - 1), ms(election_timeout)), None);
            assert!(reads.retry(ms(due), ms(election_timeout)).is_some());
        }
    }

    #[test]
    fn a_late_response_confirms_exactly_the_reads_before_its_request() {
        let mut reads = Reads::starting_at(0, 9);
        let second = Duration::from_secs(1);
        let [early, late] = [(); 2].map(|()| Readers::begin());
        reads.add(early.0, false, Duration::ZERO);
        let first = reads.next_batch(Duration::ZERO).unwrap();
        reads.add(late.0, false, Duration::ZERO);
        let retried = reads.retry(second, second).unwrap();
        let pending = [ReadContext(retried.0 + 1), first, first, retried].map(|context| {
            reads.resolve(ReadState::Confirmed { context, index: evenkeel_raft::Index(1) });
            reads.len()
        });
        assert_eq!(pending, [2, 1, 1, 0]);
    }

    #[test]
    fn reads_at_their_limit_leave_room_for_leases() {
        let mut reads = Reads::starting_at(0, 2);
        let taken = [false, false, false, true, true, true]
            .map(|for_leases| reads.add(Readers::begin().0, for_leases, Duration::ZERO));
        assert_eq!(taken, [true, true, false, true, true, false]);
    }
}

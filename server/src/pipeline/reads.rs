//! Waiting linearizable reads, answered in batches: one confirmation of leadership serves all that waited for it.
//!
//! At most one context is in flight. A context is never used twice, so that late answers to an earlier round can
//! never confirm a newer read.

use std::time::Duration;

use evenkeel_raft::message::ReadContext;
use evenkeel_raft::ready::ReadState;

use crate::consensus::readers::Readers;
use crate::error::RequestError;

struct Waiting {
    readers: Readers,
    count: usize,
    since: Duration,
}

/// The batch that is in flight, and the reads that wait for the next.
#[derive(Default)]
pub struct Reads {
    last_context: u64,
    in_flight: Option<(ReadContext, Duration)>,
    asked: Vec<Waiting>,
    waiting: Vec<Waiting>,
    dropped: bool,
    /// Reads that may wait.
    max: usize,
    /// Reads that do.
    len: usize,
}

impl Reads {
    /// Contexts begin somewhere behind `base`: a late answer to an earlier life of this process must not meet them. At most
    /// `max` reads wait.
    pub fn starting_at(base: u64, max: usize) -> Reads {
        Reads { last_context: base >> 1, max, ..Reads::default() }
    }

    /// Adds reads. They are asked for with the next batch. False when they were refused; leases have as much room again, which reads
    /// cannot take.
    pub fn add(&mut self, readers: Readers, for_leases: bool, now: Duration) -> bool {
        let count = readers.close();
        if self.max.saturating_mul(1 + usize::from(for_leases)) < self.len + count {
            readers.answer(Err(RequestError::TooManyRequests));
            return false;
        }
        self.len += count;
        self.waiting.push(Waiting { readers, count, since: now });
        true
    }

    /// Reads that wait.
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

    /// Takes the core's answer.
    pub fn resolve(&mut self, state: ReadState) {
        let (ReadState::Confirmed { context, .. } | ReadState::Dropped { context }) = state;
        if self.in_flight.is_none_or(|(current, _)| current != context) {
            return; // an answer to a batch already asked for again
        }
        self.in_flight = None;
        match state {
            ReadState::Confirmed { index, .. } => {
                for waiting in self.asked.drain(..) {
                    self.len -= waiting.count;
                    waiting.readers.answer(Ok(index));
                }
            }
            ReadState::Dropped { .. } => {
                // Asked again with the next tick: at once would spin while there is no leader.
                self.waiting.append(&mut self.asked);
                self.dropped = true;
            }
        }
    }

    /// The next batch, if any reads wait and none is in flight.
    pub fn next_batch(&mut self, now: Duration) -> Option<ReadContext> {
        if self.in_flight.is_some() || self.dropped { None } else { self.begin(now) }
    }

    /// There is somebody to ask: what was dropped need not wait for the next tick.
    pub fn leader_known(&mut self) {
        self.dropped = false;
    }

    /// With each tick: a batch that was dropped, or not answered for `patience`, under a new context.
    pub fn retry(&mut self, now: Duration, patience: Duration) -> Option<ReadContext> {
        match self.in_flight {
            Some((_, since)) if now < since + patience => return None,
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

    /// Gives up on reads older than `limit`, and says on how many.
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
    fn reads_at_their_limit_leave_room_for_leases() {
        let mut reads = Reads::starting_at(0, 2);
        let taken = [false, false, false, true, true, true]
            .map(|for_leases| reads.add(Readers::begin().0, for_leases, Duration::ZERO));
        assert_eq!(taken, [true, true, false, true, true, false]);
    }
}

//! Parks proposals that arrive during an election or a leadership transfer, instead of failing them. A leader also
//! parks proposals while its own WAL or apply task has a backlog.
//!
//! If every request failed immediately during an election, clients would flood the cluster with retries. A parked
//! request was never accepted by a leader or is known to be lost (see [`crate::consensus::waiters`]), so proposing it
//! later cannot apply it twice.

use std::collections::VecDeque;
use std::time::Duration;

use evenkeel_raft::{Data, Term};

use crate::env::queue::Limits;

/// The origin of a parked request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parked {
    /// A request from this member.
    Own {
        /// The request ID.
        id: u64,
        /// If set, the request may be proposed only while this member is the leader in this term.
        only_in_term: Option<u64>,
    },
    /// A request that another member forwarded to the leader of this term. Only that leader may accept it (see
    /// [`crate::consensus::waiters`]).
    Forwarded(Term),
}

struct Waiting {
    data: Data,
    whose: Parked,
    since: Duration,
}

/// The parked requests, oldest first.
pub struct Parking {
    parked: VecDeque<Waiting>,
    bytes: usize,
    limits: Limits,
}

impl Parking {
    /// Creates an empty queue.
    pub fn new(limits: Limits) -> Parking {
        Parking { parked: VecDeque::new(), bytes: 0, limits }
    }

    /// Parks a request. Returns false if the queue is full.
    pub fn park(&mut self, data: Data, whose: Parked, now: Duration) -> bool {
        if !self.limits.has_room(self.parked.len(), self.bytes, data.len()) {
            return false;
        }
        self.bytes += data.len();
        self.parked.push_back(Waiting { data, whose, since: now });
        true
    }

    /// The number of parked requests, and their bytes.
    pub fn size(&self) -> (usize, usize) {
        (self.parked.len(), self.bytes)
    }

    /// Removes and returns the oldest requests, up to and including the first one that exceeds `bytes` in total.
    pub fn take(&mut self, bytes: usize) -> Vec<(Data, Parked)> {
        let mut taken = Vec::new();
        let before = self.bytes;
        while let Some(waiting) = self.parked.pop_front_if(|_| before - self.bytes <= bytes) {
            self.bytes -= waiting.data.len();
            taken.push((waiting.data, waiting.whose));
        }
        taken
    }

    /// Drops requests older than `limit`, and returns the IDs of those that came from this member.
    pub fn expire(&mut self, now: Duration, limit: Duration) -> Vec<u64> {
        let old = self.parked.iter().take_while(|p| p.since + limit <= now).count();
        let mut own = Vec::with_capacity(old);
        for waiting in self.parked.drain(..old) {
            self.bytes -= waiting.data.len();
            own.extend(if let Parked::Own { id, .. } = waiting.whose { Some(id) } else { None });
        }
        own
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own(id: u64) -> Parked {
        Parked::Own { id, only_in_term: None }
    }

    fn request(bytes: usize) -> Data {
        vec![0; bytes].into()
    }

    #[test]
    fn waiting_requests_are_bounded_in_bytes_and_return_them() {
        let mut parking = Parking::new(Limits { items: 9, bytes: 100 });
        let now = Duration::ZERO;
        assert!(parking.park(request(101), own(1), now), "one always fits");
        assert!(!parking.park(request(1), own(2), now));
        assert_eq!(parking.expire(Duration::from_secs(9), Duration::from_secs(7)), [1]);
        assert!(parking.park(request(50), own(3), now));
        assert!(parking.park(request(50), own(4), now));
        assert!(!parking.park(request(1), own(5), now));
        assert_eq!((parking.take(49).len(), parking.bytes), (1, 50));
        assert_eq!(parking.take(usize::MAX).len(), 1);
        assert_eq!(parking.bytes, 0);
    }

    #[test]
    fn waiting_requests_are_bounded_in_number() {
        let mut parking = Parking::new(Limits { items: 9, bytes: 100 });
        let taken = (0..14).filter(|id| parking.park(request(0), own(*id), Duration::ZERO)).count();
        assert_eq!(taken, 9);
    }
}

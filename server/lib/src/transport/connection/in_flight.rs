//! The calls and bytes that one connection has in flight, and its share of the member's.
//!
//! Large requests and responses reserve memory in the [budget](crate::member::budget) before they take it. Everything else is counted
//! here and charged once a turn. No connection waits for another one's share, or one that reads nothing could stop them all.

use std::sync::Arc;

use evenkeel_raft::mutant;
use tonic::Status;

use super::ListenerConfig;
use super::unsent::Unsent;
use crate::transport::ResponseAllowance;

/// A connection's call limit is divided by this while the member is at its limit of calls.
const OVERLOAD_DIVISOR: usize = 16;
/// A connection's byte limit divided by this is available to admitted large requests, and the same amount to unsent
/// small responses.
const LARGE_PART: usize = 16;
/// A connection's byte limit divided by this is available to the unsent responses of streams.
const STREAMS_PART: usize = 8;
/// The estimated memory of a running call: its future, and a response that needs no reservation.
pub(super) const RUNNING_BYTES: usize = 4 << 10;
/// A single call may use this much memory regardless of its connection's share.
const ONE_CALL_BYTES: usize = 128 << 10;
/// So many responses may wait for their client without stopping other calls, unless the member is short of memory.
const UNSENT_ANSWERS_MIN: usize = 64;

/// The status of a request that was rejected before anything was done.
pub fn too_many_bytes() -> Status {
    Status::resource_exhausted("evenkeel: too many bytes in flight on this connection")
}

/// The calls and bytes that one connection has in flight.
pub(super) struct InFlight {
    listener: Arc<ListenerConfig>,
    allowance: Arc<ResponseAllowance>,
    /// The number of unary calls that have started and have no response yet.
    pub(super) running: usize,
    /// The memory of those calls, excluding their requests.
    pub(super) running_bytes: usize,
    /// The bytes held for requests.
    pub(super) held_bytes: usize,
    /// The bytes of admitted requests that are larger than a stream's window.
    pub(super) large_bytes: usize,
    /// The size of the connection's own buffers.
    pub(super) buffer_bytes: usize,
    /// The unsent responses of calls with a single request.
    pub(super) answers: Unsent,
    /// The unsent responses of calls with a request stream, and of plain HTTP requests.
    pub(super) responses: Unsent,
    /// The calls and bytes that were last reported to the member's metrics and budget.
    told: (usize, usize),
    calls_max: usize,
    /// This connection's share of the member's memory budget.
    share: usize,
}

impl InFlight {
    pub(super) fn new(listener: &Arc<ListenerConfig>, allowance: &Arc<ResponseAllowance>) -> InFlight {
        let mut in_flight = InFlight {
            listener: listener.clone(),
            allowance: allowance.clone(),
            running: 0,
            running_bytes: 0,
            held_bytes: 0,
            large_bytes: 0,
            buffer_bytes: 0,
            answers: Unsent::default(),
            responses: Unsent::default(),
            told: (0, 0),
            calls_max: listener.capacity.calls_per_connection,
            share: 0,
        };
        in_flight.settle();
        in_flight
    }

    /// Charges the budget, and learns this connection's share. Called once a turn, and after a large allocation.
    pub(super) fn settle(&mut self) {
        let unsent_bytes = self.answers.unreserved_bytes() + self.responses.unreserved_bytes();
        let now = (self.running, self.running_bytes + self.held_bytes + self.buffer_bytes + unsent_bytes);
        let (calls, bytes) = std::mem::replace(&mut self.told, now);
        self.listener.budget.adjust(bytes, now.1);
        self.share = self.listener.budget.share();
        let small_bytes = self.running_bytes + self.held_bytes.saturating_sub(self.large_bytes);
        self.allowance.set_full(self.share / 4 < small_bytes);
        let Some(context) = &self.listener.context else { return };
        let limits = &context.metrics.limits;
        let capacity = &self.listener.capacity;
        limits.calls_in_flight.used.add(self.running as i64 - calls as i64);
        // The most of any connection since the last scrape.
        for (limit, used) in
            [(&limits.calls_per_connection, self.running), (&limits.bytes_per_connection, self.held_bytes)]
        {
            if limit.used.get() < used as i64 {
                limit.used.set(used as i64);
            }
        }
        let is_crowded = capacity.calls_in_flight as i64 <= limits.calls_in_flight.used.get();
        self.calls_max = capacity.calls_per_connection.div_ceil(if is_crowded { OVERLOAD_DIVISOR } else { 1 });
    }

    /// Releases a call's charge of `bytes`, if it was counted as running.
    pub(super) fn ran(&mut self, bytes: Option<usize>) {
        if let Some(bytes) = bytes {
            (self.running, self.running_bytes) = (self.running - 1, self.running_bytes - bytes);
        }
    }

    pub(super) fn holds_no_request(&self) -> bool {
        [self.running, self.running_bytes, self.held_bytes, self.large_bytes] == [0; 4]
    }

    pub(super) fn bytes_max(&self) -> usize {
        self.share.min(self.listener.capacity.bytes_per_connection)
    }

    /// Returns whether a call may start in addition to the running calls and `others` more. Calls that wait for memory
    /// are not counted.
    pub(super) fn takes_call(&self, others: usize) -> bool {
        let waiting = self.allowance.waiting().min(self.running);
        mutant!(self.listener.mutants(), CallsRunSerially => return self.running - waiting + others == 0);
        self.running - waiting + others < self.calls_max
            && self.running_bytes - waiting * RUNNING_BYTES <= self.share / 2
    }

    /// Returns whether calls may remain in flight for a long time.
    pub(super) fn is_backed_up(&self) -> bool {
        0 < self.allowance.waiting() + self.answers.len()
    }

    /// Returns whether a large request of this size may be admitted. One is always admitted if there is no other.
    pub(super) fn takes_large(&self, bytes: usize) -> bool {
        self.large_bytes == 0 || self.large_bytes + bytes <= self.large_bytes_max()
    }

    /// Returns the total size of the large requests that may be admitted at the same time.
    pub(super) fn large_bytes_max(&self) -> usize {
        self.bytes_max() / LARGE_PART
    }

    /// Whether the client reads enough of its small responses for more calls to begin. Large ones have limits of their own.
    pub(super) fn takes_answers(&self) -> bool {
        let bytes = self.answers.unreserved_bytes();
        (bytes <= self.bytes_max() / LARGE_PART || self.answers.len() <= UNSENT_ANSWERS_MIN)
            && bytes + self.responses.unreserved_bytes() <= self.share
    }

    pub(super) fn takes_responses(&self) -> bool {
        self.responses.bytes() <= self.bytes_max() / STREAMS_PART
    }

    /// Returns whether the connection has no capacity for a call that holds `own_bytes`.
    pub(super) fn is_full_beside(&self, own_bytes: usize) -> bool {
        self.bytes_max() < (self.held_bytes - own_bytes).saturating_sub(self.large_bytes) || !self.takes_one(own_bytes)
    }

    /// Whether one call may take so much without a reservation.
    pub(super) fn takes_one(&self, bytes: usize) -> bool {
        bytes <= ONE_CALL_BYTES || bytes <= self.share
    }

    /// Counts in the metrics that a call has to wait for other calls.
    pub(super) fn calls_reached(&self) {
        let Some(context) = &self.listener.context else { return };
        let limits = &context.metrics.limits;
        let is_crowded = self.calls_max < self.listener.capacity.calls_per_connection;
        if is_crowded { &limits.calls_in_flight } else { &limits.calls_per_connection }.reached.inc();
    }

    /// Counts in the metrics that a request was delayed or a call was ended because of a byte limit.
    pub(super) fn bytes_reached(&self) {
        let Some(context) = &self.listener.context else { return };
        let limits = &context.metrics.limits;
        let is_crowded = self.share < self.listener.capacity.bytes_per_connection;
        if is_crowded { &limits.bytes_in_flight } else { &limits.bytes_per_connection }.reached.inc();
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        (self.running, self.running_bytes, self.held_bytes, self.buffer_bytes) = (0, 0, 0, 0);
        (self.answers, self.responses) = Default::default();
        self.settle();
    }
}

//! Calls and bytes in flight, of one connection and of all.
//!
//! No connection waits for another, or one that reads nothing could stop them all. While all together are over a limit, each
//! has a small part of its usual share, and goes on with that.

use std::sync::Arc;

use super::Site;
use super::unsent::Unsent;

/// A connection keeps this part of its share while the member is over a limit.
const CROWDED_PART: usize = 16;
/// This part of a connection's bytes is for large requests that were let in, and as much for answers that are not sent yet.
const LARGE_PART: usize = 16;
/// And this part for what streams have given, and is not sent yet.
const STREAMS_PART: usize = 8;

/// Of one connection.
pub(super) struct InFlight {
    site: Arc<Site>,
    /// Unary calls that have begun, and have no answer yet.
    pub(super) running: usize,
    /// Of requests.
    pub(super) held_bytes: usize,
    /// Of requests that are larger than a stream's window, and were let in.
    pub(super) large_bytes: usize,
    /// Of unary calls, which are over.
    pub(super) answers: Unsent,
    /// Of streams that are pulled.
    pub(super) responses: Unsent,
    /// What the member's gauges know of: calls and bytes.
    told: (usize, usize),
    calls_max: usize,
    bytes_max: usize,
}

impl InFlight {
    pub(super) fn new(site: &Arc<Site>) -> InFlight {
        let mut in_flight = InFlight {
            site: site.clone(),
            running: 0,
            held_bytes: 0,
            large_bytes: 0,
            answers: Unsent::default(),
            responses: Unsent::default(),
            told: (0, 0),
            calls_max: site.capacity.calls_per_connection,
            bytes_max: site.capacity.bytes_per_connection,
        };
        in_flight.settle(0);
        in_flight
    }

    /// Once a turn: tells the member's gauges, and learns this connection's share.
    pub(super) fn settle(&mut self, queued_bytes: usize) {
        let Some(context) = &self.site.context else { return };
        let (limits, capacity) = (&context.metrics.limits, &self.site.capacity);
        let (calls, bytes) = std::mem::replace(&mut self.told, (self.running, self.held_bytes + queued_bytes));
        limits.calls_in_flight.used.add(self.told.0 as i64 - calls as i64);
        limits.bytes_in_flight.used.add(self.told.1 as i64 - bytes as i64);
        // The most of any connection since the last scrape.
        for (limit, used) in
            [(&limits.calls_per_connection, self.running), (&limits.bytes_per_connection, self.held_bytes)]
        {
            if limit.used.get() < used as i64 {
                limit.used.set(used as i64);
            }
        }
        let share =
            |usual: usize, used: i64, most: usize| usual.div_ceil(if most as i64 <= used { CROWDED_PART } else { 1 });
        self.calls_max =
            share(capacity.calls_per_connection, limits.calls_in_flight.used.get(), capacity.calls_in_flight);
        self.bytes_max =
            share(capacity.bytes_per_connection, limits.bytes_in_flight.used.get(), capacity.bytes_in_flight);
    }

    /// Whether a call may begin beside those that run, and so many `others`.
    pub(super) fn takes_call(&self, others: usize) -> bool {
        self.running + others < self.calls_max
    }

    /// One always may.
    pub(super) fn takes_large(&self, bytes: usize) -> bool {
        self.large_bytes == 0 || self.large_bytes + bytes <= self.bytes_max / LARGE_PART
    }

    pub(super) fn takes_answers(&self) -> bool {
        self.answers.bytes() <= self.bytes_max / LARGE_PART
    }

    pub(super) fn takes_responses(&self) -> bool {
        self.responses.bytes() <= self.bytes_max / STREAMS_PART
    }

    /// Whether the others leave no room for a call that holds so much.
    pub(super) fn is_full_beside(&self, own_bytes: usize) -> bool {
        self.bytes_max < self.held_bytes - own_bytes
    }

    /// A call has to wait for others.
    pub(super) fn calls_reached(&self) {
        let Some(context) = &self.site.context else { return };
        let (limits, is_crowded) = (&context.metrics.limits, self.calls_max < self.site.capacity.calls_per_connection);
        if is_crowded { &limits.calls_in_flight } else { &limits.calls_per_connection }.reached.inc();
    }

    /// A request has to wait for room, or is refused.
    pub(super) fn bytes_reached(&self) {
        let Some(context) = &self.site.context else { return };
        let (limits, is_crowded) = (&context.metrics.limits, self.bytes_max < self.site.capacity.bytes_per_connection);
        if is_crowded { &limits.bytes_in_flight } else { &limits.bytes_per_connection }.reached.inc();
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        (self.running, self.held_bytes) = (0, 0);
        self.settle(0);
    }
}

//! Sends the messages of the connection's [`MessageSource`](crate::transport::call::MessageSource), which are watch
//! events, without waking their calls.

use std::task::{Context, Waker};

use evenkeel_http2::{StreamId, grpc};

use super::calls::Calls;
use crate::transport::call::MessageSink;

/// Collects consecutive messages of one call, so that they share a frame.
struct Gatherer<'a> {
    calls: &'a mut Calls,
    last: Option<u32>,
}

impl MessageSink for Gatherer<'_> {
    fn is_free(&self, call: u32) -> bool {
        self.calls.wire.total_queued() == 0 || self.calls.wire.queued(StreamId(call)) == 0
    }

    fn send(&mut self, call: u32, head: &[u8], body: &[u8]) {
        if let Some(before) = self.last.replace(call).filter(|before| *before != call) {
            self.calls.send_gathered(StreamId(before));
        }
        let prefix = grpc::prefix(head.len() + body.len(), false);
        self.calls.lengths.push(prefix.len() + head.len() + body.len());
        for part in [&prefix, head, body] {
            self.calls.gathered.extend_from_slice(part);
        }
    }
}

impl Calls {
    /// Sends the fast path's pending events, as far as capacity allows.
    pub(super) fn feed(&mut self) {
        let room = self.response_capacity();
        let Some(feed) =
            self.client_info.call_info.allowance.feed.get().filter(|feed| 0 < room && feed.is_ready()).cloned()
        else {
            return;
        };
        let mut gatherer = Gatherer { calls: self, last: None };
        feed.take(room, &mut gatherer);
        gatherer.last.into_iter().for_each(|call| self.send_gathered(StreamId(call)));
    }

    fn send_gathered(&mut self, stream: StreamId) {
        self.wire.send_slice(stream, &self.gathered);
        self.pulled_bytes += self.gathered.len();
        self.gathered.clear();
        if 0 < self.wire.total_queued() {
            self.in_flight.responses.set(stream, self.wire.queued(stream), &self.lengths, std::iter::empty());
        }
        self.lengths.clear();
    }

    /// Returns whether the fast path has pending events.
    pub(super) fn is_fed(&self) -> bool {
        self.client_info.call_info.allowance.feed.get().is_some_and(|feed| feed.is_ready())
    }

    /// Returns whether pending events can be sent. New events wake `task` even if there is no capacity, because the
    /// wait for capacity has a timeout that must be started.
    pub(super) fn may_feed(&self, task: &Waker) -> bool {
        let feed = self.client_info.call_info.allowance.feed.get();
        feed.is_some_and(|feed| feed.poll_ready(&Context::from_waker(task)).is_ready()) && 0 < self.response_capacity()
    }
}

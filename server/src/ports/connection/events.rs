//! Sends watch events from the connection's [fast path](crate::watch::hub::feed), without waking their calls.

use std::task::{Context, Waker};

use evenkeel_http2::{StreamId, grpc};

use super::calls::Calls;

impl Calls {
    /// Sends the fast path's pending events, as far as capacity allows.
    pub(super) fn feed(&mut self) {
        let room = self.room_for_responses();
        let Some(feed) =
            self.client_info.call_info.allowance.feed.get().filter(|feed| 0 < room && feed.is_ready()).cloned()
        else {
            return;
        };
        let is_free = |calls: &Calls, call| calls.http2.total_queued() == 0 || calls.http2.queued(StreamId(call)) == 0;
        let mut last = None;
        feed.take(room, self, is_free, |calls, call, head, events| {
            if let Some(before) = last.replace(call).filter(|before| *before != call) {
                calls.send_gathered(StreamId(before));
            }
            for part in [&grpc::prefix(head.len() + events.len(), false), head, events] {
                calls.gathered.extend_from_slice(part);
            }
        });
        last.into_iter().for_each(|call| self.send_gathered(StreamId(call)));
    }

    fn send_gathered(&mut self, stream: StreamId) {
        self.http2.send_slice(stream, &self.gathered);
        self.pulled_bytes += self.gathered.len();
        self.gathered.clear();
        if 0 < self.http2.total_queued() {
            self.in_flight.responses.set(stream, self.http2.queued(stream), std::iter::empty());
        }
    }

    /// Returns whether the fast path has pending events.
    pub(super) fn is_fed(&self) -> bool {
        self.client_info.call_info.allowance.feed.get().is_some_and(|feed| feed.is_ready())
    }

    /// Returns whether pending events can be sent. New events wake `task` even if there is no capacity, because the
    /// wait for capacity has a timeout that must be started.
    pub(super) fn may_feed(&self, task: &Waker) -> bool {
        let feed = self.client_info.call_info.allowance.feed.get();
        feed.is_some_and(|feed| feed.poll_ready(&Context::from_waker(task)).is_ready()) && 0 < self.room_for_responses()
    }
}

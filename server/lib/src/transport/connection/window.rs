//! Adapts the initial flow-control window of a connection's streams.
//!
//! A request that is larger than the window waits one round trip for its admission. That is cheap for a nearby client,
//! and it lets the member reserve the memory first. For a distant client it doubles the latency, so the window grows to
//! the size of that client's requests. It returns to its configured size as soon as memory could become short.
//!
//! Requests that fit into the window bypass admission. The window therefore also shrinks when the connection holds more
//! request bytes than admission would allow. Otherwise a burst would fill the connection's share, and its other calls
//! would fail instead of waiting.

use std::time::Duration;

use super::calls::Calls;

/// A client with a shorter round trip keeps the configured window.
const FAR_ROUND_TRIP: Duration = Duration::from_millis(10);
/// The window does not grow beyond this, which covers a request of etcd's default maximum size.
const WINDOW_BYTES_MAX: usize = 2 << 20;
/// The window stays large only while the connection could hold this many more requests of that size.
const SPARE_WINDOWS: usize = 64;

impl Calls {
    /// Grows the window after a request of this size had to wait for its admission.
    pub(super) fn grow_window(&mut self, request_bytes: usize) {
        let wanted = request_bytes.next_power_of_two().min(WINDOW_BYTES_MAX);
        let is_far =
            self.wire.http2().and_then(|wire| wire.first_round_trip()).is_some_and(|time| FAR_ROUND_TRIP <= time);
        // The margins keep a steady load from changing the window back and forth.
        let is_affordable = self.can_afford(wanted + wanted / 2, 2 * self.in_flight.held_bytes);
        if is_far && self.wire.stream_window() < wanted && is_affordable {
            self.set_window(wanted);
        }
    }

    pub(super) fn shrink_window_if_short(&mut self) {
        let configured = self.listener.limits.stream_window as usize;
        let window = self.wire.stream_window();
        if configured < window && !self.can_afford(window, self.in_flight.held_bytes) {
            self.set_window(configured);
        }
    }

    fn can_afford(&self, window: usize, held_bytes: usize) -> bool {
        held_bytes <= self.in_flight.large_bytes_max()
            && held_bytes + SPARE_WINDOWS * window <= self.in_flight.bytes_max()
    }

    fn set_window(&mut self, bytes: usize) {
        let Some(wire) = self.wire.http2() else { return };
        let change = bytes as isize - wire.stream_window() as isize;
        wire.set_stream_window(bytes as u32);
        for (stream, call) in &mut self.open {
            if call.asking.resize_window(&mut self.wire, *stream, change) {
                self.large.insert(*stream);
            }
        }
    }
}

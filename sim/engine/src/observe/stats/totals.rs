//! The failed calls and the longest time without writes, of one client group or of all clients.
//!
//! Both are kept as running totals, so they cover runs of any length. They leave out the cluster's startup, which ends
//! with the first successful response.

use std::time::Duration;

/// The running totals.
#[derive(Clone, Copy, Debug, Default)]
pub struct Totals {
    /// The number of calls that failed.
    pub failed_calls: u64,
    /// The time of the last successful write, or of the first write that was sent if none has succeeded.
    unwritten_since: Option<Duration>,
    /// Whether a write was sent, or has failed, after that time.
    is_waiting: bool,
    longest_unwritten: Duration,
}

impl Totals {
    pub(super) fn write_sent(&mut self, now: Duration) {
        self.unwritten_since.get_or_insert(now);
        self.is_waiting = true;
    }

    /// Records a failed write, which may have been sent before the last successful one.
    pub(super) fn write_failed(&mut self) {
        self.is_waiting = true;
    }

    pub(super) fn write_succeeded(&mut self, now: Duration) {
        let since = self.unwritten_since.replace(now).unwrap_or(now);
        self.longest_unwritten = self.longest_unwritten.max(now.saturating_sub(since));
        self.is_waiting = false;
    }

    /// Forgets what has happened before the first successful response.
    pub(super) fn startup_ended(&mut self, now: Duration) {
        self.failed_calls = 0;
        self.unwritten_since = self.unwritten_since.map(|_| now);
    }

    /// Returns the longest time without a successful write, or `None` if no write was sent. The time from the last one to
    /// `end` counts only if the clients have tried to write in it.
    pub fn longest_unwritten(&self, end: Duration) -> Option<Duration> {
        let last = end.saturating_sub(self.unwritten_since?);
        Some(if self.is_waiting { self.longest_unwritten.max(last) } else { self.longest_unwritten })
    }
}

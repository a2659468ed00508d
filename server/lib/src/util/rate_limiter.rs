//! A rate limiter, in bytes per second, for background work such as sending Raft snapshots.
//!
//! A sender books its bytes and gets the time at which it may send them. Unused capacity does not accumulate, so a
//! burst is at most one chunk per transfer.

use std::sync::Mutex;
use std::time::Duration;

/// A rate that several senders share.
#[derive(Debug, Default)]
pub struct RateLimiter {
    free_from: Mutex<Duration>,
}

impl RateLimiter {
    /// Books `bytes` at `rate` bytes per second (0 means no limit), and returns the time at which they may be sent.
    pub fn book(&self, bytes: usize, rate: u64, now: Duration) -> Duration {
        if rate == 0 {
            return now;
        }
        let mut free_from = self.free_from.lock().expect("not poisoned");
        let begin = now.max(*free_from);
        *free_from = begin + Duration::from_nanos((bytes as u128 * 1_000_000_000 / u128::from(rate)) as u64);
        begin
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_holds_over_all_who_send() {
        let pace = RateLimiter::default();
        let second = Duration::from_secs;
        assert_eq!(pace.book(2_000, 1_000, second(5)), second(5));
        assert_eq!(pace.book(1_000, 1_000, second(5)), second(7));
        assert_eq!(pace.book(500, 1_000, second(9)), second(9), "silence is not saved up");
        assert_eq!(pace.book(u32::MAX as usize, 0, second(9)), second(9), "no limit");
        assert_eq!(pace.book(1, 1_000, second(9)), Duration::from_millis(9_500));
    }
}

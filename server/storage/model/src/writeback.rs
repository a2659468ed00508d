//! The disk's write bandwidth. The disk writes back the bytes of all files in the order in which they were written. A
//! sync waits for the last write to its file, and a write waits while too many bytes are ahead of it.
//!
//! Writeback only takes time. Data still becomes durable only through a sync.

use std::time::Duration;

use super::calls::Handle;
use super::store::Store;

/// The number of bytes that can wait for writeback before writes block.
const DIRTY_BYTES_MAX: u64 = 1 << 20;

impl Store {
    /// Sets the number of bytes per second that the healthy disk writes. By default, it is unlimited.
    pub fn limit_bandwidth(&mut self, bandwidth: Option<u64>) {
        self.usual_bandwidth = bandwidth;
    }

    /// Queues `bytes` that were just written to a file for writeback.
    pub fn queue_writeback(&mut self, now: Duration, handle: &Handle, bytes: u64) {
        let Some(bandwidth) = self.bandwidth() else { return };
        self.idle_at = self.idle_at.max(now) + scale(Duration::from_secs(1), bytes, bandwidth);
        self.inode(handle.ino).written_at = self.idle_at;
    }

    /// Returns the time until which writes block, if they do.
    pub fn writes_block_until(&self, now: Duration) -> Option<Duration> {
        let buffered = scale(Duration::from_secs(1), DIRTY_BYTES_MAX, self.bandwidth()?);
        Some(self.idle_at.saturating_sub(buffered)).filter(|until| now < *until)
    }

    /// Returns whether bytes are waiting for writeback. If so, a change of the faults can move the time at which a
    /// write or a sync completes.
    pub fn is_writing_back(&self, now: Duration) -> bool {
        now < self.idle_at
    }

    /// Returns the current bandwidth. A fault can only lower it.
    pub(super) fn bandwidth(&self) -> Option<u64> {
        self.usual_bandwidth.into_iter().chain(self.faults.bandwidth).min()
    }

    /// Applies the current bandwidth to the bytes that were queued at the bandwidth `before`. The order of all
    /// completions is preserved.
    pub(super) fn rescale_writeback(&mut self, now: Duration, before: Option<u64>) {
        let after = self.bandwidth();
        let idle_at = self.idle_at;
        let Some(before) = before.filter(|_| now < idle_at) else { return };
        let rescale = |time: &mut Duration| {
            let writing = (*time).min(idle_at).saturating_sub(now);
            *time = *time - writing + after.map_or(Duration::ZERO, |after| scale(writing, before, after));
        };
        rescale(&mut self.idle_at);
        self.inodes.values_mut().for_each(|inode| rescale(&mut inode.written_at));
        self.in_flight.iter_mut().filter_map(|sync| sync.due.as_mut()).for_each(rescale);
    }

    /// Forgets the bytes that are waiting for writeback, because the page cache is gone.
    pub(super) fn abandon_writeback(&mut self) {
        self.idle_at = Duration::ZERO;
        self.inodes.values_mut().for_each(|inode| inode.written_at = Duration::ZERO);
    }
}

/// Returns `time * numerator / denominator`.
fn scale(time: Duration, numerator: u64, denominator: u64) -> Duration {
    Duration::from_nanos((time.as_nanos() * u128::from(numerator) / u128::from(denominator.max(1))) as u64)
}

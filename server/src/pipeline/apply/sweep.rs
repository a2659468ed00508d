//! Removes compacted versions incrementally: one step after each batch of entries, and further steps while idle.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Applier, ApplyWork};
use crate::env::block_in_place;
use crate::member::failpoint;

/// The delay between steps while idle. It gives a reader that is blocked on the state's lock time to take it.
const PAUSE: Duration = Duration::from_millis(1);
/// A larger step takes long enough to delay heartbeats.
const MANY_VERSIONS: usize = 16_384;

impl Applier {
    /// Waits for the next work item. While idle, it sweeps and starts a deferred checkpoint. Returns `None` when the
    /// member stops.
    pub(super) async fn next_work(&mut self) -> Option<ApplyWork> {
        while !self.shared.is_swept() {
            failpoint!(self.context, "compaction.sweeping");
            tokio::select! {
                biased;
                work = self.works.recv() => return work,
                () = self.context.timer(PAUSE) => self.sweep(),
            }
            self.checkpointer.applied(&self.stored, self.shared.applied_index(), 0);
        }
        while let Some(at) = self.checkpointer.put_off_until() {
            tokio::select! {
                biased;
                work = self.works.recv() => return work,
                () = self.context.timer(at.saturating_sub(self.context.now())) => {}
            }
            self.checkpointer.applied(&self.stored, self.shared.applied_index(), 0);
        }
        self.works.recv().await
    }

    /// Runs one sweep step if needed. The step grows by twice the number of versions that the last batch created, so
    /// the sweep keeps up with any write load.
    pub(super) fn sweep(&self) {
        let versions =
            self.context.config.limits.swept_versions.saturating_add(2 * self.written.swap(0, Ordering::Relaxed));
        if !self.shared.is_swept() {
            block_in_place(&*self.context.env.clock, MANY_VERSIONS < versions, || self.writer.sweep(versions));
        }
    }
}

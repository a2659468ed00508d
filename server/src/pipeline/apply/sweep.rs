//! What a compaction has left dead goes in small steps: one behind each batch of entries, and more while there are none.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Applier, ApplyWork};
use crate::env::{block_in_place, point};

/// Between two steps without an entry. A reader that has gone to sleep on the state's lock needs a moment to take it.
const PAUSE: Duration = Duration::from_millis(1);
/// A larger step takes long enough to keep heartbeats waiting.
const MANY_VERSIONS: usize = 16_384;

impl Applier {
    /// Until there is other work, sweeps, and takes a checkpoint that was put off. None when the member stops.
    pub(super) async fn next_work(&mut self) -> Option<ApplyWork> {
        while !self.shared.is_swept() {
            point!(self.context, "compaction.sweeping");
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

    /// One step, if anything is left. It is larger by twice what the last batch has written, so no load outruns it.
    pub(super) fn sweep(&self) {
        let versions =
            self.context.config.limits.swept_versions.saturating_add(2 * self.written.swap(0, Ordering::Relaxed));
        if !self.shared.is_swept() {
            block_in_place(&*self.context.env.clock, MANY_VERSIONS < versions, || self.writer.sweep(versions));
        }
    }
}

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
        let (context, metrics) = (&self.context, &self.context.metrics);
        if !self.shared.is_swept() {
            let began = context.now();
            let freed = block_in_place(&*context.env.clock, MANY_VERSIONS < versions, || self.writer.sweep(versions));
            let millis = context.since(began).as_secs_f64() * 1e3;
            [&metrics.compaction_pause, &metrics.index_compaction_pause].iter().for_each(|pause| pause.observe(millis));
            metrics.compacted_keys.inc_by(freed as u64);
        }
        if let Some(began) = self.compacting_since.lock().expect("not poisoned").take_if(|_| self.shared.is_swept()) {
            metrics.compaction_duration.observe(context.since(began).as_secs_f64() * 1e3);
        }
    }

    /// Records in the metrics that a compaction has begun.
    pub(super) fn compaction_applied(&self) {
        self.context.metrics.last_compaction.set(self.context.env.clock.wall().as_secs() as i64);
        self.compacting_since.lock().expect("not poisoned").get_or_insert(self.context.now());
    }
}

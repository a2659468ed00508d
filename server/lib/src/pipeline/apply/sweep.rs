//! Removes compacted versions incrementally: one step after each batch of entries, and further steps while idle.
//!
//! Writes wait during a step. The sweep therefore keeps to the CPU share for background work, unless
//! a request is waiting for it or the disk is almost full.

use std::sync::atomic::Ordering;
use std::time::Duration;

use evenkeel_raft::mutant;

use super::{Applier, ApplyWork};
use crate::env::block_in_place;
use crate::member::failpoint;
use crate::member::space::FreeSpace;
use crate::util::duty_cycle::DutyCycle;

/// The delay between steps while idle. It gives a reader that is blocked on the state's lock time to take it.
const PAUSE: Duration = Duration::from_millis(1);
/// A larger step takes long enough to delay heartbeats.
const MANY_VERSIONS: usize = 16_384;
/// The limit for the total of one sweep's pauses, because compacted versions take memory and disk space.
const DELAY_MAX: Duration = Duration::from_secs(30);

/// The pacing of the current sweep.
pub(super) struct Pacing {
    cycle: DutyCycle,
    pause_ends_at: Duration,
}

impl Default for Pacing {
    fn default() -> Pacing {
        Pacing { cycle: DutyCycle::new(DELAY_MAX), pause_ends_at: Duration::ZERO }
    }
}

impl Applier {
    /// Waits for the next work item. While idle, it sweeps and starts a deferred checkpoint. Returns `None` when the
    /// member stops.
    pub(super) async fn next_work(&mut self) -> Option<ApplyWork> {
        while !self.shared.is_swept() {
            failpoint!(self.context, "compaction.sweeping");
            let pause = self.pacing.pause_ends_at.saturating_sub(self.context.now()).max(PAUSE);
            tokio::select! {
                biased;
                work = self.works.recv() => return work,
                () = self.context.timer(pause) => self.sweep(),
            }
            self.checkpointer.applied(&self.stored, self.shared.applied_index(), 0);
        }
        while let Some(at) = self.checkpointer.deferred_until() {
            tokio::select! {
                biased;
                work = self.works.recv() => return work,
                () = self.context.timer(at.saturating_sub(self.context.now())) => {}
            }
            self.checkpointer.applied(&self.stored, self.shared.applied_index(), 0);
        }
        self.works.recv().await
    }

    /// Runs one sweep step if needed. Even during a pause, it removes twice the number of versions that the last batch
    /// created, so the sweep keeps up with any write load.
    pub(super) fn sweep(&mut self) {
        let context = &self.context;
        let metrics = &self.context.metrics;
        let written = self.written.swap(0, Ordering::Relaxed);
        if !self.shared.is_swept() {
            let began = context.now();
            let pacing = &mut self.pacing;
            let is_paused = began < pacing.pause_ends_at;
            if is_paused && written == 0 {
                return;
            }
            let versions = if is_paused { 0 } else { context.config.limits.swept_versions }.saturating_add(2 * written);
            let freed = block_in_place(&*context.env.clock, MANY_VERSIONS < versions, || self.writer.sweep(versions));
            let millis = context.since(began).as_secs_f64() * 1e3;
            [&metrics.compaction_pause, &metrics.index_compaction_pause].iter().for_each(|pause| pause.observe(millis));
            metrics.compacted_keys.inc_by(freed as u64);
            let is_urgent = self.shared.is_sweep_awaited() || FreeSpace::Low <= context.space.room();
            if !is_paused
                && !is_urgent
                && let Some(pause) = context.pause_after(&mut pacing.cycle, began)
            {
                mutant!(context.config.mutants, SweepStaysPaused => let pause = pause + 100 * DELAY_MAX);
                pacing.pause_ends_at = context.now() + pause;
            }
        }
        if let Some(began) = self.compacting_since.lock().expect("not poisoned").take_if(|_| self.shared.is_swept()) {
            metrics.compaction_duration.observe(context.since(began).as_secs_f64() * 1e3);
            self.pacing = Pacing::default();
        }
    }

    /// Records in the metrics that a compaction has begun.
    pub(super) fn compaction_applied(&self) {
        self.context.metrics.last_compaction.set(self.context.env.clock.wall().as_secs() as i64);
        self.compacting_since.lock().expect("not poisoned").get_or_insert(self.context.now());
    }
}

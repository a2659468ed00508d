//! Takes the checkpoints that free WAL segments when no further entries trigger them, and on a `Defragment` call.

use std::sync::atomic::Ordering;
use std::time::Duration;

use evenkeel_raft::mutant;
use tokio::sync::watch;

use super::checkpoint::{self, Renewal};
use super::log::WeakLog;
use super::stored::Checkpoints;
use crate::member::space::FreeSpace;

/// The `Defragment` calls of a member. One pass serves all calls that have arrived before it.
#[derive(Default)]
pub struct Requests(watch::Sender<Counts>);

#[derive(Clone, Copy, Default)]
struct Counts {
    requested: u64,
    served: u64,
}

impl Requests {
    /// Requests a pass, and returns a future that waits for its end.
    pub fn add(&self) -> impl Future<Output = ()> {
        self.0.send_modify(|counts| counts.requested += 1);
        let number = self.0.borrow().requested;
        async move { _ = self.0.subscribe().wait_for(|counts| number <= counts.served).await }
    }

    /// Waits for a request that has not been served, and returns the number of the newest one.
    pub(super) async fn next(&self) -> u64 {
        let mut counts = self.0.subscribe();
        counts.wait_for(|it| it.served < it.requested).await.expect("the sender exists").requested
    }

    pub(super) fn mark_served(&self, number: u64) {
        self.0.send_modify(|counts| counts.served = number);
    }
}

/// Watches for segments that only a checkpoint can free.
#[derive(Default)]
pub(super) struct Reclaimer {
    /// The compaction whose garbage has been looked at. Segments that are still pinned then cause no second checkpoint.
    compacted: i64,
    /// Since when the checkpointer has been asked in vain.
    wanted_since: Option<Duration>,
}

impl Reclaimer {
    /// Asks for a checkpoint if a compaction has left many unused segments. Returns whether one is overdue, also
    /// because the last one did not fit: whoever has tried to write that may not try again.
    pub(super) fn is_overdue(&mut self, stored: &Checkpoints) -> bool {
        let config = &stored.context.config;
        let now = stored.context.now();
        if !stored.shared.is_swept() {
            return false;
        }
        let compacted = stored.shared.published().compacted();
        if std::mem::replace(&mut self.compacted, compacted) != compacted {
            let segments = stored.shared.values().log().segments();
            if config.limits.collect_slack < segments.iter().rev().skip(1).filter(|it| it.live_bytes == 0).count() {
                stored.want_checkpoint();
            }
        }
        let is_wanted = stored.wanted.load(Ordering::Relaxed) || stored.context.space.awaits_checkpoint();
        mutant!(config.mutants, FailedCheckpointNotRetried, when stored.context.space.awaits_checkpoint() => let is_wanted = stored.wanted.load(Ordering::Relaxed));
        self.wanted_since = is_wanted.then(|| self.wanted_since.unwrap_or(now));
        self.wanted_since.take_if(|since| *since + config.limits.collect_look <= now).is_some()
    }
}

/// Frees the unused segments with a checkpoint. If the WAL lacks space, that is left to the checkpointer, which also makes room for it.
pub(super) async fn free_segments(stored: &Checkpoints, log: &WeakLog) {
    let space = &stored.context.space;
    if stored.shared.swept().await.is_err() || (space.room() != FreeSpace::Enough && !space.awaits_checkpoint()) {
        return;
    }
    stored.wanted.store(false, Ordering::Relaxed);
    match checkpoint::renew(stored, log).await {
        Renewal::Written => tracing::info!("saved a checkpoint to free WAL segments"),
        Renewal::NoSpace => tracing::warn!("there is no space for a checkpoint"),
        Renewal::Failed => {}
    }
}

//! Tracks whether this member's disk is full, and logs each change once.
//!
//! The WAL task usually notices first, because it preallocates the next segment long before it is needed. Writing a
//! checkpoint can also reveal it. A full disk loses no data and does not stop the member:
//!
//! | State | Behavior of the member |
//! |---|---|
//! | [`FreeSpace::Short`] | continues, but transfers its leadership and does not campaign (`pipeline/driver/disk_full.rs`) |
//! | [`FreeSpace::Low`] | the same; if it leads because no member has space, it rejects writes that grow the store |
//! | [`FreeSpace::None`] | neither stores nor applies entries; still votes and serves serializable reads |
//! | [`FreeSpace::Enough`] | catches up automatically |
//!
//! A store that has filled its own disk can therefore still be compacted, which frees space. While a follower lacks
//! space, and until it has caught up, it forwards its clients' other requests to the leader (`service/middleware/relay.rs`).

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use evenkeel_storage::checkpoint::CheckpointError;
use evenkeel_storage::is_out_of_space;
use tokio::sync::watch;

use crate::env::Clock;
pub use crate::metrics::facts::FreeSpace;

#[derive(Default)]
struct Known {
    log: FreeSpace,
    /// A checkpoint did not fit.
    checkpoint: bool,
}

/// The known state of the disk's free space.
#[derive(Default)]
pub struct Space {
    known: Mutex<Known>,
    room: watch::Sender<FreeSpace>,
    refuses: AtomicBool,
    /// The disk was full, so this member may be missing entries from that time.
    behind: AtomicBool,
}

impl Space {
    /// The current state.
    pub fn room(&self) -> FreeSpace {
        *self.room.borrow()
    }

    /// Whether this member may be missing entries from the time when its disk was full.
    pub(crate) fn is_behind(&self) -> bool {
        self.behind.load(Ordering::Relaxed)
    }

    /// Records that the member has caught up, unless its disk is full again.
    pub(crate) fn has_caught_up(&self) {
        self.behind.store(self.room() != FreeSpace::Enough, Ordering::Relaxed);
    }

    /// Whether writes are rejected, on this member or in the whole cluster, because they could not be stored.
    pub fn refuses_writes(&self) -> bool {
        self.refuses.load(Ordering::Relaxed) || self.room() == FreeSpace::None
    }

    /// Sets whether writes are rejected, and returns the previous value.
    pub(crate) fn refuses(&self, refuses: bool) -> bool {
        self.refuses.swap(refuses, Ordering::Relaxed)
    }

    /// Resolves when the WAL accepts no more entries.
    pub async fn ended(&self) {
        let _ = self.room.subscribe().wait_for(|room| *room == FreeSpace::None).await.is_ok();
    }

    /// Resolves when the WAL has accepted no entries for the duration `timeout`.
    pub(crate) async fn ended_for(&self, clock: &dyn Clock, timeout: Duration) {
        let mut room = self.room.subscribe();
        loop {
            let _ = room.wait_for(|room| *room == FreeSpace::None).await.is_ok();
            tokio::select! {
                biased;
                _ = async { room.wait_for(|room| *room != FreeSpace::None).await.is_ok() } => {}
                () = clock.sleep(timeout) => return,
            }
        }
    }

    /// Records the state that the WAL task found. `reason` describes a shortage. Returns true if the WAL's state
    /// changed.
    pub(crate) fn log_has(&self, room: FreeSpace, reason: impl FnOnce() -> String) -> bool {
        self.learn(|known| std::mem::replace(&mut known.log, room) != room, reason)
    }

    /// Whether the disk counts as full only because the last checkpoint did not fit. Only another checkpoint can end that.
    pub(crate) fn awaits_checkpoint(&self) -> bool {
        let known = self.known.lock().expect("not poisoned");
        known.checkpoint && known.log == FreeSpace::Enough
    }

    /// Records why a checkpoint does not fit on the disk, or `None` if it fits.
    pub(crate) fn checkpoint_lacks(&self, reason: Option<&CheckpointError>) {
        self.learn(
            |known| known.checkpoint = reason.is_some(),
            || reason.map_or_else(String::new, ToString::to_string),
        );
    }

    fn learn<T>(&self, learn: impl FnOnce(&mut Known) -> T, reason: impl FnOnce() -> String) -> T {
        let mut known = self.known.lock().expect("not poisoned");
        let learned = learn(&mut known);
        let now = known.log.max(if known.checkpoint { FreeSpace::Short } else { FreeSpace::Enough });
        let before = self.room();
        if before == now {
            return learned;
        }
        self.behind.store(true, Ordering::Relaxed);
        self.room.send_replace(now);
        match now {
            FreeSpace::Enough => tracing::info!("the disk has free space again; this member resumes normal operation"),
            FreeSpace::Short | FreeSpace::Low if before == FreeSpace::None => {
                tracing::warn!("the WAL accepts entries again, but the disk is still full");
            }
            FreeSpace::Low if before == FreeSpace::Short => {}
            FreeSpace::Short if before == FreeSpace::Low => {}
            FreeSpace::Short | FreeSpace::Low => tracing::error!(reason = reason(), "{FULL}"),
            FreeSpace::None => tracing::error!(reason = reason(), "{ENDED}"),
        }
        learned
    }
}

const FULL: &str = "the disk is full: this member gives up leadership, and its WAL will soon run out of space. \
    Compact the store's history, or free up or enlarge the file system of the data directory; no restart is needed";
const ENDED: &str = "the disk is full and the WAL has run out of space: this member stores no more entries, serves \
    serializable reads, and forwards other requests to the leader. Free up or enlarge the file system of the data \
    directory; no restart is needed";

/// Whether a checkpoint failed for lack of disk space, so that it can be retried later.
pub fn is_checkpoint_out_of_space(error: &CheckpointError) -> bool {
    matches!(error, CheckpointError::Io { source, .. } if is_out_of_space(source))
}

/// Converts an error for a checkpoint whose rename may or may not be durable. Whatever its cause, freeing space does
/// not resolve it, so it must not count as a lack of space.
pub(crate) fn in_doubt(error: CheckpointError) -> CheckpointError {
    match error {
        CheckpointError::Io { file, doing, source } => {
            CheckpointError::Io { file, doing, source: std::io::Error::other(source) }
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn full() -> CheckpointError {
        CheckpointError::Io { file: "f".into(), doing: "writing", source: std::io::ErrorKind::QuotaExceeded.into() }
    }

    #[test]
    fn there_is_room_again_when_both_log_and_checkpoint_have_some() {
        let space = Space::default();
        let reason = || "no space".to_owned();
        space.log_has(FreeSpace::Short, reason);
        space.checkpoint_lacks(Some(&full()));
        assert_eq!(space.room(), FreeSpace::Short);
        space.log_has(FreeSpace::None, reason);
        assert_eq!(space.room(), FreeSpace::None);
        space.log_has(FreeSpace::Enough, reason);
        assert_eq!(space.room(), FreeSpace::Short, "the checkpoint still waits");
        space.checkpoint_lacks(None);
        assert_eq!(space.room(), FreeSpace::Enough);
    }

    #[test]
    fn only_a_full_disk_lets_a_checkpoint_wait() {
        assert!(is_checkpoint_out_of_space(&full()));
        let broken = CheckpointError::Io { file: "f".into(), doing: "writing", source: std::io::Error::other("EIO") };
        assert!(!is_checkpoint_out_of_space(&broken));
        assert!(!is_checkpoint_out_of_space(&in_doubt(full())), "not once its name is in doubt");
    }
}

//! Room on this member's disk: who finds out that there is none, who acts on it, and what its operator is told.
//!
//! The log task knows it first, for it prepares the next segment long before it needs it; whoever writes a checkpoint may
//! find out, too. Nothing is lost by it, and nothing ends:
//!
//! | Room | This member |
//! |---|---|
//! | [`Room::Short`] | goes on, but gives its leadership away and seeks none (`pipeline/driver/space.rs`) |
//! | [`Room::Low`] | the same; if it leads, since nobody has room, it takes nothing that makes the store larger |
//! | [`Room::None`] | stores no entries and applies none; it votes, and answers serializable reads |
//! | [`Room::Enough`] | catches up by itself |
//!
//! So a store that has filled its disk itself can be compacted, which makes room. Without enough room, and until it has
//! caught up, a follower has the leader do what else its clients ask for (`service/relay.rs`).
//!
//! The operator hears of each change once.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use evenkeel_storage::checkpoint::CheckpointError;
use evenkeel_storage::is_out_of_space;
use tokio::sync::watch;

use super::Clock;

/// How much room there is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Room {
    /// As far as is known.
    #[default]
    Enough,
    /// The disk is full. The log goes on until its present segment ends.
    Short,
    /// That is near.
    Low,
    /// It has ended.
    None,
}

#[derive(Default)]
struct Known {
    log: Room,
    /// A checkpoint did not fit.
    checkpoint: bool,
}

/// What is known of the room on the disk.
#[derive(Default)]
pub struct Space {
    known: Mutex<Known>,
    room: watch::Sender<Room>,
    refuses: AtomicBool,
    /// There was no room, and this member may lack what was stored meanwhile.
    behind: AtomicBool,
}

impl Space {
    /// How much there is.
    pub fn room(&self) -> Room {
        *self.room.borrow()
    }

    /// Whether this member may lack what was stored while it had no room.
    pub(crate) fn is_behind(&self) -> bool {
        self.behind.load(Ordering::Relaxed)
    }

    /// It has all that there is, unless it has no room again.
    pub(crate) fn has_caught_up(&self) {
        self.behind.store(self.room() != Room::Enough, Ordering::Relaxed);
    }

    /// Whether writes are refused, here or everywhere, since they could not be stored.
    pub fn refuses_writes(&self) -> bool {
        self.refuses.load(Ordering::Relaxed) || self.room() == Room::None
    }

    /// Whether it was so before.
    pub(crate) fn refuses(&self, refuses: bool) -> bool {
        self.refuses.swap(refuses, Ordering::Relaxed)
    }

    /// Resolves when the log takes no more entries.
    pub async fn ended(&self) {
        let _ = self.room.subscribe().wait_for(|room| *room == Room::None).await.is_ok();
    }

    /// Resolves when the log has taken no entries for as long as `patience`.
    pub(crate) async fn ended_for(&self, clock: &dyn Clock, patience: Duration) {
        let mut room = self.room.subscribe();
        loop {
            let _ = room.wait_for(|room| *room == Room::None).await.is_ok();
            tokio::select! {
                biased;
                _ = async { room.wait_for(|room| *room != Room::None).await.is_ok() } => {}
                () = clock.sleep(patience) => return,
            }
        }
    }

    /// What the log finds; `reason` says why, when there is none. True when that is news.
    pub(crate) fn log_has(&self, room: Room, reason: impl FnOnce() -> String) -> bool {
        self.learn(|known| std::mem::replace(&mut known.log, room) != room, reason)
    }

    /// Why a checkpoint does not fit on the disk; none when it does.
    pub(crate) fn checkpoint_lacks(&self, reason: Option<&CheckpointError>) {
        self.learn(
            |known| known.checkpoint = reason.is_some(),
            || reason.map_or_else(String::new, ToString::to_string),
        );
    }

    fn learn<T>(&self, learn: impl FnOnce(&mut Known) -> T, reason: impl FnOnce() -> String) -> T {
        let mut known = self.known.lock().expect("not poisoned");
        let learned = learn(&mut known);
        let now = known.log.max(if known.checkpoint { Room::Short } else { Room::Enough });
        let before = self.room();
        if before == now {
            return learned;
        }
        self.behind.store(true, Ordering::Relaxed);
        self.room.send_replace(now);
        match now {
            Room::Enough => tracing::info!("the disk has room again; this member goes on as before"),
            Room::Short | Room::Low if before == Room::None => {
                tracing::warn!("the log goes on, but the disk is still full");
            }
            Room::Low if before == Room::Short => {}
            Room::Short if before == Room::Low => {}
            Room::Short | Room::Low => tracing::error!(reason = reason(), "{FULL}"),
            Room::None => tracing::error!(reason = reason(), "{ENDED}"),
        }
        learned
    }
}

const FULL: &str = "the disk is full: this member does not lead any more, and its log will soon have no room. Compact the \
                    store's history, make room on the file system of the data directory, or enlarge it; no restart is \
                    needed";
const ENDED: &str = "the disk is full and the log has come to its end: this member stores nothing more, answers \
                     serializable reads, and leaves the rest to the leader. Make room on the file system of its data \
                     directory, or enlarge it; no restart is needed";

/// Whether a checkpoint was not written for lack of room, and may be later.
pub fn lacks_room(error: &CheckpointError) -> bool {
    matches!(error, CheckpointError::Io { source, .. } if is_out_of_space(source))
}

/// For a checkpoint whose name may or may not be durable: whatever the reason, that does not end with more room.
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
        space.log_has(Room::Short, reason);
        space.checkpoint_lacks(Some(&full()));
        assert_eq!(space.room(), Room::Short);
        space.log_has(Room::None, reason);
        assert_eq!(space.room(), Room::None);
        space.log_has(Room::Enough, reason);
        assert_eq!(space.room(), Room::Short, "the checkpoint still waits");
        space.checkpoint_lacks(None);
        assert_eq!(space.room(), Room::Enough);
    }

    #[test]
    fn only_a_full_disk_lets_a_checkpoint_wait() {
        assert!(lacks_room(&full()));
        let broken = CheckpointError::Io { file: "f".into(), doing: "writing", source: std::io::Error::other("EIO") };
        assert!(!lacks_room(&broken));
        assert!(!lacks_room(&in_doubt(full())), "not once its name is in doubt");
    }
}

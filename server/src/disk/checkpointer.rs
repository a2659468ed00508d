//! When a checkpoint is taken.
//!
//! A checkpoint is taken in the background from a pinned copy, every `snapshot_count` applied entries, or earlier when
//! they are large. Only when it is durable may older log segments go. What is in memory does not wait for it: see
//! `retention`.
//!
//! A checkpoint writes the whole index, and the log behind it is what has changed since. So the larger the index, the more entries
//! lie between two: an entry pays for `VERSIONS_PER_ENTRY` versions, and a restart applies one entry for as many versions that it
//! reads. Under a load that would have them follow within `REST`, one is put off until then, and an entry pays for fewer. It pays
//! for more where one comes early: after `checkpoint_log_bytes`, or to free segments. Files of changes alone would need a new
//! format and their merging, and to find ten thousand scattered changes among a million keys they would still walk a third of
//! the index.
//!
//! One that does not fit on the disk leaves nothing behind, and is tried again.
//!
//! The background task ends with the task that applies, and that one with the server: a successor in the same directory
//! never meets it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use evenkeel_raft::{Index, Mutant};
use evenkeel_storage::LogStart;
use tokio::task::JoinHandle;

use super::checkpoint;
use super::log::{Log, WeakLog};
use super::stored::Stored;
use crate::env::bulky::Bulky;
use crate::env::space::{Room, lacks_room};
use crate::env::{Event, point};
use crate::state::State;

/// A checkpoint that is wanted to free segments comes after this part of the usual distance.
const EARLIER_MAX: u64 = 8;
/// Fewer make writes cheaper, and a restart slower.
const VERSIONS_PER_ENTRY: u64 = 16;
const REST: Duration = Duration::from_secs(3);
/// A lower `snapshot_count` than the usual one is meant as it is.
const STRETCHED_COUNT_MIN: u64 = 10_000;
/// On a full disk a checkpoint is tried this often.
const ROOM_INTERVAL: Duration = Duration::from_secs(2);

/// Decides when a checkpoint is due, and takes it. One at a time.
pub struct Checkpointer {
    /// Weak: the log task ends when the driver is gone, and must not wait for the task that applies.
    log: WeakLog,
    last: Index,
    /// Payload bytes applied since.
    bytes: u64,
    /// [`REST`] after the last one was begun.
    rested_at: Duration,
    is_put_off: bool,
    running: Option<JoinHandle<()>>,
}

impl Checkpointer {
    /// A checkpointer whose newest checkpoint holds the state after `last`.
    pub fn new(log: &Log, last: Index) -> Checkpointer {
        Checkpointer {
            log: log.downgrade(),
            last,
            bytes: 0,
            rested_at: Duration::ZERO,
            is_put_off: false,
            running: None,
        }
    }

    /// A snapshot has replaced the state, and came with a checkpoint of its own. What was here before may go, and what
    /// earlier transfers left: a member that gets one snapshot after the other applies nothing by which it would.
    pub fn installed(&mut self, index: Index, start: Option<LogStart>, unused: BTreeSet<u32>) {
        (self.last, self.bytes) = (index, 0);
        let Some(start) = start else { return };
        let log = self.log.clone();
        // Not waited for: the log task may be waiting for room in our queue.
        tokio::spawn(async move { log.release(start, unused).await });
    }

    /// Told after each batch of entries with so many payload bytes, by the task that applies.
    pub fn applied(&mut self, stored: &Arc<Stored>, index: Index, bytes: u64) {
        self.bytes += bytes;
        let config = &stored.context.config;
        let (behind, versions) = (index.0.saturating_sub(self.last.0), stored.shared.published().versions());
        let count = Count::of(behind, config.snapshot_count, versions);
        let was_put_off = self.is_put_off;
        self.is_put_off = count == Count::Enough && stored.context.now() < self.rested_at;
        let many = count != Count::Few && !self.is_put_off;
        let large = config.checkpoint_log_bytes <= self.bytes;
        let soon = self.last.0.saturating_add(config.snapshot_count / EARLIER_MAX).max(self.last.0 + 1) <= index.0;
        let wanted = soon && stored.wanted.load(Ordering::Relaxed);
        // A compaction may have made room, and little else is written by now.
        let is_low = Room::Low <= stored.context.space.room();
        let pressed = is_low && self.last < index;
        // One that is to free segments waits until their values are swept.
        let is_due =
            if stored.shared.is_swept() { many || large || wanted || pressed } else { (many || large) && !is_low };
        if !is_due {
            return;
        }
        if self.running.as_ref().is_some_and(|running| !running.is_finished()) {
            // No further entry may come that would bring it.
            if was_put_off && !self.is_put_off {
                (self.rested_at, self.is_put_off) = (stored.context.now() + REST, true);
            }
            return;
        }
        (self.last, self.bytes) = (index, 0);
        (self.rested_at, self.is_put_off) = (stored.context.now() + REST, false);
        stored.wanted.store(false, Ordering::Relaxed);
        let (state, unused) = stored.shared.checkpoint_state();
        self.running = Some(tokio::spawn(take(Arc::clone(stored), self.log.clone(), state, unused)));
    }

    /// When it wants to be told again, even if nothing has been applied.
    pub fn put_off_until(&self) -> Option<Duration> {
        self.is_put_off.then_some(self.rested_at)
    }

    /// Ends what still runs, and waits until it has: a checkpoint that is not there yet will not come.
    pub async fn stop(mut self) {
        if let Some(running) = self.running.take() {
            running.abort();
            let _ = running.await;
        }
    }
}

impl Drop for Checkpointer {
    fn drop(&mut self) {
        if let Some(running) = &self.running {
            running.abort();
        }
    }
}

/// Whether the entries since the last checkpoint are worth another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Count {
    Few,
    /// After the [`REST`].
    Enough,
    Many,
}

impl Count {
    fn of(entries: u64, snapshot_count: u64, versions: u64) -> Count {
        match snapshot_count < STRETCHED_COUNT_MIN {
            true if snapshot_count <= entries => Count::Many,
            false if snapshot_count.max(versions / VERSIONS_PER_ENTRY) <= entries => Count::Enough,
            _ => Count::Few,
        }
    }
}

async fn take(stored: Arc<Stored>, log: WeakLog, mut state: Bulky<State>, mut unused: BTreeSet<u32>) {
    misname(&stored, &mut state).await;
    loop {
        let (index, mut was_swept) = save(&stored, &log, state, unused).await;
        // While the log has hardly any room, the next entry may be the compaction that makes some, and the last for long.
        loop {
            if stored.context.space.room() < Room::Low {
                return;
            }
            stored.context.timer(ROOM_INTERVAL).await;
            if !stored.shared.is_swept() {
                continue;
            }
            if index < stored.shared.applied_index() {
                break;
            }
            // That checkpoint has freed too little, and no entry may fit that would bring another.
            if !was_swept {
                match checkpoint::renew(&stored, &log).await {
                    Ok(()) => was_swept = true,
                    Err(error) if lacks_room(&error) => log.give_room().await,
                    Err(error) => return stored.context.fail(format!("a checkpoint could not be written: {error}")),
                }
            }
        }
        (state, unused) = stored.shared.checkpoint_state();
    }
}

/// Saves the state, or a later one when the disk had no room before. Says of which entry, and whether it was swept.
async fn save(stored: &Stored, log: &WeakLog, mut state: Bulky<State>, mut unused: BTreeSet<u32>) -> (Index, bool) {
    let mut written = checkpoint::write(stored, &state).await;
    while written.as_ref().is_err_and(lacks_room) {
        drop(state);
        log.give_room().await;
        stored.context.timer(ROOM_INTERVAL).await;
        (state, unused) = stored.shared.checkpoint_state();
        written = checkpoint::write(stored, &state).await;
    }
    match written {
        Ok(None) => {}
        Ok(Some(start)) => {
            let index = start.index;
            stored.context.observe(Event::Checkpoint { index, storage: stored.storage().level() });
            tracing::info!(snapshot_index = index.0, "saved snapshot to disk");
            point!(stored.context, "checkpoint.before_release");
            log.release(start, unused).await;
        }
        Err(error) => stored.context.fail(format!("a checkpoint could not be written: {error}")),
    }
    (Index(state.store.applied().0), state.store.is_swept())
}

/// The planted bug: the checkpoint is named after what is applied by the time its records could be durable.
async fn misname(stored: &Stored, state: &mut State) {
    if stored.context.config.mutants.has(Mutant::CiAhead) {
        let _ = stored.context.env.disk.sync_dir("").await;
        let (index, term) = stored.shared.view().applied();
        if stored.context.config.mutants.bites(Mutant::CiAhead, || (index, term) != state.store.applied()) {
            state.store.misname(index, term);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_distance_grows_with_the_store_unless_it_is_meant_to_be_short() {
        use Count::{Enough, Few, Many};
        let of = |count, versions| [99, 100, 9_999, 10_000, 100_000, 400_000].map(|n| Count::of(n, count, versions));
        assert_eq!(of(10_000, 40_000), [Few, Few, Few, Enough, Enough, Enough]);
        assert_eq!(of(10_000, 1_600_000), [Few, Few, Few, Few, Enough, Enough]);
        assert_eq!(of(400_000, 1_600_000), [Few, Few, Few, Few, Few, Enough]);
        assert_eq!(of(100, 1_600_000), [Few, Many, Many, Many, Many, Many]);
    }
}

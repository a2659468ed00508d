//! When a checkpoint is taken.
//!
//! A checkpoint is taken in the background from a pinned copy, every `snapshot_count` applied entries, or earlier when
//! they are large. Only when it is durable may older log segments go. What is in memory does not wait for it: see
//! `retention`.
//!
//! One that does not fit on the disk leaves nothing behind, and is tried again.
//!
//! The background task ends with the task that applies, and that one with the server: a successor in the same directory
//! never meets it.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use evenkeel_raft::{Index, Mutant};
use evenkeel_storage::LogStart;
use tokio::task::JoinHandle;

use super::checkpoint;
use super::log::{Log, WeakLog};
use super::stored::Stored;
use crate::env::space::{Room, lacks_room};
use crate::env::{Event, point};
use crate::state::State;

/// A checkpoint that is wanted to free segments comes after this part of the usual distance.
const EARLIER_MAX: u64 = 8;
/// A checkpoint writes the whole index. In a burst of writes that would happen several times a second: so within this time of
/// the last one, a count in this range is stretched to its end. A lower count is meant as it is.
const BURST: Duration = Duration::from_secs(5);
const BURST_COUNTS: Range<u64> = 10_000..100_000;
/// On a full disk a checkpoint is tried this often.
const ROOM_INTERVAL: Duration = Duration::from_secs(2);

/// Decides when a checkpoint is due, and takes it. One at a time.
pub struct Checkpointer {
    /// Weak: the log task ends when the driver is gone, and must not wait for the task that applies.
    log: WeakLog,
    last: Index,
    /// When that one was begun, if by this process.
    began: Option<Duration>,
    /// Payload bytes applied since.
    bytes: u64,
    running: Option<JoinHandle<()>>,
}

impl Checkpointer {
    /// A checkpointer whose newest checkpoint holds the state after `last`.
    pub fn new(log: &Log, last: Index) -> Checkpointer {
        Checkpointer { log: log.downgrade(), last, began: None, bytes: 0, running: None }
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
        let age = self.began.map(|began| stored.context.since(began));
        let many = self.last.0.saturating_add(distance(config.snapshot_count, age)) <= index.0;
        let large = config.checkpoint_log_bytes <= self.bytes;
        let soon = self.last.0.saturating_add(config.snapshot_count / EARLIER_MAX).max(self.last.0 + 1) <= index.0;
        let wanted = soon && stored.wanted.load(Ordering::Relaxed);
        // A compaction may have made room, and little else is written by now.
        let pressed = Room::Low <= stored.context.space.room() && self.last < index;
        if !(many || large || wanted || pressed) || self.running.as_ref().is_some_and(|running| !running.is_finished())
        {
            return;
        }
        (self.last, self.bytes) = (index, 0);
        self.began = Some(stored.context.now());
        stored.wanted.store(false, Ordering::Relaxed);
        let (state, unused) = stored.shared.checkpoint_state();
        self.running = Some(tokio::spawn(take(Arc::clone(stored), self.log.clone(), state, unused)));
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

/// Entries from a checkpoint of this age to the next.
fn distance(snapshot_count: u64, age: Option<Duration>) -> u64 {
    let is_burst = age.is_some_and(|age| age < BURST) && BURST_COUNTS.contains(&snapshot_count);
    if is_burst { BURST_COUNTS.end } else { snapshot_count }
}

async fn take(stored: Arc<Stored>, log: WeakLog, mut state: State, mut unused: BTreeSet<u32>) {
    misname(&stored, &mut state).await;
    loop {
        let (index, _) = state.store.applied();
        save(&stored, &log, state, unused).await;
        // While the log has hardly any room, the next entry may be the compaction that makes some, and the last for long.
        loop {
            if stored.context.space.room() < Room::Low {
                return;
            }
            stored.context.timer(ROOM_INTERVAL).await;
            if index < stored.shared.applied_index().0 {
                break;
            }
        }
        (state, unused) = stored.shared.checkpoint_state();
    }
}

/// Saves the state, or a later one when the disk had no room before.
async fn save(stored: &Stored, log: &WeakLog, mut state: State, mut unused: BTreeSet<u32>) {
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
    fn only_a_burst_stretches_the_distance_and_never_a_short_one() {
        let at = |seconds| [100, 10_000, 500_000].map(|count| distance(count, Some(Duration::from_secs(seconds))));
        assert_eq!([at(1), at(5)], [[100, 100_000, 500_000], [100, 10_000, 500_000]]);
    }
}

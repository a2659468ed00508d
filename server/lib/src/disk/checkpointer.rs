//! Decides when to take a checkpoint.
//!
//! A background task writes a checkpoint from a pinned copy of the state every `snapshot_count` applied entries, or
//! sooner if the entries are large. Older WAL segments can be released only after the checkpoint is durable. Entries in
//! memory are released independently of checkpoints; see `retention`.
//!
//! In a large store, a checkpoint is a [delta](super::delta) unless it could free WAL segments, or the WAL since the last full one
//! has reached `delta_log_bytes_max`. The interval still grows with the index, so that a restart replays
//! one entry for `VERSIONS_PER_ENTRY` versions that it loads, and a full checkpoint follows about as many changes as it has versions.
//! If the load would make checkpoints less than `min_interval` apart, the next one is deferred.
//!
//! A checkpoint that does not fit on the disk is deleted and retried.
//!
//! The background task stops with the apply task, which stops with the server. It therefore never overlaps with a later
//! server in the same data directory.
//!
//! A checkpoint is full after 16 deltas, or when they have reached the size of the full one; when the WAL has grown by
//! 256 MiB since the last full one, or by up to an eighth of a store above 4 GiB; when that frees WAL segments, or a
//! compaction has passed the previous checkpoint; after a start, a Raft snapshot, a repair or garbage collection; and
//! while the disk is full. Garbage collection also causes early checkpoints.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use evenkeel_raft::{Index, mutant};
use evenkeel_storage::LogStart;
use tokio::task::JoinHandle;

use super::checkpoint::{self, Renewal};
use super::log::{Log, WeakLog};
use super::pauses::PausePermit;
use super::stored::Checkpoints;
use crate::config::Config;
use crate::env::Event;
use crate::member::failpoint;
use crate::member::space::{FreeSpace, is_checkpoint_out_of_space};
use crate::state::State;
use crate::util::blocking_drop::BlockingDrop;

/// A checkpoint requested to free segments is taken after `snapshot_count` divided by this many entries.
const EARLIER_MAX: u64 = 8;
/// A lower value makes writes cheaper and restarts slower.
const VERSIONS_PER_ENTRY: u64 = 16;
/// The limits of [`min_interval`], and what each stored version adds to it. Writing a version takes about a fortieth of that.
const INTERVAL_MIN: Duration = Duration::from_secs(3);
const INTERVAL_MAX: Duration = Duration::from_secs(9);
const INTERVAL_MICROS_PER_VERSION: u64 = 20;
/// A `snapshot_count` below this value is followed exactly, and is not scaled with the size of the store.
const STRETCHED_COUNT_MIN: u64 = 10_000;
/// When the disk is full, a checkpoint is retried after this many checks for free space.
const CHECKS_PER_RETRY: u32 = 2;
/// The numbers of versions and of bytes that a store needs for each step of its [`size_factor`].
const FACTOR_VERSIONS: u64 = 250_000;
const FACTOR_BYTES: u64 = 2 << 30;

/// The minimum time between the starts of two checkpoints that are due because of their number of entries.
fn min_interval(versions: u64) -> Duration {
    Duration::from_micros(versions.saturating_mul(INTERVAL_MICROS_PER_VERSION)).clamp(INTERVAL_MIN, INTERVAL_MAX)
}

/// The factor by which the limits on the work between two checkpoints are raised. With fixed limits, the cost of writing
/// or collecting a store would grow with the square of its size.
///
/// The versions determine what a checkpoint costs. The bytes keep the additional disk space below an eighth of the store.
pub(super) fn size_factor(versions: u64, bytes: u64) -> u64 {
    (versions / FACTOR_VERSIONS).min(bytes / FACTOR_BYTES).max(1)
}

/// The payload bytes after which a checkpoint is due. After a rollback, 0.4.0 loads all entries after the last checkpoint
/// into memory, so the [`size_factor`] raises the `configured` limit only up to half of the memory `budget`. The other half is for the
/// entries that arrive while the checkpoint is written.
fn log_bytes_max(configured: u64, factor: u64, budget: usize) -> u64 {
    configured.saturating_mul(factor).min(budget as u64 / 2).max(configured)
}

/// The size of the WAL that deltas may cover. An earlier release that cannot use them loads those entries too, so they must fit
/// into memory that is unused at startup.
fn delta_log_bytes_max(config: &Config, factor: u64) -> u64 {
    let unused = config.read_cache_bytes.unwrap_or(0).max(config.capacity.bytes_in_flight / 2);
    config.checkpoint_log_bytes.saturating_mul(factor).min(unused as u64)
}

/// Schedules and runs checkpoints, one at a time.
pub struct Checkpointer {
    /// A weak handle, because the WAL task exits when the driver does and must not wait for the apply task.
    log: WeakLog,
    last: Index,
    /// Payload bytes applied since the last checkpoint.
    bytes: u64,
    /// Payload bytes between the last two checkpoints. A restart also loads those until the last one is complete.
    earlier_bytes: u64,
    /// [`min_interval`] after the start of the last checkpoint.
    not_before: Duration,
    is_deferred: bool,
    running: Option<JoinHandle<()>>,
}

impl Checkpointer {
    /// A checkpointer whose newest checkpoint holds the state after `last`.
    pub fn new(log: &Log, last: Index) -> Checkpointer {
        Checkpointer {
            log: log.downgrade(),
            last,
            bytes: 0,
            earlier_bytes: 0,
            not_before: Duration::ZERO,
            is_deferred: false,
            running: None,
        }
    }

    /// Called after a Raft snapshot, which has its own checkpoint, has replaced the state. Releases the segments of the
    /// old state and of earlier transfers. This cannot wait for a regular checkpoint, because a member that receives
    /// one snapshot after another applies no entries that would trigger one.
    pub fn installed(&mut self, index: Index, start: Option<LogStart>, unused: BTreeSet<u32>) {
        (self.last, self.bytes) = (index, 0);
        let Some(start) = start else { return };
        let log = self.log.clone();
        // Do not wait here: the WAL task may itself be waiting for capacity in the apply queue.
        tokio::spawn(async move { log.release(start, unused).await });
    }

    /// Called by the apply task after each batch of entries, with the batch's payload size. Starts a checkpoint if one
    /// is due.
    pub fn applied(&mut self, stored: &Arc<Checkpoints>, index: Index, bytes: u64) {
        self.bytes += bytes;
        let config = &stored.context.config;
        let behind = index.0.saturating_sub(self.last.0);
        let versions = stored.shared.published().versions();
        let count = Count::of(behind, config.snapshot_count, versions);
        let was_deferred = self.is_deferred;
        self.is_deferred = count == Count::Enough && stored.context.now() < self.not_before;
        mutant!(config.mutants, CheckpointNotDeferred, when self.is_deferred => self.is_deferred = false);
        let many = count != Count::Few && !self.is_deferred;
        let factor = size_factor(versions, stored.shared.published().used_bytes());
        let bytes_max = |factor| log_bytes_max(config.checkpoint_log_bytes, factor, config.capacity.bytes_in_flight);
        let large = bytes_max(factor) <= self.bytes;
        // The pauses of a checkpoint must not let the entries that a restart loads exceed half of the memory budget.
        if bytes_max(2 * factor) <= self.earlier_bytes + self.bytes {
            stored.pauses.revoke();
        }
        let soon = self.last.0.saturating_add(config.snapshot_count / EARLIER_MAX).max(self.last.0 + 1) <= index.0;
        let wanted = soon && stored.wanted.load(Ordering::Relaxed);
        // When space is low, few entries are written, and any of them may be a compaction that frees space.
        let is_low = FreeSpace::Low <= stored.context.space.room();
        let pressed = is_low && self.last < index;
        // A checkpoint whose purpose is to free segments waits until the compacted versions have been swept.
        let is_due =
            if stored.shared.is_swept() { many || large || wanted || pressed } else { (many || large) && !is_low };
        if !is_due {
            return;
        }
        if self.running.as_ref().is_some_and(|running| !running.is_finished()) {
            stored.pauses.revoke();
            // Defer it again, because there may be no further entry to trigger it.
            if was_deferred && !self.is_deferred {
                (self.not_before, self.is_deferred) = (stored.context.now() + INTERVAL_MIN, true);
            }
            return;
        }
        (self.last, self.earlier_bytes) = (index, std::mem::take(&mut self.bytes));
        (self.not_before, self.is_deferred) = (stored.context.now() + min_interval(versions), false);
        let mut permit = (count == Count::Enough && !(large || wanted || is_low)).then(|| stored.pauses.permit());
        stored.wanted.store(false, Ordering::Relaxed);
        let was_rewritten = stored.shared.take_rewritten();
        let (state, unused) = stored.shared.checkpoint_state();
        let must_be_full = was_rewritten || !unused.is_empty() || stored.context.space.room() != FreeSpace::Enough;
        let delta_segments = delta_log_bytes_max(config, factor).div_ceil(config.wal_segment_bytes.into());
        let stored = Arc::clone(stored);
        let log = self.log.clone();
        self.running = Some(tokio::spawn(async move {
            if must_be_full || !take_delta(&stored, &state, delta_segments, &mut permit).await {
                take(stored, log, state, unused, permit).await;
            }
        }));
    }

    /// When [`Checkpointer::applied`] must be called again for a deferred checkpoint, even if nothing has been applied.
    pub fn deferred_until(&self) -> Option<Duration> {
        self.is_deferred.then_some(self.not_before)
    }

    /// Aborts the running checkpoint, if any, and waits for its task. No checkpoint is published after this returns.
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

/// Whether enough entries have been applied since the last checkpoint to justify another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Count {
    Few,
    /// A checkpoint is due once [`min_interval`] has passed.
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

/// Returns false if a full checkpoint is needed instead.
async fn take_delta(stored: &Checkpoints, state: &State, segments_max: u64, permit: &mut Option<PausePermit>) -> bool {
    match checkpoint::write_delta(stored, state, segments_max, permit).await {
        Ok(Some(bytes)) => report(stored, Index(state.store.applied().0), Some(bytes)),
        Ok(None) => return false,
        Err(error) if is_checkpoint_out_of_space(&error) => return false,
        Err(error) => stored.context.fail(format!("a checkpoint could not be written: {error}")),
    }
    // If the disk has filled up meanwhile, there may be no further entry that triggers a checkpoint.
    stored.context.space.room() < FreeSpace::Low
}

fn report(stored: &Checkpoints, index: Index, delta_bytes: Option<u64>) {
    stored.context.observe(Event::Checkpoint { index, storage: stored.storage().level() });
    tracing::info!(snapshot_index = index.0, delta_bytes, "saved snapshot to disk");
}

async fn take(
    stored: Arc<Checkpoints>,
    log: WeakLog,
    mut state: BlockingDrop<State>,
    mut unused: BTreeSet<u32>,
    mut permit: Option<PausePermit>,
) {
    mutant!(stored.context.config.mutants, enabled CiAhead => super::mutants::label_ahead(&stored, &mut state).await);
    loop {
        let (index, mut has_freed_all) = save(&stored, &log, state, unused, permit.take()).await;
        // While the WAL is almost out of space, keep checkpointing: the next entry may be a compaction that frees
        // space, and no other entry may follow it for a long time.
        loop {
            if stored.context.space.room() < FreeSpace::Low {
                return;
            }
            stored.context.timer(CHECKS_PER_RETRY * stored.context.config.free_space_interval()).await;
            if !stored.shared.is_swept() {
                continue;
            }
            if index < stored.shared.applied_index() {
                break;
            }
            // The checkpoint has freed too little, and there may be no space for an entry that would
            // trigger another.
            if !has_freed_all {
                match checkpoint::renew(&stored, &log).await {
                    Renewal::Written => has_freed_all = true,
                    Renewal::NoSpace => log.yield_space().await,
                    Renewal::Failed => return,
                }
            }
        }
        (state, unused) = stored.shared.checkpoint_state();
    }
}

/// Writes a checkpoint of `state`, retrying with a newer state while the disk is full. Returns the checkpoint's index
/// and whether it has freed all that it can, because it is a full checkpoint of a swept state.
async fn save(
    stored: &Checkpoints,
    log: &WeakLog,
    mut state: BlockingDrop<State>,
    mut unused: BTreeSet<u32>,
    permit: Option<PausePermit>,
) -> (Index, bool) {
    let mut written = checkpoint::write(stored, &state, checkpoint::Source::Wal, permit).await;
    while written.as_ref().is_err_and(is_checkpoint_out_of_space) {
        drop(state);
        log.yield_space().await;
        stored.context.timer(CHECKS_PER_RETRY * stored.context.config.free_space_interval()).await;
        (state, unused) = stored.shared.checkpoint_state();
        written = checkpoint::write(stored, &state, checkpoint::Source::Wal, None).await;
        // A migration has written this state meanwhile, so no release follows.
        if matches!(written, Ok(None)) {
            log.reclaim_space().await;
        }
    }
    match written {
        Ok(None) => {}
        Ok(Some(start)) => {
            report(stored, start.index, None);
            failpoint!(stored.context, "checkpoint.before_release");
            log.release(start, unused).await;
        }
        Err(error) => stored.context.fail(format!("a checkpoint could not be written: {error}")),
    }
    let is_full = stored.chain().is_none_or(|chain| chain.base == chain.last);
    (Index(state.store.applied().0), is_full && state.store.is_swept())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_larger_index_is_written_less_often_within_limits() {
        assert_eq!(
            [0, 150_000, 300_000, 450_000, u64::MAX].map(|versions| min_interval(versions).as_secs()),
            [3, 3, 6, 9, 9]
        );
    }

    #[test]
    fn the_size_factor_needs_both_many_versions_and_many_bytes() {
        const GIB: u64 = 1 << 30;
        let stores = [(0, 0), (20_000_000, 2 * GIB), (20_000, 20 * GIB), (1_000_000, 20 * GIB), (5_000_000, 20 * GIB)];
        assert_eq!(stores.map(|(versions, bytes)| size_factor(versions, bytes)), [1, 1, 1, 4, 10]);
    }

    #[test]
    fn the_entries_that_a_restart_loads_do_not_outgrow_the_memory_budget() {
        let mebibytes = |(factor, budget): (u64, usize)| log_bytes_max(256 << 20, factor, budget << 20) >> 20;
        assert_eq!(
            [(1, 1_024), (10, 64), (10, 512), (10, 1_024), (10, 8_192)].map(mebibytes),
            [256, 256, 256, 512, 2_560]
        );
    }

    #[test]
    fn the_entries_that_deltas_cover_fit_into_the_read_cache_or_half_of_the_budget() {
        let mebibytes = |(factor, cache): (u64, usize)| {
            let mut config = Config { read_cache_bytes: Some(cache << 20), ..Config::default() };
            config.capacity.bytes_in_flight = 128 << 20;
            delta_log_bytes_max(&config, factor) >> 20
        };
        assert_eq!([(1, 0), (1, 1_024), (10, 1_024), (10, 4_096)].map(mebibytes), [64, 256, 1_024, 2_560]);
    }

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

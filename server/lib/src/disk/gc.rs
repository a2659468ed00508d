//! Value-log garbage collection: moves live values out of mostly dead WAL segments so that those can be freed.
//!
//! A segment is freed only when it has no live values, so a single old value could retain a whole segment. When the WAL
//! grows beyond twice its live data plus a constant, the collector appends the values of the emptiest segments to the
//! WAL as value records and updates the key index to point to them. This is local to the member: value locations are
//! not part of the state hash, and nothing is replicated.
//!
//! Collection is crash-safe. A segment is freed only by a checkpoint that no longer refers to it, and until then a
//! restart finds the values at the locations in the older checkpoint. A reader that holds an old location, such as a
//! watch event or a pinned copy of the store, looks up the new one in the latest state (`state/to_wire.rs`). An
//! outgoing Raft snapshot keeps its segments from being freed.
//!
//! The work is bounded by `collect_segments` per round, `collected_bytes` in memory and `BYTES_PER_SECOND` of disk writes.
//! Each round scans the key index and causes a checkpoint, so the rounds of a large store have more segments.
//! On a full disk, one segment is collected at a time, and only if its values need a small part of the remaining WAL
//! space. Raft entries, such as a compaction that would free space, take priority.
//!
//! The WAL does not record which key a value record belongs to, so the collector scans the key index to find a
//! segment's live values. A scan costs about as much as a checkpoint without the writes, and runs only when there is
//! enough space to reclaim. After a scan that found nothing worth moving, the next one waits for more garbage.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use evenkeel_mvcc::{Store, ValueRef};
use evenkeel_raft::{Term, mutant};
use evenkeel_storage::wal::{segment_capacity, space_for_values};
use evenkeel_storage::{Purpose, SegmentUse, ValueError};
use evenkeel_types::thresholds;

use super::checkpointer::size_factor;
use super::log::{Log, WeakLog};
use super::reclaim::{Reclaimer, free_segments};
use super::stored::Checkpoints;
use crate::env::Event;
use crate::member::failpoint;
use crate::member::space::FreeSpace;
use crate::state::shared::Move;
use crate::state::values::values_of;
use crate::util::duty_cycle::DutyCycle;
use crate::util::rate_limiter::RateLimiter;

/// The most rounds to skip after a scan that found nothing worth moving.
const SKIPPED_ROUNDS: u32 = 60;
/// While a round leaves work undone, the next one follows after this fraction of the usual interval. Otherwise the
/// limit of a round would limit the rate of collection, and a log that grows faster would grow without bound.
const BACKLOG_SPEEDUP: u32 = 50;
/// The rate limit for moving values.
const BYTES_PER_SECOND: u64 = 16 * 1024 * 1024;
/// On a full disk, collection may use the remaining WAL space divided by this number.
const SHARE_WHEN_FULL: u64 = 4;
/// The limit for the total of one scan's pauses. With a backlog or a full disk, a scan does not pause.
const DELAY_MAX: Duration = Duration::from_secs(2);

/// Runs garbage collection until the member stops.
pub async fn run(stored: Arc<Checkpoints>, log: WeakLog) {
    let (pace, unreadable, backoff) = Default::default();
    let collector = Collector { stored: &stored, log, pace, unreadable, backoff, has_backlog: false };
    tokio::select! {
        biased;
        () = stored.context.lifecycle.stopped() => {}
        () = collector.run() => {}
    }
}

struct Collector<'a> {
    stored: &'a Checkpoints,
    log: WeakLog,
    pace: RateLimiter,
    unreadable: BTreeSet<u32>,
    backoff: Backoff,
    /// Whether the last round has left work undone.
    has_backlog: bool,
}

impl Collector<'_> {
    async fn run(mut self) {
        let stored = self.stored;
        let mut reclaimer = Reclaimer::default();
        loop {
            let speedup = if self.has_backlog { BACKLOG_SPEEDUP } else { 1 };
            tokio::select! {
                biased;
                request = stored.defragmentations.next() => {
                    self.defragment().await;
                    stored.defragmentations.mark_served(request);
                }
                () = stored.context.timer(stored.context.config.limits.collect_look / speedup) => {
                    self.round().await;
                }
            }
            mutant!(stored.context.config.mutants, OnlyWritesFreeSpace => continue);
            if reclaimer.is_overdue(stored) {
                free_segments(stored, &self.log).await;
            }
        }
    }

    /// Frees all the space that it can. Values can be moved only out of segments that a checkpoint covers.
    async fn defragment(&mut self) {
        free_segments(self.stored, &self.log).await;
        self.backoff = Backoff::default();
        while self.round().await {
            free_segments(self.stored, &self.log).await;
            if !self.has_backlog {
                return;
            }
        }
    }

    /// Returns whether values were moved.
    async fn round(&mut self) -> bool {
        let stored = self.stored;
        let is_behind = std::mem::take(&mut self.has_backlog);
        mutant!(stored.context.config.mutants, CollectorSleepsOnGarbage => if self.backoff.skips(0, 1) { return false });
        mutant!(stored.context.config.mutants, NoCollection => return false);
        let Some(log) = self.log.upgrade() else { return false };
        let round = Round { stored, log, pace: &self.pace, unreadable: &self.unreadable, is_behind };
        match round.run(&mut self.backoff).await {
            Ok(Found::Nothing) | Err(Stuck::Stops) => {}
            Ok(Found::Vain { garbage_bytes }) => self.backoff = Backoff { rounds: SKIPPED_ROUNDS, garbage_bytes },
            Ok(Found::Moved { values, bytes, is_at_limit }) => {
                self.has_backlog = is_at_limit;
                tracing::info!(values, bytes, "garbage collection moved live values out of WAL segments");
                stored.want_checkpoint();
                return true;
            }
            // This is not fatal: the value may never be read, and the rest of the segment is intact.
            Err(Stuck::Unreadable(segment, error)) => {
                tracing::error!(segment, %error, "a value cannot be read; garbage collection skips its segment");
                stored.context.observe(Event::Distrusted { reason: &error.to_string() });
                self.unreadable.insert(segment);
            }
        }
        false
    }
}

fn is_full(stored: &Checkpoints) -> bool {
    stored.context.space.room() != FreeSpace::Enough
}

enum Found {
    /// There is not much garbage.
    Nothing,
    /// The candidates have this much garbage, but moving their live values would not reclaim enough space.
    Vain { garbage_bytes: u64 },
    /// Values were moved. `is_at_limit` is set if the round reached its limit of segments.
    Moved { values: u64, bytes: u64, is_at_limit: bool },
}

/// Keeps the collector from repeating a scan that has found nothing worth moving.
#[derive(Default)]
struct Backoff {
    /// The number of scans that may still be skipped.
    rounds: u32,
    /// The least garbage that the candidates have had since that scan.
    garbage_bytes: u64,
}

impl Backoff {
    /// Whether to skip this scan. One more segment of garbage ends the backoff, or the WAL would grow for all of its rounds.
    fn skips(&mut self, garbage_bytes: u64, segment_bytes: u64) -> bool {
        self.garbage_bytes = self.garbage_bytes.min(garbage_bytes);
        if self.rounds == 0 || self.garbage_bytes + segment_bytes <= garbage_bytes {
            self.rounds = 0;
            return false;
        }
        self.rounds -= 1;
        true
    }
}

struct Round<'a> {
    stored: &'a Checkpoints,
    log: Log,
    pace: &'a RateLimiter,
    /// Segments with values that could not be read.
    unreadable: &'a BTreeSet<u32>,
    /// Whether the previous round has left work undone.
    is_behind: bool,
}

/// Why values were not moved.
enum Stuck {
    /// The member is stopping, or the WAL is out of space.
    Stops,
    /// A value of this segment cannot be read.
    Unreadable(u32, ValueError),
}

impl Round<'_> {
    async fn run(self, backoff: &mut Backoff) -> Result<Found, Stuck> {
        // Skip this round if a checkpoint is being written, because it will free segments anyway. Those that pause can take
        // most of the time, however, so the round waits for them.
        let newest = match self.stored.newest.try_lock().map(|newest| *newest) {
            Ok(newest) => newest,
            Err(_) if !self.stored.pauses.are_permitted() => return Ok(Found::Nothing),
            Err(_) if self.is_behind => *self.stored.lock_newest().await,
            Err(_) => *self.stored.newest.lock().await,
        };
        let values = self.stored.shared.values().log();
        let needed_from = values.log_start(newest, Term(0)).segment;
        let config = &self.stored.context.config;
        let slack = if is_full(self.stored) { 0 } else { config.limits.collect_slack as u64 };
        let segments = values.segments();
        let mut candidates = candidates(&segments, needed_from, slack * u64::from(config.wal_segment_bytes));
        let first_spooled = self.stored.first_spooled.load(Ordering::Relaxed);
        candidates.retain(|segment, _| *segment < first_spooled && !self.unreadable.contains(segment));
        let garbage_bytes = (segments.iter().filter(|it| candidates.contains_key(&it.segment)))
            .map(|it| u64::from(it.file_bytes) - it.live_bytes)
            .sum();
        // On a full disk, any chance to free a segment is worth another scan.
        let is_skipped = backoff.skips(garbage_bytes, config.wal_segment_bytes.into()) && !is_full(self.stored);
        if candidates.is_empty() || is_skipped {
            return Ok(Found::Nothing);
        }
        let store = self.stored.shared.drop_off_thread(self.stored.shared.view());
        let left = segments.last().map_or(0, |current| u64::from(current.file_bytes - current.used_bytes));
        let published = self.stored.shared.published();
        let factor = size_factor(published.versions(), published.used_bytes());
        let segments_max = config.limits.collect_segments.saturating_mul(factor as usize);
        let victims = self.worthwhile(&store, candidates, left, segments_max).await;
        if victims.is_empty() {
            return Ok(Found::Vain { garbage_bytes });
        }
        failpoint!(self.stored.context, "gc.before_move");
        let mut batch = Vec::new();
        let mut batch_bytes = 0;
        let mut moved = 0;
        let mut bytes = 0;
        let mut cycle = DutyCycle::new(DELAY_MAX);
        let mut began = self.stored.context.now();
        for (count, (row, from)) in values_of(&store).enumerate() {
            if victims.contains(&from.segment) {
                batch_bytes += from.len as usize;
                bytes += u64::from(from.len);
                batch.push(Move { row, from });
                if thresholds::COLLECTED_BYTES.get() <= batch_bytes || config.limits.collect_values <= batch.len() {
                    moved += self.relocate(std::mem::take(&mut batch), batch_bytes).await?;
                    (batch_bytes, began) = (0, self.stored.context.now());
                }
            }
            self.turn(count, &mut cycle, &mut began).await;
        }
        moved += self.relocate(batch, batch_bytes).await?;
        mutant!(config.mutants, CollectWithoutCheckpoint => {
            let start = values.log_start(newest, evenkeel_raft::Term(0));
            self.log.downgrade().release(start, values.unused_segments()).await;
        });
        let is_at_limit = segments_max <= victims.len() && !is_full(self.stored);
        Ok(Found::Moved { values: moved, bytes, is_at_limit })
    }

    /// Lets other tasks run if version number `count` ends a step of a scan, which started at `began`.
    async fn turn(&self, count: usize, cycle: &mut DutyCycle, began: &mut Duration) {
        if count % thresholds::COLLECTED_VERSIONS_PER_TURN.get() == thresholds::COLLECTED_VERSIONS_PER_TURN.get() - 1 {
            self.stored.context.pace(cycle, *began, self.is_behind || is_full(self.stored)).await;
            *began = self.stored.context.now();
        }
    }

    /// Selects up to `most` candidates that reclaim the most space, among those that are worth moving. `left` is the free
    /// space in the current segment.
    async fn worthwhile(&self, store: &Store, candidates: BTreeMap<u32, u64>, left: u64, most: usize) -> BTreeSet<u32> {
        let mut live: BTreeMap<u32, LiveValues> =
            candidates.keys().map(|segment| (*segment, LiveValues::default())).collect();
        let mut cycle = DutyCycle::new(DELAY_MAX);
        let mut began = self.stored.context.now();
        for (count, (_, at)) in values_of(store).enumerate() {
            if let Some(live) = live.get_mut(&at.segment) {
                live.count += 1;
                live.bytes += u64::from(at.len);
            }
            self.turn(count, &mut cycle, &mut began).await;
        }
        let batch_values = self.stored.context.config.limits.collect_values as u64;
        let needs = live.into_iter().filter_map(|(segment, live)| {
            let file_bytes = candidates[&segment];
            mutant!(self.stored.context.config.mutants, CollectIgnoresPadding =>
                return Some((segment, live.bytes + 16 * live.count)).filter(|it| 2 * it.1 < file_bytes));
            mutant!(self.stored.context.config.mutants, CollectUsesVoteReserve => let file_bytes = file_bytes * 8 / 7);
            Some((segment, live.space_if_moved(file_bytes, batch_values)?))
        });
        if is_full(self.stored) {
            let least = needs.min_by_key(|(_, needs)| *needs);
            return least
                .filter(|(_, needs)| *needs < left / SHARE_WHEN_FULL)
                .map(|(segment, _)| segment)
                .into_iter()
                .collect();
        }
        let mut gains: Vec<(u64, u32)> =
            needs.map(|(segment, needs)| (candidates[&segment] - needs, segment)).collect();
        gains.sort_unstable_by(|a, b| b.cmp(a));
        gains.into_iter().take(most).map(|(_, segment)| segment).collect()
    }

    /// Appends the values to the WAL and updates the key index. Returns how many of them were still live.
    async fn relocate(&self, batch: Vec<Move>, batch_bytes: usize) -> Result<u64, Stuck> {
        let clock = &self.stored.context.env.clock;
        let reader = self.stored.shared.values();
        reader.read_ahead(batch.iter().map(|one| &one.from));
        let turn = self.pace.book(batch_bytes, BYTES_PER_SECOND, clock.monotonic());
        clock.sleep(turn.saturating_sub(clock.monotonic())).await;
        let (mut moves, mut values): (Vec<Move>, Vec<Bytes>) = Default::default();
        let places: Vec<ValueRef> = batch.iter().map(|one| one.from).collect();
        for (one, value) in batch.into_iter().zip(reader.read(&places, Purpose::PassOn).await) {
            match value {
                Ok(bytes) => {
                    moves.push(one);
                    values.push(bytes);
                }
                // The value was compacted in the meantime, and its segment was freed.
                Err(ValueError::Gone { .. }) => {}
                Err(error) => return Err(Stuck::Unreadable(one.from.segment, error)),
            }
        }
        if moves.is_empty() {
            return Ok(0);
        }
        let (places, pin) = self.log.store(values, false).await.ok_or(Stuck::Stops)?;
        failpoint!(self.stored.context, "gc.values_written");
        let moved = self.stored.shared.relocate(&moves, &places);
        failpoint!(self.stored.context, "gc.index_updated");
        drop(pin);
        Ok(moved)
    }
}

/// The live values of one segment.
#[derive(Default)]
struct LiveValues {
    count: u64,
    bytes: u64,
}

impl LiveValues {
    /// Returns the space that the values need at the end of the WAL, or `None` if that exceeds half of their segment's capacity.
    ///
    /// The values of any two collected segments therefore fit into one, so collection ends. If headers, padding or the reserve
    /// for votes were ignored, each moved batch could get a segment of its own, look like garbage again, and be moved forever.
    ///
    /// It also returns `None` if there are no values. Only a pin keeps such a segment, so no round could free it.
    fn space_if_moved(&self, file_bytes: u64, batch_values: u64) -> Option<u64> {
        let batches = self.count.div_ceil(batch_values) + self.bytes / thresholds::COLLECTED_BYTES.get() as u64;
        Some(space_for_values(self.count, self.bytes, batches))
            .filter(|space| 0 < self.count && 2 * space <= segment_capacity(file_bytes))
    }
}

/// Returns the segments that could be collected, with their sizes, or none if the WAL is small enough. It excludes
/// segments that a restart would replay and segments that are only waiting for a checkpoint to free them.
fn candidates(segments: &[SegmentUse], needed_from: u32, slack: u64) -> BTreeMap<u32, u64> {
    let in_use = || segments.iter().filter(|segment| 0 < segment.live_bytes || needed_from <= segment.segment);
    let total: u64 = in_use().map(|segment| u64::from(segment.file_bytes)).sum();
    let live: u64 = segments.iter().map(|segment| segment.live_bytes).sum();
    if total <= 2 * live + slack {
        return BTreeMap::new();
    }
    (in_use().filter(|segment| segment.segment < needed_from))
        .filter(|segment| 2 * segment.live_bytes < u64::from(segment.file_bytes))
        .map(|segment| (segment.segment, u64::from(segment.file_bytes)))
        .collect()
}

#[cfg(test)]
mod tests {
    use evenkeel_raft::Index;

    use super::*;

    fn segment(segment: u32, live_bytes: u64) -> SegmentUse {
        SegmentUse {
            segment,
            file_bytes: 100,
            used_bytes: 100,
            live_bytes,
            next_index: Index(u64::from(segment) * 10),
            last_index: Index(u64::from(segment) * 10 + 9),
        }
    }

    #[test]
    fn a_vain_scan_is_repeated_after_one_more_segment_of_garbage_or_after_all_rounds() {
        let skipped = |garbage: &[u64]| {
            let mut backoff = Backoff { rounds: 3, garbage_bytes: 500 };
            Vec::from_iter(garbage.iter().map(|bytes| backoff.skips(*bytes, 100)))
        };
        assert_eq!(skipped(&[500, 599, 599, 599]), [true, true, true, false]);
        assert_eq!(skipped(&[500, 600, 500]), [true, false, false]);
        // A Raft snapshot has replaced the segments.
        assert_eq!(skipped(&[0, 99, 100]), [true, true, false]);
    }

    #[test]
    fn values_are_moved_only_if_twice_as_many_would_fit_into_their_segment() {
        let space = |count, bytes, batch_values| LiveValues { count, bytes }.space_if_moved(4_096, batch_values);
        assert_eq!(space(2, 968, 1_000), Some(1_024));
        assert_eq!(space(2, 969, 1_000), None);
        assert_eq!(space(2, 20, 1), Some(1_024));
        assert_eq!(space(3, 30, 1), None);
        assert_eq!(space(0, 0, 1_000), None, "a segment that is only pinned has nothing to move");
        // Twice as many would fit only into the space that is reserved for votes.
        assert_eq!(LiveValues { count: 14, bytes: 6_667 }.space_if_moved(16_384, 1_000), None);
    }

    #[test]
    fn only_old_half_empty_segments_of_a_large_log_are_emptied() {
        let check = |live: &[u64], slack, expected: &[u32]| {
            let segments: Vec<_> = (1..).zip(live).map(|(number, live)| segment(number, *live)).collect();
            let found = candidates(&segments, 5, slack);
            assert_eq!(found.into_keys().collect::<Vec<_>>(), expected, "{live:?}");
        };
        check(&[10, 10, 60, 10, 10], 0, &[1, 2, 4]);
        check(&[10, 10, 60, 10, 10], 300, &[]);
        check(&[90, 90, 90, 90, 0], 0, &[]);
        check(&[0, 0, 0, 0, 0], 0, &[]);
        check(&[0, 1, 0, 0, 0], 0, &[2]);
        check(&[10, 10, 10, 49, 0], 0, &[1, 2, 3, 4]);
    }
}

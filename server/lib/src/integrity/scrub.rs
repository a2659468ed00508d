//! Background scrubbing: reads all values back, so that corruption is found while other members have intact copies.
//!
//! The scrub reads a list of the values' locations in WAL order, so its reads are sequential, and it pins neither the key
//! index nor any segment. Values that are freed in the meantime need no check. A failed read marks its segment as suspect,
//! as a failed client read does, and the `values` module then repairs it.
//!
//! Values are verified through the page cache, at up to 32 MiB or 8,192 values per second. An I/O error counts as
//! corruption after 2 s.

use std::collections::BTreeSet;

use evenkeel_mvcc::{ValueRef, state_hash_of};
use evenkeel_raft::mutant;
use evenkeel_storage::{Purpose, ValueError};
use evenkeel_types::thresholds;

use super::Integrity;
use crate::env::block_in_place;
use crate::state::shared::Move;
use crate::state::values::{is_damage, values_of};
use crate::util::rate_limiter::RateLimiter;

/// The scrub's rate limit. Each value counts as at least one page, which is what an isolated value costs the disk.
const BYTES_PER_SECOND: u64 = 32 << 20;
const PAGE_BYTES: usize = 4_096;

impl Integrity {
    pub(super) async fn keep_scrubbing(&self) {
        let checks = self.context.config.checks;
        self.context.lifecycle.ready().await;
        if checks.at_start {
            self.scrub().await;
        }
        loop {
            self.after(checks.every).await;
            let store = self.shared.view();
            if block_in_place(&*self.context.env.clock, true, move || state_hash_of(&store) != store.state_hash()) {
                // Stop before a checkpoint persists the corrupt index.
                return self.context.fail(
                    "the in-memory key index is corrupt; check this machine's memory, then restart the member".into(),
                );
            }
            mutant!(self.context.config.mutants, ScrubSkipsPeriodic => continue);
            self.scrub().await;
        }
    }

    /// Reads all values at the scrub's rate limit.
    async fn scrub(&self) {
        let store = self.shared.view();
        let pace = RateLimiter::default();
        let versions = store.version_count() as usize;
        let places =
            block_in_place(&*self.context.env.clock, thresholds::SCRUBBED_VERSIONS.get() < versions, move || {
                let mut places = Vec::with_capacity(versions);
                places.extend(values_of(&store).map(|(_, place)| place));
                places.sort_unstable_by_key(|place| (place.segment, place.offset));
                places
            });
        let mut start = 0;
        let mut bytes = 0;
        for (end, place) in (1..).zip(&places) {
            bytes += PAGE_BYTES.max(place.len as usize);
            if thresholds::SCRUBBED_BYTES.get() <= bytes || end == places.len() {
                let now = self.context.now();
                self.context.timer(pace.book(bytes, BYTES_PER_SECOND, now) - now).await;
                self.shared.values().read(&places[start..end], Purpose::Verify).await;
                (start, bytes) = (end, 0);
            }
        }
    }

    /// Reads the values of `segments` at full speed, and returns the first `most` unreadable ones with their errors.
    pub(super) async fn unreadable(&self, segments: &BTreeSet<u32>, most: usize) -> Vec<(Move, ValueError)> {
        let store = self.shared.drop_off_thread(self.shared.view());
        let mut found = Vec::new();
        let mut values = values_of(&store).peekable();
        while values.peek().is_some() {
            let mut batch = Vec::new();
            let mut bytes = 0;
            for (row, from) in values.by_ref().take(thresholds::SCRUBBED_VERSIONS.get()) {
                if segments.contains(&from.segment) {
                    bytes += PAGE_BYTES.max(from.len as usize);
                    batch.push(Move { row, from });
                }
                if thresholds::SCRUBBED_BYTES.get() <= bytes {
                    break;
                }
            }
            tokio::task::yield_now().await;
            let places: Vec<ValueRef> = batch.iter().map(|one| one.from).collect();
            for (one, read) in batch.into_iter().zip(self.shared.values().read(&places, Purpose::Verify).await) {
                if is_damage(&read) && found.len() < most {
                    found.extend(read.err().map(|error| (one, error)));
                }
            }
        }
        found
    }
}

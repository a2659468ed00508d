//! Background scrubbing: reads all values back, so that corruption is found while other members have intact copies.
//!
//! The scrub works on a pinned key index and does not retain WAL segments, because values that are freed in the
//! meantime need no check. A failed read marks its segment as suspect, as a failed client read does, and the `values`
//! module then repairs it.

use std::collections::BTreeSet;

use evenkeel_mvcc::{ValueRef, state_hash_of};
use evenkeel_raft::mutant;
use evenkeel_storage::{Purpose, ValueError};

use super::Integrity;
use crate::env::block_in_place;
use crate::state::shared::Move;
use crate::state::values::{is_damage, values_of};
use crate::util::rate_limiter::RateLimiter;

/// The limits of one batch: the versions visited before yielding to other tasks, and the bytes read together.
const BATCH_VERSIONS: usize = 1_024;
const BATCH_BYTES: usize = 1 << 20;
/// The scrub's rate limit. Each value counts as at least one page, which is what reading it costs the disk.
const BYTES_PER_SECOND: u64 = 32 << 20;
const PAGE_BYTES: usize = 4_096;

impl Integrity {
    pub(super) async fn keep_scrubbing(&self) {
        let checks = self.context.config.checks;
        self.context.lifecycle.ready().await;
        if checks.at_start {
            self.unreadable(None, 0).await;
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
            self.unreadable(None, 0).await;
        }
    }

    /// Returns the first `most` unreadable values with their errors. Checks the given `segments` at full speed, or all
    /// segments at the scrub's rate limit if `segments` is `None`.
    pub(super) async fn unreadable(&self, segments: Option<&BTreeSet<u32>>, most: usize) -> Vec<(Move, ValueError)> {
        let (store, pace, mut found) =
            (self.shared.drop_off_thread(self.shared.view()), RateLimiter::default(), Vec::new());
        let mut values = values_of(&store).peekable();
        while values.peek().is_some() {
            let (mut batch, mut bytes) = (Vec::new(), 0);
            for (row, from) in values.by_ref().take(BATCH_VERSIONS) {
                if segments.is_none_or(|segments| segments.contains(&from.segment)) {
                    bytes += PAGE_BYTES.max(from.len as usize);
                    batch.push(Move { row, from });
                }
                if BATCH_BYTES <= bytes {
                    break;
                }
            }
            let now = self.context.now();
            match segments {
                Some(_) => tokio::task::yield_now().await,
                None => self.context.timer(pace.book(bytes, BYTES_PER_SECOND, now) - now).await,
            }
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

//! Reads of many keys, for which nobody else waits.
//!
//! A list of a million keys keeps a thread for most of a second, and heartbeats and renewals of leases need one. So such a read
//! takes one of a few turns, and hands the other tasks of its thread on while it works.
//! Keys count, not bytes. Short reads take no turn.

use std::sync::Arc;

use evenkeel_mvcc::{End, Op, RangeQuery, Store, Txn};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::env::{Context, block_in_place};
use crate::state::lookup::NoValues;
use crate::state::shared::Shared;

/// A read that may look at more keys is long: some milliseconds.
const KEYS_MAX: i64 = 4_096;

/// The turns of one member.
pub(super) struct LongReads {
    context: Arc<Context>,
    shared: Arc<Shared>,
    turns: Semaphore,
}

/// The right to go on with a read.
pub(super) struct Turn<'a> {
    context: &'a Context,
    long: Option<SemaphorePermit<'a>>,
}

impl LongReads {
    pub(super) fn new(context: &Arc<Context>, shared: &Arc<Shared>) -> LongReads {
        let turns = Semaphore::new(context.config.capacity.long_reads.min(Semaphore::MAX_PERMITS));
        LongReads { context: context.clone(), shared: shared.clone(), turns }
    }

    pub(super) fn is_long(&self, query: &RangeQuery) -> bool {
        KEYS_MAX < keys_of_range(&self.shared.view(), query)
    }

    pub(super) fn range(&self, query: &RangeQuery) -> impl Future<Output = Turn<'_>> {
        self.turn(if query.interval.end == End::Single { 1 } else { keys_of_range(&self.shared.view(), query) })
    }

    pub(super) fn txn(&self, txn: &Txn) -> impl Future<Output = Turn<'_>> {
        self.turn(keys_of_txn(&self.shared.view(), txn))
    }

    async fn turn(&self, keys: i64) -> Turn<'_> {
        if keys <= KEYS_MAX {
            return Turn { context: &self.context, long: None };
        }
        let counted = &self.context.metrics.limits.long_reads;
        counted.reached.inc_by(u64::from(self.turns.available_permits() == 0));
        let long = Some(self.turns.acquire().await.expect("it is never closed"));
        counted.used.inc();
        Turn { context: &self.context, long }
    }
}

impl Turn<'_> {
    /// Does work that seldom pauses.
    pub(super) async fn work<A>(&self, work: impl Future<Output = A>) -> A {
        let (mut work, clock) = (std::pin::pin!(work), &*self.context.env.clock);
        std::future::poll_fn(|cx| block_in_place(clock, self.long.is_some(), || work.as_mut().poll(cx))).await
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        if self.long.is_some() {
            self.context.metrics.limits.long_reads.used.dec();
        }
    }
}

/// About how many keys a range looks at. To count those that live takes no time; what lived earlier is known only by looking.
fn keys_of_range(store: &Store, query: &RangeQuery) -> i64 {
    let revisions_since = if 0 < query.revision { (store.revision().0 - query.revision).max(0) } else { 0 };
    let rows = if query.interval.end == End::Single {
        return 1;
    } else if query.count_only {
        0
    } else if 0 < query.limit && query.limit <= KEYS_MAX && !query.needs_all() {
        query.limit
    } else if 0 < revisions_since {
        store.usage().versions as i64
    } else {
        let Ok(all) =
            store.range(&RangeQuery { count_only: true, ..RangeQuery::all(query.interval.clone()) }, &NoValues);
        all.map_or(0, |all| all.count)
    };
    rows.max(revisions_since)
}

fn keys_of_txn(store: &Store, txn: &Txn) -> i64 {
    let compared = txn.compare.iter().map(|compare| keys_of_range(store, &RangeQuery::all(compare.interval.clone())));
    let read = txn.success.iter().chain(&txn.failure).map(|op| match op {
        Op::Range(query) => keys_of_range(store, query),
        Op::Txn(nested) => keys_of_txn(store, nested),
        Op::Put(_) | Op::DeleteRange(_) => 0,
    });
    compared.chain(read).fold(0, i64::saturating_add)
}

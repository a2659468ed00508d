//! Keeps reads of many keys or bytes from delaying other work.
//!
//! A range of a million keys occupies a thread for most of a second, while heartbeats and lease renewals also need a
//! thread. Such a read therefore takes one of a few permits, and moves the other tasks of its thread to another thread
//! while it runs. Short reads and single-key reads need no permit.

use std::sync::Arc;

use evenkeel_mvcc::{CompareTarget, End, Op, RangeQuery, Store, Txn};
use evenkeel_raft::mutant;
use evenkeel_types::thresholds::{LONG_LIST_KEYS, LONG_READ_BYTES, LONG_READ_KEYS};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::env::block_in_place;
use crate::member::Context;
use crate::state::lookup::NoValues;
use crate::state::shared::Shared;

/// The long-read permits of one member.
pub(in crate::service) struct LongReads {
    context: Arc<Context>,
    shared: Arc<Shared>,
    turns: Arc<Semaphore>,
}

/// Permission to run a read. It holds a permit if the read is long.
pub(in crate::service) struct ReadPermit<'a> {
    context: &'a Context,
    long: Option<SemaphorePermit<'a>>,
}

impl LongReads {
    pub(in crate::service) fn new(context: &Arc<Context>, shared: &Arc<Shared>) -> LongReads {
        let turns = context.resources.semaphore("long_reads", context.config.capacity.long_reads);
        LongReads { context: context.clone(), shared: shared.clone(), turns }
    }

    /// Whether a range is a long read. With `takes_parts`, the size of a range in key order is ignored, because it is
    /// encoded incrementally.
    pub(in crate::service) fn is_long(&self, query: &RangeQuery, takes_parts: bool) -> bool {
        match query.interval.end {
            End::Single => false,
            _ if takes_parts && query.is_list() => {
                (LONG_LIST_KEYS.get() as i64) < keys_of_range(&self.shared.view(), query)
            }
            _ => Work::default().is_long_with(&self.shared.view(), query),
        }
    }

    pub(in crate::service) fn range(
        &self,
        query: &RangeQuery,
        takes_parts: bool,
    ) -> impl Future<Output = ReadPermit<'_>> {
        self.turn(self.is_long(query, takes_parts))
    }

    pub(in crate::service) fn txn(&self, txn: &Txn) -> impl Future<Output = ReadPermit<'_>> {
        self.turn(Work::default().is_long_with_txn(&self.shared.view(), txn))
    }

    async fn turn(&self, is_long: bool) -> ReadPermit<'_> {
        mutant!(self.context.config.mutants, LongReadsUnlimited, when is_long => let is_long = false);
        if !is_long {
            return ReadPermit { context: &self.context, long: None };
        }
        let counted = &self.context.metrics.limits.long_reads;
        counted.reached.inc_by(u64::from(self.turns.available_permits() == 0));
        let long = Some(self.turns.acquire().await.expect("it is never closed"));
        counted.used.inc();
        ReadPermit { context: &self.context, long }
    }
}

impl ReadPermit<'_> {
    /// Whether this holds a permit. Other reads may be waiting for the permit, so its holder must not wait for a
    /// client.
    pub(in crate::service) fn is_long(&self) -> bool {
        self.long.is_some()
    }

    /// Runs a future that rarely yields. For a long read, the thread's other tasks are moved elsewhere.
    pub(in crate::service) async fn work<A>(&self, work: impl Future<Output = A>) -> A {
        let mut work = std::pin::pin!(work);
        let clock = &*self.context.env.clock;
        std::future::poll_fn(|cx| block_in_place(clock, self.long.is_some(), || work.as_mut().poll(cx))).await
    }
}

impl Drop for ReadPermit<'_> {
    fn drop(&mut self) {
        if self.long.is_some() {
            self.context.metrics.limits.long_reads.used.dec();
        }
    }
}

/// The total cost of the ranges of a read. Bytes are counted only while the number of keys is small.
#[derive(Default)]
struct Work {
    keys: i64,
    bytes: u64,
}

impl Work {
    fn is_long_with(&mut self, store: &Store, query: &RangeQuery) -> bool {
        self.keys = self.keys.saturating_add(keys_of_range(store, query));
        if (LONG_READ_KEYS.get() as i64) < self.keys {
            return true;
        }
        self.bytes += store.range_bytes(query);
        (LONG_READ_BYTES.get() as u64) < self.bytes
    }

    fn is_long_with_txn(&mut self, store: &Store, txn: &Txn) -> bool {
        txn.compare.iter().any(|compare| {
            let keys_only = !matches!(compare.target, CompareTarget::Value(_));
            self.is_long_with(store, &RangeQuery { keys_only, ..RangeQuery::all(compare.interval.clone()) })
        }) || txn.success.iter().chain(&txn.failure).any(|op| match op {
            Op::Range(query) => self.is_long_with(store, query),
            Op::Txn(nested) => self.is_long_with_txn(store, nested),
            Op::Put(_) | Op::DeleteRange(_) => false,
        })
    }
}

/// Estimates how many keys a range visits. Counting current keys is cheap, but counting them at an earlier revision
/// needs a scan.
fn keys_of_range(store: &Store, query: &RangeQuery) -> i64 {
    let revisions_since = if 0 < query.revision { (store.revision().0 - query.revision).max(0) } else { 0 };
    let rows = if query.interval.end == End::Single {
        return 1;
    } else if query.count_only {
        0
    } else if 0 < query.limit && query.limit <= LONG_LIST_KEYS.get() as i64 && !query.needs_all() {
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

#[cfg(test)]
mod tests {
    use evenkeel_mvcc::{Command, Interval, LeaseId, Put, ValueRef};

    use super::*;

    #[test]
    fn few_keys_are_a_long_read_if_their_large_values_are_fetched() {
        let mut store = Store::new();
        let key = |key: u8| vec![key].into();
        for number in 1..=5 {
            let key = key(number);
            let value = ValueRef { segment: number.into(), offset: 0, len: 1 << 20, crc: 0 };
            let put =
                Put { key, value, lease: LeaseId::NONE, prev_kv: false, ignore_value: false, ignore_lease: false };
            let Ok(_) = store.apply(number.into(), 1, &Command::Put(put), &NoValues);
        }
        let all = || RangeQuery::all(Interval { start: key(1), end: End::Before(key(9)) });
        for (query, is_long) in [
            (all(), true),
            (RangeQuery { limit: 3, ..all() }, false),
            (RangeQuery { revision: 4, ..all() }, false),
            (RangeQuery { keys_only: true, ..all() }, false),
            (RangeQuery { count_only: true, ..all() }, false),
        ] {
            assert_eq!(Work::default().is_long_with(&store, &query), is_long, "{query:?}");
        }
        let one = Op::Range(RangeQuery::all(Interval { start: key(1), end: End::Single }));
        for (times, is_long) in [(3, false), (5, true)] {
            let txn = Txn { success: vec![one.clone(); times], ..Txn::default() };
            assert_eq!(Work::default().is_long_with_txn(&store, &txn), is_long, "{times}");
        }
    }
}

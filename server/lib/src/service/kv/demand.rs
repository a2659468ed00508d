//! Estimates the memory that a request needs for the rows that it looks up and for the values that it sorts or
//! compares.
//!
//! The member that receives the request makes the estimate before it proposes anything. The effect of applying an entry
//! never depends on the estimate.

use std::cell::OnceCell;

use evenkeel_mvcc::{CompareTarget, End, Interval, Op, RangeQuery, Row, SortTarget, Store, Txn};
use evenkeel_types::thresholds;

use crate::env::block_in_place;
use crate::member::Context;
use crate::state::shared::Shared;

/// A row, and the spare capacity of its vector or the scratch space of a sort.
const ROW_BYTES: usize = 2 * size_of::<Row>();
/// A value that is sorted or compared is read, and then copied.
const VALUE_COPIES: usize = 2;
/// Scanning more keys than this takes a millisecond or longer.
const QUICKLY_WALKED_KEYS: usize = 16_384;

/// Adds up the needs of one request.
pub(super) struct Demand<'a> {
    context: &'a Context,
    shared: &'a Shared,
    /// Obtained lazily, because most estimates do not need the store.
    store: OnceCell<Store>,
    /// Estimation stops above this size, because the request will be rejected anyway.
    most: usize,
    bytes: usize,
    compared_bytes: usize,
    /// Whether the complete response is held in memory, so that its values count too.
    is_whole: bool,
}

impl<'a> Demand<'a> {
    pub fn new(context: &'a Context, shared: &'a Shared, most: usize) -> Demand<'a> {
        Demand { context, shared, store: OnceCell::new(), most, bytes: 0, compared_bytes: 0, is_whole: false }
    }

    /// For a call that is forwarded to the leader, whose response arrives as one message.
    pub fn whole(&mut self) -> &mut Self {
        self.is_whole = true;
        self
    }

    pub fn bytes(&self) -> usize {
        self.bytes + VALUE_COPIES * self.compared_bytes.min(thresholds::COMPARED_BYTES.get())
    }

    pub fn range(&mut self, query: &RangeQuery) -> &mut Self {
        let holds_values = query.target == SortTarget::Value || self.is_whole && !query.keys_only;
        if query.count_only || self.most < self.bytes || query.interval.end == End::Single && !holds_values {
            return self;
        }
        // It is not known yet which values a sorted or filtered range returns.
        let limit = if holds_values && query.needs_all() { usize::MAX } else { query.kept_rows_max() };
        let all = RangeQuery { revision: query.revision, ..RangeQuery::all(query.interval.clone()) };
        let mut rows = if limit <= thresholds::UNCOUNTED_ROWS.get() { limit } else { limit.min(self.count(&all)) };
        let is_filtered = [query.min_mod, query.max_mod, query.min_create, query.max_create] != [0; 4];
        if is_filtered && !holds_values && QUICKLY_WALKED_KEYS < rows {
            rows = rows.min(self.count_admitted(&all, query));
        }
        self.bytes += rows * ROW_BYTES;
        if holds_values && self.bytes <= self.most {
            self.bytes += rows * ROW_BYTES + VALUE_COPIES * self.value_bytes(&all, rows);
        }
        self
    }

    /// Adds a deletion that returns the deleted keys.
    pub fn deleted(&mut self, interval: &Interval) -> &mut Self {
        self.range(&RangeQuery::all(interval.clone()))
    }

    /// Both branches count: the values that they sort are read before the branch is known.
    pub fn txn(&mut self, txn: &Txn) -> &mut Self {
        for compare in txn.compare.iter().filter(|compare| matches!(compare.target, CompareTarget::Value(_))) {
            if self.compared_bytes < thresholds::COMPARED_BYTES.get() {
                self.compared_bytes +=
                    self.value_bytes(&RangeQuery::all(compare.interval.clone()), QUICKLY_WALKED_KEYS);
            }
        }
        for op in txn.success.iter().chain(&txn.failure) {
            match op {
                Op::Range(query) => self.range(query),
                Op::DeleteRange(delete) if delete.prev_kv => self.deleted(&delete.interval),
                Op::Txn(nested) => self.txn(nested),
                Op::Put(_) | Op::DeleteRange(_) => continue,
            };
        }
        self
    }

    fn store(&self) -> &Store {
        self.store.get_or_init(|| self.shared.view())
    }

    /// Counts the keys of a range. This takes as long as scanning the keys that have changed since its revision. A
    /// range that fails needs no memory and counts as 0.
    fn count(&self, all: &RangeQuery) -> usize {
        let is_old =
            0 < all.revision && all.revision.saturating_add(QUICKLY_WALKED_KEYS as i64) < self.store().revision().0;
        let count = || self.store().list(all).map_or(0, |list| list.count(usize::MAX).0 as usize);
        block_in_place(&*self.context.env.clock, is_old, count)
    }

    fn count_admitted(&self, all: &RangeQuery, query: &RangeQuery) -> usize {
        let count = || self.store().list(all).map_or(0, |list| list.rows().filter(|row| query.admits(row)).count());
        block_in_place(&*self.context.env.clock, true, count)
    }

    fn value_bytes(&self, all: &RangeQuery, rows: usize) -> usize {
        let sum =
            || self.store().list(all).map_or(0, |list| list.rows().take(rows).map(|row| row.value.len as usize).sum());
        block_in_place(&*self.context.env.clock, QUICKLY_WALKED_KEYS < rows, sum)
    }
}

//! Streams a range in key order, row by row, without copying rows or holding them all in memory.

use crate::command::{RangeQuery, SortTarget};
use crate::error::Error;
use crate::history::{History, KeySummary, Row};
use crate::interval::{End, Key};
use crate::revision::LeaseId;
use crate::store::Store;
use crate::value::ValueRef;

/// A lazy form of the result of [`Store::range`].
#[derive(Clone, Copy)]
pub struct List<'a> {
    store: &'a Store,
    query: &'a RangeQuery,
    main: i64,
}

impl RangeQuery {
    /// Returns whether the query requests rows in key order, without filters.
    pub fn is_list(&self) -> bool {
        !self.needs_all() && self.target == SortTarget::Key
    }
}

impl Store {
    /// Evaluates a query lazily. Panics unless [`RangeQuery::is_list`] is true for it.
    pub fn list<'a>(&'a self, query: &'a RangeQuery) -> Result<List<'a>, Error> {
        assert!(query.is_list(), "{query:?} is sorted or filtered, so it cannot be streamed");
        Store::check_range(query)?;
        Ok(List { store: self, query, main: self.readable(query.revision, self.revision)? })
    }
}

/// Prefetches the newest version of each key into the CPU cache, and returns the number of keys. Each version is a
/// separate allocation, and this tight loop lets the CPU overlap the cache misses.
fn fetch(next: &[(Key, History)]) -> usize {
    let newest = next.iter().map(|(_, history)| history.latest());
    core::hint::black_box(newest.fold(0, |all, newest| all ^ newest.at.main ^ newest.version.create));
    next.len()
}

impl<'a> List<'a> {
    fn limit(&self) -> usize {
        let limit = usize::try_from(self.query.limit).ok().filter(|limit| 0 < *limit).unwrap_or(usize::MAX);
        if self.query.count_only { 0 } else { limit }
    }

    /// The rows.
    pub fn rows(&self) -> impl Iterator<Item = Row<&'a Key>> + use<'a> {
        let List { store, query, main } = *self;
        let start = &*query.interval.start;
        let is_single = query.interval.end == End::Single;
        let mut single = is_single.then(|| store.keys.entry(start)).flatten();
        let admit = move |keys: &KeySummary| 0 < keys.live || main < keys.newest;
        let mut many = (!is_single).then(|| store.keys.scan(Some(start), query.interval.upper(), admit));
        let mut left = self.limit();
        let mut fetched = 0_usize;
        core::iter::from_fn(move || {
            left = left.checked_sub(1)?;
            loop {
                let (key, history) = single.take().or_else(|| many.as_mut()?.next())?;
                fetched = fetched.checked_sub(1).unwrap_or_else(|| {
                    let next = many.as_ref().map_or(&[][..], |many| many.rest_of_leaf());
                    fetch(&next[..next.len().min(left)])
                });
                let Some(row) = history.at(main).and_then(|stored| stored.borrowed_row(key)) else { continue };
                let lease = if store.keys_only_has_leases { row.lease } else { LeaseId::NONE };
                let bare = Row { value: ValueRef::EMPTY, lease, ..row };
                return Some(if query.keys_only { bare } else { row });
            }
        })
    }

    /// Returns the number of keys in the interval, and whether the limit omitted any. `rows` is the number of rows that
    /// were returned.
    pub fn count(&self, rows: usize) -> (i64, bool) {
        let count = if rows < self.limit() { rows as i64 } else { self.store.count(&self.query.interval, self.main) };
        (count, !self.query.count_only && (rows as i64) < count)
    }
}

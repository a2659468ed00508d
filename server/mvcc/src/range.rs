//! Range requests: reads an interval of keys at a revision.
//!
//! For n keys, of which c changed after the requested revision, the exact count takes O(log n + c) and a plain range
//! with a limit takes O(log n + limit + c). Sorting and filtering scan the entire interval, because the limit
//! applies after them, but keep only the rows that may be in the result. Only a sort by value keeps all.
//!
//! These etcd rules may be surprising:
//!
//! - The compact revision itself is readable.
//! - `count` ignores the limit and the filters.
//! - Sort order "none" with a target other than the key means ascending. However, the rows are fetched by key up to the
//!   limit *before* they are sorted.
//! - A keys-only response has no leases, unless it is sorted by value. See [`Store::set_keys_only_has_leases`].

use crate::command::{RangeQuery, RangeResult, SortOrder, SortTarget};
use crate::error::Error;
use crate::history::{KeySummary, Row};
use crate::interval::{End, Interval};
use crate::revision::{LeaseId, Revision};
use crate::store::Store;
use crate::value::{self, ValueRef, Values};
use alloc::vec::Vec;
use core::cmp::Ordering;

impl Store {
    /// Executes a range request. The outer error is a failure to read a value, and the inner error is for the client.
    pub fn range<V: Values>(&self, query: &RangeQuery, values: &V) -> Result<Result<RangeResult, Error>, V::Error> {
        self.range_seen(query, self.revision, values)
    }

    /// Validates a range request independently of the store's state.
    pub fn check_range(query: &RangeQuery) -> Result<(), Error> {
        if query.interval.start.is_empty() { Err(Error::EmptyKey) } else { Ok(()) }
    }

    /// Executes a range request with `current` as the current revision.
    pub(crate) fn range_seen<V: Values>(
        &self,
        query: &RangeQuery,
        current: i64,
        values: &V,
    ) -> Result<Result<RangeResult, Error>, V::Error> {
        let main = match Store::check_range(query).and_then(|()| self.readable(query.revision, current)) {
            Ok(main) => main,
            Err(error) => return Ok(Err(error)),
        };
        let mut result = RangeResult { revision: Revision(current), ..RangeResult::default() };
        if query.count_only {
            result.count = self.count(&query.interval, main);
            return Ok(Ok(result));
        }
        let limit = usize::try_from(query.limit).ok().filter(|limit| 0 < *limit);
        let fetch = limit.filter(|_| !query.needs_all()).map(|limit| limit.saturating_add(1));
        let mut rows = Vec::new();
        let mut scanned = 0;
        let kept_max = query.kept_rows_max();
        for row in self.rows(&query.interval, main).take(fetch.unwrap_or(usize::MAX)) {
            scanned += 1;
            if rows.len() == kept_max {
                rows = sort(rows, query, values)?;
                rows.truncate(kept_max / 2);
            }
            rows.extend(query.admits(&row).then_some(row));
        }
        result.count = if fetch == Some(scanned) { self.count(&query.interval, main) } else { scanned as i64 };
        let mut rows = sort(rows, query, values)?;
        if let Some(limit) = limit
            && limit < rows.len()
        {
            rows.truncate(limit);
            result.more = true;
        }
        if query.keys_only {
            let keeps_lease = self.keys_only_has_leases || query.target == SortTarget::Value;
            for row in &mut rows {
                row.value = ValueRef::EMPTY;
                row.lease = if keeps_lease { row.lease } else { LeaseId::NONE };
            }
        }
        result.rows = rows;
        Ok(Ok(result))
    }

    /// Returns the size of the keys and values that a range request has to examine. Visits as many keys as the request
    /// would, but reads no values.
    pub fn range_bytes(&self, query: &RangeQuery) -> u64 {
        let (Ok(main), false) = (self.readable(query.revision, self.revision), query.count_only) else { return 0 };
        let limit = usize::try_from(query.limit).ok().filter(|limit| 0 < *limit && !query.needs_all());
        let reads_values = !query.keys_only || query.target == SortTarget::Value;
        let bytes = |row: Row| row.key.len() as u64 + if reads_values { u64::from(row.value.len) } else { 0 };
        self.rows(&query.interval, main).take(limit.unwrap_or(usize::MAX)).map(bytes).sum()
    }

    /// Returns the rows of an interval at a readable revision.
    fn rows<'a>(&'a self, interval: &'a Interval, main: i64) -> impl Iterator<Item = Row> + use<'a> {
        let is_single = interval.end == End::Single;
        let single = is_single.then(|| self.row(&interval.start, main)).flatten();
        let admit = move |keys: &KeySummary| 0 < keys.live || main < keys.newest;
        let many = (!is_single).then(|| self.keys.scan(Some(&*interval.start), interval.upper(), admit));
        single
            .into_iter()
            .chain(many.into_iter().flatten().filter_map(move |(key, history)| history.at(main)?.row(key)))
    }

    /// How many keys an interval holds at a readable revision.
    pub(crate) fn count(&self, interval: &Interval, main: i64) -> i64 {
        let mut count = 0u64;
        self.keys.fold(
            Some(&*interval.start),
            interval.upper(),
            &mut count,
            |count, keys| {
                // If no key in the subtree has changed since `main`, its current count applies.
                let settled = keys.newest <= main;
                *count += if settled { keys.live } else { 0 };
                settled
            },
            |count, _, history| *count += u64::from(history.at(main).is_some_and(|stored| stored.version.is_live())),
        );
        i64::try_from(count).expect("fewer than 2^63 keys")
    }
}

impl RangeQuery {
    /// True when the limit can be applied only after all rows are known.
    pub fn needs_all(&self) -> bool {
        let by_key = match self.order {
            SortOrder::None => true,
            SortOrder::Ascend => self.target == SortTarget::Key,
            SortOrder::Descend => false,
        };
        !by_key || [self.min_mod, self.max_mod, self.min_create, self.max_create].iter().any(|bound| *bound != 0)
    }

    /// The most rows that the request holds at a time, as far as its limit tells.
    pub fn kept_rows_max(&self) -> usize {
        let limit = usize::try_from(self.limit).ok().filter(|limit| 0 < *limit);
        // One more row shows whether there are more than the limit.
        match limit.map_or(usize::MAX, |limit| limit.saturating_add(1)) {
            rows if !self.needs_all() => rows,
            _ if self.target == SortTarget::Value => usize::MAX,
            rows => rows.saturating_mul(2),
        }
    }

    /// Returns whether a row passes the revision filters.
    pub fn admits<K>(&self, row: &Row<K>) -> bool {
        let within =
            |revision: Revision, min: i64, max: i64| (max == 0 || revision.0 <= max) && (min == 0 || min <= revision.0);
        within(row.modified, self.min_mod, self.max_mod) && within(row.create, self.min_create, self.max_create)
    }
}

/// Sorts rows. Equal rows must be in key order, and stay so.
fn sort<V: Values>(mut rows: Vec<Row>, query: &RangeQuery, values: &V) -> Result<Vec<Row>, V::Error> {
    let descend = query.order == SortOrder::Descend;
    let directed = |ordering: Ordering| if descend { ordering.reverse() } else { ordering };
    match query.target {
        SortTarget::Key if descend => rows.sort_by(|a, b| b.key.cmp(&a.key)),
        SortTarget::Key => {}
        SortTarget::Version => rows.sort_by(|a, b| directed(a.version.cmp(&b.version))),
        SortTarget::Create => rows.sort_by(|a, b| directed(a.create.cmp(&b.create))),
        SortTarget::Mod => rows.sort_by(|a, b| directed(a.modified.cmp(&b.modified))),
        SortTarget::Value => {
            let mut loaded = Vec::with_capacity(rows.len());
            for row in rows {
                loaded.push((value::load(values, &row.value)?, row));
            }
            loaded.sort_by(|(a, _), (b, _)| directed(a.cmp(b)));
            rows = loaded.into_iter().map(|(_, row)| row).collect();
        }
    }
    Ok(rows)
}

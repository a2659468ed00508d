//! Supplies values to the state machine, which needs them for comparisons and sorting but must never wait for I/O.
//!
//! The state machine sees only values that are in memory. If it needs another, the operation fails with [`Absent`] and
//! changes nothing. The values that it may need are then read without holding the state's lock, and the operation is
//! retried. A comparison can cover any number of values, so such comparisons are evaluated in advance, in batches,
//! against the state that the entry will be applied to.

use std::collections::BTreeMap;
use std::convert::Infallible;

use bytes::Bytes;
use evenkeel_mvcc::{
    Compare, CompareResult, CompareTarget, End, Error, Interval, Key, Op, RangeQuery, RangeResult, Response, Row,
    SortOrder, SortTarget, Store, Txn, ValueRef, Values,
};
use evenkeel_storage::{Purpose, ValueError};
use evenkeel_types::thresholds;

use super::values::ValueReader;

/// The maximum number of keys in one batch of compared values.
pub const COMPARED_KEYS: i64 = 1_024;
/// The keys in the first batch; each further one is twice as large. A comparison ends at the first key that fails it, and all
/// later entries would wait for values that it never needs.
pub const FIRST_COMPARED_KEYS: i64 = 8;

/// The values in memory: those in the cache, and those read for the current operation.
pub struct Memory<'a> {
    reader: &'a ValueReader,
    purpose: Purpose,
    read: BTreeMap<(u32, u32), Bytes>,
}

/// The error for a value that is not in memory. Load it with [`Memory::read`] and retry.
#[derive(Clone, Copy, Debug)]
pub struct Absent(pub ValueRef);

impl Values for Memory<'_> {
    type Error = Absent;

    fn load(&self, at: &ValueRef) -> Result<Vec<u8>, Absent> {
        let read = self.read.get(&(at.segment, at.offset)).filter(|value| value.len() == at.len as usize);
        read.cloned().or_else(|| self.reader.recall(at)).map(|value| value.to_vec()).ok_or(Absent(*at))
    }
}

impl<'a> Memory<'a> {
    /// Creates a view that has only the cached values.
    pub fn new(reader: &'a ValueReader, purpose: Purpose) -> Memory<'a> {
        Memory { reader, purpose, read: BTreeMap::new() }
    }

    /// Reads a required value, and `others` that may be needed. Errors in reading `others` are ignored.
    pub async fn read(&mut self, Absent(needed): Absent, others: Vec<ValueRef>) -> Result<(), ValueError> {
        let all = [vec![needed], others].concat();
        let mut found = self.reader.read(&all, self.purpose).await.into_iter();
        let first = found.next().expect("an outcome for each")?;
        let others = found.map(Result::ok);
        let found = all.iter().zip([Some(first)].into_iter().chain(others));
        self.read.extend(found.filter_map(|(at, value)| Some(((at.segment, at.offset), value?))));
        Ok(())
    }

    /// Drops the values that were read.
    pub fn clear(&mut self) {
        self.read.clear();
    }
}

/// A value source for operations that read no values.
pub struct NoValues;

impl Values for NoValues {
    type Error = Infallible;

    fn load(&self, at: &ValueRef) -> Result<Vec<u8>, Infallible> {
        unreachable!("this operation must not read values, but it read {at:?}")
    }
}

/// Returns the query's rows in key order, ignoring its sort options.
fn rows(store: &Store, query: &RangeQuery) -> Vec<Row> {
    let query = RangeQuery { order: SortOrder::None, target: SortTarget::Key, keys_only: false, ..query.clone() };
    let Ok(result) = store.range(&query, &NoValues);
    result.map_or_else(|_| Vec::new(), |result| result.rows)
}

/// The values that are needed to sort the result of a range.
fn sorted(store: &Store, query: &RangeQuery) -> Vec<ValueRef> {
    if query.target != SortTarget::Value || query.count_only {
        return Vec::new();
    }
    // Without a sort order, the limit is applied before sorting, and the sort sees one extra row.
    let filters = [query.min_mod, query.max_mod, query.min_create, query.max_create];
    let limited = query.order == SortOrder::None && 0 < query.limit && filters == [0; 4];
    let limit = if limited { query.limit.saturating_add(1) } else { 0 };
    rows(store, &RangeQuery { limit, ..query.clone() }).into_iter().map(|row| row.value).collect()
}

/// Evaluates a range, reading values from disk if it needs them.
pub async fn range(
    store: &Store,
    query: &RangeQuery,
    reader: &ValueReader,
) -> Result<Result<RangeResult, Error>, ValueError> {
    let mut memory = Memory::new(reader, Purpose::Serve);
    loop {
        match store.range(query, &memory) {
            Ok(answer) => return Ok(answer),
            Err(absent) => Box::pin(memory.read(absent, sorted(store, query))).await?,
        }
    }
}

/// Evaluates a read-only transaction, reading values from disk if it needs them.
pub async fn read_only_txn(
    store: &Store,
    txn: &Txn,
    reader: &ValueReader,
) -> Result<Result<Response, Error>, ValueError> {
    let mut memory = Memory::new(reader, Purpose::Serve);
    let mut absent = match store.read_only_txn(txn, &memory) {
        Ok(answer) => return Ok(answer),
        Err(absent) => absent,
    };
    let mut txn = txn.clone();
    loop {
        prepare(store, &mut txn, absent, &mut memory).await?;
        absent = match store.read_only_txn(&txn, &memory) {
            Ok(answer) => return Ok(answer),
            Err(absent) => absent,
        };
    }
}

/// Prepares a transaction for a retry after it needed an absent value. The rewritten transaction is equivalent on
/// `store`.
pub async fn prepare(store: &Store, txn: &mut Txn, absent: Absent, memory: &mut Memory<'_>) -> Result<(), ValueError> {
    let mut all = vec![&mut *txn];
    let mut others = Vec::new();
    while let Some(txn) = all.pop() {
        decide(store, &mut txn.compare, memory).await;
        for op in txn.success.iter_mut().chain(&mut txn.failure) {
            match op {
                Op::Range(query) => others.extend(sorted(store, query)),
                Op::Txn(nested) => all.push(nested),
                Op::Put(_) | Op::DeleteRange(_) => {}
            }
        }
    }
    memory.read(absent, others).await
}

/// Evaluates the value comparisons in `compares`: removes those that are true and replaces those that are false. A
/// comparison with an unreadable value is left as it is, because it may never be evaluated.
async fn decide(store: &Store, compares: &mut Vec<Compare>, memory: &Memory<'_>) {
    let mut at = 0;
    while at < compares.len() {
        if !matches!(compares[at].target, CompareTarget::Value(_)) {
            at += 1;
            continue;
        }
        match holds(store, &compares[at], memory).await {
            Ok(true) => drop(compares.remove(at)),
            Ok(false) => {
                // This is always false: no version is below 0, not even that of a missing key.
                let never = (CompareResult::Less, CompareTarget::Version(0));
                (compares[at].result, compares[at].target) = never;
                at += 1;
            }
            Err(_) => at += 1,
        }
    }
}

/// Evaluates one value comparison, in batches.
async fn holds(store: &Store, compare: &Compare, memory: &Memory<'_>) -> Result<bool, ValueError> {
    let mut memory = Memory::new(memory.reader, memory.purpose);
    let mut rest = compare.interval.clone();
    let mut begun = false;
    let mut limit = FIRST_COMPARED_KEYS;
    loop {
        let mut found = rows(store, &RangeQuery { limit, ..RangeQuery::all(rest.clone()) });
        limit = COMPARED_KEYS.min(2 * limit);
        let mut bytes = 0;
        let fits = found.iter().position(|row| {
            bytes += row.value.len as usize;
            thresholds::COMPARED_BYTES.get() < bytes
        });
        found.truncate(fits.unwrap_or(found.len()).max(1));
        let Some(last) = found.last() else {
            // Either all keys have matched, or the range is empty and the state machine decides.
            return if begun { Ok(true) } else { alone(store, compare.clone(), &mut memory, &[]).await };
        };
        begun = true;
        let next = Key::from([&last.key[..], &[0][..]].concat());
        let interval = Interval { start: rest.start, end: End::Before(next.clone()) };
        if !alone(store, Compare { interval, ..compare.clone() }, &mut memory, &found).await? {
            return Ok(false);
        }
        memory.clear();
        if compare.interval.end == End::Single {
            return Ok(true);
        }
        rest = Interval { start: next, end: compare.interval.end.clone() };
    }
}

/// Has the state machine evaluate one comparison, which covers `rows`.
async fn alone(store: &Store, compare: Compare, memory: &mut Memory<'_>, rows: &[Row]) -> Result<bool, ValueError> {
    let txn = Txn { compare: vec![compare], ..Txn::default() };
    let values = || compared(&txn.compare[0], rows).collect();
    loop {
        match store.read_only_txn(&txn, &*memory) {
            Ok(answer) => return Ok(matches!(answer, Ok(Response::Txn { succeeded: true, .. }))),
            Err(absent) => memory.read(absent, values()).await?,
        }
    }
}

/// Returns the values of these rows that the comparison cannot judge without reading them.
fn compared(compare: &Compare, rows: &[Row]) -> impl Iterator<Item = ValueRef> {
    rows.iter().filter(|row| compare.reads_value_of(row)).map(|row| row.value)
}

/// Whether the transaction, or a nested one, compares values or sorts by them.
pub fn compares_values(txn: &Txn) -> bool {
    let needs_values = |op: &Op| match op {
        Op::Txn(txn) => compares_values(txn),
        Op::Range(query) => query.target == SortTarget::Value,
        Op::Put(_) | Op::DeleteRange(_) => false,
    };
    txn.compare.iter().any(|compare| matches!(compare.target, CompareTarget::Value(_)))
        || txn.success.iter().chain(&txn.failure).any(needs_values)
}

/// Returns a bounded number of the values that the transaction may compare or sort, so that they can be prefetched. Only the
/// first `keys` keys of each range are considered.
pub fn values_to_prefetch(store: &Store, txn: &Txn, keys: i64) -> Vec<ValueRef> {
    let mut values = Vec::new();
    for compare in txn.compare.iter().filter(|compare| matches!(compare.target, CompareTarget::Value(_))) {
        let query = RangeQuery { limit: keys, ..RangeQuery::all(compare.interval.clone()) };
        values.extend(compared(compare, &rows(store, &query)));
    }
    for op in txn.success.iter().chain(&txn.failure) {
        match op {
            Op::Txn(nested) => values.extend(values_to_prefetch(store, nested, keys)),
            Op::Range(query) if query.target == SortTarget::Value && !query.count_only => {
                let query = RangeQuery { limit: keys, ..query.clone() };
                values.extend(rows(store, &query).into_iter().map(|row| row.value));
            }
            _ => {}
        }
    }
    values.retain(|value| 0 < value.len);
    let mut bytes = 0;
    let fits = values.iter().position(|value| {
        bytes += value.len as usize;
        thresholds::COMPARED_BYTES.get() < bytes
    });
    values.truncate(fits.unwrap_or(COMPARED_KEYS as usize));
    values
}

#[cfg(test)]
mod tests;

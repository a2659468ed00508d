//! Values for the state machine, which looks at them to compare and to sort, and never waits.
//!
//! It is given what is in memory. When it asks for more, the operation has changed nothing ([`Absent`]); what it may look at
//! is read while nobody holds the state, and the operation is tried again. What an entry is compared with can be any number
//! of values: those comparisons are decided beforehand, a few values at a time, against the state that the entry will meet.

use std::collections::BTreeMap;
use std::convert::Infallible;

use bytes::Bytes;
use evenkeel_mvcc::{
    Compare, CompareResult, CompareTarget, End, Error, Interval, Key, Op, RangeQuery, RangeResult, Response, Row,
    SortOrder, SortTarget, Store, Txn, ValueRef, Values,
};
use evenkeel_storage::{Purpose, ValueError};

use super::values::ValueReader;

/// Keys whose values are compared in one go, and bytes of them, unless one has more.
const COMPARED_KEYS: i64 = 1_024;
pub(crate) const COMPARED_BYTES: usize = 4 << 20;

/// Values in memory: in the cache, and those read for the operation at hand.
pub struct Memory<'a> {
    reader: &'a ValueReader,
    purpose: Purpose,
    read: BTreeMap<(u32, u32), Bytes>,
}

/// This value is not in memory; [`Memory::read`] it and try again.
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
    /// What is in memory anyway.
    pub fn new(reader: &'a ValueReader, purpose: Purpose) -> Memory<'a> {
        Memory { reader, purpose, read: BTreeMap::new() }
    }

    /// Reads a value that is needed, and others that may be: these may as well be unreadable.
    pub async fn read(&mut self, Absent(needed): Absent, others: Vec<ValueRef>) -> Result<(), ValueError> {
        let all = [vec![needed], others].concat();
        let mut found = self.reader.read(&all, self.purpose).await.into_iter();
        let first = found.next().expect("an outcome for each")?;
        let others = found.map(Result::ok);
        let found = all.iter().zip([Some(first)].into_iter().chain(others));
        self.read.extend(found.filter_map(|(at, value)| Some(((at.segment, at.offset), value?))));
        Ok(())
    }

    /// Forgets what was read.
    pub fn clear(&mut self) {
        self.read.clear();
    }
}

/// For what looks at no value.
pub struct NoValues;

impl Values for NoValues {
    type Error = Infallible;

    fn load(&self, at: &ValueRef) -> Result<Vec<u8>, Infallible> {
        unreachable!("nothing looks at a value here, not at {at:?} either")
    }
}

/// Rows in key order, whatever is asked about their values.
fn rows(store: &Store, query: &RangeQuery) -> Vec<Row> {
    let query = RangeQuery { order: SortOrder::None, target: SortTarget::Key, keys_only: false, ..query.clone() };
    let Ok(result) = store.range(&query, &NoValues);
    result.map_or_else(|_| Vec::new(), |result| result.rows)
}

/// The values by which the answer to a range is sorted.
fn sorted(store: &Store, query: &RangeQuery) -> Vec<ValueRef> {
    if query.target != SortTarget::Value || query.count_only {
        return Vec::new();
    }
    // Without an order the limit comes before the sort, which sees one row more.
    let filters = [query.min_mod, query.max_mod, query.min_create, query.max_create];
    let limited = query.order == SortOrder::None && 0 < query.limit && filters == [0; 4];
    let limit = if limited { query.limit.saturating_add(1) } else { 0 };
    rows(store, &RangeQuery { limit, ..query.clone() }).into_iter().map(|row| row.value).collect()
}

/// Answers a range.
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

/// Answers a transaction that writes nothing.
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

/// Makes a transaction ready that lacked a value. It means the same as before, on this state.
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

/// Decides the comparisons with values among these, which must all hold. One with a value that cannot be read stays: it
/// may never be looked at.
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
                // No version is below 0, nor that of a key that does not exist.
                let never = (CompareResult::Less, CompareTarget::Version(0));
                (compares[at].result, compares[at].target) = never;
                at += 1;
            }
            Err(_) => at += 1,
        }
    }
}

/// Whether a comparison with values holds.
async fn holds(store: &Store, compare: &Compare, memory: &Memory<'_>) -> Result<bool, ValueError> {
    let mut memory = Memory::new(memory.reader, memory.purpose);
    let mut rest = compare.interval.clone();
    let mut begun = false;
    loop {
        let mut found = rows(store, &RangeQuery { limit: COMPARED_KEYS, ..RangeQuery::all(rest.clone()) });
        let mut bytes = 0;
        let fits = found.iter().position(|row| {
            bytes += row.value.len as usize;
            COMPARED_BYTES < bytes
        });
        found.truncate(fits.unwrap_or(found.len()).max(1));
        let Some(last) = found.last() else {
            // Of all keys or, without any, of none.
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

/// What the state machine says to one comparison, with the rows it is about.
async fn alone(store: &Store, compare: Compare, memory: &mut Memory<'_>, rows: &[Row]) -> Result<bool, ValueError> {
    let txn = Txn { compare: vec![compare], ..Txn::default() };
    loop {
        match store.read_only_txn(&txn, &*memory) {
            Ok(answer) => return Ok(matches!(answer, Ok(Response::Txn { succeeded: true, .. }))),
            Err(absent) => memory.read(absent, rows.iter().map(|row| row.value).collect()).await?,
        }
    }
}

/// Whether a comparison of the transaction, or of one inside it, is with a value.
pub fn compares_values(txn: &Txn) -> bool {
    let nested = |op: &Op| matches!(op, Op::Txn(txn) if compares_values(txn));
    txn.compare.iter().any(|compare| matches!(compare.target, CompareTarget::Value(_)))
        || txn.success.iter().chain(&txn.failure).any(nested)
}

/// Values that a transaction may look at on this state, as far as they are few. They are worth reading before its turn
/// comes.
pub fn looks_at(store: &Store, txn: &Txn) -> Vec<ValueRef> {
    let mut values = Vec::new();
    for compare in txn.compare.iter().filter(|compare| matches!(compare.target, CompareTarget::Value(_))) {
        let query = RangeQuery { limit: COMPARED_KEYS, ..RangeQuery::all(compare.interval.clone()) };
        values.extend(rows(store, &query).into_iter().map(|row| row.value));
    }
    for op in txn.success.iter().chain(&txn.failure) {
        if let Op::Txn(nested) = op {
            values.extend(looks_at(store, nested));
        }
    }
    values.retain(|value| 0 < value.len);
    let mut bytes = 0;
    let fits = values.iter().position(|value| {
        bytes += value.len as usize;
        COMPARED_BYTES < bytes
    });
    values.truncate(fits.unwrap_or(COMPARED_KEYS as usize));
    values
}

#[cfg(test)]
mod tests;

//! Tests that values on disk give the same results as values in memory.

use std::sync::Arc;

use evenkeel_mvcc::{Command, DeleteRange, LeaseId, Put};
use evenkeel_raft::Mutants;
use evenkeel_storage::real::RealDisk;
use evenkeel_storage::wal::{Identity, Options};
use evenkeel_storage::{Batch, Wal, value_crc};
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;

use super::*;
use crate::util::random::Generator;

const VALUES: [&str; 8] = ["", "a", "b", "aa", "ab", "b ", "much longer", "much later "];

/// All values in memory, as the state machine would like to have them.
struct Known(BTreeMap<(u32, u32), &'static str>);

impl Values for Known {
    type Error = Infallible;

    fn load(&self, at: &ValueRef) -> Result<Vec<u8>, Infallible> {
        Ok(self.0[&(at.segment, at.offset)].into())
    }
}

/// Values in a log that caches nothing.
async fn on_disk(dir: &TempDir) -> (Wal, Vec<ValueRef>) {
    let options = Options {
        segment_bytes: 1 << 20,
        identity: Identity { cluster_id: 1, member_id: 1 },
        cache_bytes: 0,
        mutants: Mutants::NONE,
    };
    let disk = Arc::new(RealDisk::open(dir.path(), true).unwrap());
    let mut wal = Wal::create(disk, options).await.unwrap();
    let carries = VALUES.map(|value| Bytes::from_static(value.as_bytes()));
    let places = wal.commit(Batch { carries: &carries, ..Batch::default() }).await.unwrap().carry_places;
    let refer = |(place, value): (&evenkeel_storage::ValueLocation, &Bytes)| match value.is_empty() {
        true => ValueRef::EMPTY,
        false => ValueRef { segment: place.segment, offset: place.offset, len: place.len, crc: value_crc(value) },
    };
    let values = places.iter().zip(&carries).map(refer).collect();
    (wal, values)
}

struct Random<'a> {
    numbers: Generator,
    values: &'a [ValueRef],
}

impl Random<'_> {
    fn below(&mut self, count: u64) -> u64 {
        self.numbers.random::<u64>() % count
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len() as u64) as usize].clone()
    }

    fn interval(&mut self) -> Interval {
        let key = self.pick(&[b"a", b"b", b"c", b"d", b"e"]);
        let end = self.pick(&[&b""[..], b"", b"\0", b"c", b"z"]);
        Interval::from_wire(key, end)
    }

    fn compare(&mut self) -> Compare {
        let result = [CompareResult::Equal, CompareResult::NotEqual, CompareResult::Less, CompareResult::Greater];
        let value = self.pick(&VALUES).as_bytes().to_vec();
        let target = [CompareTarget::Value(value.clone()), CompareTarget::Value(value), CompareTarget::Version(1)];
        Compare { interval: self.interval(), result: self.pick(&result), target: self.pick(&target) }
    }

    fn range(&mut self) -> RangeQuery {
        RangeQuery {
            order: self.pick(&[SortOrder::None, SortOrder::Ascend, SortOrder::Descend]),
            target: self.pick(&[SortTarget::Value, SortTarget::Value, SortTarget::Key]),
            limit: self.pick(&[0, 1, 2, 4]),
            keys_only: self.below(4) == 0,
            ..RangeQuery::all(self.interval())
        }
    }

    fn put(&mut self) -> Put {
        let key = self.interval().start;
        let value = self.pick(self.values);
        Put { key, value, lease: LeaseId::NONE, prev_kv: true, ignore_value: false, ignore_lease: false }
    }

    fn txn(&mut self, depth: u64, writes: bool) -> Txn {
        let ops = |random: &mut Self| {
            let op = |_| match random.below(if writes { 6 } else { 2 }) {
                0 | 1 => Op::Range(random.range()),
                2 | 3 => Op::Put(random.put()),
                4 => Op::DeleteRange(DeleteRange { interval: random.interval(), prev_kv: false }),
                _ if 0 < depth => Op::Txn(random.txn(depth - 1, true)),
                _ => Op::Put(random.put()),
            };
            (0..2).map(op).collect()
        };
        let success = ops(self);
        let failure = ops(self);
        let compares = self.below(4);
        Txn { compare: (0..compares).map(|_| self.compare()).collect(), success, failure }
    }
}

#[tokio::test]
async fn values_on_the_disk_are_compared_and_sorted_as_those_in_memory() {
    let dir = TempDir::new().unwrap();
    let (wal, values) = on_disk(&dir).await;
    let places = values.iter().zip(VALUES).map(|(at, value)| ((at.segment, at.offset), value));
    let known = Known(places.collect());
    let reader = ValueReader::new(wal.values(), &Store::new()).unwrap();
    let mut random = Random { numbers: Generator::seed_from_u64(7), values: &values };
    let mut store = Store::new();
    let mut held = [0, 0];
    for index in 1..=3_000 {
        let query = random.range();
        let Ok(expected) = store.range(&query, &known);
        assert_eq!(range(&store, &query, &reader).await.unwrap(), expected, "{query:?}");

        let reads = random.txn(0, false);
        let Ok(expected) = store.read_only_txn(&reads, &known);
        assert_eq!(read_only_txn(&store, &reads, &reader).await.unwrap(), expected, "{reads:?}");

        let txn = random.txn(2, true);
        let mut other = store.clone();
        let Ok(expected) = store.apply(index, 1, &Command::Txn(txn.clone()), &known);
        let mut prepared = txn.clone();
        let mut memory = Memory::new(&reader, Purpose::Apply);
        let found = loop {
            match other.apply(index, 1, &Command::Txn(prepared.clone()), &memory) {
                Ok(outcome) => break outcome,
                Err(absent) => prepare(&other, &mut prepared, absent, &mut memory).await.unwrap(),
            }
        };
        assert_eq!((found.result.clone(), other.state_hash()), (expected.result, store.state_hash()), "{txn:?}");
        if let Ok(Response::Txn { succeeded, .. }) = found.result {
            held[usize::from(succeeded)] += 1;
        }
    }
    assert!(held.iter().all(|times| 300 < *times), "{held:?}");
}

#[tokio::test]
async fn only_values_that_a_comparison_may_read_are_prefetched() {
    let dir = TempDir::new().unwrap();
    let (_wal, values) = on_disk(&dir).await;
    let mut store = Store::new();
    for index in 1..=100_u8 {
        let key = Key::from(vec![index]);
        let value = values[1 + usize::from(index % 2) * 2];
        let put = Put { key, value, lease: LeaseId::NONE, prev_kv: false, ignore_value: false, ignore_lease: false };
        let Ok(_) = store.apply(index.into(), 1, &Command::Put(put), &NoValues);
    }
    for (result, value, keys, prefetched) in [
        (CompareResult::Equal, "xyz", COMPARED_KEYS, 0),
        (CompareResult::NotEqual, "xy", COMPARED_KEYS, 50),
        (CompareResult::Less, "xyz", COMPARED_KEYS, 100),
        (CompareResult::Less, "xyz", FIRST_COMPARED_KEYS, 8),
    ] {
        let interval = Interval::from_wire(b"\0", b"\0");
        let target = CompareTarget::Value(value.into());
        let txn = Txn { compare: vec![Compare { interval, result, target }], ..Txn::default() };
        assert_eq!(values_to_prefetch(&store, &txn, keys).len(), prefetched, "{result:?} {value}");
    }
}

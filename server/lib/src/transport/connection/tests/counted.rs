//! Regression tests for the cost of operations. Costs are counted rather than timed, so a busy machine gives the same
//! results. A test fails if a count is 20% above or below the value recorded here. After an improvement, record the new
//! value.
//!
//! The tests count allocations on the runtime's thread and their bytes, as a proxy for copying within the process;
//! socket and file operations (one system call each) and their bytes; and fsyncs. Requests arrive in batches, as they
//! do under load.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use evenkeel_proto::etcdserverpb as pb;
use evenkeel_storage::{Disk, File, OpenMode, Pending, ReadPriority, Reading};
use pb::request_op::Request;

use super::bench::{Bench, Client, Counts, WIDE, key, list, put, uncounted};

const KEYS: usize = 5_000;
const VALUE_BYTES: usize = 256;
const BATCH: usize = 100;
const STREAMS: usize = 200;

const COLUMNS: [&str; 5] = ["allocations", "their bytes", "system calls", "their bytes", "syncs"];
const NOTED: [(&str, [f64; 5]); 6] = [
    ("put", [12.1, 4_460.0, 0.031, 683.0, 0.011]),
    ("get", [8.7, 3_100.0, 0.02, 383.0, 0.0]),
    ("update of Kubernetes", [32.0, 9_760.0, 0.03, 766.0, 0.01]),
    ("page of 500 from memory", [28.1, 242_000.0, 0.7, 140_000.0, 0.0]),
    ("page of 500 from the log", [48.3, 404_000.0, 3.7, 301_000.0, 0.0]),
    ("event, a stream for each watcher", [0.253, 105.0, 0.02, 329.0, 0.005]),
];

/// As Kubernetes writes an object.
fn update(number: usize, revision: i64) -> pb::TxnRequest {
    let target_union = Some(pb::compare::TargetUnion::ModRevision(revision));
    let compare = pb::Compare {
        key: key(number),
        target: pb::compare::CompareTarget::Mod.into(),
        target_union,
        ..Default::default()
    };
    let op = |request| vec![pb::RequestOp { request: Some(request) }];
    let get = pb::RangeRequest { key: key(number), ..Default::default() };
    pb::TxnRequest {
        compare: vec![compare],
        success: op(Request::RequestPut(put(number, VALUE_BYTES))),
        failure: op(Request::RequestRange(get)),
    }
}

/// Asks so many times, in batches.
async fn calls<Q: prost::Message>(
    client: &mut Client,
    name: &str,
    times: usize,
    request: impl Fn(usize) -> Q,
) -> usize {
    for first in (0..times).step_by(BATCH) {
        (first..times.min(first + BATCH)).for_each(|number| _ = client.ask(name, || request(number)));
        client.until(|answers| answers.values().all(|answer| answer.end.is_some())).await;
        assert!(client.answers.values().all(|answer| answer.has_message()));
        client.answers.clear();
    }
    times
}

#[test]
fn no_operation_has_become_a_fifth_dearer() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let _entered = runtime.enter();
    // Its part for values just written holds a third of the keys.
    let bench = runtime.block_on(Bench::start_on(counting, |config| config.value_cache_bytes = 5 << 20));
    let mut client = bench.connect(WIDE);
    let mut watcher = bench.connect(WIDE);
    let page = |first| pb::RangeRequest { key: key(first), limit: 500, ..list(KEYS) };
    let newest = |number| pb::RangeRequest { key: key(KEYS - 1 - number), ..Default::default() };
    macro_rules! counted {
        ($operations:expr) => {{
            let seams = || {
                [&bench.counts.calls, &bench.counts.bytes, &bench.counts.syncs]
                    .map(|count| count.swap(0, Ordering::Relaxed))
            };
            let (mut operations, _) = (0, seams());
            let allocated = allocation_counter::measure(|| operations = runtime.block_on($operations));
            let [calls, bytes, syncs] = seams();
            [allocated.count_total, allocated.bytes_total, calls, bytes, syncs]
                .map(|count| count as f64 / operations as f64)
        }};
    }
    let puts = counted!(calls(&mut client, "KV/Put", KEYS, |number| put(number, VALUE_BYTES)));
    let gets = counted!(calls(&mut client, "KV/Range", 1_000, newest));
    let warm = counted!(calls(&mut client, "KV/Range", 10, |_| page(KEYS - 1_000)));
    let cold = counted!(calls(&mut client, "KV/Range", 10, |_| page(0)));
    let revision = |number: usize| bench.rig.shared.view().get(&key(number), 0).unwrap().modified.0;
    let updates = counted!(calls(&mut client, "KV/Txn", 1_000, |number| update(number, revision(number))));
    assert_eq!(bench.rig.shared.view().revision().0, KEYS as i64 + 1_001, "all succeed");
    for _ in 0..STREAMS {
        runtime.block_on(watcher.watch(pb::WatchCreateRequest { key: key(0), ..Default::default() }));
    }
    let events = counted!(async {
        for _ in 0..50 {
            calls(&mut client, "KV/Put", 1, |_| put(0, VALUE_BYTES)).await;
            watcher.until(|answers| answers.values().all(|answer| answer.has_message())).await;
            uncounted(|| watcher.answers.values_mut().for_each(|answer| answer.body.clear()));
        }
        50 * STREAMS
    });

    let mut changed = Vec::new();
    for ((name, noted), found) in NOTED.into_iter().zip([puts, gets, updates, warm, cold, events]) {
        println!("({name:?}, {found:.3?}),");
        let columns =
            COLUMNS.iter().zip(noted).zip(found).filter(|((_, noted), found)| noted / 5.0 < (found - noted).abs());
        changed.extend(columns.map(|((column, noted), found)| format!("{name}: {found:.3} {column}, not {noted}")));
    }
    assert!(changed.is_empty(), "{changed:#?}");
}

/// The counting disk has no page cache, so every value that is not in memory needs the disk.
#[tokio::test]
async fn only_a_short_list_caches_large_values_at_their_first_read() {
    let bench = Bench::start_on(counting, |config| config.limits.whole_list_bytes = 1 << 20).await;
    let mut client = bench.connect(WIDE);
    for number in 0..200 {
        calls(&mut client, "KV/Put", 1, |_| put(number, 48 << 10)).await;
    }
    let shared = &bench.rig.shared;
    let is_cached =
        |number: &usize| shared.values().recall(&shared.view().get(&key(*number), 0).unwrap().value).is_some();
    for (keys, cached) in [(100, 0), (3, 3)] {
        calls(&mut client, "KV/Range", 1, |_| list(keys)).await;
        assert_eq!((0..100).filter(is_cached).count(), cached, "after a list of {keys} keys");
    }
}

/// Wraps a disk so that its operations are counted.
pub fn counting(disk: Arc<dyn Disk>, counts: Arc<Counts>) -> Arc<dyn Disk> {
    Arc::new(Counting(disk, counts))
}

struct Counting<T: ?Sized>(Arc<T>, Arc<Counts>);

impl Disk for Counting<dyn Disk> {
    fn create_dir_all(&self, dir: &str) -> Pending {
        self.0.create_dir_all(dir)
    }
    fn list(&self, dir: &str) -> Pending<Vec<String>> {
        self.0.list(dir)
    }
    fn open(&self, path: &str, mode: OpenMode) -> Pending<Arc<dyn File>> {
        let opened = self.0.open(path, mode);
        let counts = self.1.clone();
        let is_spare = path.ends_with(".spare");
        // A spare becomes a segment under another name. Until then it is filled with zeros at its own pace.
        Box::pin(async move { Ok(Arc::new(CountedFile { file: Counting(opened.await?, counts), is_spare }) as _) })
    }
    fn rename(&self, from: &str, to: &str) -> Pending {
        self.0.rename(from, to)
    }
    fn remove(&self, path: &str) -> Pending {
        self.0.remove(path)
    }
    fn sync_dir(&self, dir: &str) -> Pending {
        self.1.syncs.fetch_add(1, Ordering::Relaxed);
        self.0.sync_dir(dir)
    }
}

struct CountedFile {
    file: Counting<dyn File>,
    is_spare: bool,
}

impl CountedFile {
    fn count(&self, data: &[u8], syncs: u64) {
        if !self.is_spare || data.iter().take(64).any(|byte| *byte != 0) {
            self.file.1.call(data.len());
            self.file.1.syncs.fetch_add(syncs, Ordering::Relaxed);
        }
    }
}

impl File for CountedFile {
    fn len(&self) -> Pending<u64> {
        self.file.0.len()
    }
    fn read(&self, ranges: Vec<Range<u64>>, reader: ReadPriority) -> Reading {
        ranges.iter().for_each(|range| self.file.1.call((range.end - range.start) as usize));
        let reading = uncounted(|| self.file.0.read(ranges, reader));
        // Another thread may allocate the buffers. As copies, they are counted on this one, where they are also freed.
        let copy = |bytes: Bytes| {
            let copy = Bytes::copy_from_slice(&bytes);
            uncounted(|| drop(bytes));
            copy
        };
        Box::pin(async move { reading.await.into_iter().map(|read| read.map(copy)).collect() })
    }
    fn write_at(&self, offset: u64, data: Bytes) -> Pending {
        self.count(&data, 0);
        self.file.0.write_at(offset, data)
    }
    fn set_len(&self, len: u64) -> Pending {
        self.file.0.set_len(len)
    }
    fn sync(&self) -> Pending {
        self.file.1.syncs.fetch_add(1, Ordering::Relaxed);
        self.file.0.sync()
    }
    fn write_at_and_sync(&self, offset: u64, data: Bytes) -> Pending {
        self.count(&data, 1);
        self.file.0.write_at_and_sync(offset, data)
    }
}

//! Reads values from the WAL, and accounts for the live bytes in each segment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use evenkeel_mvcc::{Response, Store, ValueRef, VersionKind, VersionRow};
use evenkeel_raft::{Mutants, mutant};
use evenkeel_storage::{Hold, Purpose, ValueBatch, ValueError, ValueLocation, ValueLog, ValueRequest};
use tokio::sync::watch;

/// Reads values and counts the live bytes in each WAL segment.
#[derive(Clone)]
pub struct ValueReader {
    log: Arc<ValueLog>,
    /// Segments in which a read has failed.
    suspects: watch::Sender<BTreeSet<u32>>,
}

impl ValueReader {
    /// Creates a reader of `log`, and initializes the live-byte counts from `store`.
    pub fn new(log: Arc<ValueLog>, store: &Store) -> Result<ValueReader, ValueError> {
        let reader = ValueReader { log, suspects: Default::default() };
        for (segment, bytes) in bytes_by_segment(store) {
            reader.log.add_live(segment, bytes)?;
        }
        Ok(reader)
    }

    /// A value, if it is in memory.
    pub fn recall(&self, at: &ValueRef) -> Option<Bytes> {
        self.log.in_memory().get(place(at)).cloned()
    }

    /// These values, if all of them are in memory.
    pub fn recall_all<'a>(&self, all: impl Iterator<Item = &'a ValueRef>) -> Option<Vec<Bytes>> {
        let memory = self.log.in_memory();
        all.map(|at| memory.get(place(at)).cloned()).collect()
    }

    /// Locks the value cache so that values can be copied from it. Other readers wait until the guard is dropped.
    pub fn in_memory(&self) -> InMemory<'_> {
        InMemory(self.log.in_memory())
    }

    /// Reads the values, in order, batching those that are not in memory. An error means either that this member's disk
    /// is faulty or that the value has been freed.
    pub async fn read(&self, all: &[ValueRef], purpose: Purpose) -> Vec<Result<Bytes, ValueError>> {
        self.gather(&Vec::from_iter(all.iter().map(wanted)), purpose).await.into_values()
    }

    /// Lets the disk start to read values that will be requested soon.
    pub fn read_ahead<'a>(&self, all: impl IntoIterator<Item = &'a ValueRef>) {
        self.log.read_ahead(all.into_iter().map(place));
    }

    /// Like [`ValueReader::read`], for callers that only copy the values.
    pub async fn gather(&self, all: &[ValueRequest], purpose: Purpose) -> ValueBatch {
        let gathered = self.log.gather(all, purpose).await;
        for (_, value) in all.iter().enumerate().filter(|(at, _)| gathered.get(*at).is_err_and(is_disk_fault)) {
            self.suspects.send_if_modified(|suspects| suspects.insert(value.place.segment));
        }
        gathered
    }

    /// Resolves when a read has failed since [`ValueReader::take_suspects`].
    pub async fn suspected(&self) {
        let _ = self.suspects.subscribe().wait_for(|suspects| !suspects.is_empty()).await;
    }

    /// The segments in which reads have failed since the last call.
    pub fn take_suspects(&self) -> BTreeSet<u32> {
        self.suspects.send_replace(BTreeSet::new())
    }

    /// Keeps all values that are now in the WAL readable while the hold exists.
    pub fn hold(&self) -> Hold {
        self.log.hold()
    }

    /// Caches a value that was just written, because it is likely to be read soon.
    pub fn remember(&self, at: &ValueRef, value: &[u8]) {
        if at.len > 0 {
            self.log.remember(at.segment, at.offset, value);
        }
    }

    /// Lets the value that was just written at `new` take the place of its predecessor among the values that are read repeatedly.
    pub(crate) fn overwritten(&self, old: &ValueRef, new: &ValueRef, mutants: Mutants) {
        if let Some(_evicted) = self.log.remove_hot(place(old))
            && let Some(value) = self.recall(new).filter(|value| !value.is_empty())
        {
            mutant!(mutants, CacheKeepsOldBytes =>
                let value = Bytes::from_iter(_evicted.iter().chain(&value).take(value.len()).copied()));
            self.log.insert_hot(place(new), &value);
        }
    }

    /// Counts the value at `at` as live, because a new version refers to it.
    pub fn written(&self, at: &ValueRef) {
        if at.len > 0 {
            self.log.add_live(at.segment, u64::from(at.len)).expect("a value just written is in a segment");
        }
    }

    /// Stops counting these values as live, because the versions that referred to them are gone.
    pub fn freed<'a>(&self, gone: impl IntoIterator<Item = &'a ValueRef>) {
        for at in gone.into_iter().filter(|at| at.len > 0) {
            self.log.sub_live(at.segment, u64::from(at.len));
        }
    }

    /// Counts values that no version refers to yet as live, so that their segments are kept.
    pub fn pin<'a>(&self, places: impl IntoIterator<Item = &'a ValueLocation>) -> Pin {
        let mut bytes = BTreeMap::new();
        for place in places {
            *bytes.entry(place.segment).or_default() += u64::from(place.len);
        }
        for (segment, bytes) in &bytes {
            self.log.add_live(*segment, *bytes).expect("a value just written is in a segment");
        }
        Pin { log: Arc::clone(&self.log), bytes }
    }

    /// Pins the segments that hold a response's values, which may be read long after the state has changed. Unlike
    /// [`ValueReader::hold`], this does not pin the whole WAL: under a steady load of transactions some response is
    /// always in flight, so nothing would ever be freed.
    pub fn pin_shown(&self, answer: &Response) -> Option<Pin> {
        let mut places: Vec<ValueLocation> = Vec::new();
        answer.each_row(&mut |row| {
            let segment = row.value.segment;
            if row.value.len > 0 && places.iter().all(|place| place.segment != segment) {
                places.push(ValueLocation { segment, offset: 0, len: 1 });
            }
        });
        (!places.is_empty()).then(|| self.pin(&places))
    }

    /// Stops counting the values of `old`, which was replaced by a state whose values are already pinned.
    pub fn replaced(&self, old: &Store) {
        bytes_by_segment(old).into_iter().for_each(|(segment, bytes)| self.log.sub_live(segment, bytes));
    }

    /// The underlying value log.
    pub fn log(&self) -> &Arc<ValueLog> {
        &self.log
    }

    /// The total size of all WAL segments.
    pub fn disk_bytes(&self) -> u64 {
        self.log.segments().iter().map(|segment| u64::from(segment.file_bytes)).sum()
    }
}

/// See [`ValueReader::in_memory`].
pub struct InMemory<'a>(evenkeel_storage::InMemory<'a>);

impl InMemory<'_> {
    /// Returns a value, if it is in memory.
    pub fn get(&self, at: &ValueRef) -> Option<&[u8]> {
        self.0.get(place(at)).map(|value| &value[..])
    }
}

/// The bytes that the key index refers to in each segment, including dead versions that are not swept yet.
fn bytes_by_segment(store: &Store) -> BTreeMap<u32, u64> {
    let mut bytes = BTreeMap::new();
    store.each_value(|at| *bytes.entry(at.segment).or_default() += u64::from(at.len));
    bytes
}

impl std::fmt::Debug for ValueReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ValueReader")
    }
}

/// Whether a read failed because of a disk fault, and not because the value was freed.
pub fn is_damage(found: &Result<Bytes, ValueError>) -> bool {
    found.as_ref().is_err_and(is_disk_fault)
}

fn is_disk_fault(error: &ValueError) -> bool {
    matches!(error, ValueError::Damaged { .. } | ValueError::Io { .. })
}

/// Converts a value reference into a read request for the WAL.
pub fn wanted(at: &ValueRef) -> ValueRequest {
    ValueRequest { place: place(at), crc: at.crc }
}

fn place(at: &ValueRef) -> ValueLocation {
    ValueLocation { segment: at.segment, offset: at.offset, len: at.len }
}

/// Yields each non-empty value once, with the first version that refers to it. Versions that share a value are
/// adjacent.
pub(crate) fn values_of(store: &Store) -> impl Iterator<Item = (VersionRow, ValueRef)> {
    let mut before: Option<ValueRef> = None;
    store.versions().filter_map(move |row| {
        let VersionKind::Put(at) = row.kind else {
            before = None;
            return None;
        };
        let shared = before.replace(at) == Some(at);
        (0 < at.len && !shared).then_some((row, at))
    })
}

/// Counts values as live until it is dropped, or permanently after [`Pin::keep`].
pub struct Pin {
    log: Arc<ValueLog>,
    /// The pinned bytes in each segment.
    bytes: BTreeMap<u32, u64>,
}

impl Pin {
    /// Hands the counts over to the versions that now refer to the values.
    pub fn keep(mut self) {
        self.bytes.clear();
    }
}

impl std::fmt::Debug for Pin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_map().entries(&self.bytes).finish()
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        for (segment, bytes) in &self.bytes {
            self.log.sub_live(*segment, *bytes);
        }
    }
}

//! Reads values from the cache or, in batches, from the disk.
//!
//! The caller requests all values for one response together. Values that are close to each other on disk are read as
//! one *run*. If a run fails, its values are read again one by one, so a bad sector between two values loses neither.
//! A caller that expects to miss the page cache announces its values first, so that the disk reads them all concurrently.
//!
//! Segments are read with system calls and are not memory-mapped. A mapping would save the system call for an isolated
//! value, but its page faults would block a runtime thread for as long as a slow disk takes. An I/O error or a
//! truncated file would also raise a signal that kills the process. With reads, these faults are errors of the affected
//! values only, and a flipped bit is a checksum mismatch.

use std::io;
use std::ops::Range;
use std::sync::{Arc, MutexGuard};

use bytes::Bytes;
use evenkeel_thresholds::{DENSE_VALUES, READ_FILES, READ_GAP_BYTES, READ_RUN_BYTES};

use super::{ValueError, ValueLog, lock, value_crc};
use crate::cache::Cache;
use crate::disk::{File, OpenMode, ReadPriority, Reading};
use crate::wal::{ValueLocation, segment};

/// A value to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValueRequest {
    /// The value's location in the WAL.
    pub place: ValueLocation,
    /// The expected result of [`value_crc`].
    pub crc: u32,
}

#[doc(hidden)]
pub use self::ValueRequest as Wanted;

/// Why values are read, which determines the read's priority and its use of the cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// For a client request. The values are cached, because the client may read them again.
    Serve,
    /// For a range request with many values. Densely stored values are cheap to read again, so they are not cached.
    List,
    /// For a scan that reads every value once. The values are not cached.
    PassOn,
    /// For applying an entry. The read has priority, because all writes wait for it.
    Apply,
    /// For verifying the data on disk. The cache is neither read nor filled.
    Verify,
}

/// Neighboring values that are read with one system call.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Run {
    segment: u32,
    range: Range<u64>,
    /// The positions of the run's values in the sorted list of values to read.
    values: Range<usize>,
}

pub(super) fn range_of(place: ValueLocation) -> Range<u64> {
    let start = u64::from(place.offset);
    start..start + u64::from(place.len)
}

/// Merges sorted locations into runs.
fn runs(places: impl Iterator<Item = ValueLocation>) -> Vec<Run> {
    let mut runs: Vec<Run> = Vec::new();
    for (number, place) in places.enumerate() {
        let range = range_of(place);
        if let Some(run) = runs.last_mut() {
            let end = run.range.end.max(range.end);
            let is_near = run.segment == place.segment && range.start <= run.range.end + READ_GAP_BYTES.get() as u64;
            if is_near && end - run.range.start <= READ_RUN_BYTES.get() as u64 {
                (run.range.end, run.values.end) = (end, number + 1);
                continue;
            }
        }
        runs.push(Run { segment: place.segment, range, values: number..number + 1 });
    }
    runs
}

/// A view of the cached values. It holds the cache's lock, so other readers block until it is dropped.
pub struct InMemory<'a>(MutexGuard<'a, Cache>);

impl InMemory<'_> {
    /// Returns a value if it is cached. An empty value is always available.
    #[inline]
    pub fn get(&self, place: ValueLocation) -> Option<&Bytes> {
        static EMPTY: Bytes = Bytes::new();
        match place.len {
            0 => Some(&EMPTY),
            len => self.0.get((place.segment, place.offset)).filter(|value| value.len() == len as usize),
        }
    }
}

/// Values that were read together. They stay in the read buffers, which avoids a reference count update for each value.
pub struct ValueBatch {
    /// The buffers of runs and of cached values. The flag is true if requested values fill at least half of the buffer.
    buffers: Vec<(Bytes, bool)>,
    /// For each value, the index of its buffer and its start and end in that buffer.
    found: Vec<Result<[u32; 3], Box<ValueError>>>,
}

#[doc(hidden)]
pub use self::ValueBatch as Gathered;

impl ValueBatch {
    /// Returns the value at this position of the request.
    #[inline]
    pub fn get(&self, number: usize) -> Result<&[u8], &ValueError> {
        match self.found[number] {
            Ok([buffer, start, end]) => Ok(&self.buffers[buffer as usize].0[start as usize..end as usize]),
            Err(ref error) => Err(error),
        }
    }

    /// Converts the values into owned buffers, in the order of the request.
    pub fn into_values(self) -> Vec<Result<Bytes, ValueError>> {
        let own = |[buffer, start, end]: [u32; 3]| match &self.buffers[buffer as usize] {
            // A slice keeps its whole buffer alive, so values in a sparse buffer are copied instead.
            (dense, true) => dense.slice(start as usize..end as usize),
            (sparse, false) => Bytes::copy_from_slice(&sparse[start as usize..end as usize]),
        };
        self.found.into_iter().map(|found| found.map(own).map_err(|error| *error)).collect()
    }

    fn add(&mut self, buffer: Bytes, is_dense: bool) -> u32 {
        self.buffers.push((buffer, is_dense));
        self.buffers.len() as u32 - 1
    }
}

/// A value that must be read from the disk, and its position in the request.
type Missing = (ValueRequest, usize);

/// Sorts values by location. Neighboring keys were often written consecutively, so such stretches are moved as units.
fn sort(missing: &mut Vec<Missing>) {
    let place = |(value, _): &Missing| u64::from(value.place.segment) << 32 | u64::from(value.place.offset);
    if missing.is_sorted_by_key(place) {
        return;
    }
    let follows = |one: &Missing, next: &Missing| {
        place(next).wrapping_sub(place(one)) <= u64::from(one.0.place.len) + READ_GAP_BYTES.get() as u64
    };
    let mut stretches = Vec::from_iter(missing.chunk_by(follows));
    stretches.sort_unstable_by_key(|stretch| place(&stretch[0]));
    *missing = stretches.concat();
    // This sort takes a single pass, unless stretches overlap.
    missing.sort_by_key(place);
}

/// Returns whether these values fill at least half of their runs.
fn is_dense(runs: &[Run], values: &[Missing]) -> bool {
    let read: u64 = runs.iter().map(|run| run.range.end - run.range.start).sum();
    read <= 2 * values.iter().map(|(value, _)| u64::from(value.place.len)).sum::<u64>()
}

impl ValueLog {
    /// Returns a view of the values that are available without disk I/O.
    pub fn in_memory(&self) -> InMemory<'_> {
        InMemory(lock(&self.cache))
    }

    /// Reads values and verifies their checksums. The results are in the order of `wanted`.
    pub async fn read(&self, wanted: &[ValueRequest], purpose: Purpose) -> Vec<Result<Bytes, ValueError>> {
        self.gather(wanted, purpose).await.into_values()
    }

    /// Lets the disk start to read values that will be requested soon.
    pub fn read_ahead(&self, places: impl Iterator<Item = ValueLocation>) {
        let mut places = Vec::from_iter(places.filter(|place| 0 < place.len));
        places.sort_unstable_by_key(|place| (place.segment, place.offset));
        let runs = runs(places.into_iter());
        // A few runs are read concurrently anyway, and the kernel's own read-ahead is better for consecutive ones.
        let follows = |run: &Run, next: &Run| {
            run.segment == next.segment && next.range.start <= run.range.end + READ_GAP_BYTES.get() as u64
        };
        if runs.chunk_by(follows).count() <= READ_FILES.get() {
            return;
        }
        for runs in runs.chunk_by(|one, other| one.segment == other.segment) {
            let Some(file) = lock(&self.segments).get(&runs[0].segment).and_then(|entry| entry.file.clone()) else {
                continue;
            };
            runs.iter().for_each(|run| file.read_ahead(run.range.clone()));
        }
    }

    /// Like [`Self::read`], but cheaper for callers that only copy the values.
    pub async fn gather(&self, wanted: &[ValueRequest], purpose: Purpose) -> ValueBatch {
        let (mut gathered, mut missing) = self.recall(wanted, purpose);
        self.locate(&mut missing, &mut gathered);
        let mut open = runs(missing.iter().map(|(value, _)| value.place));
        // Cache nothing for a dense range request. The few values at the ends of long runs would fill the cache and
        // fragment the runs of the next request.
        let is_cheap =
            purpose == Purpose::List && DENSE_VALUES.get() * open.len() <= missing.len() && is_dense(&open, &missing);
        let purpose = if is_cheap { Purpose::PassOn } else { purpose };
        while !open.is_empty() {
            let mut again = Vec::new();
            for (run, outcome) in self.read_runs(open, purpose).await {
                match outcome {
                    Ok(bytes) => self.take_apart(&run, bytes, &missing[run.values.clone()], purpose, &mut gathered),
                    Err(error) if run.values.len() == 1 => {
                        gathered.found[missing[run.values.start].1] = Err(error.into())
                    }
                    Err(_) => again.extend(run.values.map(|value| {
                        let place = missing[value].0.place;
                        Run { segment: place.segment, range: range_of(place), values: value..value + 1 }
                    })),
                }
            }
            open = again;
        }
        gathered
    }

    /// Looks the values up in the cache, and also returns the misses. A miss is represented by an empty value until its
    /// result is known.
    fn recall(&self, wanted: &[ValueRequest], purpose: Purpose) -> (ValueBatch, Vec<Missing>) {
        let count = wanted.len();
        let mut gathered = ValueBatch { buffers: vec![(Bytes::new(), true)], found: Vec::with_capacity(count) };
        let memory = (purpose != Purpose::Verify).then(|| self.in_memory());
        let mut missing = Vec::new();
        for (number, &value) in wanted.iter().enumerate() {
            let mut found = [0; 3];
            if 0 < value.place.len {
                match memory.as_ref().and_then(|memory| memory.get(value.place)) {
                    Some(bytes) => found = [gathered.add(bytes.clone(), true), 0, value.place.len],
                    None => {
                        missing.reserve_exact(count - number);
                        missing.push((value, number));
                    }
                }
            }
            gathered.found.push(Ok(found));
        }
        (gathered, missing)
    }

    /// Verifies the `values` of a run that was read.
    fn take_apart(&self, run: &Run, bytes: Bytes, values: &[Missing], purpose: Purpose, gathered: &mut ValueBatch) {
        let is_dense = is_dense(std::slice::from_ref(run), values);
        let buffer = gathered.add(bytes.clone(), is_dense);
        let start = |place: ValueLocation| place.offset - run.range.start as u32;
        let of = |place: ValueLocation| &bytes[start(place) as usize..][..place.len as usize];
        for &(ValueRequest { place, crc }, number) in values {
            gathered.found[number] = match value_crc(of(place)) == crc {
                true => Ok([buffer, start(place), start(place) + place.len]),
                false => Err(damaged(place).into()),
            };
        }
        let is_kept = match purpose {
            Purpose::Serve | Purpose::Apply => true,
            Purpose::List => !is_dense || values.len() < DENSE_VALUES.get(),
            Purpose::PassOn | Purpose::Verify => false,
        };
        if is_kept {
            let mut cache = lock(&self.cache);
            for (ValueRequest { place, .. }, _) in values.iter().filter(|(_, number)| gathered.found[*number].is_ok()) {
                cache.read((place.segment, place.offset), of(*place));
            }
        }
    }

    /// Sorts the missing values by location. A value with an invalid location gets an error and is removed from
    /// `missing`.
    fn locate(&self, missing: &mut Vec<Missing>, gathered: &mut ValueBatch) {
        if missing.is_empty() {
            return;
        }
        sort(missing);
        let segments = lock(&self.segments);
        let mut last = None;
        missing.retain(|&(ValueRequest { place, .. }, number)| {
            last.take_if(|(segment, _)| *segment != place.segment);
            let error = match last.get_or_insert_with(|| (place.segment, segments.get(&place.segment))).1 {
                None => ValueError::Gone { segment: place.segment },
                Some(entry) if u64::from(entry.used) < range_of(place).end => damaged(place),
                Some(_) => return true,
            };
            gathered.found[number] = Err(error.into());
            false
        });
    }

    /// Returns a segment's file, and reopens it if it was closed.
    async fn file(&self, segment: u32) -> io::Result<Arc<dyn File>> {
        let find = |opened: Option<Arc<dyn File>>| {
            let mut segments = lock(&self.segments);
            let entry = segments.get_mut(&segment).ok_or(io::ErrorKind::NotFound)?;
            entry.file = entry.file.take().or_else(|| entry.given_up.take()?.upgrade()).or(opened);
            let file = entry.file.clone();
            if file.is_some() {
                self.used_now(&mut segments, segment);
            }
            Ok::<_, io::Error>(file)
        };
        if let Some(file) = find(None)? {
            return Ok(file);
        }
        let opened = self.disk.open(&segment::path(segment), OpenMode::Read).await?;
        find(Some(opened)).map(|file| file.expect("the file was just opened"))
    }

    /// Reads runs, from up to [`READ_FILES`] files concurrently.
    async fn read_runs(&self, runs: Vec<Run>, purpose: Purpose) -> Vec<(Run, Result<Bytes, ValueError>)> {
        let reader = if purpose == Purpose::Apply { ReadPriority::All } else { ReadPriority::One };
        let of_one_file: Vec<_> = runs.chunk_by(|one, other| one.segment == other.segment).collect();
        let mut outcomes = Vec::with_capacity(runs.len());
        for files in of_one_file.chunks(READ_FILES.get()) {
            let mut begun = Vec::with_capacity(files.len());
            for runs in files {
                let reading: Reading = match self.file(runs[0].segment).await {
                    Ok(file) => file.read(runs.iter().map(|run| run.range.clone()).collect(), reader),
                    Err(error) => {
                        let refused = runs.iter().map(|_| Err(again(&error))).collect();
                        Box::pin(std::future::ready(refused))
                    }
                };
                begun.push(reading);
            }
            for reading in begun {
                outcomes.extend(reading.await);
            }
        }
        let segments = lock(&self.segments);
        let judge = |(run, outcome): (Run, io::Result<Bytes>)| {
            let outcome = match outcome {
                // The segment was freed during the read and may have been overwritten.
                _ if !segments.contains_key(&run.segment) => Err(ValueError::Gone { segment: run.segment }),
                outcome => outcome.map_err(|source| {
                    let file = segment::path(run.segment);
                    ValueError::Io { file, offset: run.range.start as u32, source }
                }),
            };
            (run, outcome)
        };
        runs.into_iter().zip(outcomes).map(judge).collect()
    }
}

/// Copies an error, to report it for another value.
fn again(error: &io::Error) -> io::Error {
    error.raw_os_error().map_or_else(|| error.kind().into(), io::Error::from_raw_os_error)
}

fn damaged(place: ValueLocation) -> ValueError {
    ValueError::Damaged { file: segment::path(place.segment), offset: place.offset, len: place.len }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbours_are_read_together_up_to_a_length() {
        let check = |places: &[(u32, u32, u32)], expected: &[(u32, Range<u64>, Range<usize>)]| {
            let places = places.iter().map(|&(segment, offset, len)| ValueLocation { segment, offset, len });
            let found: Vec<_> = runs(places).into_iter().map(|run| (run.segment, run.range, run.values)).collect();
            assert_eq!(found, expected);
        };
        check(&[], &[]);
        check(&[(1, 10, 5), (1, 100, 50), (2, 150, 5)], &[(1, 10..150, 0..2), (2, 150..155, 2..3)]);
        // The same value twice, and one inside another.
        check(&[(1, 10, 50), (1, 10, 50), (1, 20, 5), (1, 60, 5)], &[(1, 10..65, 0..4)]);
        check(&[(1, 0, 10), (1, 4106, 10), (1, 8213, 10)], &[(1, 0..4116, 0..2), (1, 8213..8223, 2..3)]);
        check(&[(1, 0, 65_000), (1, 65_000, 536), (1, 65_536, 1)], &[(1, 0..65_536, 0..2), (1, 65_536..65_537, 2..3)]);
        check(&[(1, 0, 1 << 20), (1, 1 << 20, 9)], &[(1, 0..1 << 20, 0..1), (1, 1 << 20..(1 << 20) + 9, 1..2)]);
    }
}

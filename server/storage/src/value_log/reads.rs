//! Reading values: from memory at once, from the disk together.
//!
//! What an answer needs is asked for in one go. Values that lie near each other are read as one *run*, and a run that
//! fails is read again value by value: a bad sector between two values is nobody's loss.
//!
//! Segments are read, not mapped. A mapping would save the system call of a value that lies alone. But its page faults would
//! stop a thread of the runtime for as long as a slow disk likes, and an I/O error or a file that was cut short would be a
//! signal that ends the process. Here they are the errors of those values, and a wrong bit is a wrong checksum.

use std::io;
use std::ops::Range;
use std::sync::{Arc, MutexGuard};

use bytes::Bytes;

use super::{ValueError, ValueLog, lock, value_crc};
use crate::cache::Cache;
use crate::disk::{File, OpenMode, ReadFor, Reading};
use crate::wal::{Place, segment};

/// Bytes between two values that are rather read along than left out by a second read.
const GAP_BYTES_MAX: u64 = 4 << 10;
/// Values are not joined to longer runs.
const RUN_BYTES_MAX: u64 = 64 << 10;
/// With fewer values in a run, its system call costs more than their upkeep in the cache.
const DENSE_VALUES_MIN: usize = 16;

/// Segments read side by side for one answer. Each has its file open meanwhile.
const FILES_MAX: usize = 8;

/// A value that somebody asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// Where it lies.
    pub place: Place,
    /// What [`value_crc`] must say of it.
    pub crc: u32,
}

/// What values are read for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A client asks; it may ask again.
    Serve,
    /// The same for many values. Those that lie densely are cheap to read again, and are not kept.
    List,
    /// Everything is read once: the cache is left to others.
    PassOn,
    /// To apply an entry: nobody's write is answered before.
    Apply,
    /// To see whether the disk still has them: the cache is neither asked nor filled.
    Verify,
}

/// Neighbours, read together.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Run {
    segment: u32,
    range: Range<u64>,
    /// Which ones of those to be read.
    values: Range<usize>,
}

fn range_of(place: Place) -> Range<u64> {
    let start = u64::from(place.offset);
    start..start + u64::from(place.len)
}

/// Joins neighbours among places that are in order.
fn runs(places: impl Iterator<Item = Place>) -> Vec<Run> {
    let mut runs: Vec<Run> = Vec::new();
    for (number, place) in places.enumerate() {
        let range = range_of(place);
        if let Some(run) = runs.last_mut() {
            let end = run.range.end.max(range.end);
            let is_near = run.segment == place.segment && range.start <= run.range.end + GAP_BYTES_MAX;
            if is_near && end - run.range.start <= RUN_BYTES_MAX {
                (run.range.end, run.values.end) = (end, number + 1);
                continue;
            }
        }
        runs.push(Run { segment: place.segment, range, values: number..number + 1 });
    }
    runs
}

/// The values in memory. Nobody else reads any while this lives.
pub struct InMemory<'a>(MutexGuard<'a, Cache>);

impl InMemory<'_> {
    /// One of them. The empty value always is.
    #[inline]
    pub fn get(&self, place: Place) -> Option<&Bytes> {
        static EMPTY: Bytes = Bytes::new();
        match place.len {
            0 => Some(&EMPTY),
            len => self.0.get((place.segment, place.offset)).filter(|value| value.len() == len as usize),
        }
    }
}

/// Values that were asked for together, where they have landed: no count of references is touched for each.
pub struct Gathered {
    /// Runs, and values that were in memory. True when the values are most of it.
    buffers: Vec<(Bytes, bool)>,
    /// For each value its buffer, and where in that it begins and ends.
    found: Vec<Result<[u32; 3], Box<ValueError>>>,
}

impl Gathered {
    /// One by its place among those wanted.
    #[inline]
    pub fn get(&self, number: usize) -> Result<&[u8], &ValueError> {
        match self.found[number] {
            Ok([buffer, start, end]) => Ok(&self.buffers[buffer as usize].0[start as usize..end as usize]),
            Err(ref error) => Err(error),
        }
    }

    /// All in that order, to be kept.
    pub fn into_values(self) -> Vec<Result<Bytes, ValueError>> {
        let own = |[buffer, start, end]: [u32; 3]| match &self.buffers[buffer as usize] {
            // A slice keeps its whole run in memory.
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

/// A value that has to be read, and its number among those wanted.
type Missing = (Wanted, usize);

/// By their places. Neighbouring keys were often written one after the other: such stretches are moved as they are.
fn sort(missing: &mut Vec<Missing>) {
    let place = |(value, _): &Missing| u64::from(value.place.segment) << 32 | u64::from(value.place.offset);
    if missing.is_sorted_by_key(place) {
        return;
    }
    let follows = |one: &Missing, next: &Missing| {
        place(next).wrapping_sub(place(one)) <= u64::from(one.0.place.len) + GAP_BYTES_MAX
    };
    let mut stretches = Vec::from_iter(missing.chunk_by(follows));
    stretches.sort_unstable_by_key(|stretch| place(&stretch[0]));
    *missing = stretches.concat();
    // One look, unless stretches reach into each other.
    missing.sort_by_key(place);
}

/// Whether these values are most of their runs.
fn is_dense(runs: &[Run], values: &[Missing]) -> bool {
    let read: u64 = runs.iter().map(|run| run.range.end - run.range.start).sum();
    read <= 2 * values.iter().map(|(value, _)| u64::from(value.place.len)).sum::<u64>()
}

impl ValueLog {
    /// What can be had without waiting.
    pub fn in_memory(&self) -> InMemory<'_> {
        InMemory(lock(&self.cache))
    }

    /// Reads values and verifies them. The outcomes are in the order of `wanted`.
    pub async fn read(&self, wanted: &[Wanted], purpose: Purpose) -> Vec<Result<Bytes, ValueError>> {
        self.gather(wanted, purpose).await.into_values()
    }

    /// The same for who only copies them.
    pub async fn gather(&self, wanted: &[Wanted], purpose: Purpose) -> Gathered {
        let (mut gathered, mut missing) = self.recall(wanted, purpose);
        self.locate(&mut missing, &mut gathered);
        let mut open = runs(missing.iter().map(|(value, _)| value.place));
        // The few values at the ends of long runs would fill the cache, and cut up the runs of the next list.
        let is_cheap =
            purpose == Purpose::List && DENSE_VALUES_MIN * open.len() <= missing.len() && is_dense(&open, &missing);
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

    /// Those that are in memory, and the others. These stand as empty values until they are found, or their error is.
    fn recall(&self, wanted: &[Wanted], purpose: Purpose) -> (Gathered, Vec<Missing>) {
        let count = wanted.len();
        let mut gathered = Gathered { buffers: vec![(Bytes::new(), true)], found: Vec::with_capacity(count) };
        let (memory, mut missing) = ((purpose != Purpose::Verify).then(|| self.in_memory()), Vec::new());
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
    fn take_apart(&self, run: &Run, bytes: Bytes, values: &[Missing], purpose: Purpose, gathered: &mut Gathered) {
        let is_dense = is_dense(std::slice::from_ref(run), values);
        let buffer = gathered.add(bytes.clone(), is_dense);
        let start = |place: Place| place.offset - run.range.start as u32;
        let of = |place: Place| &bytes[start(place) as usize..][..place.len as usize];
        for &(Wanted { place, crc }, number) in values {
            gathered.found[number] = match value_crc(of(place)) == crc {
                true => Ok([buffer, start(place), start(place) + place.len]),
                false => Err(damaged(place).into()),
            };
        }
        let is_kept = match purpose {
            Purpose::Serve | Purpose::Apply => true,
            Purpose::List => !is_dense || values.len() < DENSE_VALUES_MIN,
            Purpose::PassOn | Purpose::Verify => false,
        };
        if is_kept {
            let mut cache = lock(&self.cache);
            for (Wanted { place, .. }, _) in values.iter().filter(|(_, number)| gathered.found[*number].is_ok()) {
                cache.read((place.segment, place.offset), of(*place));
            }
        }
    }

    /// Brings values into the order of their places. Those that cannot be there get their error, and are missed no more.
    fn locate(&self, missing: &mut Vec<Missing>, gathered: &mut Gathered) {
        if missing.is_empty() {
            return;
        }
        sort(missing);
        let segments = lock(&self.segments);
        let mut last = None;
        missing.retain(|&(Wanted { place, .. }, number)| {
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

    /// A segment's file, opened if it had been closed for others.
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
        find(Some(opened)).map(|file| file.expect("there is one now"))
    }

    /// Reads runs, those of all files side by side.
    async fn read_runs(&self, runs: Vec<Run>, purpose: Purpose) -> Vec<(Run, Result<Bytes, ValueError>)> {
        let reader = if purpose == Purpose::Apply { ReadFor::All } else { ReadFor::One };
        let of_one_file: Vec<_> = runs.chunk_by(|one, other| one.segment == other.segment).collect();
        let mut outcomes = Vec::with_capacity(runs.len());
        for files in of_one_file.chunks(FILES_MAX) {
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
                // Freed meanwhile, and perhaps overwritten.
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

/// The same error for another value.
fn again(error: &io::Error) -> io::Error {
    error.raw_os_error().map_or_else(|| error.kind().into(), io::Error::from_raw_os_error)
}

fn damaged(place: Place) -> ValueError {
    ValueError::Damaged { file: segment::path(place.segment), offset: place.offset, len: place.len }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbours_are_read_together_up_to_a_length() {
        let check = |places: &[(u32, u32, u32)], expected: &[(u32, Range<u64>, Range<usize>)]| {
            let places = places.iter().map(|&(segment, offset, len)| Place { segment, offset, len });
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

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
use crate::cache::{Cache, Origin};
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
    /// The same for many values, which were not in memory a moment ago. Those that lie densely are cheap to read again, and are not kept.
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

type Found = Vec<Option<Result<Bytes, ValueError>>>;

impl ValueLog {
    /// What can be had without waiting.
    pub fn in_memory(&self) -> InMemory<'_> {
        InMemory(lock(&self.cache))
    }

    /// Reads values and verifies them. The outcomes are in the order of `wanted`.
    pub async fn read(&self, wanted: &[Wanted], purpose: Purpose) -> Vec<Result<Bytes, ValueError>> {
        let mut found: Found = if matches!(purpose, Purpose::Verify | Purpose::List) {
            wanted.iter().map(|value| (value.place.len == 0).then(|| Ok(Bytes::new()))).collect()
        } else {
            let memory = self.in_memory();
            wanted.iter().map(|value| memory.get(value.place).cloned().map(Ok)).collect()
        };
        let missing = self.locate(wanted, &mut found);
        let mut open = runs(missing.iter().map(|number| wanted[*number].place));
        while !open.is_empty() {
            let mut again = Vec::new();
            for (run, outcome) in self.read_runs(open, purpose).await {
                match outcome {
                    Ok(bytes) => {
                        self.take_apart(&run, &bytes, &missing[run.values.clone()], wanted, purpose, &mut found)
                    }
                    Err(error) if run.values.len() == 1 => found[missing[run.values.start]] = Some(Err(error)),
                    Err(_) => again.extend(run.values.map(|value| {
                        let place = wanted[missing[value]].place;
                        Run { segment: place.segment, range: range_of(place), values: value..value + 1 }
                    })),
                }
            }
            open = again;
        }
        found.into_iter().map(|outcome| outcome.expect("each was in memory, or read")).collect()
    }

    /// Verifies the values of a run that was read: those of `wanted` with these numbers.
    fn take_apart(
        &self,
        run: &Run,
        bytes: &Bytes,
        numbers: &[usize],
        wanted: &[Wanted],
        purpose: Purpose,
        found: &mut Found,
    ) {
        // A slice keeps its whole run in memory.
        let is_dense =
            bytes.len() <= 2 * numbers.iter().map(|number| wanted[*number].place.len as usize).sum::<usize>();
        for &number in numbers {
            let Wanted { place, crc } = wanted[number];
            let value = &bytes[(u64::from(place.offset) - run.range.start) as usize..][..place.len as usize];
            let own = || if is_dense { bytes.slice_ref(value) } else { Bytes::copy_from_slice(value) };
            found[number] = Some(if value_crc(value) == crc { Ok(own()) } else { Err(damaged(place)) });
        }
        let is_kept = match purpose {
            Purpose::Serve | Purpose::Apply => true,
            Purpose::List => !is_dense || numbers.len() < DENSE_VALUES_MIN,
            Purpose::PassOn | Purpose::Verify => false,
        };
        if is_kept {
            let mut cache = lock(&self.cache);
            for (place, value) in numbers.iter().map(|number| (wanted[*number].place, &found[*number])) {
                if let Some(Ok(value)) = value {
                    cache.insert((place.segment, place.offset), value, Origin::Read);
                }
            }
        }
    }

    /// The numbers of the values that have to be read, in the order of their places. Those that cannot be there get their
    /// error.
    fn locate(&self, wanted: &[Wanted], found: &mut Found) -> Vec<usize> {
        let mut missing = Vec::new();
        if found.iter().all(Option::is_some) {
            return missing;
        }
        let segments = lock(&self.segments);
        for (number, found) in found.iter_mut().enumerate().filter(|(_, found)| found.is_none()) {
            let place = wanted[number].place;
            match segments.get(&place.segment) {
                None => *found = Some(Err(ValueError::Gone { segment: place.segment })),
                Some(entry) if u64::from(entry.used) < range_of(place).end => *found = Some(Err(damaged(place))),
                Some(_) => missing.push(number),
            }
        }
        missing.sort_unstable_by_key(|number| {
            u64::from(wanted[*number].place.segment) << 32 | u64::from(wanted[*number].place.offset)
        });
        missing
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

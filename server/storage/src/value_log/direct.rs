//! Copies values from the value caches or the page cache directly into a response.
//!
//! This costs a system call for each value in the page cache, but no allocation and no further copy, so it suits large
//! or scattered values. All readers share the locks of the caches and of the segments, so each is taken for many values at once.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::reads::range_of;
use super::{ValueLog, ValueRequest, lock, value_crc};
use crate::disk::File;
use crate::wal::ValueLocation;

/// Where a value can be found without waiting for the disk.
enum Source {
    Hot(Arc<[u8]>),
    Memory(Bytes),
    File(Arc<dyn File>),
}

impl Source {
    fn in_memory(&self) -> Option<&[u8]> {
        match self {
            Source::Hot(value) => Some(value),
            Source::Memory(value) => Some(value),
            Source::File(_) => None,
        }
    }
}

impl ValueLog {
    /// Removes a value that was overwritten from the [hot values](Self::cache_hot_values). Returns it if it was there.
    #[doc(hidden)]
    pub fn remove_hot(&self, place: ValueLocation) -> Option<Arc<[u8]>> {
        lock(&self.hot).remove((place.segment, place.offset))
    }

    /// Adds a value to the hot values before it has been read.
    #[doc(hidden)]
    pub fn insert_hot(&self, place: ValueLocation, value: &[u8]) {
        lock(&self.hot).insert((place.segment, place.offset), value);
    }

    /// Records that these values were read from their files. Those that are read repeatedly are cached.
    #[doc(hidden)]
    pub fn offer_hot<'v>(&self, values: impl Iterator<Item = (ValueLocation, &'v [u8])>) {
        let mut hot = lock(&self.hot);
        values.for_each(|(place, value)| hot.offer((place.segment, place.offset), value));
    }

    /// Appends the values to `out`, and calls `before` with each value's position in `wanted` to append what precedes it.
    /// Values that are read repeatedly are cached.
    ///
    /// Returns the position and the range in `out` of each value that needs the disk or has a wrong checksum. The caller
    /// must overwrite these gaps. [`Self::read`] reads such a value or reports why that is impossible.
    #[must_use]
    pub fn append_cached(
        &self,
        wanted: &[ValueRequest],
        out: &mut Vec<u8>,
        mut before: impl FnMut(usize, &mut Vec<u8>),
    ) -> Vec<(usize, Range<usize>)> {
        let sources = self.sources(wanted);
        let mut gaps = Vec::new();
        let mut read = Vec::with_capacity(wanted.len());
        for (number, (ValueRequest { place, crc }, source)) in wanted.iter().zip(&sources).enumerate() {
            before(number, out);
            if let Some(value) = source.as_ref().and_then(Source::in_memory) {
                out.extend_from_slice(value);
                continue;
            }
            let range = out.len()..out.len() + place.len as usize;
            out.resize(range.end, 0);
            let value = &mut out[range.clone()];
            match source {
                Some(Source::File(file))
                    if file.read_cached(place.offset.into(), value) && value_crc(value) == *crc =>
                {
                    read.push((number, range));
                }
                _ => gaps.push((number, range)),
            }
        }
        if !read.is_empty() {
            // A segment that was freed during the read may have been overwritten.
            let segments = lock(&self.segments);
            gaps.extend(read.extract_if(.., |(number, _)| !segments.contains_key(&wanted[*number].place.segment)));
            drop(segments);
            self.offer_hot(read.into_iter().map(|(number, range)| (wanted[number].place, &out[range])));
        }
        gaps
    }

    fn sources(&self, wanted: &[ValueRequest]) -> Vec<Option<Source>> {
        let places = || wanted.iter().map(|value| value.place);
        let hot = lock(&self.hot).get_all(places().map(|place| (place.segment, place.offset)));
        let hot = hot.into_iter().zip(places()).map(|(value, place)| value.filter(|it| it.len() == place.len as usize));
        let mut sources = Vec::from_iter(hot.map(|value| value.map(Source::Hot)));
        if sources.iter().all(Option::is_some) {
            return sources;
        }
        let memory = self.in_memory();
        for (source, place) in sources.iter_mut().zip(places()).filter(|(source, _)| source.is_none()) {
            *source = memory.get(place).cloned().map(Source::Memory);
        }
        drop(memory);
        let mut segments = lock(&self.segments);
        for (source, place) in sources.iter_mut().zip(places()).filter(|(source, _)| source.is_none()) {
            let entry = segments.get(&place.segment).filter(|entry| range_of(place).end <= u64::from(entry.used));
            if let Some(file) = entry.and_then(|entry| entry.file.clone()) {
                self.used_now(&mut segments, place.segment);
                *source = Some(Source::File(file));
            }
        }
        sources
    }
}

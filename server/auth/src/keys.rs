//! Key ranges in the form that clients send, and unions of such ranges.

use alloc::vec::Vec;

/// A key or a range, exactly as the client sent it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keys<'a> {
    /// The first key.
    pub key: &'a [u8],
    /// The exclusive end. If it is empty, the range is only `key`. A single zero byte means no upper bound.
    pub range_end: &'a [u8],
}

/// Where a range ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum End<K> {
    Before(K),
    Open,
}

impl<'a> Keys<'a> {
    /// One key.
    pub fn one(key: &'a [u8]) -> Keys<'a> {
        Keys { key, range_end: &[] }
    }

    /// Returns the end of the range. For a single key the result is not after the key, so any range that contains the
    /// key also reaches this end.
    pub(crate) fn end(self) -> End<&'a [u8]> {
        if self.range_end == [0] { End::Open } else { End::Before(self.range_end) }
    }

    /// Returns whether the range ends at or before its start.
    pub(crate) fn is_empty(self) -> bool {
        !self.range_end.is_empty() && self.end() <= End::Before(self.key)
    }
}

/// Sorted ranges that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Union(Vec<(Vec<u8>, End<Vec<u8>>)>);

impl Union {
    /// Builds the union of ranges that are sorted by their first keys.
    pub(crate) fn of<'a>(ranges: impl Iterator<Item = Keys<'a>>) -> Union {
        let mut merged: Vec<(Vec<u8>, End<Vec<u8>>)> = Vec::new();
        for keys in ranges.filter(|keys| !keys.is_empty()) {
            let end = match keys.end() {
                End::Before([]) => End::Before([keys.key, &[0]].concat()),
                End::Before(end) => End::Before(end.to_vec()),
                End::Open => End::Open,
            };
            match merged.last_mut() {
                Some((_, last)) if end <= *last => {}
                Some((_, last)) if End::Before(keys.key) <= borrowed(last) => *last = end,
                _ => merged.push((keys.key.to_vec(), end)),
            }
        }
        Union(merged)
    }

    /// The end of the range that holds `key`, if one does.
    pub(crate) fn reach(&self, key: &[u8]) -> Option<End<&[u8]>> {
        evenkeel_thresholds::steps::count();
        let begun = self.0.partition_point(|(start, _)| start[..] <= *key);
        Some(borrowed(&self.0[begun.checked_sub(1)?].1)).filter(|end| End::Before(key) < *end)
    }
}

fn borrowed(end: &End<Vec<u8>>) -> End<&[u8]> {
    match end {
        End::Before(key) => End::Before(key),
        End::Open => End::Open,
    }
}

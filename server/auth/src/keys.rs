//! Ranges of keys as clients write them, and unions of them.

use alloc::vec::Vec;

/// A key or a range, exactly as the client sent it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keys<'a> {
    /// The first key.
    pub key: &'a [u8],
    /// The first key beyond. Empty: `key` alone. One zero byte: no end.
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

    /// Of a range. That of one key is not after its beginning: whatever holds the key reaches it.
    pub(crate) fn end(self) -> End<&'a [u8]> {
        if self.range_end == [0] { End::Open } else { End::Before(self.range_end) }
    }

    /// It ends before it begins.
    pub(crate) fn is_empty(self) -> bool {
        !self.range_end.is_empty() && self.end() <= End::Before(self.key)
    }
}

/// Ranges in order, none of which touches another.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Union(Vec<(Vec<u8>, End<Vec<u8>>)>);

impl Union {
    /// Of ranges that come in the order of their first keys.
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

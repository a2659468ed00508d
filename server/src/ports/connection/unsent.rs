//! Answers that their client has had no room for yet, each with its size at that moment.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_http2::StreamId;

#[derive(Default)]
pub(super) struct Unsent {
    sizes: BTreeMap<StreamId, usize>,
    by_size: BTreeSet<(usize, StreamId)>,
    bytes: usize,
}

impl Unsent {
    /// With 0 it is forgotten. True when it was known.
    pub(super) fn set(&mut self, stream: StreamId, bytes: usize) -> bool {
        let before = self.sizes.remove(&stream);
        if let Some(before) = before {
            self.by_size.remove(&(before, stream));
            self.bytes -= before;
        }
        if 0 < bytes {
            self.sizes.insert(stream, bytes);
            self.by_size.insert((bytes, stream));
            self.bytes += bytes;
        }
        before.is_some()
    }

    pub(super) fn len(&self) -> usize {
        self.sizes.len()
    }

    /// Without the largest: one answer may have any size, and is in nobody's way.
    pub(super) fn bytes(&self) -> usize {
        self.bytes - self.by_size.last().map_or(0, |(bytes, _)| *bytes)
    }

    /// The largest of those that count.
    pub(super) fn largest(&self) -> Option<StreamId> {
        self.by_size.iter().nth_back(1).map(|(_, stream)| *stream)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_answer_of_any_size_does_not_count() {
        let mut unsent = Unsent::default();
        let steps = [(1, 900), (3, 20), (5, 30), (1, 0), (5, 10)].map(|(stream, bytes)| {
            unsent.set(StreamId(stream), bytes);
            (unsent.bytes(), unsent.largest().map(|stream| stream.0))
        });
        assert_eq!(steps, [(0, None), (20, Some(3)), (50, Some(5)), (20, Some(3)), (10, Some(5))]);
    }
}

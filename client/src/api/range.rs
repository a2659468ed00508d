//! Key ranges in the protocol's encoding: a key and a range end. A single zero byte is the smallest key; as a range end
//! it means that there is no upper bound.

use bytes::Bytes;

pub(super) const ZERO: &[u8] = &[0];

#[derive(Clone, Debug, Default)]
pub(super) enum Range {
    #[default]
    Key,
    Until(Bytes),
    Prefix,
    From,
    All,
}

impl Range {
    /// Returns the `key` and `range_end` fields for this range.
    pub fn around(self, key: Bytes) -> (Bytes, Bytes) {
        let end = match self {
            Range::Key => Bytes::new(),
            Range::All => return (ZERO.into(), ZERO.into()),
            Range::Until(end) => end,
            Range::From => ZERO.into(),
            Range::Prefix => match key.iter().rposition(|byte| *byte < u8::MAX) {
                Some(last) => [&key[..last], &[key[last] + 1]].concat().into(),
                None => ZERO.into(),
            },
        };
        (if key.is_empty() && !end.is_empty() { ZERO.into() } else { key }, end)
    }
}

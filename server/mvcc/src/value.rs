//! References to values. The store holds only the location of a value, never its bytes.

use alloc::vec::Vec;

/// The location of a value in this member's WAL, and its CRC32C. This crate does not interpret the location.
///
/// `len` and `crc` are equal on every member, while `segment` and `offset` are local. The state hash covers only `len`
/// and `crc`, so it compares contents without reading any value. The empty value has `len` 0 and is not stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ValueRef {
    /// Number of the WAL segment that holds the bytes.
    pub segment: u32,
    /// Offset of the first byte in the segment.
    pub offset: u32,
    /// Number of bytes.
    pub len: u32,
    /// CRC32C of the bytes.
    pub crc: u32,
}

impl ValueRef {
    /// The empty value.
    pub const EMPTY: ValueRef = ValueRef { segment: 0, offset: 0, len: 0, crc: 0 };

    /// True for the empty value, which is never loaded.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }
}

/// Reads the bytes of a value. Needed only to compare with a value and to sort by value.
pub trait Values {
    /// The error for a failed read. It aborts the operation and leaves the store unchanged.
    type Error;

    /// The bytes at `at`. Never called for the empty value.
    fn load(&self, at: &ValueRef) -> Result<Vec<u8>, Self::Error>;
}

/// Loads through `values`, except for the empty value.
pub(crate) fn load<V: Values>(values: &V, at: &ValueRef) -> Result<Vec<u8>, V::Error> {
    if at.is_empty() { Ok(Vec::new()) } else { values.load(at) }
}

//! The arithmetic of CRC32C, with which a mismatch can be traced to its cause.

/// The generator polynomial, with the lowest power in the highest bit.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// Returns what a difference between two checksums becomes when both have consumed one more equal bit.
pub(crate) fn shift(difference: u32) -> u32 {
    (difference >> 1) ^ ((difference & 1) * POLYNOMIAL)
}

/// The inverse of [`shift`].
pub(crate) fn unshift(difference: u32) -> u32 {
    let carry = difference >> 31;
    ((difference ^ (carry * POLYNOMIAL)) << 1) | carry
}

//! Variable-length integers: LEB128, with zigzag encoding for signed numbers.

use crate::codec::CodecError;
use alloc::vec::Vec;

#[inline]
pub(crate) fn unsigned(mut number: u64, out: &mut Vec<u8>) {
    while 0x80 <= number {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

#[inline]
pub(crate) fn signed(number: i64, out: &mut Vec<u8>) {
    unsigned(((number << 1) ^ (number >> 63)).cast_unsigned(), out);
}

#[inline]
pub(crate) fn take_unsigned(input: &mut &[u8]) -> Result<u64, CodecError> {
    let mut number = 0u64;
    for shift in (0..64).step_by(7) {
        let byte = *input.split_off_first().ok_or(CodecError::Truncated)?;
        let bits = u64::from(byte & 0x7f);
        if bits << shift >> shift != bits {
            return Err(CodecError::TooLarge);
        }
        number |= bits << shift;
        if byte < 0x80 {
            return Ok(number);
        }
    }
    Err(CodecError::TooLarge)
}

#[inline]
pub(crate) fn take_signed(input: &mut &[u8]) -> Result<i64, CodecError> {
    let number = take_unsigned(input)?;
    Ok((number >> 1).cast_signed() ^ -((number & 1).cast_signed()))
}

#[inline]
pub(crate) fn take_u32(input: &mut &[u8]) -> Result<u32, CodecError> {
    u32::try_from(take_unsigned(input)?).map_err(|_| CodecError::TooLarge)
}

/// Reserves capacity for `bytes` more bytes. It grows the vector slowly, because there may be millions of them.
pub(crate) fn make_room(bytes: usize, out: &mut Vec<u8>) {
    if out.capacity() - out.len() < bytes {
        out.reserve_exact(bytes.max(out.len() / 2));
    }
}

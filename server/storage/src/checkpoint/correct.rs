//! Corrects one flipped bit in a block of a checkpoint file.
//!
//! A CRC is linear, so the difference between the stored and the computed checksum depends only on which bits have flipped.
//! It differs for each single bit of a block, and an even number of bits never looks like one. Other damage to a block of
//! 64 KiB does so once in several thousand cases, so the caller must confirm the records, as the server does with the
//! state hash.

use std::io;

use super::blocks::{HEADER, MAGIC, PAYLOAD_BYTES_MAX, block_crc};
use crate::crc;
use crate::disk::{File, read_at};

/// The offsets of a block's checksum, of the bytes that it covers, and of the payload length.
const CRC_AT: usize = 4;
const COVERED_AT: usize = 8;
const LENGTH_AT: usize = 20;

/// Returns the original bytes of the block at `offset`, if exactly one of its bits has flipped.
pub(super) async fn block(file: &dyn File, file_bytes: u64, offset: u64, salt: u64) -> io::Result<Option<Vec<u8>>> {
    let payload_at = offset + HEADER as u64;
    if file_bytes < payload_at {
        return Ok(None);
    }
    let stated = field(&read_at(file, offset..payload_at).await?, LENGTH_AT);
    // The bit may be in the length, which decides what the checksum covers.
    for length in [stated].into_iter().chain((0..u32::BITS).map(|bit| stated ^ (1 << bit))) {
        let end = payload_at + u64::from(length);
        if PAYLOAD_BYTES_MAX < length as usize || file_bytes < end {
            continue;
        }
        if length != stated && end + 4 <= file_bytes && !resembles_magic(&read_at(file, end..end + 4).await?) {
            continue;
        }
        let mut block = read_at(file, offset..end).await?.to_vec();
        if let Some(bit) = flipped_bit(&block, salt) {
            block[bit / 8] ^= 1 << (bit % 8);
            if field(&block, LENGTH_AT) == length && field(&block, 0) == MAGIC {
                return Ok(Some(block));
            }
        }
    }
    Ok(None)
}

fn flipped_bit(block: &[u8], salt: u64) -> Option<usize> {
    let only_bit = |difference: u32| difference.is_power_of_two().then_some(difference.trailing_zeros() as usize);
    match block_crc(salt, &block[COVERED_AT..]) ^ field(block, CRC_AT) {
        0 => only_bit(field(block, 0) ^ MAGIC),
        difference => only_bit(difference).map(|bit| 8 * CRC_AT + bit).or_else(|| {
            let mut effect = 1;
            (8 * COVERED_AT..8 * block.len()).rev().find(|_| {
                effect = crc::shift(effect);
                effect == difference
            })
        }),
    }
}

fn resembles_magic(bytes: &[u8]) -> bool {
    (field(bytes, 0) ^ MAGIC).count_ones() <= 1
}

fn field(block: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(*block[at..].first_chunk().expect("the field is inside the header"))
}

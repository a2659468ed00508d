//! Computes the CRC32C of two concatenated byte strings from their own CRCs.
//!
//! Appending n bytes multiplies the first CRC by x^(8n) modulo the CRC's polynomial. `crc32c::crc32c_combine` derives that
//! power again in each call, which takes longer than hashing a value. Here it comes from a table.

/// The polynomials have their lowest coefficient in the highest bit.
const POLYNOMIAL: u32 = 0x82f6_3b78;
const ONE: u32 = 1 << 31;

/// `POWERS[digit][count]` is the factor for `count * 256^digit` bytes.
static POWERS: [[u32; 256]; 4] = {
    let mut powers = [[ONE; 256]; 4];
    let mut unit = ONE >> 8;
    let mut at = 1;
    while at < 4 * 256 {
        let next = multiply(powers[(at - 1) / 256][(at - 1) % 256], unit);
        match at % 256 {
            0 => unit = next,
            count => powers[at / 256][count] = next,
        }
        at += 1;
    }
    powers
};

const fn multiply(mut left: u32, mut right: u32) -> u32 {
    let mut product = 0;
    while left != 0 {
        product ^= right & (left >> 31).wrapping_neg();
        (left, right) = (left << 1, (right >> 1) ^ (POLYNOMIAL & (right & 1).wrapping_neg()));
    }
    product
}

pub(super) fn concatenated(first: u32, second: u32, second_len: u32) -> u32 {
    let factors = POWERS.iter().zip(second_len.to_le_bytes()).map(|(powers, count)| powers[usize::from(count)]);
    factors.fold(first, |crc, factor| multiply(factor, crc)) ^ second
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_result_is_that_of_the_library() {
        for len in [1, 255, 256, 257, 6_700, 65_536, 1_500_000, 1 << 24, u32::MAX] {
            let first = len.wrapping_mul(0x9e37_79b9);
            let second = !len;
            assert_eq!(super::concatenated(first, second, len), crc32c::crc32c_combine(first, second, len as usize));
        }
    }
}

//! The decoder for HPACK's Huffman code. The code is canonical, so all tables are derived from the code lengths at
//! compile time.
//!
//! Letters, digits and common punctuation have codes of at most eight bits and need one table lookup. Longer codes are
//! searched by length.

use crate::Error;

/// The code length, in bits, of each byte value and of the EOS symbol (RFC 7541, appendix B).
const LENGTHS: [u8; 257] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 30, 28, 28, 28, 28, 28, 28,
    28, 28, 28, 6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6, 5, 5, 5, 6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12,
    10, 13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6, 15, 5, 6,
    5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6, 6, 5, 6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28, 20, 22, 20, 20, 22, 22,
    22, 23, 22, 23, 23, 23, 23, 23, 24, 23, 24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24, 22, 21, 20,
    22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23, 21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23,
    26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25, 19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28,
    27, 27, 27, 20, 24, 20, 21, 22, 21, 21, 23, 22, 22, 25, 25, 24, 24, 26, 23, 26, 27, 26, 26, 27, 27, 27, 27, 27, 28,
    27, 27, 27, 27, 27, 26, 30,
];
const BITS_MAX: usize = 30;

struct Tables {
    /// Indexed by the next eight bits: the symbol and its code length. The length is 0 if the code is longer than eight
    /// bits.
    short: [(u8, u8); 256],
    /// The symbols in the order of their codes.
    symbols: [u16; 257],
    /// Indexed by code length: one past the last code of that length, and one past its position in `symbols`.
    ends: [(usize, usize); BITS_MAX + 1],
}

static TABLES: Tables = {
    let mut tables = Tables { short: [(0, 0); 256], symbols: [0; 257], ends: [(0, 0); BITS_MAX + 1] };
    let mut length = 1;
    let mut code = 0;
    let mut place = 0;
    let mut filled = 0;
    while length <= BITS_MAX {
        code *= 2;
        let mut symbol = 0;
        while symbol < LENGTHS.len() {
            if LENGTHS[symbol] as usize == length {
                tables.symbols[place] = symbol as u16;
                place += 1;
                code += 1;
                while length <= 8 && filled < code << (8 - length) {
                    tables.short[filled] = (symbol as u8, length as u8);
                    filled += 1;
                }
            }
            symbol += 1;
        }
        tables.ends[length] = (code, place);
        length += 1;
    }
    assert!(code == 1 << BITS_MAX, "every string of bits begins with a code");
    tables
};

/// Returns the symbol encoded by the most significant bits of `bits`, and its code length.
fn first_symbol(bits: u64) -> (u16, usize) {
    let (symbol, length) = TABLES.short[(bits >> 56) as usize];
    if length != 0 {
        return (symbol.into(), length.into());
    }
    let of_length = |length: usize| {
        let code = (bits >> (64 - length)) as usize;
        let (end, place) = TABLES.ends[length];
        (code < end).then(|| (TABLES.symbols[place - (end - code)], length))
    };
    (9..=BITS_MAX).find_map(of_length).expect("the code is complete")
}

/// Decodes `input` and appends the result to `out`. The result is at most 8/5 of the input's length.
pub(super) fn decode(mut input: &[u8], out: &mut Vec<u8>) -> Result<(), Error> {
    let mut bits = 0u64;
    let mut count = 0;
    loop {
        if count < BITS_MAX {
            while count <= 56
                && let Some(byte) = input.split_off_first()
            {
                bits |= u64::from(*byte) << (56 - count);
                count += 8;
            }
        }
        let (symbol, length) = first_symbol(bits);
        if count < length {
            let is_padding = count < 8 && bits.leading_ones() as usize == count;
            return if is_padding { Ok(()) } else { Err(Error::Compression) };
        }
        out.push(u8::try_from(symbol).map_err(|_| Error::Compression)?);
        bits <<= length;
        count -= length;
    }
}

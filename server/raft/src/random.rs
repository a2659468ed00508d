//! The random number generator for election timeouts, seeded by the caller.
//!
//! The algorithm is SplitMix64 (Steele, Lea, Flood 2014). It has eight bytes of state, and a seed determines the
//! sequence.

#[derive(Clone, Debug)]
pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn new(seed: u64) -> Random {
        Random(seed)
    }

    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a number in `0..bound`. The modulo bias is negligible for timeouts.
    pub(crate) fn below(&mut self, bound: u32) -> u32 {
        (self.next() % u64::from(bound)) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::Random;

    #[test]
    fn equal_seeds_give_equal_numbers_within_bounds() {
        let mut a = Random::new(7);
        let mut b = Random::new(7);
        let draws: [u32; 100] = core::array::from_fn(|_| a.below(10));
        assert_eq!(draws, core::array::from_fn(|_| b.below(10)));
        assert!(draws.iter().all(|&draw| draw < 10));
        assert!((0..10).all(|value| draws.contains(&value)), "every timeout is possible: {draws:?}");
    }
}

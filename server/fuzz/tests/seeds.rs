//! Runs the fuzz targets without libFuzzer. Checks that their inputs still get past the checksums, and that their
//! invariants hold for small mutations of the seeds.
#![cfg(not(madsim))]

use evenkeel_fuzz::{TARGETS, parts};

#[test]
fn every_seed_is_taken() {
    for target in &TARGETS {
        for (number, seed) in (target.seeds)().iter().enumerate() {
            (target.check)(seed).unwrap_or_else(|refusal| panic!("{}, seed {number}: {refusal}", target.name));
        }
    }
}

#[test]
fn of_changed_seeds_some_are_taken_and_some_refused() {
    const CHANGES: usize = 300;
    for target in &TARGETS {
        let seeds = (target.seeds)();
        let is_taken = |number: &usize| {
            let mut flip = |bytes: &[u8]| {
                let at = number * 7 % bytes.len().max(1);
                bytes.iter().enumerate().map(|(index, byte)| byte ^ u8::from(index == at)).collect()
            };
            (target.check)(&parts::mutate(&seeds[number % seeds.len()], *number as u64, &mut flip)).is_ok()
        };
        let taken = (0..CHANGES).filter(is_taken).count();
        assert!((10..CHANGES - 10).contains(&taken), "{}: {taken} of {CHANGES}", target.name);
    }
}

//! The libFuzzer entry point for the target named by `FUZZ_TARGET`. At startup it writes the target's seed inputs into
//! the directory `FUZZ_CORPUS`. Run it with `scripts/fuzz`.
#![no_main]
#![allow(clippy::disallowed_methods, reason = "writes the seeds")]

use std::alloc::System;
use std::sync::LazyLock;

use evenkeel_fuzz::{TARGETS, Target, parts};

/// The heap limit. If an input of a few KiB needs more, that is a bug.
const HEAP_BYTES_MAX: usize = 64 << 20;
/// The maximum number of bytes that one mutation may add to a field.
const GROWTH_BYTES_MAX: usize = 16;

#[global_allocator]
static HEAP: cap::Cap<System> = cap::Cap::new(System, HEAP_BYTES_MAX);

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = std::env::var("FUZZ_TARGET").expect("FUZZ_TARGET must be set; run this with scripts/fuzz");
    TARGETS.iter().find(|target| target.name == name).expect("FUZZ_TARGET must name a fuzz target")
});

fn write_seeds() {
    let corpus = std::env::var("FUZZ_CORPUS").expect("FUZZ_CORPUS must be set; run this with scripts/fuzz");
    for (number, seed) in (TARGET.seeds)().into_iter().enumerate() {
        std::fs::write(format!("{corpus}/seed-{number}"), seed).expect(&corpus);
    }
}

libfuzzer_sys::fuzz_target!(init: write_seeds(), |input: &[u8]| {
    let _ = (TARGET.check)(input).map_err(|refusal| refusal.to_string());
});

fn blindly(bytes: &[u8]) -> Vec<u8> {
    let mut room = [bytes, &[0; GROWTH_BYTES_MAX]].concat();
    let len = libfuzzer_sys::fuzzer_mutate(&mut room, bytes.len(), bytes.len() + GROWTH_BYTES_MAX);
    room.truncate(len);
    room
}

libfuzzer_sys::fuzz_mutator!(|room: &mut [u8], len: usize, len_max: usize, seed: u32| {
    match TARGET.has_parts.then(|| parts::mutate(&room[..len], seed.into(), &mut blindly)) {
        Some(next) if next.len() <= len_max => {
            room[..next.len()].copy_from_slice(&next);
            next.len()
        }
        _ => libfuzzer_sys::fuzzer_mutate(room, len, len_max),
    }
});

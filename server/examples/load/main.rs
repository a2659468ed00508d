//! What an operation costs, here and in the reference implementation, in one run on one machine. Run by
//! `scripts/bench`.
//!
//! A closed loop: every client waits for its answer before it asks again, and latency counts from the moment it
//! asks. The first figure is CPU time per operation, user and system, summed over all server processes: it is what
//! survives a noisy machine. Servers take turns, in alternating order; figures are medians over the rounds, with the
//! spread of the CPU time. `others` is how much of the machine anything else used at worst: above 5 % of it, repeat.
//!
//! Every measurement is of a store of 10,000 keys; values go to disk and are synced, as by default. With `--keys 500000` a
//! server cannot keep all values in its own memory, and `--operations list` reads pages of 500 keys.
//! In the rows `streams` (1,000 watchers with a stream each) and `watchers` (10,000 on 16) an operation is an event that arrives.

#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "measures real processes in real time")]

#[cfg(madsim)]
fn main() {}

#[cfg(not(madsim))]
fn main() -> std::process::ExitCode {
    real::main()
}

#[cfg(not(madsim))]
mod real;

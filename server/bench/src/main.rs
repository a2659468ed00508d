//! A benchmark that measures the cost of each operation in Evenkeel and in the reference etcd, in one run on one
//! machine. Run it with `scripts/bench`.
//!
//! The load is a closed loop: each client waits for a response before it sends its next request, and latency is
//! measured from the time of sending. The primary metric is CPU time per operation (user and system, summed over all
//! server processes), because it is the least affected by a noisy machine. The servers run one after the other, in
//! alternating order. Results are medians over the rounds, shown with the range of the CPU time. `others` is the
//! highest share of the machine that other processes used; repeat the run if it exceeds 5%.
//!
//! By default the store has 10,000 keys, and writes are synced to disk as in the default configuration. With `--keys
//! 500000` a server cannot keep all values in its own memory. `--operations list` reads ranges of 500 keys. In the rows
//! `streams` (1,000 watchers with one stream each) and `watchers` (10,000 watchers on 16 streams), an operation is one
//! delivered event.

#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "measures real processes in real time")]

#[cfg(madsim)]
fn main() {}

#[cfg(not(madsim))]
fn main() -> std::process::ExitCode {
    real::main()
}

#[cfg(not(madsim))]
#[path = "mod.rs"]
mod real;

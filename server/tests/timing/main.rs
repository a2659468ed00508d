//! End-to-end tests that assert limits on time or memory.
//!
//! Load from other tests would break these limits, so `scripts/test` runs each module alone.
#![cfg(not(madsim))]
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "uses real processes, files and time")]

mod failover;
mod memory;
mod process;
mod slow_disk;
mod space;
#[path = "../support/mod.rs"]
mod support;

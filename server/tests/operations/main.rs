//! End-to-end tests of what operators do: configuration, backups, repairs, membership changes and upgrades.
#![cfg(not(madsim))]
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "uses real processes, files and time")]

mod audit;
mod backup;
mod client_limits;
mod compaction;
mod flags;
mod integrity;
mod membership;
mod mistakes;
mod released;
#[path = "../support/mod.rs"]
mod support;
mod top;
mod versions;

//! The end-to-end tests of `scripts/check-quick`. They need only a server binary; see [`evenkeel_harness::server`].
//!
//! They assert limits on time. `scripts/test` runs the modules of all programs named `timing` alone.
#![cfg(not(madsim))]
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "uses real processes and time")]

mod cluster;
mod grpc;

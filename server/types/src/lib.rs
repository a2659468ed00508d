//! The names and values that the server shares with its testbed, so that the testbed's tools build without the server.
//!
//! This crate is internal. Other programs use these items through their re-exports in `evenkeel`.

pub mod encoding;
pub mod env;
pub mod error;
pub mod failpoints;
pub mod ids;
pub mod limits;
pub mod release;
pub mod thresholds;

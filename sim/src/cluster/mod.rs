//! The members of a run, and the connections through which clients reach them.
//!
//! There are two implementations, and the build configuration selects one: `simulated` under `--cfg madsim`, and
//! `process`, which starts real servers, otherwise. This module exports the interface that they have in common.
//!
//! - [`connection`] sends requests to a member, each with a deadline.
//! - [`convert`] converts between the operations of a history and protobuf messages.

pub mod connection;
pub mod convert;
#[cfg(not(madsim))]
pub mod process;
#[cfg(madsim)]
pub mod simulated;

#[cfg(not(madsim))]
use process as selected;
#[cfg(madsim)]
use simulated as selected;

pub use selected::members::{Cluster, ClusterEnv, FROM_OUTSIDE, Machine, oracles};
pub use selected::observer::MemberObserver;

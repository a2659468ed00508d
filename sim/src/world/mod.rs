//! One run: a cluster, its clients, the script, and the eyes on all of it.
//!
//! The load, the script, the expectations and the verdict are the same in both flavours. What differs is what the
//! members are: simulated machines here, processes of the machine this runs on in `real`.
//!
//! - [`cluster`]: the members, on simulated machines.
//! - [`client`], [`leases`], [`watcher`]: the load, through the client library; [`scripted`]: a listed one; `aim`: whom
//!   clients talk to; `balanced`: those that leave it to their library.
//! - [`steps`]: the script; [`operate`]: its steps that are an operator's; `bundles`: those that are many in one;
//!   `faults`: those that need a simulated world; `backup`; [`users`], with the clients that log in.
//! - [`run_log`], [`observer`], [`status`], `traffic`: what happens, told to the event log and the oracles.
//! - `contacts`: whether a leader has a reason to refuse a new member.
//! - [`trace_text`]: requests, answers and messages in words, for traces.
//! - [`happenings`]: what expressions may ask for; [`figures`]: what a run showed in a few numbers.
//! - [`probes`]: the run as expressions see it.
//! - [`course`]: from the first boot to the verdict.

mod aim;
#[cfg(madsim)]
mod backup;
mod balanced;
mod bundles;
pub mod client;
#[cfg(madsim)]
pub mod cluster;
pub mod connection;
#[cfg(madsim)]
mod contacts;
pub mod course;
pub mod coverage;
#[cfg(madsim)]
mod faults;
pub mod figures;
#[cfg(any(madsim, test))]
mod glimpse;
pub mod happenings;
mod keys;
pub mod leases;
pub mod mutants;
pub mod names;
#[cfg(madsim)]
pub mod observer;
pub mod operate;
pub mod ops_text;
mod points;
pub mod probes;
pub mod run_log;
pub mod scripted;
pub mod stats;
pub mod status;
pub mod steps;
pub mod trace_text;
#[cfg(madsim)]
pub mod traffic;
mod transactions;
pub mod users;
pub mod watcher;
pub mod wire;

#[cfg(not(madsim))]
pub use crate::real::{cluster, observer};
pub use course::{Ended, run};

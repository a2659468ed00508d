//! The members of a run, and the connections through which clients reach them.
//!
//! The trait [`Cluster`] has two implementations, and the build configuration selects one as [`ActiveCluster`]:
//! `simulated` under `--cfg madsim`, and `process`, which starts real servers, otherwise.
//!
//! - [`connection`] sends requests to a member, each with a deadline.
//! - [`convert`] converts between the operations of a history and protobuf messages.

pub mod connection;
pub mod convert;
mod interface;
mod machine;
pub mod mutant_config;
#[cfg(not(madsim))]
pub mod process;
pub mod settings;
#[cfg(madsim)]
pub mod simulated;

pub use interface::{Cluster, Location};
pub use machine::{Host, Machine};

/// The implementation of [`Cluster`] in this build.
#[cfg(madsim)]
pub type ActiveCluster = simulated::members::SimCluster;
/// The implementation of [`Cluster`] in this build.
#[cfg(not(madsim))]
pub type ActiveCluster = process::members::ProcessCluster;

/// The external resources that [`ActiveCluster`] needs.
pub type ClusterEnv = <ActiveCluster as Cluster>::Env;
/// A machine of [`ActiveCluster`].
pub type ActiveMachine = Machine<<ActiveCluster as Cluster>::Host>;
/// The observer of a member of [`ActiveCluster`].
pub type MemberObserver = <<ActiveCluster as Cluster>::Host as Host>::Observer;

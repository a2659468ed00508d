//! Executes the steps of a scenario: injected faults and administrative operations.
//!
//! - [`steps`] waits for the trigger of each step and then executes it. [`probes`] supplies the values for expressions.
//! - `network` injects network faults. `faults` injects disk and clock faults, and `faults_real` replaces it when the
//!   servers are real. `program` passes steps on to a program under test.
//! - `attrition` restarts members repeatedly, and `liveness` requires service from a quorum while faults last.
//! - [`admin`] changes the membership, transfers leadership and performs rolling upgrades.
//! - `auth_admin` changes users and roles, and `backup` takes a snapshot and restores it into a second cluster.
//! - `archive` runs the agent for continuous backups, and restores from its archive.
//! - `restore` rolls the cluster itself back, and `corrupt` tests the members' corruption checks.
//! - `recover` rehearses disaster recovery on a copied disk, and `drill` in a cluster of its own. They and `backup`
//!   start their members in `side_cluster`.
//! - `operator` makes random mistakes on machines of its own.
//! - `misbehave` connects a faulty client, and `migrate` moves members to etcd and back.
//! - `membership_errors` checks why membership changes are rejected.

pub mod admin;
#[cfg(madsim)]
mod archive;
mod attrition;
#[cfg(madsim)]
mod auth_admin;
#[cfg(madsim)]
mod backup;
#[cfg(madsim)]
mod corrupt;
mod excuses;
#[cfg(madsim)]
mod faults;
#[cfg(not(madsim))]
mod faults_real;
#[cfg(madsim)]
mod liveness;
mod membership_errors;
#[cfg(madsim)]
pub mod migrate;
#[cfg(madsim)]
pub mod misbehave;
mod network;
#[cfg(madsim)]
mod operator;
mod overlaps;
pub mod probes;
mod program;
#[cfg(madsim)]
pub mod recover;
#[cfg(madsim)]
mod restore;
#[cfg(madsim)]
pub mod side_cluster;
pub mod steps;
#[cfg(madsim)]
mod wrong_flags;

//! Executes the steps of a scenario: injected faults and administrative operations.
//!
//! - [`steps`] waits for the trigger of each step and then executes it. [`probes`] supplies the values for expressions.
//! - `faults` injects network, disk and clock faults, and `faults_real` replaces it when the servers are real.
//! - `attrition` restarts members repeatedly.
//! - [`admin`] changes the membership, transfers leadership and performs rolling upgrades.
//! - `auth_admin` changes users and roles, and `backup` takes a snapshot and restores it into a second cluster.
//! - `restore` rolls the cluster itself back, and `corrupt` tests the members' corruption checks.
//! - `membership_errors` checks why membership changes are rejected.

pub mod admin;
mod attrition;
#[cfg(madsim)]
mod auth_admin;
#[cfg(madsim)]
mod backup;
#[cfg(madsim)]
mod corrupt;
#[cfg(madsim)]
mod faults;
#[cfg(not(madsim))]
mod faults_real;
mod membership_errors;
pub mod probes;
#[cfg(madsim)]
mod restore;
pub mod steps;

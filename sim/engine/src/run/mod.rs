//! One run of a scenario, from the first boot to the verdict.
//!
//! The workload, the steps, the expectations and the verdict are the same for simulated and real clusters.
//!
//! - [`lifecycle`] boots the cluster, starts the workload and the steps, and performs the final checks.
//! - [`summary`] computes the statistics by which simulated and real runs are compared.
//! - `simulated` is the entry point under `--cfg madsim`.
//! - `real` is the entry point otherwise, and `real_support` removes from a scenario what real servers cannot run.

mod features;
pub mod lifecycle;
#[cfg(not(madsim))]
pub mod real;
#[cfg(not(madsim))]
pub mod real_support;
#[cfg(madsim)]
pub mod simulated;
pub mod summary;

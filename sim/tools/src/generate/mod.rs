//! Generates random scenarios for simulation fuzzing.
//!
//! [`generate()`] turns a seed into an ordinary scenario: readable text that `lint` accepts and that shrinking, replay
//! and reports treat like any other file. All randomness comes from the labelled choices of that seed, so the same
//! profile and seed always produce the same text.
//!
//! The generator uses swarm testing: each fault family, operation and setting is enabled or disabled per seed, because
//! omitting features finds more bugs than always enabling all of them. Every generated run is recoverable. A quorum
//! never loses its disks, every fault ends, and the run closes with a fault-free phase in which the cluster must work.
//!
//! - [`mod@draft`] represents a scenario as tables of typed values (`value`, `verb`), and prints it.
//! - `exclusions` lists and removes the combinations that generated runs never test.
//! - [`choice`] provides the random distributions.
//! - [`profile`] defines the fault families and cluster sizes that a fuzzing run favors.
//! - [`program`] generates the faults for a program under test.
//! - `swarm` adds random faults to a written scenario, as its `[swarm]` section requests.
//! - `sequences` adds the faults that follow a particular event.
//! - `single_fault` generates runs with at most one fault and strict expectations.
//! - `knobs`, `load`, `bandwidth`, `faults`, `corruption`, `operations`, `users`, `locks`, `quota`, `liveness` and `recovery` generate the
//!   parts of a scenario.
//!
//! Most runs are short, because most bugs need only a few events. Some stretch their faults by a factor of up to 40, so
//! that they outlast every timeout. Some transfer leadership or reset connections up to 40 times, so that one lease or
//! watch lives through many of them. At most one WAL is corrupted at its end.

mod bandwidth;
pub mod choice;
mod churn;
mod corruption;
pub mod draft;
mod exclusions;
mod faults;
mod gateway;
mod knobs;
mod liveness;
mod load;
mod locks;
mod migration;
mod misbehavior;
mod operations;
mod partial;
pub mod profile;
pub mod program;
mod proxy;
mod quota;
mod recovery;
pub mod scenario;
mod sequences;
mod single_fault;
mod swarm;
mod upgrades;
mod users;
mod value;
mod verb;

pub use draft::Draft;
pub use profile::Profile;
pub use scenario::{draft, generate};
pub use swarm::resolve;

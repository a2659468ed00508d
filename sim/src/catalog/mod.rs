//! The mutants and limits that a scenario can name.
//!
//! - [`mutants`] lists the bugs that can be switched on to test the checkers.
//! - [`mutant_config`] decides which of them are active in each member and in the client library.
//! - [`mutant_gate`] lists those that `sim mutants --gate` must detect, and how.
//! - [`limits`] lists the server limits that a scenario can set.

pub mod limits;
pub mod mutant_config;
pub mod mutant_gate;
pub mod mutants;

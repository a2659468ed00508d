//! The mutants and limits that a scenario can name.
//!
//! - [`mutants`] lists the bugs that can be switched on to test the checkers.
//! - [`mutant_gate`] lists those that `sim mutants --gate` must detect, and how.
//! - [`limits`] lists the server limits that a scenario can set.
//! - [`users`] decides the permissions that a scenario leaves open.

pub mod limits;
pub mod mutant_gate;
pub mod mutants;
pub mod users;

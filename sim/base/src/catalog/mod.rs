//! The mutants and limits that a scenario can name.
//!
//! - [`mutants`] lists the bugs that can be switched on to test the checkers.
//! - [`limits`] lists the server limits that a scenario can set.
//! - [`unsupported`] finds the features that the simulator cannot run.
//! - [`users`] decides the permissions that a scenario leaves open.

pub mod limits;
pub mod mutants;
pub mod unsupported;
pub mod users;

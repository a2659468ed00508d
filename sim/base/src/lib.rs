//! What the simulator's engine and its tools share. This crate is internal, and does not depend on the server.
//!
//! From the top layer down: [`catalog`] lists the mutants and the limits, [`record`] defines the input and the result
//! of a run, and [`os`] and [`error`] serve the real process.

pub mod catalog;
pub mod error;
pub mod os;
pub mod record;

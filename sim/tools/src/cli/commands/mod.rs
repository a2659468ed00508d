//! The subcommands. Each module declares the arguments of its commands and implements them.
//!
//! `real` implements `run --real`. `play` and `worker` are hidden commands that the program starts as child processes, and
//! `program` is one that the crate `evenkeel-test` starts.

pub(super) mod bench;
pub(super) mod determinism;
pub(super) mod export;
pub(super) mod fuzz;
pub(super) mod inspect;
pub(super) mod lint;
pub(super) mod merge;
pub(super) mod mutants;
pub(super) mod play;
pub(super) mod program;
pub(super) mod real;
pub(super) mod replay;
pub(super) mod run;
pub(super) mod shrink;
pub mod worker;

//! Integration tests of the Raft core. `tests/no_mutants.rs` is a separate program, because it needs other features.

mod messages;
mod mutants;
mod properties;
mod scripts;
mod support;

//! Propose and hear the outcome.

pub mod input;
pub mod waiters;

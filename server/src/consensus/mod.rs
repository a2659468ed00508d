//! Propose and hear the outcome.

pub mod waiters;

//! Builds the bytes that unusual and misbehaving clients send, for the server's tests, the benchmarks and the
//! simulator. This crate is internal.

pub mod frames;
pub mod matrix;
pub mod misbehavior;

//! Builds the bytes that unusual and misbehaving HTTP/2 clients send, for the server's tests and benchmarks. This crate
//! is internal.

pub mod frames;
pub mod misbehavior;

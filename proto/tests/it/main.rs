//! Integration tests of the generated protocol code.

mod generated;
mod rpcs;
mod wire;

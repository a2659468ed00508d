//! Integration tests of the generated protocol code.

mod rpcs;
mod wire;

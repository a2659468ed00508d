//! Tests of the crate's public API: scripted examples, and random runs compared with a naive model.

mod dump;
mod model;
mod pool;
mod random;
mod script;
mod store;
mod watch;

//! Tests of connections to a complete member, on one thread and with a manually advanced clock.

mod bench;
mod checkpoints;
mod counted;
mod events;
mod lists;
mod scaling;
mod stalls;
mod watchers;

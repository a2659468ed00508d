//! Connections of a whole member, in one thread and with a clock that moves only when it is told to.

mod bench;
mod checkpoints;
mod counted;
mod events;
mod lists;

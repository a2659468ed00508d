//! What is stored.

pub mod checkpoint;
pub mod checkpointer;
pub mod collect;
pub mod log;
pub mod migrate;
pub mod records;
pub mod stored;

//! What is stored.

pub mod checkpoint;
pub mod collect;
pub mod migrate;
pub mod records;

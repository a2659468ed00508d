//! What members say to each other.

pub mod ask;
pub mod contacts;
pub mod message;
pub mod snapshot;

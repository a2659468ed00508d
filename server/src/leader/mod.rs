//! What a leader does unasked.

pub mod compaction;
pub mod lease;
pub mod promote;
pub mod transfer;
pub mod version;

//! Raft snapshots: transfers the whole state to a member that has fallen behind.
//!
//! Start reading at [`send`], which keeps a sliding `window` of chunks in flight. [`receive`] reorders the chunks
//! (`assembly`) and stores their [`values`].

mod assembly;
pub mod receive;
pub mod send;
pub mod values;
mod window;

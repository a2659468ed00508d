//! Raft snapshots: transfers the whole state to a member that has fallen behind.
//!
//! Start reading at [`send`], which keeps a sliding `window` of the chunks of a `stream` in flight. [`receive`] reorders
//! the chunks (`reorder`) and stores their [`values`].

#[cfg(feature = "mutants")]
mod mutants;
pub mod receive;
mod reorder;
pub mod send;
mod stream;
pub mod values;
mod window;

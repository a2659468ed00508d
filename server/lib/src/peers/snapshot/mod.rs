//! Raft snapshots: transfers the whole state to a member that has fallen behind.
//!
//! Start reading at [`send`], which keeps a sliding `window` of the chunks of a `stream` in flight. [`receive`] reorders
//! the chunks (`reorder`) and stores their [`values`].
//!
//! If the Raft core accepts the snapshot, `pipeline/log.rs` writes it as a checkpoint, whose rename is the commit
//! point. It then passes the state to the apply task, writes a marker to the WAL, and only then acknowledges the
//! snapshot.

#[cfg(feature = "mutants")]
mod mutants;
pub mod receive;
mod reorder;
pub mod send;
mod stream;
pub mod values;
mod window;

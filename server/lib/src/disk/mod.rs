//! A member's persistent state, built on the file formats of `evenkeel-storage`.
//!
//! Start reading at [`checkpoint`], which writes the state as a stream of [`records`] when the [`checkpointer`]
//! schedules it. [`delta`] makes most checkpoints of a large store incremental.
//! [`stored`] tracks the newest checkpoint, and [`migrate`] changes its storage version. [`log`] is the
//! handle to the WAL task, and [`gc`] garbage-collects WAL segments, which `reclaim` also frees on a quiet
//! member. [`backup`] reads and writes etcd's snapshot file format.
//!
//! Imports `state` and `env`.

pub mod backup;
pub mod checkpoint;
pub mod checkpointer;
pub mod delta;
pub mod gc;
pub mod log;
pub mod migrate;
#[cfg(feature = "mutants")]
pub(crate) mod mutants;
mod pauses;
mod reclaim;
pub mod records;
pub mod stored;

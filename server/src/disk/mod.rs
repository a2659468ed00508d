//! What a member stores, above the files of `evenkeel-storage`.
//!
//! Begin with [`checkpoint`], which writes the state as [`records`] whenever the [`checkpointer`] says so; [`stored`] knows the
//! newest one, and [`migrate`] moves it between levels. [`log`] is the way to the write-ahead log, whose segments [`collect`]
//! empties. [`backup`] is the state in etcd's own file.
//!
//! Imports `state` and `env`.

pub mod backup;
pub mod checkpoint;
pub mod checkpointer;
pub mod collect;
pub mod log;
pub mod migrate;
pub mod records;
pub mod stored;

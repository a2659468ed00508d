//! Backups in etcd's snapshot file format: a bbolt database followed by its SHA-256.
//!
//! [`save`] produces a backup while the member keeps serving. [`read`] parses a backup made by Evenkeel or etcd.
//! `schema` describes the buckets. `load` copies a file into a WAL and a key index, for a restore or an import.
//! [`pages`] encodes a state that no longer changes, and `partial` prepares one that lacks keys or values.

mod ignored_grants;
pub(crate) mod load;
pub mod pages;
pub(crate) mod partial;
pub mod read;
pub mod save;
pub(crate) mod schema;

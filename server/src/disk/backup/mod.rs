//! Backups in etcd's snapshot file format: a bbolt database followed by its SHA-256.
//!
//! [`save`] produces a backup while the member keeps serving. [`read`] parses a backup made by Evenkeel or etcd.
//! `schema` describes the buckets. `server/src/restore.rs` builds a data directory from a backup.

mod ignored_grants;
pub mod read;
pub mod save;
mod schema;

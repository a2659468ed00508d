//! Backups: the state as a database file of etcd, with the SHA-256 of that behind it.
//!
//! [`save`] makes one while the member serves, [`read`] takes one apart, whichever system made it, and `schema` says what is in
//! which bucket. `restore.rs`, beside `boot.rs`, makes a data directory of one.

mod dormant;
pub mod read;
pub mod save;
mod schema;

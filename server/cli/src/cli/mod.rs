//! What the programs `evenkeel` and `evenkeel-backup` share: etcdctl's flags, signals, and output for operators.

pub mod connection;
pub mod notify;
pub mod progress;
pub mod signals;
pub mod table;

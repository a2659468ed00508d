//! Integration tests of the WAL, checkpoints, the real disk and the bbolt reader.

mod bbolt;
mod checkpoint;
mod real_disk;
mod wal_crash;
mod wal_damage;
mod wal_loss;
mod wal_rules;
mod wal_space;

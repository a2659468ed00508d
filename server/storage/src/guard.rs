//! Guard files that prevent etcd from starting on an Evenkeel data directory.
//!
//! If etcd finds no `.wal` file, it deletes its WAL directory, which holds all of Evenkeel's values, and serves an
//! empty store. This could happen when a deployment is rolled back to an etcd image. Before the deletion, etcd 3.4 to
//! 3.7 creates the directory `member/snap`, and it exits if a regular file has that name.

use std::io;

use crate::disk::{Disk, OpenMode};
use crate::wal::is_out_of_space;

/// The empty file with the name of etcd's snapshot directory.
pub const GUARD: &str = "snap";

/// Creates the guard unless it exists. Returns false if the disk is too full even for an empty file.
pub async fn install(disk: &dyn Disk) -> io::Result<bool> {
    match disk.open(GUARD, OpenMode::Create).await {
        Ok(_) => disk.sync_dir("").await.map(|()| true),
        Err(error) if is_out_of_space(&error) => Ok(false),
        Err(error) => Err(error),
    }
}

//! Stops a member whose committed entries the leader lacks, which happens after another member's disk was rolled back.
//!
//! This member may have the only copy of acknowledged writes, so it is not repaired. After a restart it would not know that
//! those entries were committed, and would let the leader overwrite them. A marker file therefore prevents the restart until
//! an operator has decided which history to keep.

use std::io;
use std::sync::Arc;

pub use evenkeel_history::refusal::LEADER_LACKS_ENTRIES;
use evenkeel_raft::mutant;
use evenkeel_storage::{Disk, OpenMode};

use crate::config::Config;
use crate::member::Context;

const MARKER: &str = "leader-lacks-entries";

/// Creates the marker file and stops the member.
pub(crate) async fn stop(context: Arc<Context>) {
    let disk = &context.env.disk;
    let marked = async { disk.open(MARKER, OpenMode::Create).await.and(disk.sync_dir("").await) };
    if let Err(error) = marked.await {
        tracing::error!(%error, "cannot create the file member/{MARKER}; copy the data directory before any restart");
    }
    context.fail(LEADER_LACKS_ENTRIES.into());
}

/// Whether an earlier process has found a contradiction.
pub(crate) async fn was_found(config: &Config, disk: &dyn Disk) -> io::Result<bool> {
    mutant!(config.mutants, ContradictionForgotten => return Ok(false));
    is_marked(disk).await
}

/// Whether the marker file exists.
pub(crate) async fn is_marked(disk: &dyn Disk) -> io::Result<bool> {
    match disk.open(MARKER, OpenMode::Read).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        marker => marker.map(|_| true),
    }
}

/// Removes the marker file, once `--force-new-cluster` has made this member's history that of the cluster.
pub(crate) async fn resolve(disk: &dyn Disk) -> io::Result<()> {
    match disk.remove(MARKER).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and(disk.sync_dir("").await),
    }
}

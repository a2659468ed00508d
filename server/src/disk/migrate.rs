//! The level of the stored data, and its migration.
//!
//! A checkpoint is written at a level, which decides what is in it and how; the storage version of a member is the
//! level of its newest one. It follows the cluster version:
//!
//! - *up* with the next checkpoint, and one is taken at once. Nothing is written below the cluster version.
//! - *down* by a migration alone: a checkpoint at the lower level, also of the very entry that the newest one is of.
//!   It is refused while the log behind the newest checkpoint has applied entries that need more than the lower level
//!   (a program of that level would meet them at its start); then a checkpoint is forced, and it is tried again. On
//!   the way down from 3.7 that is the rule: there every write names its proposer.
//!
//! The rename of the checkpoint is the one moment at which the level changes. A crash before it leaves the old level
//! and the log behind it, a crash after it the new one; both are whole.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_raft::Index;
use evenkeel_storage::checkpoint::CheckpointError;

use super::checkpoint;
use super::stored::Stored;
use crate::env::Event;
use crate::env::space::lacks_room;
use crate::release::Release;

/// A migration that was refused is tried again after this (etcd's interval).
const RETRY: Duration = Duration::from_secs(4);

enum Refused {
    /// By the log.
    NewerEntries { target: Release, needed: Release },
    /// By the disk.
    Disk(CheckpointError),
}

/// Follows the cluster version with the stored data, for as long as the member runs.
pub async fn keep(stored: Arc<Stored>) {
    let mut changes = stored.shared.published().cluster_changes();
    changes.mark_changed();
    loop {
        let settled = stored.storage().level() == stored.shared.state().cluster().level();
        tokio::select! {
            biased;
            () = stored.context.life.stopped() => return,
            changed = changes.changed() => if changed.is_err() { return },
            () = stored.context.timer(RETRY), if !settled => {}
        }
        if let Err(error) = look(&stored).await
            && !lacks_room(&error)
        {
            stored.context.fail(format!("the storage could not be migrated: {error}"));
            return;
        }
    }
}

/// Migrates, if there is something to do; after a refusal by the log, a second time behind a forced checkpoint.
async fn look(stored: &Stored) -> Result<(), CheckpointError> {
    for _ in 0..2 {
        let state = stored.shared.for_long(stored.shared.state());
        match migrate(stored).await {
            Ok(()) => return Ok(()),
            Err(Refused::Disk(error)) => return Err(error),
            Err(Refused::NewerEntries { target, needed }) => {
                tracing::error!(
                    cluster_version = target.cluster(),
                    error = format!(
                        "cannot downgrade storage, WAL contains newer entries, as the target version ({}) is lower \
                         than the version ({}) detected from WAL logs",
                        target.cluster(),
                        needed.cluster()
                    ),
                    "failed to update storage version"
                );
                checkpoint::write(stored, &state).await?;
            }
        }
    }
    Ok(())
}

/// One attempt.
async fn migrate(stored: &Stored) -> Result<(), Refused> {
    let mut newest = stored.newest.lock().await;
    let state = stored.shared.for_long(stored.shared.state());
    let (from, target) = (stored.storage().level(), state.cluster().level());
    // A received snapshot whose checkpoint is written, but which is not the state yet, is newer than the state.
    if from == target || Index(state.store.applied().0) < *newest {
        return Ok(());
    }
    let needed = stored.storage().needed();
    if target < from && target < needed {
        return Err(Refused::NewerEntries { target, needed });
    }
    tracing::info!(
        cluster_version = target.cluster(),
        storage_version = from.cluster(),
        "cluster version differs from storage version."
    );
    stored.context.observe(Event::Migrating { from, to: target });
    checkpoint::migrate(stored, &mut newest, &state).await.map_err(Refused::Disk)?;
    stored.context.observe(Event::Migrated { to: target });
    if let Some(target) = state.cluster().downgrade {
        let server_version = stored.context.config.release.server();
        tracing::info!(target_version = %target, server_version, "The server is ready to downgrade");
    }
    Ok(())
}

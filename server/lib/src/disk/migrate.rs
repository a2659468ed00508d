//! Migrates the storage version so that it follows the cluster version.
//!
//! Each checkpoint is written at a storage version, which determines its contents and encoding. A member's storage
//! version is that of its newest checkpoint.
//!
//! - An *upgrade* happens with the next checkpoint, and one is taken immediately. A checkpoint is never written below
//!   the cluster version.
//! - A *downgrade* happens only by migration, which writes a checkpoint at the lower version, possibly at the same
//!   index as the newest one. The migration is rejected if the WAL after the newest checkpoint has applied entries that
//!   need a higher version, because the older release would replay them at startup. A checkpoint is then forced and the
//!   migration is retried. This is the normal case when downgrading from 3.7, where every write records its proposer.
//!
//! The storage version changes atomically when the checkpoint is renamed. A crash before the rename leaves the old
//! checkpoint and its WAL, and a crash after it leaves the new checkpoint. Both are consistent.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_raft::Index;
use evenkeel_storage::checkpoint::CheckpointError;

use super::checkpoint;
use super::stored::Checkpoints;
use crate::env::Event;
use crate::member::space::is_checkpoint_out_of_space;
use crate::release::Release;

/// The delay before a rejected migration is retried. etcd uses the same interval.
const RETRY: Duration = Duration::from_secs(4);

enum Refused {
    /// The WAL has entries that need a higher version than the target.
    NewerEntries { target: Release, needed: Release },
    /// The checkpoint could not be written.
    Disk(CheckpointError),
}

/// Keeps the storage version in line with the cluster version until the member stops.
pub async fn run(stored: Arc<Checkpoints>) {
    let mut changes = stored.shared.published().cluster_changes();
    changes.mark_changed();
    loop {
        let settled = stored.storage().level() == stored.shared.state().cluster().level();
        tokio::select! {
            biased;
            () = stored.context.lifecycle.stopped() => return,
            changed = changes.changed() => if changed.is_err() { return },
            () = stored.context.timer(RETRY), if !settled => {}
        }
        if let Err(error) = migrate_if_needed(&stored).await
            && !is_checkpoint_out_of_space(&error)
        {
            stored.context.fail(format!("the storage could not be migrated: {error}"));
            return;
        }
    }
}

/// Migrates if necessary. If newer WAL entries prevent it, forces a checkpoint and tries once more.
async fn migrate_if_needed(stored: &Checkpoints) -> Result<(), CheckpointError> {
    for _ in 0..2 {
        let state = stored.shared.drop_off_thread(stored.shared.state());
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
                checkpoint::write(stored, &state, checkpoint::Source::Wal, None).await?;
            }
        }
    }
    Ok(())
}

/// Makes one attempt to migrate.
async fn migrate(stored: &Checkpoints) -> Result<(), Refused> {
    let mut newest = stored.lock_newest().await;
    let state = stored.shared.drop_off_thread(stored.shared.state());
    let from = stored.storage().level();
    let target = state.cluster().level();
    // The newest checkpoint is ahead of the state if it belongs to a Raft snapshot that is not installed yet.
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

//! Empties the directory of a member that has stopped for another history before it had an entry.

use std::error::Error;

use evenkeel_storage::Disk;
use evenkeel_storage::checkpoint::{self, CHECKPOINT_DIR};
use evenkeel_storage::wal::{END_FILE, WAL_DIR};

use crate::cluster::started;
use crate::config::Config;
use crate::env::Env;
use crate::member::Ids;

/// Whether the files prove that the member has never stored an entry.
pub(super) async fn is_blank(config: &Config, env: &Env, ids: Ids) -> bool {
    let options = super::options(config, ids);
    let newest = crate::disk::checkpoint::newest(&env.disk, options.identity, config.mutants).await;
    let Ok(Some(found)) = newest else { return false };
    found.is_blank(&env.disk, options).await
}

/// Removes the files of a blank member. The directory counts as empty once its checkpoint is gone.
pub(super) async fn discard(disk: &dyn Disk) -> Result<(), Box<dyn Error + Send + Sync>> {
    tracing::warn!("discarding the files of a member that has stopped before it had an entry");
    started::forget_all(disk).await?;
    checkpoint::prune(disk, &[]).await?;
    disk.sync_dir(CHECKPOINT_DIR).await?;
    // The WAL may have a vote. The next nonce differs, so the members that know of it refuse this one.
    for name in disk.list(WAL_DIR).await?.iter().filter(|name| name.ends_with(".seg")) {
        disk.remove(&format!("{WAL_DIR}/{name}")).await?;
    }
    _ = disk.remove(END_FILE).await;
    Ok(disk.sync_dir(WAL_DIR).await?)
}

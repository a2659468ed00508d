//! Keeps the keys that only this member had, when the majority's state has replaced its own.
//!
//! A diverged state is usually corrupt. But if the disks of other members were rolled back, it can hold the only copy of
//! acknowledged writes. The differing keys and the old users are therefore saved as a snapshot file before the repair completes.

use std::io;

use evenkeel_mvcc::{Store, VersionRow};
use evenkeel_storage::{OpenMode, is_out_of_space};

use super::Integrity;
use crate::disk::backup::pages::SnapshotFile;
use crate::disk::backup::partial;
use crate::env::block_in_place;
use crate::state::State;

impl Integrity {
    /// Saves what the `old` state has and the current one lacks. Returns false if this must be retried.
    pub(super) async fn keep_differences(&self, old: &State) -> bool {
        let new = self.shared.state();
        let _hold = self.shared.values().hold();
        let mut kept = old.clone();
        kept.store = block_in_place(&*self.context.env.clock, true, || differences(&old.store, &new.store));
        partial::drop_unreadable(&mut kept.store, self.shared.values()).await;
        let name = format!("diverged-{}.db", old.store.applied().0);
        let keys = kept.store.key_count();
        if keys == 0 && old.auth() == new.auth() {
            return true;
        }
        let saved = self.save(&name, &kept).await;
        match &saved {
            Ok(()) => {
                tracing::warn!(keys, "saved the keys that only this member had in the snapshot file member/{name}")
            }
            Err(error) if is_out_of_space(error) => {
                tracing::error!("the disk is too full to save the keys that only this member had; free some space");
                let _ = self.context.env.disk.remove(&name).await;
            }
            Err(error) => self.context.fail(format!("member/{name} could not be written: {error}")),
        }
        saved.is_ok()
    }

    async fn save(&self, name: &str, state: &State) -> io::Result<()> {
        let disk = &self.context.env.disk;
        let mut snapshot = SnapshotFile::begin(state, self.shared.values()).await.map_err(io::Error::other)?;
        let file = disk.open(name, OpenMode::Create).await?;
        let mut offset = 0;
        file.set_len(0).await?;
        while let Some(bytes) = snapshot.next_bytes().await.map_err(io::Error::other)? {
            let len = bytes.len() as u64;
            file.write_at_and_sync(offset, bytes).await?;
            offset += len;
        }
        disk.sync_dir("").await
    }
}

/// The keys of `old` whose values `new` has neither now nor at their revisions.
fn differences(old: &Store, new: &Store) -> Store {
    let differs = |row: &VersionRow| {
        let value = |store: &Store, revision| store.get(&row.key, revision).map(|row| (row.value.len, row.value.crc));
        [0, row.main.0].into_iter().all(|revision| value(new, revision) != value(old, 0))
    };
    partial::store_of(old.header(), old.lease_records(), partial::current(old).filter(differs).collect())
}

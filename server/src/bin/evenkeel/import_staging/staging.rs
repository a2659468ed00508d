//! The directory in which an import, or its preparation, writes Evenkeel's files.
//!
//! The files are written without fsync and synced at the end. The marker of a prepared directory is written after
//! that and removed before any further change, so a directory with the marker is complete.

use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::{fs, io};

use evenkeel::etcd_data::import::{ImportError, Imported};
use evenkeel_storage::Disk;
use evenkeel_storage::checkpoint::CHECKPOINT_DIR;
use evenkeel_storage::real::{OpenError, RealDisk};
use evenkeel_storage::wal::WAL_DIR;

use super::bulk;
use super::layout::{IMPORT, Layout, names};

/// The marker. It contains the index of the backup's last entry.
const PREPARED: &str = "prepared";

/// The locked staging directory.
pub struct Staging<'a> {
    layout: &'a Layout,
    pub dir: PathBuf,
    disk: Arc<dyn Disk>,
}

/// The index up to which the staging directory is prepared, if it is.
pub fn prepared_at(layout: &Layout) -> Option<u64> {
    fs::read_to_string(layout.sibling(IMPORT).join(PREPARED)).ok()?.trim().parse().ok()
}

impl<'a> Staging<'a> {
    /// Locks the directory, and empties it unless `keep` is set.
    pub fn open(layout: &'a Layout, keep: bool) -> Result<Staging<'a>, String> {
        let dir = layout.sibling(IMPORT);
        let mut disk = RealDisk::open(&dir, true).map_err(|error| match error {
            OpenError::Io { path, source } => {
                format!(
                    "cannot use {}: {source}; delete {} if it exists, and check the permissions",
                    path.display(),
                    dir.display()
                )
            }
            error => error.to_string(),
        })?;
        let emptied = || {
            remove(&dir.join(PREPARED))?;
            fs::File::open(&dir)?.sync_all()?;
            let others = names(&dir).into_iter().filter(|name| name != "lock").map(|name| dir.join(name));
            others.chain(layout.staged_wal()).filter(|_| !keep).try_for_each(|path| remove(&path))
        };
        let placed = emptied().map_err(|error| format!("cannot empty {}: {error}", dir.display())).and_then(|()| {
            layout.check_exchange(&dir)?;
            disk.place_log(layout.staged_wal().as_deref()).map_err(|error| error.to_string())?;
            // If root's preparation is interrupted, the member's user must be able to empty all of its directories.
            let mut builder = fs::DirBuilder::new();
            let created = [WAL_DIR, CHECKPOINT_DIR]
                .iter()
                .try_for_each(|name| builder.recursive(true).mode(0o700).create(dir.join(name)));
            created
                .and_then(|()| give_to_owner(layout))
                .map_err(|error| format!("cannot write {}: {error}", dir.display()))
        });
        let staging = Staging { layout, dir, disk: Arc::new(disk) };
        match placed {
            Ok(()) => Ok(staging),
            Err(why) => {
                staging.discard();
                Err(why)
            }
        }
    }

    /// Runs `work` on the directory, and makes the result durable.
    pub async fn fill(
        &self,
        work: impl AsyncFnOnce(&Arc<dyn Disk>) -> Result<Imported, ImportError>,
    ) -> Result<Imported, ImportError> {
        let written = bulk::write(&self.dir, async {
            let imported = work(&self.disk).await?;
            give_to_owner(self.layout).map_err(|error| ImportError::Disk(error.to_string()))?;
            Ok(imported)
        });
        written.await.map_err(|error| ImportError::Disk(error.to_string()))?
    }

    /// Marks the directory as prepared up to the entry `index`.
    pub fn mark_prepared(&self, index: u64) -> io::Result<()> {
        fs::write(self.dir.join(PREPARED), format!("{index}\n"))?;
        self.layout.give_to_owner(&self.dir.join(PREPARED))?;
        bulk::sync_tree(&self.dir)
    }

    /// Removes the directory. It must not have been exchanged.
    pub fn discard(self) {
        self.layout.staged_wal().into_iter().chain([self.dir]).for_each(|dir| _ = remove(&dir));
    }
}

fn give_to_owner(layout: &Layout) -> io::Result<()> {
    [layout.sibling(IMPORT)].into_iter().chain(layout.staged_wal()).try_for_each(|dir| layout.give_to_owner(&dir))
}

/// Removes a file, a link or a tree, if it exists.
pub fn remove(path: &std::path::Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

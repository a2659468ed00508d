//! The directory in which an import, or its preparation, writes Evenkeel's files.
//!
//! The files are written without fsync and synced at the end. The marker of a prepared directory is written after
//! that and removed before any further change, so a directory with the marker was complete.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use evenkeel_raft::mutant;
use evenkeel_storage::Disk;
use evenkeel_storage::checkpoint::CHECKPOINT_DIR;
use evenkeel_storage::file_system::{FileSystem, LOCK_FILE};
use evenkeel_storage::real::OpenError;
use evenkeel_storage::wal::WAL_DIR;
use evenkeel_storage::wal_dir::{self, Placement};

use super::Host;
use super::layout::{IMPORT, Layout};
use crate::etcd_data::import::{ImportError, Imported};
use crate::util::size;

/// The marker. It contains the index of the backup's last entry.
const PREPARED: &str = "prepared";
/// The free space that an import needs besides that for the data: its current and its spare WAL segment, its
/// checkpoints, and the next WAL file of an etcd that is still running.
pub const SPARE_BYTES: u64 = 256 << 20;

/// The locked staging directory.
pub(super) struct Staging<'a> {
    layout: &'a Layout<'a>,
    pub dir: PathBuf,
    pub disk: Arc<dyn Disk>,
}

/// The index up to which the staging directory is prepared, if it is.
pub(super) fn prepared_at(layout: &Layout<'_>) -> Option<u64> {
    layout.fs().text(&layout.sibling(IMPORT).join(PREPARED))?.parse().ok()
}

impl<'a> Staging<'a> {
    /// Locks the directory, and empties it unless `keep` is set.
    pub fn open(layout: &'a Layout<'a>, keep: bool) -> Result<Staging<'a>, String> {
        let fs = layout.fs();
        let dir = layout.sibling(IMPORT);
        if let Some((wal, staged)) = layout.wal_dir.as_ref().zip(layout.staged_wal()) {
            if fs.names(wal).iter().any(|name| name.ends_with(".seg")) {
                return Err(format!(
                    "--wal-dir {} also has the WAL of an Evenkeel member, which the import would overwrite; check \
                     --data-dir, or move etcd's *.wal files to a directory of their own",
                    wal.display()
                ));
            }
            wal_dir::check_not_shared(fs, &dir, &staged).map_err(|error| error.to_string())?;
        }
        let disk = fs.open_unsynced(&dir).map_err(|error| match error {
            OpenError::Io { path, source } => format!(
                "cannot use {}: {source}; delete {} if it exists, and check the permissions",
                path.display(),
                dir.display()
            ),
            error => error.to_string(),
        })?;
        let staging = Staging { layout, dir, disk };
        staging.set_up(keep).inspect_err(|_| staging.discard())?;
        Ok(staging)
    }

    fn set_up(&self, keep: bool) -> Result<(), String> {
        let fs = self.layout.fs();
        let dir = &self.dir;
        let wal = self.layout.staged_wal();
        let failed = |error: io::Error| format!("cannot write {}: {error}", dir.display());
        fs.remove_all(&dir.join(PREPARED)).and_then(|()| fs.sync(dir)).map_err(failed)?;
        let others = fs.names(dir).into_iter().filter(|name| name != LOCK_FILE).map(|name| dir.join(name));
        others.chain(wal.clone()).filter(|_| !keep).try_for_each(|path| fs.remove_all(&path)).map_err(failed)?;
        self.layout.check_exchange(dir)?;
        wal_dir::place(fs, dir, &Placement::at(wal.as_deref()), |wal| fs.open_unsynced(wal))
            .map_err(|it| it.to_string())?;
        // If root's preparation is interrupted, the member's user must be able to empty all of its directories.
        [WAL_DIR, CHECKPOINT_DIR].iter().try_for_each(|name| fs.create_dir_all(&dir.join(name))).map_err(failed)?;
        self.give_to_owner().map_err(failed)
    }

    /// Runs `work`, which writes to the directory, and makes the result durable.
    pub async fn fill(
        &self,
        work: impl Future<Output = Result<Imported, ImportError>>,
    ) -> Result<Imported, ImportError> {
        mutant!(self.layout.mutants, StagingNotSynced => return work.await);
        let unwritten = |error: io::Error| ImportError::Disk(error.to_string());
        let work = async { work.await.and_then(|imported| self.give_to_owner().map(|()| imported).map_err(unwritten)) };
        write_durably(self.layout.host, &self.dir, work).await.map_err(unwritten)?
    }

    /// Marks the directory as prepared up to the entry `index`.
    pub fn mark_prepared(&self, index: u64) -> io::Result<()> {
        self.layout.fs().set_text(&self.dir.join(PREPARED), &index.to_string())?;
        self.give_to_owner()?;
        self.layout.fs().sync(&self.dir)
    }

    /// Removes the directory. It must not have been exchanged.
    pub fn discard(&self) {
        self.layout.staged_wal().iter().chain([&self.dir]).for_each(|dir| _ = self.layout.fs().remove_all(dir));
    }

    fn give_to_owner(&self) -> io::Result<()> {
        let give = |dir: &PathBuf| self.layout.fs().give_to_owner(dir, &self.layout.member);
        self.layout.staged_wal().iter().chain([&self.dir]).try_for_each(give)
    }
}

/// Fails unless the disk of `path` has `needed` bytes of free space for `user`. Returns the free space.
pub fn require_space(fs: &dyn FileSystem, path: &Path, user: &str, needed: u64) -> Result<u64, String> {
    let shown = path.display();
    let free = fs.free_bytes(path).map_err(|error| format!("{shown}: {error}"))?;
    if free < needed {
        let needed = size(needed);
        let free = size(free);
        return Err(format!("{user} needs {needed} on the disk of {shown}, but only {free} are free; free up space"));
    }
    Ok(free)
}

/// Runs `work`, which fills the directory `member` through a disk without fsync, and then makes the directory durable.
/// Syncing each write would also force the zeros of each preallocated segment to the disk.
pub async fn write_durably<T, E>(
    host: &dyn Host,
    member: &Path,
    work: impl Future<Output = Result<T, E>>,
) -> io::Result<Result<T, E>> {
    let fs = host.fs();
    let end_writeback = host.write_back(member)?;
    let result = work.await;
    let written = end_writeback();
    if result.is_ok() {
        written?;
        if fs.read_link(&member.join(WAL_DIR)).is_ok() {
            sync_tree(fs, &member.join(WAL_DIR))?;
        }
        sync_tree(fs, member)?;
    }
    Ok(result)
}

/// Makes a directory, its path and everything below it durable. Spare segments are deleted, as a start would do.
pub(super) fn sync_tree(fs: &dyn FileSystem, dir: &Path) -> io::Result<()> {
    let dir = fs.resolve(dir)?;
    sync_contents(fs, &dir)?;
    // A parent that fails in one of these ways was not created for this data.
    let foreign = [ErrorKind::PermissionDenied, ErrorKind::InvalidInput, ErrorKind::ReadOnlyFilesystem];
    match dir.ancestors().skip(1).try_for_each(|parent| fs.sync(parent)) {
        Err(error) if foreign.contains(&error.kind()) => Ok(()),
        synced => synced,
    }
}

fn sync_contents(fs: &dyn FileSystem, dir: &Path) -> io::Result<()> {
    // Only root can read the `lost+found` of a dedicated volume.
    for path in fs.list(dir)?.iter().filter(|name| *name != "lost+found").map(|name| dir.join(name)) {
        match fs.metadata(&path)? {
            found if found.is_dir => sync_contents(fs, &path)?,
            _ if path.extension().is_some_and(|extension| extension == "spare") => fs.remove(&path)?,
            found if found.is_file => fs.sync(&path)?,
            _ => {}
        }
    }
    fs.sync(dir)
}

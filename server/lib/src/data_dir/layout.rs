//! The directories of an import or an export, and the steps that replace one program's files with the other's.
//!
//! 1. The new files are written to a staging directory beside `member`, and synced.
//! 2. The two directories are exchanged atomically. This is the commit point. Two renames would leave a moment without
//!    `member`, in which either program would bootstrap an empty cluster.
//! 3. The staging directory, which now holds the old files, is renamed to `member.etcd` or `member.evenkeel`.
//!
//! A separate WAL directory is shared by both programs, each of which ignores the other's files. An import stages its
//! WAL in a subdirectory. Before step 3, the old WAL moves into a subdirectory and the staged one moves up.
//!
//! [`Layout::finish`] does everything after the commit point, and can be repeated after a crash.

use std::io;
use std::path::{Path, PathBuf};

use evenkeel_raft::{Mutants, mutant};
use evenkeel_storage::checkpoint::CHECKPOINT_DIR;
use evenkeel_storage::file_system::{FileSystem, LOCK_FILE};
use evenkeel_storage::wal::WAL_DIR;
use evenkeel_storage::wal_dir::{GUARD_FILE, OWNER_FILE, check_not_shared};

use super::Host;
use crate::etcd_data::SNAP_DIR;

/// The subdirectory of the data directory in which both programs keep their files.
pub const MEMBER: &str = "member";
/// The suffix of an import's staging directory.
pub const IMPORT: &str = "import";
pub(super) const EXPORT: &str = "export";
/// The suffix of the directory that keeps etcd's files.
pub const KEPT_ETCD: &str = "etcd";
const KEPT_EVENKEEL: &str = "evenkeel";
/// The subdirectory of a separate WAL directory in which an import stages its WAL.
const STAGED_WAL: &str = "member.import";
/// The staging directory of a restore. A member does not start while it exists, because the member would bootstrap an
/// empty cluster.
pub const RESTORING: &str = "member.restoring";

/// The locations of a member's files.
#[derive(Clone)]
pub struct Layout<'a> {
    pub(super) host: &'a dyn Host,
    pub(super) mutants: Mutants,
    /// The directory `member`, with symbolic links resolved.
    pub member: PathBuf,
    /// The WAL directory, if it is separate.
    pub wal_dir: Option<PathBuf>,
}

impl<'a> Layout<'a> {
    /// The layout for these flags.
    pub fn of(host: &'a dyn Host, data_dir: &Path, wal_dir: Option<&Path>) -> Layout<'a> {
        let resolved = |path: &Path| host.fs().resolve(path).unwrap_or_else(|_| path.to_owned());
        let member = resolved(&data_dir.join(MEMBER));
        let wal_dir = wal_dir.map(resolved).filter(|dir| *dir != member.join(WAL_DIR));
        Layout { host, mutants: Mutants::NONE, member, wal_dir }
    }

    pub(super) fn fs(&self) -> &'a dyn FileSystem {
        self.host.fs()
    }

    /// The directory that contains `member`.
    pub fn data_dir(&self) -> &Path {
        self.member.parent().unwrap_or(&self.member)
    }

    /// The directory beside `member` with this suffix.
    pub fn sibling(&self, suffix: &str) -> PathBuf {
        self.member.with_added_extension(suffix)
    }

    /// The location of one of etcd's files or directories, which is given relative to `member`.
    pub fn etcd_path(&self, path: &str) -> PathBuf {
        let separate = self.wal_dir.as_ref().zip(Path::new(path).strip_prefix(WAL_DIR).ok());
        separate.map_or_else(|| self.member.join(path), |(wal, rest)| wal.join(rest))
    }

    /// The directory of an import's WAL, if that is separate.
    pub(super) fn staged_wal(&self) -> Option<PathBuf> {
        self.wal_dir.as_ref().map(|dir| dir.join(STAGED_WAL))
    }

    /// Returns whether `member` holds etcd's files, or some of them.
    pub fn is_etcds(&self) -> bool {
        let fs = self.fs();
        let member = &self.member;
        let has_wal = || fs.names(&member.join(WAL_DIR)).iter().any(|name| is_etcds(name));
        !fs.names(&member.join(SNAP_DIR)).is_empty() || has_wal() && !fs.exists(&member.join(CHECKPOINT_DIR))
    }

    /// Returns whether a directory with this suffix, or with a number after it, exists.
    pub fn has_sibling(&self, suffix: &str) -> bool {
        let sibling = self.sibling(suffix);
        let prefix = sibling.file_name().unwrap_or_default().to_string_lossy();
        self.fs().names(self.data_dir()).iter().any(|name| name.starts_with(&*prefix))
    }

    /// Fails if `member` cannot be exchanged. The test uses two empty directories inside `scratch`, which is beside it.
    pub fn check_exchange(&self, scratch: &Path) -> Result<(), String> {
        let fs = self.fs();
        let instead = "migrate with a snapshot file instead";
        let device = |path: &Path| fs.target(path).map(|found| found.device);
        if fs.is_mount_point(&self.member) || device(&self.member) != device(scratch) {
            return Err(format!("{} is a mount point, so it cannot be replaced; {instead}", self.member.display()));
        }
        if self.wal_dir.as_ref().is_some_and(|dir| dir.starts_with(&self.member)) {
            return Err(format!("--wal-dir is inside {}; move it elsewhere first", self.member.display()));
        }
        let pair = ["a", "b"].map(|name| scratch.join(name));
        let exchanged =
            pair.iter().try_for_each(|it| fs.create_dir_all(it)).and_then(|()| fs.exchange(&pair[0], &pair[1]));
        pair.iter().for_each(|dir| _ = fs.remove(dir));
        exchanged
            .map_err(|error| format!("the file system cannot exchange two directories atomically ({error}); {instead}"))
    }

    /// Replaces `member` with the staging directory that has this suffix. Returns the directory with the old files.
    ///
    /// If the exchange were lost in a power failure, the member would forget its later votes and acknowledgments, so it
    /// must not start before this returns.
    pub(super) fn commit(&self, suffix: &str) -> Result<PathBuf, String> {
        let exchanged = self.fs().exchange(&self.member, &self.sibling(suffix)).and_then(|()| self.sync());
        exchanged.map_err(|error| format!("cannot replace {}: {error}", self.member.display()))?;
        Ok(self.finish()?.unwrap_or_default())
    }

    /// Completes an import or an export that has passed its commit point. Returns the directory with the old files.
    pub fn finish(&self) -> Result<Option<PathBuf>, String> {
        let fs = self.fs();
        let is_imported = fs.target(&self.sibling(IMPORT).join(SNAP_DIR)).is_some_and(|found| found.is_dir);
        let (old, suffix) = match is_imported {
            true => (self.sibling(IMPORT), KEPT_ETCD),
            false if fs.exists(&self.sibling(EXPORT).join(CHECKPOINT_DIR)) => (self.sibling(EXPORT), KEPT_EVENKEEL),
            false => return Ok(None),
        };
        let ours = if is_imported { &self.member } else { &old };
        mutant!(self.mutants, CopyCannotFinishImport => if let Ok(wal) = fs.resolve(&ours.join(WAL_DIR)) {
            check_not_shared(fs, ours, &wal).map_err(|error| error.to_string())?;
        });
        // Once an import's WAL has moved up, the remaining steps leave it alone, so a copy may take them too.
        if let Some(wal) = fs.resolve(&ours.join(WAL_DIR)).ok().filter(|it| !is_imported || it.ends_with(STAGED_WAL)) {
            check_not_shared(fs, ours, &wal).map_err(|error| error.to_string())?;
        }
        let numbered =
            (1_u32..).map(|number| if number == 1 { suffix.to_owned() } else { format!("{suffix}-{number}") });
        let kept = numbered.map(|suffix| self.sibling(&suffix)).find(|dir| !fs.exists(dir)).expect("a name is free");
        // The process that made the exchange may have died before it could sync it.
        let retired = self.sync().and_then(|()| self.retire_wal(ours, &kept, is_imported));
        retired.and_then(|()| fs.rename(&old, &kept)).and_then(|()| self.sync()).map_err(|error| {
            format!("cannot move the old files beside {} aside: {error}; fix that and try again", self.member.display())
        })?;
        Ok(Some(kept))
    }

    /// Moves the old files of a separate WAL directory into a subdirectory that is named like `kept`.
    fn retire_wal(&self, ours: &Path, kept: &Path, is_imported: bool) -> io::Result<()> {
        let fs = self.fs();
        let link = ours.join(WAL_DIR);
        let name = kept.file_name().expect("it has a suffix");
        let Ok(target) = fs.read_link(&link) else { return Ok(()) };
        let linked = ours.join(&target);
        let marks = [LOCK_FILE, GUARD_FILE];
        if let Some(above) = target.parent().filter(|_| is_imported && target.ends_with(STAGED_WAL)) {
            let wal = ours.join(above);
            move_files(fs, &wal, &wal.join(name), is_etcds)?;
            move_files(fs, &linked, &wal, |_| true)?;
            fs.set_link(above, &link)?;
            return fs.remove(&linked);
        }
        if !is_imported && marks.iter().any(|mark| fs.exists(&linked.join(mark))) {
            let is_ours = |name: &str| name == OWNER_FILE || name.contains(".seg") || name.ends_with(".spare");
            move_files(fs, &linked, &linked.join(name), is_ours)?;
            move_files(fs, &linked, &linked.join(name), |name| marks.contains(&name))?;
        }
        // An earlier process may have died before it could sync its last step.
        [ours, &linked].into_iter().filter(|dir| fs.exists(dir)).try_for_each(|dir| fs.sync(dir))
    }

    fn sync(&self) -> io::Result<()> {
        mutant!(self.mutants, ImportNotSynced => return Ok(()));
        self.fs().sync(self.data_dir())
    }
}

/// Returns whether a file in a WAL directory is one of etcd's.
pub(super) fn is_etcds(name: &str) -> bool {
    name != GUARD_FILE && [".wal", ".tmp", ".broken"].iter().any(|ending| name.ends_with(ending))
}

fn move_files(fs: &dyn FileSystem, from: &Path, to: &Path, is_chosen: impl Fn(&str) -> bool) -> io::Result<()> {
    let names = fs.list(from)?;
    // No file may move into a directory that a power loss can still remove.
    fs.create_dir_all(to).and_then(|()| fs.sync(from))?;
    for name in names.iter().filter(|name| is_chosen(&name.to_string_lossy())) {
        fs.rename(&from.join(name), &to.join(name))?;
    }
    fs.sync(to).and_then(|()| fs.sync(from))
}

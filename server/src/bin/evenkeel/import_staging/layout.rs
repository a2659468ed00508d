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

use std::os::unix::fs::{MetadataExt, lchown, symlink};
use std::path::{Path, PathBuf};
use std::{fs, io};

use evenkeel::etcd_data::SNAP_DIR;
use evenkeel::etcd_data::import::Switch;
use evenkeel_storage::Pending;
use evenkeel_storage::checkpoint::CHECKPOINT_DIR;
use evenkeel_storage::wal::WAL_DIR;
use rustix::fs::{AtFlags, CWD, RenameFlags, StatxAttributes, StatxFlags, renameat_with, statx};

/// The suffixes of the staging directories, and of the directories that keep the old files.
pub const IMPORT: &str = "import";
pub const EXPORT: &str = "export";
pub const KEPT_ETCD: &str = "etcd";
const KEPT_EVENKEEL: &str = "evenkeel";
/// The subdirectory of a separate WAL directory in which an import stages its WAL.
const STAGED_WAL: &str = "member.import";
/// The staging directory of a restore. A member does not start while it exists, because the member would bootstrap an
/// empty cluster.
pub const RESTORING: &str = "member.restoring";

/// The locations of a member's files.
pub struct Layout {
    /// The directory `member`, with symbolic links resolved.
    pub member: PathBuf,
    /// The WAL directory, if it is separate.
    pub wal_dir: Option<PathBuf>,
}

impl Layout {
    /// The layout for these flags.
    pub fn of(data_dir: &Path, wal_dir: Option<&Path>) -> Layout {
        let resolved = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let member = resolved(&data_dir.join("member"));
        Layout { wal_dir: wal_dir.map(resolved).filter(|dir| *dir != member.join(WAL_DIR)), member }
    }

    /// The directory beside `member` with this suffix.
    pub fn sibling(&self, suffix: &str) -> PathBuf {
        self.member.with_added_extension(suffix)
    }

    /// The directory of an import's WAL, if that is separate.
    pub fn staged_wal(&self) -> Option<PathBuf> {
        self.wal_dir.as_ref().map(|dir| dir.join(STAGED_WAL))
    }

    /// Returns whether `member` holds etcd's files, or some of them.
    pub fn is_etcds(&self) -> bool {
        let has_wal = || names(&self.member.join(WAL_DIR)).iter().any(|name| is_etcds(name));
        !names(&self.member.join(SNAP_DIR)).is_empty() || has_wal() && !self.member.join(CHECKPOINT_DIR).exists()
    }

    /// Returns whether a directory with this suffix, or with a number after it, exists.
    pub fn has_sibling(&self, suffix: &str) -> bool {
        let sibling = self.sibling(suffix);
        let prefix = sibling.file_name().unwrap_or_default().to_string_lossy();
        sibling.parent().is_some_and(|parent| names(parent).iter().any(|name| name.starts_with(&*prefix)))
    }

    /// Fails if `member` cannot be exchanged. The test uses two empty directories inside `scratch`, which is beside it.
    pub fn check_exchange(&self, scratch: &Path) -> Result<(), String> {
        let instead = "migrate with a snapshot file instead";
        let device =
            |path: &Path| path.metadata().map(|it| it.dev()).map_err(|error| format!("{}: {error}", path.display()));
        // Only since Linux 5.8 can a bind mount from the same file system be recognized.
        let attributes = statx(CWD, &self.member, AtFlags::empty(), StatxFlags::empty()).map(|it| it.stx_attributes);
        let is_mount_point = attributes.is_ok_and(|it| it.contains(StatxAttributes::MOUNT_ROOT));
        if is_mount_point || device(&self.member)? != device(scratch)? {
            return Err(format!("{} is a mount point, so it cannot be replaced; {instead}", self.member.display()));
        }
        if self.wal_dir.as_ref().is_some_and(|dir| dir.starts_with(&self.member)) {
            return Err(format!("--wal-dir is inside {}; move it elsewhere first", self.member.display()));
        }
        let pair = ["a", "b"].map(|name| scratch.join(name));
        let exchanged = pair.iter().try_for_each(fs::create_dir_all).and_then(|()| exchange(&pair[0], &pair[1]));
        pair.iter().for_each(|dir| _ = fs::remove_dir(dir));
        exchanged
            .map_err(|error| format!("the file system cannot exchange two directories atomically ({error}); {instead}"))
    }

    /// The exchange of `member` with the staging directory that has this suffix.
    pub fn switch(&self, suffix: &str) -> impl Switch {
        Exchange(self.member.clone(), self.sibling(suffix))
    }

    /// Completes an import or an export that has passed its commit point. Returns the directory with the old files.
    pub fn finish(&self) -> io::Result<Option<PathBuf>> {
        let is_imported = self.sibling(IMPORT).join(SNAP_DIR).is_dir();
        let (old, suffix) = match is_imported {
            true => (self.sibling(IMPORT), KEPT_ETCD),
            false if self.sibling(EXPORT).join(CHECKPOINT_DIR).exists() => (self.sibling(EXPORT), KEPT_EVENKEEL),
            false => return Ok(None),
        };
        // The process that made the exchange may have died before it could sync it.
        sync_parent(&self.member)?;
        let numbered =
            (1_u32..).map(|number| if number == 1 { suffix.to_owned() } else { format!("{suffix}-{number}") });
        let kept = numbered.map(|suffix| self.sibling(&suffix)).find(|dir| !dir.exists()).expect("a name is free");
        let name = kept.file_name().expect("it has a suffix");
        let link = if is_imported { &self.member } else { &old }.join(WAL_DIR);
        match fs::read_link(&link).map(|target| link.with_file_name(target)) {
            Ok(staged) if is_imported && staged.ends_with(STAGED_WAL) => {
                let wal = staged.parent().expect("it is a subdirectory");
                move_files(wal, &wal.join(name), is_etcds)?;
                move_files(&staged, wal, |_| true)?;
                let (new, target) = (link.with_added_extension("new"), fs::read_link(&link)?);
                let _ = fs::remove_file(&new);
                symlink(target.parent().expect("it is a subdirectory"), &new)?;
                fs::rename(new, &link)?;
                sync_parent(&link)?;
                fs::remove_dir(staged)?;
            }
            Ok(wal) if !is_imported && wal.join(EVENKEEL_GUARD).exists() => {
                move_files(&wal, &wal.join(name), |name| {
                    name == "lock" || name.ends_with(".seg") || name.ends_with(".spare")
                })?;
                move_files(&wal, &wal.join(name), |name| name == EVENKEEL_GUARD)?;
            }
            _ => {}
        }
        fs::rename(old, &kept)?;
        sync_parent(&kept).map(|()| Some(kept))
    }

    /// Gives a tree to the owner of `member`. An operator may run a command as root while the member runs as a user.
    pub fn give_to_owner(&self, path: &Path) -> io::Result<()> {
        let (owner, found) = (self.member.metadata()?, path.symlink_metadata()?);
        if found.uid() == 0 && owner.uid() != 0 {
            lchown(path, Some(owner.uid()), Some(owner.gid()))?;
        }
        if found.is_dir() {
            fs::read_dir(path)?.try_for_each(|entry| self.give_to_owner(&entry?.path()))
        } else {
            Ok(())
        }
    }
}

/// The file that marks a separate WAL directory as Evenkeel's.
pub const EVENKEEL_GUARD: &str = ".evenkeel.wal";

/// Returns whether a file in a WAL directory is one of etcd's.
pub fn is_etcds(name: &str) -> bool {
    name != EVENKEEL_GUARD && [".wal", ".tmp", ".broken"].iter().any(|ending| name.ends_with(ending))
}

/// The names in a directory. It counts as empty if it cannot be read.
pub fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

fn move_files(from: &Path, to: &Path, is_chosen: impl Fn(&str) -> bool) -> io::Result<()> {
    let chosen: Vec<_> = fs::read_dir(from)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<_>>()?;
    fs::create_dir_all(to)?;
    for name in chosen.iter().filter(|name| is_chosen(&name.to_string_lossy())) {
        fs::rename(from.join(name), to.join(name))?;
    }
    [to, from].iter().try_for_each(|dir| fs::File::open(dir)?.sync_all())
}

fn exchange(one: &Path, other: &Path) -> io::Result<()> {
    Ok(renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE)?)
}

fn sync_parent(path: &Path) -> io::Result<()> {
    fs::File::open(path.parent().expect("it is inside the data directory"))?.sync_all()
}

struct Exchange(PathBuf, PathBuf);

impl Switch for Exchange {
    fn exchange(&self) -> Pending {
        Box::pin(std::future::ready(exchange(&self.0, &self.1)))
    }

    fn sync(&self) -> Pending {
        Box::pin(std::future::ready(sync_parent(&self.0)))
    }
}

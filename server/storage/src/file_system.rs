//! The companion of [`Disk`] for the work around a data directory: finding, linking, staging and exchanging directories.
//!
//! Paths are those of the machine. The calls block, because they are made only before a member starts or by offline
//! tools. As with [`Disk`], no change is durable until its file or directory has been synced.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::Disk;
use crate::real::OpenError;

/// The file whose lock keeps a second process out of a directory.
pub const LOCK_FILE: &str = "lock";
/// The most bytes that are read from a small text file.
const TEXT_BYTES_MAX: u64 = 64 << 10;

/// What a path refers to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Metadata {
    /// Whether it is a directory.
    pub is_dir: bool,
    /// Whether it is a regular file.
    pub is_file: bool,
    /// The number of its file system, which can change at a reboot.
    pub device: u64,
    /// Its number within that file system.
    pub inode: u64,
    /// Its creation time in nanoseconds, or 0 if that is unknown. Unlike the other times, a copy cannot preserve it.
    pub created_nanos: u64,
    /// The number of its hard links, or 0 if that is unknown.
    pub links: u64,
}

/// The file systems of a machine.
pub trait FileSystem: Send + Sync {
    /// Describes `path`. If that is a symbolic link, it is not followed.
    fn metadata(&self, path: &Path) -> io::Result<Metadata>;
    /// Returns the absolute form of an existing path, without symbolic links.
    fn resolve(&self, path: &Path) -> io::Result<PathBuf>;
    /// Returns the sorted names of all entries of a directory.
    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>>;
    /// Reads a file from its beginning, up to its end or to the limit.
    fn read(&self, path: &Path, bytes_max: u64) -> io::Result<Vec<u8>>;
    /// Returns the target of a symbolic link.
    fn read_link(&self, path: &Path) -> io::Result<PathBuf>;
    /// Creates or truncates a file.
    fn create(&self, path: &Path) -> io::Result<Box<dyn NewFile>>;
    /// Creates a directory and its parents. Succeeds if the directory exists.
    fn create_dir_all(&self, dir: &Path) -> io::Result<()>;
    /// Creates the symbolic link `path`.
    fn symlink(&self, target: &Path, path: &Path) -> io::Result<()>;
    /// Renames an entry atomically, replacing a file or a link.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Exchanges two entries atomically.
    fn exchange(&self, one: &Path, other: &Path) -> io::Result<()>;
    /// Removes a file, a link or an empty directory.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Makes the contents of a file or the entries of a directory durable.
    fn sync(&self, path: &Path) -> io::Result<()>;
    /// Creates a directory if necessary, and locks it. The disk skips all syncs, which are left to the caller.
    fn open_unsynced(&self, dir: &Path) -> Result<Arc<dyn Disk>, OpenError>;
    /// Returns the free space on the file system of `path`.
    fn free_bytes(&self, path: &Path) -> io::Result<u64>;
    /// Returns whether a file system is known to be mounted at `path`.
    fn is_mount_point(&self, _path: &Path) -> bool {
        false
    }
    /// Gives the parts of a tree that belong to root to the owner of `model`. An operator may run a command as root
    /// while the member runs as a user.
    fn give_to_owner(&self, _tree: &Path, _model: &Path) -> io::Result<()> {
        Ok(())
    }
}

/// A file that is being written.
pub trait NewFile: Send {
    /// Writes `bytes` at `offset`.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Extends the file with zeros. A model may omit them.
    fn preallocate(&self, _len: u64) -> io::Result<()> {
        Ok(())
    }
    /// Makes the contents durable. Only the descriptor that wrote them is certain to report an error of the writeback.
    fn sync(&self) -> io::Result<()>;
}

impl dyn FileSystem + '_ {
    /// Describes what `path` leads to, if that is accessible.
    pub fn target(&self, path: &Path) -> Option<Metadata> {
        self.metadata(&self.resolve(path).ok()?).ok()
    }

    /// Returns whether `path` leads to anything.
    pub fn exists(&self, path: &Path) -> bool {
        self.target(path).is_some()
    }

    /// Returns whether both paths lead to the same file, even through different mount points.
    pub fn is_same(&self, one: &Path, other: &Path) -> bool {
        self.target(one).is_some_and(|one| Some(one) == self.target(other))
    }

    /// Returns the names in a directory. It counts as empty if it cannot be read.
    pub fn names(&self, dir: &Path) -> Vec<String> {
        self.list(dir).into_iter().flatten().map(|name| name.to_string_lossy().into_owned()).collect()
    }

    /// Reads a small text file, without its surrounding white space.
    pub fn text(&self, path: &Path) -> Option<String> {
        Some(String::from_utf8_lossy(&self.read(path, TEXT_BYTES_MAX).ok()?).trim().to_owned())
    }

    /// Replaces a small text file atomically. The change is durable after a sync of its directory.
    pub fn set_text(&self, path: &Path, text: &str) -> io::Result<()> {
        let draft = path.with_added_extension("new");
        let file = self.create(&draft)?;
        let written = file.write_at(0, format!("{text}\n").as_bytes()).and_then(|()| file.sync());
        written.and_then(|()| self.rename(&draft, path)).inspect_err(|_| _ = self.remove(&draft))
    }

    /// Creates or replaces a symbolic link, atomically and durably.
    pub fn set_link(&self, target: &Path, path: &Path) -> io::Result<()> {
        let draft = path.with_added_extension("link");
        let _ = self.remove(&draft);
        self.symlink(target, &draft)?;
        self.rename(&draft, path)?;
        self.sync(path.parent().unwrap_or(path))
    }

    /// Removes a file, a link or a tree, if it exists.
    pub fn remove_all(&self, path: &Path) -> io::Result<()> {
        match self.metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Ok(found) if found.is_dir => {
                self.list(path)?.iter().try_for_each(|name| self.remove_all(&path.join(name)))?
            }
            _ => {}
        }
        self.remove(path)
    }
}

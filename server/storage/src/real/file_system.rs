//! The production implementation of [`FileSystem`]. Only the owner can access what it creates.

use std::ffi::OsString;
use std::fs::{self, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, lchown, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

#[cfg(target_os = "linux")]
use rustix::fs::{AtFlags, CWD, RenameFlags, StatxAttributes, StatxFlags, renameat_with, statvfs, statx};

use super::{OpenError, RealDisk, create_dirs};
use crate::disk::Disk;
use crate::file_system::{FileSystem, Metadata, NewFile};

/// The file systems of this machine.
pub const FILE_SYSTEM: &dyn FileSystem = &RealFileSystem;

struct RealFileSystem;

impl FileSystem for RealFileSystem {
    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        let found = path.symlink_metadata()?;
        let created = found.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        Ok(Metadata {
            is_dir: found.is_dir(),
            is_file: found.is_file(),
            device: found.dev(),
            inode: found.ino(),
            links: found.nlink(),
            created_nanos: created.unwrap_or_default().as_nanos() as u64,
        })
    }

    fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        path.canonicalize()
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        let mut names = fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
        names.sort_unstable();
        Ok(names)
    }

    fn read(&self, path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        fs::File::open(path)?.take(bytes_max).read_to_end(&mut bytes).map(|_| bytes)
    }

    fn read_link(&self, path: &Path) -> io::Result<PathBuf> {
        fs::read_link(path)
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn NewFile>> {
        Ok(Box::new(Created(OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?)))
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        create_dirs(dir)
    }

    fn symlink(&self, target: &Path, path: &Path) -> io::Result<()> {
        symlink(target, path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    #[cfg(target_os = "linux")]
    fn exchange(&self, one: &Path, other: &Path) -> io::Result<()> {
        Ok(renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE)?)
    }

    #[cfg(not(target_os = "linux"))]
    fn exchange(&self, _: &Path, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        if path.symlink_metadata()?.is_dir() { fs::remove_dir(path) } else { fs::remove_file(path) }
    }

    fn sync(&self, path: &Path) -> io::Result<()> {
        fs::File::open(path)?.sync_all()
    }

    fn open_unsynced(&self, dir: &Path) -> Result<Arc<dyn Disk>, OpenError> {
        Ok(Arc::new(RealDisk::open(dir, true)?))
    }

    #[cfg(target_os = "linux")]
    fn free_bytes(&self, path: &Path) -> io::Result<u64> {
        let space = statvfs(path)?;
        // A file system without a size, such as ramfs, reports no blocks at all.
        Ok(if space.f_blocks == 0 { u64::MAX } else { space.f_bavail.saturating_mul(space.f_frsize) })
    }

    #[cfg(not(target_os = "linux"))]
    fn free_bytes(&self, _: &Path) -> io::Result<u64> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// This needs Linux 5.8.
    #[cfg(target_os = "linux")]
    fn is_mount_point(&self, path: &Path) -> bool {
        let found = statx(CWD, path, AtFlags::empty(), StatxFlags::empty());
        found.is_ok_and(|found| found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
    }

    fn give_to_owner(&self, tree: &Path, model: &Path) -> io::Result<()> {
        let owner = model.metadata()?;
        let found = tree.symlink_metadata()?;
        if found.uid() == 0 && owner.uid() != 0 {
            lchown(tree, Some(owner.uid()), Some(owner.gid()))?;
        }
        let names = if found.is_dir() { self.list(tree)? } else { Vec::new() };
        names.iter().try_for_each(|name| self.give_to_owner(&tree.join(name), model))
    }
}

struct Created(fs::File);

impl NewFile for Created {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }

    fn preallocate(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        self.0.sync_all()
    }
}

//! A restored file, which has mode 0600 and gets its name only once it is complete and durable.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;

use rustix::fs::{AtFlags, CWD, Mode, OFlags, linkat};
use tempfile::{NamedTempFile, TempPath};

use crate::storage::parent;

const DESCRIPTORS: &str = "/proc/self/fd";

pub struct Output<'a> {
    pub file: File,
    path: &'a Path,
    directory: File,
    /// Some file systems, such as NFS, have no unnamed files.
    temporary_name: Option<TempPath>,
}

impl Output<'_> {
    pub fn create(path: &Path) -> io::Result<Output<'_>> {
        let directory = File::open(parent(path))?;
        let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
        let (file, temporary_name) = match rustix::fs::open(parent(path), flags, Mode::RUSR | Mode::WUSR) {
            Ok(file) if Path::new(DESCRIPTORS).exists() => (file.into(), None),
            _ => {
                let (file, name) = NamedTempFile::with_prefix_in("evenkeel-backup-", parent(path))?.into_parts();
                (file, Some(name))
            }
        };
        Ok(Output { file, path, directory, temporary_name })
    }

    /// Fails if another file has got the name in the meantime.
    pub fn finish(self) -> io::Result<()> {
        self.file.sync_all()?;
        let unnamed = format!("{DESCRIPTORS}/{}", self.file.as_raw_fd());
        match self.temporary_name {
            Some(name) => name.persist_noclobber(self.path)?,
            None => linkat(CWD, unnamed, CWD, self.path, AtFlags::SYMLINK_FOLLOW)?,
        }
        // The first sync did not include the link count.
        self.file.sync_all()?;
        self.directory.sync_all()
    }
}

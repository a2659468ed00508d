//! A disk for temporary data. Its files are unlinked before they are written, and their names exist only in memory, so
//! no data is left behind however the process ends. Each file keeps descriptors open until it is removed.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::{Arc, Mutex};

use super::{OpenError, RealDisk, RealFile};
use crate::disk::{Disk, File, OpenMode, Pending};

/// The number of names that are tried for a new file.
const NAMES_MAX: u32 = 100;

type Files = BTreeMap<String, (fs::File, Arc<dyn File>)>;

/// Temporary files. Their syncs are skipped, and every directory exists.
pub struct ScratchDisk {
    disk: RealDisk,
    files: Mutex<Files>,
}

impl ScratchDisk {
    /// Uses the file system of the existing directory `dir`.
    pub fn open(dir: &Path) -> Result<ScratchDisk, OpenError> {
        Ok(ScratchDisk { disk: RealDisk::start(dir.to_owned(), true, None)?, files: Mutex::default() })
    }

    /// Creates a file without any name.
    pub fn unnamed_file(&self) -> io::Result<fs::File> {
        for attempt in 0..NAMES_MAX {
            let path = self.disk.shared.root.join(format!(".evenkeel-{}-{attempt}", std::process::id()));
            match OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path) {
                Ok(file) => return fs::remove_file(path).map(|()| file),
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error),
            }
        }
        Err(io::ErrorKind::AlreadyExists.into())
    }

    /// Writes all files except spare segments to the device, which shows how long that takes.
    pub fn flush(&self) -> io::Result<()> {
        let files = self.files.lock().expect("not poisoned");
        files.iter().filter(|(path, _)| !path.ends_with(".spare")).try_for_each(|(_, (file, _))| file.sync_data())
    }

    fn with<T: Send + 'static>(&self, call: impl FnOnce(&mut Files) -> io::Result<T>) -> Pending<T> {
        Box::pin(std::future::ready(call(&mut self.files.lock().expect("not poisoned"))))
    }
}

impl Disk for ScratchDisk {
    fn create_dir_all(&self, _: &str) -> Pending {
        self.with(|_| Ok(()))
    }

    fn list(&self, dir: &str) -> Pending<Vec<String>> {
        self.with(|files| {
            let paths = files.keys().map(|path| path.rsplit_once('/').unwrap_or(("", path)));
            Ok(paths.filter(|(parent, _)| *parent == dir).map(|(_, name)| name.to_owned()).collect())
        })
    }

    fn open(&self, path: &str, mode: OpenMode) -> Pending<Arc<dyn File>> {
        self.with(|files| {
            if mode == OpenMode::Create && !files.contains_key(path) {
                let file = self.unnamed_file()?;
                let opened = Arc::new(RealFile::new(self.disk.shared.clone(), file.try_clone()?, false));
                files.insert(path.to_owned(), (file, opened));
            }
            Ok(files.get(path).ok_or(io::ErrorKind::NotFound)?.1.clone())
        })
    }

    fn rename(&self, from: &str, to: &str) -> Pending {
        self.with(|files| {
            let file = files.remove(from).ok_or(io::ErrorKind::NotFound)?;
            files.insert(to.to_owned(), file);
            Ok(())
        })
    }

    fn remove(&self, path: &str) -> Pending {
        self.with(|files| files.remove(path).map(drop).ok_or(io::ErrorKind::NotFound.into()))
    }

    fn sync_dir(&self, _: &str) -> Pending {
        self.with(|_| Ok(()))
    }
}

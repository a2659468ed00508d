//! Opens etcd's files for reading, and holds the locks that keep etcd from using them.

use std::fs::{self, TryLockError};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use crate::cli::progress::{Progress, ProgressFile};
use evenkeel_server::data_dir::layout::Layout;
use evenkeel_server::etcd_data::{DATABASE, File, Files};
use evenkeel_storage::wal::WAL_DIR;
use rustix::fs::{FlockOperation, fcntl_lock};

/// etcd's directory.
pub struct EtcdFiles {
    member: PathBuf,
    wal: PathBuf,
    /// The locked files, by path. Closing any other descriptor of such a file would release its lock.
    locked: Vec<(String, File)>,
}

impl EtcdFiles {
    /// Opens the directory of a member that may be running.
    pub fn live(layout: &Layout<'_>) -> EtcdFiles {
        let wal = layout.wal_dir.clone().unwrap_or_else(|| layout.member.join(WAL_DIR));
        EtcdFiles { member: layout.member.clone(), wal, locked: Vec::new() }
    }

    /// Opens the directory of a stopped member, and takes both of etcd's locks. The lock on the database file alone is
    /// not enough, because etcd releases it during a defragmentation.
    pub fn lock(layout: &Layout<'_>) -> Result<EtcdFiles, String> {
        const IN_USE: &str = "it is in use by another process; stop etcd first";
        let mut files = EtcdFiles::live(layout);
        let open = |path: &str| {
            let path = files.path(path);
            ProgressFile::open(&path).map_err(|error| format!("cannot open {}: {error}", path.display()))
        };
        let database = open(DATABASE)?.with(Progress::in_log("importing etcd's database file"), 1);
        database.file().try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => IN_USE.to_owned(),
            TryLockError::Error(error) => format!("cannot lock member/{DATABASE}: {error}"),
        })?;
        let mut locked: Vec<(String, File)> = vec![(DATABASE.into(), Arc::new(database))];
        let names = files.list(WAL_DIR).unwrap_or_default();
        if let Some(newest) = names.into_iter().filter(|name| name.ends_with(".wal")).max() {
            let path = format!("{WAL_DIR}/{newest}");
            let file = open(&path)?;
            fcntl_lock(file.file(), FlockOperation::NonBlockingLockShared).map_err(|_| IN_USE)?;
            locked.push((path, Arc::new(file)));
        }
        files.locked = locked;
        Ok(files)
    }

    fn path(&self, path: &str) -> PathBuf {
        match path.strip_prefix(WAL_DIR) {
            Some(rest) => self.wal.join(rest.trim_start_matches('/')),
            None => self.member.join(path),
        }
    }
}

impl Files for EtcdFiles {
    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        match fs::read_dir(self.path(dir)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            entries => entries?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect(),
        }
    }

    fn open(&self, path: &str) -> io::Result<File> {
        match self.locked.iter().find(|(locked, _)| locked == path) {
            Some((_, file)) => Ok(file.clone()),
            None => Ok(Arc::new(ProgressFile::open(&self.path(path))?)),
        }
    }
}

//! An archive in a directory. Files have mode 0600, and get their names only once they are durable.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use evenkeel_archive::env::Storage;
use evenkeel_archive::{Error, Result};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use tempfile::NamedTempFile;

use super::location;

/// The subdirectory for files that are being written, and the beginning of their names.
const INCOMPLETE: (&str, &str) = ("incomplete", "evenkeel-backup-");
/// Such a file was left by a crash if it has not changed for this long.
const ABANDONED_AFTER: Duration = Duration::from_secs(15 * 60);
/// A large file is synced in steps of this size, so that the sync of a segment does not wait long behind it.
const SYNC_BYTES: usize = 32 << 20;

pub struct Directory {
    root: PathBuf,
    /// The file system on which the archive was last seen.
    device: Arc<Mutex<Option<u64>>>,
}

/// Refuses to create the archive again beneath the mount point of a disk that is no longer mounted.
fn check_root(root: &Path, device: &Mutex<Option<u64>>) -> Result<()> {
    let absolute = std::path::absolute(root).unwrap_or_default();
    let current = absolute.ancestors().find_map(|it| it.metadata().ok()).map(|it| it.dev());
    let mut known = device.lock().expect("not poisoned");
    if location::is_archive(root) {
        *known = current;
        return Ok(());
    }
    if known.is_some() && *known != current {
        return Err(Error::Refused(format!("the disk with {} is no longer mounted; mount it again", root.display())));
    }
    location::check_new_archive(root)
}

impl Directory {
    pub fn new(root: &Path) -> Directory {
        Directory { root: root.into(), device: Arc::default() }
    }

    async fn check_root(&self) -> Result<()> {
        let root = self.root.clone();
        let device = self.device.clone();
        self.with("", move |_| Ok(check_root(&root, &device))).await?
    }

    async fn with<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let path = self.root.join(name);
        let done = tokio::task::spawn_blocking(move || {
            work(&path).map_err(|error| match (error.kind(), format!("{}: {error}", path.display())) {
                (ErrorKind::PermissionDenied | ErrorKind::NotADirectory | ErrorKind::ReadOnlyFilesystem, text) => {
                    Error::Refused(text)
                }
                (_, text) => Error::Unavailable(text),
            })
        });
        done.await.map_err(|error| Error::Unavailable(error.to_string()))?
    }
}

fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    if result.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound) { Ok(None) } else { result.map(Some) }
}

/// The directory that has `path`.
pub fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn create_durably(directory: &Path) -> io::Result<()> {
    if if_found(directory.metadata())?.is_none() {
        create_durably(parent(directory))?;
        fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        File::open(parent(directory))?.sync_all()?;
    }
    Ok(())
}

fn begin_file(directory: &Path) -> io::Result<NamedTempFile> {
    create_durably(directory)?;
    for entry in
        fs::read_dir(directory)?.flatten().filter(|it| it.file_name().to_string_lossy().starts_with(INCOMPLETE.1))
    {
        if entry
            .metadata()
            .and_then(|it| it.modified())
            .is_ok_and(|at| at.elapsed().is_ok_and(|age| ABANDONED_AFTER < age))
        {
            if_found(fs::remove_file(entry.path()))?;
        }
    }
    let file = NamedTempFile::with_prefix_in(INCOMPLETE.1, directory)?;
    let owner = directory.metadata()?.uid();
    if owner != 0 && file.as_file().metadata()?.uid() == 0 {
        let text = format!("user {owner} owns the archive and could not read root's files; run the agent as that user");
        return Err(io::Error::new(ErrorKind::PermissionDenied, text));
    }
    Ok(file)
}

#[tonic::async_trait]
impl Storage for Directory {
    async fn put(&self, name: &str, mut parts: BoxStream<'_, Result<Bytes>>) -> Result<()> {
        self.check_root().await?;
        let mut file = self.with(INCOMPLETE.0, begin_file).await?;
        let mut written = 0;
        while let Some(part) = parts.next().await.transpose()? {
            let syncs = written / SYNC_BYTES != (written + part.len()) / SYNC_BYTES;
            written += part.len();
            let write = move |_: &Path| {
                file.write_all(&part)?;
                if syncs { file.as_file().sync_data().map(|()| file) } else { Ok(file) }
            };
            file = self.with(name, write).await?;
        }
        self.check_root().await?;
        self.with(name, |path| {
            file.as_file().sync_data()?;
            create_durably(parent(path))?;
            file.persist(path)?;
            File::open(parent(path))?.sync_all()
        })
        .await
    }

    async fn get(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        self.with(name, move |path| {
            let Some(mut file) = if_found(File::open(path))? else { return Ok(None) };
            let len = range.end.min(file.metadata()?.len()).saturating_sub(range.start);
            let mut bytes = Vec::with_capacity(len as usize);
            file.seek(SeekFrom::Start(range.start))?;
            file.take(len).read_to_end(&mut bytes)?;
            Ok(Some(bytes.into()))
        })
        .await
    }

    async fn list(&self, directory: &str, range: Range<&str>) -> Result<Vec<(String, u64)>> {
        // A disk that has gone must not look like an archive without objects.
        if self.device.lock().expect("not poisoned").is_some() {
            self.check_root().await?;
        }
        let range = range.start.to_owned()..range.end.to_owned();
        self.with(directory, move |path| {
            let names = || -> io::Result<Vec<String>> {
                let entries = if_found(fs::read_dir(path))?.into_iter().flatten();
                let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
                names.filter(|name| name.as_ref().map_or(true, |name| range.contains(name))).collect()
            };
            // A scan may miss a new file and show a still newer one, which would look like a loss. The second scan has
            // everything that was written before the last file of the first.
            let last = names()?.into_iter().max().unwrap_or_default();
            let mut found = Vec::new();
            for name in names()?.into_iter().filter(|name| *name <= last) {
                let metadata = if_found(path.join(&name).metadata())?.filter(|it| it.is_file());
                found.extend(metadata.map(|it| (name, it.len())));
            }
            Ok(found)
        })
        .await
    }

    async fn delete(&self, names: Vec<String>) -> Result<()> {
        self.with("", move |root| {
            names.iter().try_for_each(|name| if_found(fs::remove_file(root.join(name))).map(drop))?;
            names.last().map_or(Ok(()), |name| File::open(parent(&root.join(name)))?.sync_all())
        })
        .await
    }
}

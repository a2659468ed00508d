//! Values that are loaded from files and reloaded when the files change.
//!
//! A background thread polls the files, so that handshakes never wait for the disk. It follows symbolic links, which is
//! how Kubernetes updates a Secret. A change takes effect once the files are unchanged between two polls and load
//! successfully. Until then, for example while a new certificate is waiting for its key, the previous value stays in
//! use.
#![allow(clippy::disallowed_methods, reason = "reads the operator's files on a thread outside the member")]

use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, RwLock, Weak};
use std::time::Duration;

/// The interval between polls of the files.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Files that failed to load are retried after this many polls, because the cause may have been a temporary lack of
/// resources in this process.
const RETRY_POLLS: u64 = 20;
/// The size limit for a TLS file. For comparison, a list of a million revoked certificates is 50 MB.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// The value that was most recently loaded from a set of files.
#[derive(Debug)]
pub struct Reloading<T>(RwLock<Arc<T>>);

/// The inode, length and change time of each file, or `None` if the file is missing.
type Stamps = Vec<Option<(u64, u64, i64, i64)>>;

impl<T: Send + Sync + 'static> Reloading<T> {
    /// Calls `load` now, and again after each change to the files at `paths` until the result is dropped.
    pub fn new(
        paths: Vec<String>,
        load: impl Fn() -> Result<T, String> + Send + 'static,
    ) -> Result<Arc<Reloading<T>>, String> {
        let loaded = stamps(&paths);
        let followed = Arc::new(Reloading(RwLock::new(Arc::new(load()?))));
        if !paths.is_empty() {
            let weak = Arc::downgrade(&followed);
            let thread = std::thread::Builder::new().name("tls files".into());
            thread
                .spawn(move || follow(&weak, &paths, loaded, load))
                .map_err(|e| format!("cannot start a thread: {e}"))?;
        }
        Ok(followed)
    }

    /// Returns the current value.
    pub fn get(&self) -> Arc<T> {
        self.0.read().expect("not poisoned").clone()
    }
}

fn follow<T>(
    followed: &Weak<Reloading<T>>,
    paths: &[String],
    mut loaded: Stamps,
    load: impl Fn() -> Result<T, String>,
) {
    let files = paths.join(", ");
    let mut seen = loaded.clone();
    let mut refused = None;
    for look in 0_u64.. {
        std::thread::sleep(POLL_INTERVAL);
        let Some(followed) = followed.upgrade() else { return };
        let before = std::mem::replace(&mut seen, stamps(paths));
        if seen == loaded || seen != before || refused.as_ref() == Some(&seen) && !look.is_multiple_of(RETRY_POLLS) {
            continue;
        }
        match load() {
            Ok(value) => {
                *followed.0.write().expect("not poisoned") = Arc::new(value);
                (loaded, refused) = (before, None);
                tracing::info!(files, "reloaded TLS files");
            }
            Err(_) if refused.as_ref() == Some(&seen) => {}
            Err(error) => {
                refused = Some(before);
                tracing::error!(files, error, "changed TLS files cannot be used; keeping their previous contents");
            }
        }
    }
}

fn stamps(paths: &[String]) -> Stamps {
    let stamp = |file: std::fs::Metadata| (file.ino(), file.len(), file.ctime(), file.ctime_nsec());
    paths.iter().map(|path| std::fs::metadata(path).ok().map(stamp)).collect()
}

/// Reads a file, and strips the UTF-8 byte order mark that some Windows editors add.
pub fn read(path: &str) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    match std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)) {
        Ok(length) if length as u64 == FILE_BYTES_MAX => Err(format!("{path} has {FILE_BYTES_MAX} bytes or more")),
        Ok(_) => Ok(bytes.strip_prefix("\u{feff}".as_bytes()).map(<[u8]>::to_vec).unwrap_or(bytes)),
        Err(error) => Err(format!("cannot read {path}: {error}")),
    }
}

//! What was read from files, and is read again when they change.
//!
//! A thread looks at the files, so that no handshake waits for a disk. It follows links, which is how Kubernetes replaces a secret.
//! A change counts once it has rested from one look to the next, and only if it can be used: until then, as between a new
//! certificate and its key, what was there before stays.
#![allow(clippy::disallowed_methods, reason = "the operator's files, on a thread outside the member")]

use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::sync::{Arc, RwLock, Weak};
use std::time::Duration;

/// Between two looks at the files.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// Files that could not be used are tried again after so many looks, for it may be the process that lacked something.
const RETRY_LOOKS: u64 = 20;
/// A larger file is none of ours. (A list of a million revoked certificates has 50 MB.)
const FILE_BYTES_MAX: u64 = 64 << 20;

/// The newest value that its files have given.
#[derive(Debug)]
pub struct Followed<T>(RwLock<Arc<T>>);

/// Inode, length and time of the last change, of each file that is there.
type Stamps = Vec<Option<(u64, u64, i64, i64)>>;

impl<T: Send + Sync + 'static> Followed<T> {
    /// What `load` makes of the files at `paths`: now, and after each change for as long as the result lives.
    pub fn new(
        paths: Vec<String>,
        load: impl Fn() -> Result<T, String> + Send + 'static,
    ) -> Result<Arc<Followed<T>>, String> {
        let loaded = stamps(&paths);
        let followed = Arc::new(Followed(RwLock::new(Arc::new(load()?))));
        if !paths.is_empty() {
            let (weak, thread) = (Arc::downgrade(&followed), std::thread::Builder::new().name("tls files".into()));
            thread
                .spawn(move || follow(&weak, &paths, loaded, load))
                .map_err(|e| format!("cannot start a thread: {e}"))?;
        }
        Ok(followed)
    }

    /// As it is now.
    pub fn get(&self) -> Arc<T> {
        self.0.read().expect("not poisoned").clone()
    }
}

fn follow<T>(followed: &Weak<Followed<T>>, paths: &[String], mut loaded: Stamps, load: impl Fn() -> Result<T, String>) {
    let (files, mut seen, mut refused) = (paths.join(", "), loaded.clone(), None);
    for look in 0_u64.. {
        std::thread::sleep(LOOK_INTERVAL);
        let Some(followed) = followed.upgrade() else { return };
        let before = std::mem::replace(&mut seen, stamps(paths));
        if seen == loaded || seen != before || refused.as_ref() == Some(&seen) && !look.is_multiple_of(RETRY_LOOKS) {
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
                tracing::error!(files, error, "changed TLS files cannot be used; what they held before still counts");
            }
        }
    }
}

fn stamps(paths: &[String]) -> Stamps {
    let stamp = |file: std::fs::Metadata| (file.ino(), file.len(), file.ctime(), file.ctime_nsec());
    paths.iter().map(|path| std::fs::metadata(path).ok().map(stamp)).collect()
}

/// The bytes of a file, without the mark that editors on Windows put before them.
pub fn read(path: &str) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    match std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)) {
        Ok(length) if length as u64 == FILE_BYTES_MAX => Err(format!("{path} has {FILE_BYTES_MAX} bytes or more")),
        Ok(_) => Ok(bytes.strip_prefix("\u{feff}".as_bytes()).map(<[u8]>::to_vec).unwrap_or(bytes)),
        Err(error) => Err(format!("cannot read {path}: {error}")),
    }
}

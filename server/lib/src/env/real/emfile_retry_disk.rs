//! A disk wrapper that retries when the process or the system has run out of file descriptors.
//!
//! A disk error normally stops the member, because it is unknown what was stored. A failure to open a file changes
//! nothing, however, so the call is retried until it succeeds.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_storage::{Disk, File, OpenMode, Pending};

use crate::env::real::files::{self, FdBudget, OutOfFiles};

/// The pause between attempts.
const PAUSE: Duration = Duration::from_millis(20);

/// A disk whose calls wait for a file descriptor instead of failing.
pub struct EmfileRetryDisk {
    disk: Arc<dyn Disk>,
    files: Arc<FdBudget>,
}

impl EmfileRetryDisk {
    /// Wraps `disk`.
    pub fn new(disk: Arc<dyn Disk>) -> EmfileRetryDisk {
        EmfileRetryDisk { disk, files: files::of_this_process() }
    }

    fn retry<T: 'static>(&self, call: impl Fn(&dyn Disk) -> Pending<T> + Send + 'static) -> Pending<T> {
        let disk = Arc::clone(&self.disk);
        let files = Arc::clone(&self.files);
        let mut called = call(&*disk);
        Box::pin(async move {
            loop {
                match called.await {
                    Err(error) if OutOfFiles::of(&error).is_some() => files.warn_open_failed(&error),
                    outcome => return outcome,
                }
                tokio::time::sleep(PAUSE).await;
                called = call(&*disk);
            }
        })
    }
}

impl Disk for EmfileRetryDisk {
    fn create_dir_all(&self, dir: &str) -> Pending {
        self.disk.create_dir_all(dir)
    }

    fn list(&self, dir: &str) -> Pending<Vec<String>> {
        let dir = dir.to_owned();
        self.retry(move |disk| disk.list(&dir))
    }

    fn open(&self, path: &str, mode: OpenMode) -> Pending<Arc<dyn File>> {
        let path = path.to_owned();
        self.retry(move |disk| disk.open(&path, mode))
    }

    fn rename(&self, from: &str, to: &str) -> Pending {
        self.disk.rename(from, to)
    }

    fn remove(&self, path: &str) -> Pending {
        self.disk.remove(path)
    }

    /// Retrying is safe, because only opening the directory can run out of descriptors, never the sync itself.
    fn sync_dir(&self, dir: &str) -> Pending {
        let dir = dir.to_owned();
        self.retry(move |disk| disk.sync_dir(&dir))
    }

    fn open_segments_max(&self) -> usize {
        self.files.open_segments_max()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use std::io;

    use rustix::io::Errno;

    use super::*;

    /// A disk whose first calls fail for lack of descriptors, and whose later calls fail with `NotFound`.
    struct Poor {
        refusals: AtomicU32,
    }

    impl Poor {
        fn refuse<T: Send + 'static>(&self) -> Pending<T> {
            let left = self.refusals.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1));
            let lacking = |left| io::Error::from([Errno::MFILE, Errno::NFILE][left as usize % 2]);
            let error = left.map_or_else(|_| io::ErrorKind::NotFound.into(), lacking);
            Box::pin(async { Err(error) })
        }
    }

    impl Disk for Poor {
        fn create_dir_all(&self, _: &str) -> Pending {
            self.refuse()
        }
        fn list(&self, _: &str) -> Pending<Vec<String>> {
            self.refuse()
        }
        fn open(&self, _: &str, _: OpenMode) -> Pending<Arc<dyn File>> {
            self.refuse()
        }
        fn rename(&self, _: &str, _: &str) -> Pending {
            self.refuse()
        }
        fn remove(&self, _: &str) -> Pending {
            self.refuse()
        }
        fn sync_dir(&self, _: &str) -> Pending {
            self.refuse()
        }
    }

    #[tokio::test]
    async fn a_lack_of_files_is_waited_out_and_every_other_error_told() {
        let disk = || EmfileRetryDisk::new(Arc::new(Poor { refusals: AtomicU32::new(3) }));
        let not_found = |error: Option<io::Error>| assert_eq!(error.expect("refused").kind(), io::ErrorKind::NotFound);
        not_found(disk().open("x", OpenMode::Create).await.err());
        not_found(disk().list("x").await.err());
        not_found(disk().sync_dir("x").await.err());
    }
}

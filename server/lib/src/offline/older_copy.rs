//! Recognizes a single member's directory over which an older copy was written, without emptying it first.
//!
//! The copy's WAL has replaced the newer one, but the newer checkpoint has another name and is still there. Any values that
//! were put after the copy are gone, so a member that kept it would stay unhealthy. Without it, the directory is the intact copy.

use std::collections::BTreeSet;
use std::sync::Arc;

use evenkeel_mvcc::Store;
use evenkeel_storage::checkpoint::{CHECKPOINT_DIR, DELTA_SUFFIX};
use evenkeel_storage::{Disk, File, OpenMode, Pending};

use super::check::Verdict;
use super::{Accepted, Directory, auth_warning};
use crate::state::State;

/// An intact copy below a newer checkpoint.
pub struct OlderCopy {
    disk: Arc<Without>,
    /// The revision of the copy.
    pub revision: i64,
    /// What a return to the copy gives up.
    pub loss: Accepted,
}

impl OlderCopy {
    /// `directory` must have been read from `disk`.
    pub async fn find(disk: &Arc<dyn Disk>, directory: &Directory) -> Option<OlderCopy> {
        let names = checkpoints(&**disk).await;
        // Each of the two directories may have had more than one checkpoint.
        for kept in (1..names.len()).rev() {
            let disk = Arc::new(Without { disk: disk.clone(), checkpoints: names[kept..].to_vec() });
            if let Some(copy) = OlderCopy::read(disk, directory).await {
                return Some(copy);
            }
        }
        None
    }

    /// Works like [`OlderCopy::find`], but reads the directory only if it has several checkpoints.
    pub(crate) async fn search(disk: &Arc<dyn Disk>) -> Option<OlderCopy> {
        if checkpoints(&**disk).await.len() < 2 {
            return None;
        }
        OlderCopy::find(disk, &Directory::read(disk.clone()).await.ok()?).await
    }

    async fn read(disk: Arc<Without>, directory: &Directory) -> Option<OlderCopy> {
        let highest = directory.checkpoint.start.index;
        let copy = Directory::read(disk.clone()).await.ok().filter(|copy| copy.ids == directory.ids)?;
        let (last, is_alone) = (copy.last().await.ok()?, !directory.has_other_members() && !copy.has_other_members());
        // Values of the newer checkpoint may still exist beyond a gap in the WAL, and must then be kept.
        let is_complete = copy.wal.as_ref().is_ok_and(|survey| survey.loss().is_none());
        if highest <= last.index
            || !is_alone
            || !is_complete
            || copy.check(|_| {}).await.ok()?.verdict != Verdict::Intact
        {
            return None;
        }
        let state = copy.replay().await.ok()?;
        let has_changed = auth_hash(&state) != auth_hash(&directory.checkpoint.state);
        let auth_changes = BTreeSet::from_iter(has_changed.then(|| "all since the copy".to_owned()));
        Some(OlderCopy { disk, revision: state.store.revision().0, loss: Accepted { last, highest, auth_changes } })
    }

    /// Moves the newer checkpoints aside. Without `force`, it fails if that would undo a change to users or roles.
    pub async fn accept(self, force: bool) -> Result<Accepted, String> {
        if !force && !self.loss.auth_changes.is_empty() {
            return Err(format!(
                "{} To accept that, repeat this command with --force",
                auth_warning(&self.loss.auth_changes)
            ));
        }
        for name in &self.disk.checkpoints {
            let path = format!("{CHECKPOINT_DIR}/{name}");
            let failed = |error| format!("{path}: {error}");
            self.disk.rename(&path, &format!("{path}.discarded")).await.map_err(failed)?;
            self.disk.sync_dir(CHECKPOINT_DIR).await.map_err(failed)?;
        }
        Ok(self.loss)
    }
}

/// The names of the checkpoints and deltas, oldest first.
async fn checkpoints(disk: &dyn Disk) -> Vec<String> {
    let mut names = disk.list(CHECKPOINT_DIR).await.unwrap_or_default();
    names.retain(|name| name.ends_with(".ckpt") || name.ends_with(DELTA_SUFFIX));
    names.sort_unstable();
    names
}

/// The part of the state's hash that covers users and roles.
fn auth_hash(state: &State) -> u64 {
    let mut state = state.clone();
    state.store = Store::new();
    state.data_hash()
}

/// A disk that does not list some checkpoints.
struct Without {
    disk: Arc<dyn Disk>,
    checkpoints: Vec<String>,
}

impl Disk for Without {
    fn list(&self, dir: &str) -> Pending<Vec<String>> {
        let (names, hidden) = (self.disk.list(dir), self.checkpoints.clone());
        Box::pin(async move { Ok(names.await?.into_iter().filter(|name| !hidden.contains(name)).collect()) })
    }

    fn create_dir_all(&self, dir: &str) -> Pending {
        self.disk.create_dir_all(dir)
    }

    fn open(&self, path: &str, mode: OpenMode) -> Pending<Arc<dyn File>> {
        self.disk.open(path, mode)
    }

    fn rename(&self, from: &str, to: &str) -> Pending {
        self.disk.rename(from, to)
    }

    fn remove(&self, path: &str) -> Pending {
        self.disk.remove(path)
    }

    fn sync_dir(&self, dir: &str) -> Pending {
        self.disk.sync_dir(dir)
    }

    fn open_segments_max(&self) -> usize {
        self.disk.open_segments_max()
    }
}

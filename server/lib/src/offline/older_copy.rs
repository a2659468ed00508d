//! Recognizes a directory over which an older copy was written, without emptying it first.
//!
//! The copy has replaced the end file and the WAL segments that it has. The newer checkpoints and segments have other names, and are
//! still there. A member that kept them would serve a state between the copy and its last one, or lack values. Without them, the
//! directory is the intact copy.
//!
//! A crash also leaves a checkpoint beyond the end file, in two ways, and neither may be mistaken for a copy:
//!
//! - The end file lags. The WAL then continues without a break in the newer segments.
//! - A Raft snapshot is installed, but not yet marked in the WAL. Its checkpoint does not say that it follows the WAL.

use std::collections::BTreeSet;
use std::future::ready;
use std::io::ErrorKind;
use std::sync::Arc;

use evenkeel_mvcc::Store;
use evenkeel_storage::checkpoint::{CHECKPOINT_DIR, DELTA_SUFFIX};
use evenkeel_storage::wal::{RecordedEnd, Survey, WAL_DIR, segment_path};
use evenkeel_storage::{Disk, File, OpenMode, Options, Pending, Wal};

use super::check::Verdict;
use super::{Accepted, Directory, auth_warning};
use crate::state::State;

/// An intact copy below newer files.
pub struct OlderCopy {
    disk: Arc<Without>,
    has_other_members: bool,
    revision: i64,
    /// What a return to the copy gives up.
    pub loss: Accepted,
}

impl OlderCopy {
    /// Returns false if the WAL and its end file reach the checkpoint, as they do after nearly every stop.
    pub(crate) fn is_possible(survey: &Survey) -> bool {
        survey.is_superseded() || survey.has_outdated_end_file()
    }

    /// `directory` must have been read from `disk`.
    pub async fn find(disk: &Arc<dyn Disk>, directory: &Directory) -> Option<OlderCopy> {
        if directory.wal.as_ref().is_ok_and(|survey| !OlderCopy::is_possible(survey)) {
            return None;
        }
        let end = RecordedEnd::read(&**disk, directory.identity()).await.ok()?;
        let mut segments = paths(&**disk, WAL_DIR, &[".seg"]).await;
        segments.retain(|path| end.is_some_and(|end| segment_path(end.segment) < *path));
        let checkpoints = checkpoints(&**disk).await;
        // The end file of a member that was copied while it ran can be older than that member's checkpoint.
        let first_newer = format!("{CHECKPOINT_DIR}/{:016x}", end.map_or(0, |end| end.last.index.0) + 1);
        for kept in checkpoints.partition_point(|path| *path < first_newer).max(1)..checkpoints.len() {
            let hidden = [&checkpoints[kept..], &segments].concat();
            let view = Arc::new(Without { disk: disk.clone(), hidden });
            if let Ok(copy) = Directory::read(view.clone()).await
                && copy.refusal.is_none()
            {
                return OlderCopy::confirm(view, &copy, directory).await;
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

    async fn confirm(view: Arc<Without>, copy: &Directory, directory: &Directory) -> Option<OlderCopy> {
        // Values of the newer checkpoint may still exist beyond a gap in the WAL, and must then be kept.
        let wal = copy.wal.as_ref().ok().filter(|wal| wal.loss().is_none() && !wal.is_superseded())?;
        let last = wal.last();
        let highest = directory.checkpoint.start.index;
        if copy.ids != directory.ids
            || highest <= last.index
            || may_be_crash(copy, wal, directory).await
            || copy.check(|_| {}).await.ok()?.verdict != Verdict::Intact
        {
            return None;
        }
        let state = copy.replay().await.ok()?;
        let has_changed = auth_hash(&state) != auth_hash(&directory.checkpoint.state);
        let auth_changes = BTreeSet::from_iter(has_changed.then(|| "all since the copy".to_owned()));
        Some(OlderCopy {
            disk: view,
            has_other_members: directory.has_other_members() || copy.has_other_members(),
            revision: state.store.revision().0,
            loss: Accepted { last, highest, auth_changes },
        })
    }

    /// Says what has happened, and what the operator can do.
    pub fn advice(&self) -> String {
        let found = format!(
            "the WAL ends before the newest checkpoint, so an older copy was probably written over this directory. That copy is \
             intact, and at revision {}",
            self.revision
        );
        match self.has_other_members {
            false => format!("{found}. To return to it, run `evenkeel util accept-loss`"),
            true => format!(
                "{found}. To return the whole cluster to such copies, stop all members and run `evenkeel util accept-loss \
                 --force` for each. If a quorum of the others has current data, move this directory aside instead, and start \
                 the member with --initial-cluster-state existing --replace"
            ),
        }
    }

    /// Moves the newer files aside. Without `force`, it fails if other members may have newer data, or if that would undo a change
    /// to users or roles.
    pub async fn accept(self, force: bool) -> Result<Accepted, String> {
        if !force && self.has_other_members {
            return Err(self.advice());
        }
        if !force && !self.loss.auth_changes.is_empty() {
            return Err(format!(
                "{} To accept that, repeat this command with --force",
                auth_warning(&self.loss.auth_changes)
            ));
        }
        // The checkpoints go last, so that the copy is recognized again after an interruption.
        for path in self.disk.hidden.iter().rev() {
            let failed = |error| format!("{path}: {error}");
            let (dir, _) = path.rsplit_once('/').expect("the file is in a directory");
            self.disk.rename(path, &format!("{path}.discarded")).await.map_err(failed)?;
            self.disk.sync_dir(dir).await.map_err(failed)?;
        }
        Ok(self.loss)
    }
}

/// Whether a crash explains why `directory` has a checkpoint beyond the `wal` of `copy`.
async fn may_be_crash(copy: &Directory, wal: &Survey, directory: &Directory) -> bool {
    if directory.refusal.is_some() {
        return false;
    }
    if directory.wal.as_ref().is_ok_and(|all| wal.end().0 < all.end().0) {
        let all = Wal::survey(directory.disk.clone(), Options::new(copy.identity()), copy.checkpoint.start).await;
        return !all.is_ok_and(|all| all.loss().is_some() && all.end() == wal.end());
    }
    !directory.checkpoint.follows_wal && (directory.has_other_members() || copy.has_other_members())
}

/// The paths of the checkpoints and deltas, oldest first.
async fn checkpoints(disk: &dyn Disk) -> Vec<String> {
    paths(disk, CHECKPOINT_DIR, &[".ckpt", DELTA_SUFFIX]).await
}

/// The sorted paths of the files with one of these suffixes.
async fn paths(disk: &dyn Disk, dir: &str, suffixes: &[&str]) -> Vec<String> {
    let mut names = disk.list(dir).await.unwrap_or_default();
    names.retain(|name| suffixes.iter().any(|suffix| name.ends_with(suffix)));
    names.sort_unstable();
    names.iter().map(|name| format!("{dir}/{name}")).collect()
}

/// The part of the state's hash that covers users and roles.
fn auth_hash(state: &State) -> u64 {
    let mut state = state.clone();
    state.store = Store::new();
    state.data_hash()
}

/// A disk that lacks some files.
struct Without {
    disk: Arc<dyn Disk>,
    hidden: Vec<String>,
}

impl Disk for Without {
    fn list(&self, dir: &str) -> Pending<Vec<String>> {
        let names = self.disk.list(dir);
        let hidden = self.hidden.clone();
        let dir = dir.to_owned();
        let is_shown = move |name: &String| !hidden.contains(&format!("{dir}/{name}"));
        Box::pin(async move { Ok(names.await?.into_iter().filter(is_shown).collect()) })
    }

    fn create_dir_all(&self, dir: &str) -> Pending {
        self.disk.create_dir_all(dir)
    }

    fn open(&self, path: &str, mode: OpenMode) -> Pending<Arc<dyn File>> {
        if self.hidden.iter().any(|hidden| hidden == path) {
            return Box::pin(ready(Err(ErrorKind::NotFound.into())));
        }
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

//! `util export-etcd`, which converts a stopped member's directory into etcd's.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use evenkeel::config::DEFAULT_QUOTA_BYTES;
use evenkeel::etcd_data::export::{self, Export, Output};
use evenkeel::etcd_data::import::take_over;
use evenkeel::etcd_data::{SNAP_DIR, wal};
use evenkeel::offline::Directory;
use evenkeel_raft::Mutants;
use evenkeel_storage::wal::WAL_DIR;
use evenkeel_storage::without_advice;

use super::status::{keys_at, size};
use super::{directory, print, print_stderr};
use crate::import_staging::bulk::sync_tree;
use crate::import_staging::layout::{self, EVENKEEL_GUARD, EXPORT, Layout};
use crate::import_staging::staging::remove;
use crate::process::progress::Progress;

/// etcd's files, while they are being written.
struct Files {
    member: PathBuf,
    wal: PathBuf,
    open: BTreeMap<String, File>,
    progress: Progress,
    expected_bytes: u64,
}

impl Output for Files {
    fn write(&mut self, path: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let file = match self.open.entry(path.to_owned()) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(new) => {
                let in_wal = Path::new(path).strip_prefix(WAL_DIR).map(|name| self.wal.join(name));
                let full = in_wal.clone().unwrap_or_else(|_| self.member.join(path));
                let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(full)?;
                // etcd preallocates its WAL files, and an import takes a shorter one for truncated.
                file.set_len(if in_wal.is_ok() { wal::FILE_BYTES } else { 0 })?;
                new.insert(file)
            }
        };
        self.progress.advance(bytes.len() as u64, self.expected_bytes);
        file.write_all_at(bytes, offset)
    }
}

pub async fn run(dir: &Path) -> Result<(), String> {
    let shown = dir.display();
    let wal = dir.join("member").join(WAL_DIR);
    let is_separate = wal.is_symlink() && wal.join(EVENKEEL_GUARD).exists();
    let layout = Layout::of(dir, is_separate.then_some(&wal).map(PathBuf::as_path));
    let unfinished =
        |error: io::Error| format!("{shown}: cannot move the old files aside: {error}; repeat the command");
    if layout.finish().map_err(unfinished)?.is_some() {
        return Box::pin(run(dir)).await;
    }
    if layout.is_etcds() {
        return print(&format!("{shown} already is a data directory of etcd. Nothing was changed."));
    }
    // The lock keeps the member from starting until its directory is retired.
    let disk = directory::open(dir, true)?;
    let unchanged = |why: String| format!("{shown} has not been changed: {why}");
    let stopped = Directory::read(disk.clone()).await.map_err(|why| unchanged(without_advice(&why)))?;
    let committed = export::known_committed(&stopped, export::recorded_applied(&*disk).await);
    let export = Export::of(&stopped, committed).await.map_err(unchanged)?;
    let bytes = write(&layout, &export).await.map_err(|why| {
        let staged_wal = layout.wal_dir.iter().map(|dir| dir.join(wal::FIRST_FILE));
        staged_wal.chain([layout.sibling(EXPORT)]).for_each(|path| _ = remove(&path));
        unchanged(why)
    })?;
    let switched = take_over(Mutants::NONE, &layout.switch(EXPORT)).await;
    switched.map_err(|error| format!("cannot replace {}: {error}; repeat the command", layout.member.display()))?;
    let kept = layout.finish().map_err(unfinished)?.unwrap_or_default();
    if DEFAULT_QUOTA_BYTES / 4 * 3 < bytes {
        print_stderr(&format!(
            "Warning: the database file has {}; set etcd's --quota-backend-bytes well above that",
            size(bytes)
        ));
    }
    let (store, ids, release) = (&export.state.store, export.ids, export.release);
    print(&format!(
        "exported {shown}: {}, member {:x} of cluster {:x}. Start etcd {release} on it, without the \
         flags that only Evenkeel has.\nEvenkeel's files are kept in {}. Delete them once all members have moved, and \
         never put them back.",
        keys_at(store.key_count(), store.revision().0),
        ids.member,
        ids.cluster,
        kept.display()
    ))
}

/// Writes the staging directory. Returns the size of the database file.
async fn write(layout: &Layout, export: &Export) -> Result<u64, String> {
    let member = layout.sibling(EXPORT);
    let failed = |error: io::Error| format!("cannot write {}: {error}", member.display());
    let wal = layout.wal_dir.clone().unwrap_or_else(|| member.join(WAL_DIR));
    remove(&member).map_err(failed)?;
    for dir in [&member.join(SNAP_DIR), &wal] {
        DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(failed)?;
    }
    layout.check_exchange(&member)?;
    if let Some(name) = layout::names(&wal).iter().find(|name| layout::is_etcds(name) && *name != wal::FIRST_FILE) {
        return Err(format!("etcd would read the old file {}; move it elsewhere", wal.join(name).display()));
    }
    let (progress, expected_bytes) = (Progress::on_terminal("exporting"), export.data_bytes());
    let mut files = Files { member: member.clone(), wal: wal.clone(), open: BTreeMap::new(), progress, expected_bytes };
    let bytes = export.write(&mut files).await?;
    [&member, &wal.join(wal::FIRST_FILE)].iter().try_for_each(|path| layout.give_to_owner(path)).map_err(failed)?;
    // Only the descriptor that wrote a file is certain to report an error of its writeback.
    files.open.values().try_for_each(File::sync_all).map_err(failed)?;
    fs::File::open(&wal).and_then(|wal| wal.sync_all()).and_then(|()| sync_tree(&member)).map_err(failed)?;
    // etcd allocates the current WAL file and the next one in full, and cannot start otherwise.
    let space = rustix::fs::statvfs(&wal).map_err(|error| failed(error.into()))?;
    let (free, needed) = (space.f_bavail * space.f_frsize, 2 * wal::FILE_BYTES);
    if free < needed {
        return Err(format!(
            "etcd needs {} for its WAL, but only {} would be free; free up space",
            size(needed),
            size(free)
        ));
    }
    Ok(bytes)
}

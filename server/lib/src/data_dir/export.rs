//! Replaces the data directory of a stopped member with etcd's.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::path::{Path, PathBuf};

use evenkeel_storage::file_system::{LOCK_FILE, NewFile};
use evenkeel_storage::wal::WAL_DIR;
use evenkeel_storage::wal_dir::GUARD_FILE;

use super::Host;
use super::layout::{self, EXPORT, Layout, MEMBER};
use super::staging::{require_space, sync_tree};
use crate::etcd_data::export::{Export, Output};
use crate::etcd_data::{SNAP_DIR, wal};

/// Receives the size of each write.
pub type OnWrite<'a> = &'a mut (dyn FnMut(u64) + Send);

/// Completes an interrupted import or export. Returns the layout of the directory, or `None` if it already is etcd's.
pub fn find<'a>(host: &'a dyn Host, data_dir: &Path) -> Result<Option<Layout<'a>>, String> {
    Layout::of(host, data_dir, None).finish()?;
    let fs = host.fs();
    let wal = data_dir.join(MEMBER).join(WAL_DIR);
    let is_separate = [LOCK_FILE, GUARD_FILE].iter().any(|name| fs.exists(&wal.join(name)));
    Ok(Some(Layout::of(host, data_dir, is_separate.then_some(wal.as_path()))).filter(|layout| !layout.is_etcds()))
}

/// Replaces the locked directory. Returns the size of the database file, and the directory that keeps Evenkeel's files.
pub async fn run(layout: &Layout<'_>, export: &Export, on_write: OnWrite<'_>) -> Result<(u64, PathBuf), String> {
    let bytes = stage(layout, export, on_write).await.map_err(|why| {
        let staged_wal = layout.wal_dir.iter().map(|dir| dir.join(wal::FIRST_FILE));
        staged_wal.chain([layout.sibling(EXPORT)]).for_each(|path| _ = layout.fs().remove_all(&path));
        format!("{} has not been changed: {why}", layout.data_dir().display())
    })?;
    Ok((bytes, layout.commit(EXPORT)?))
}

async fn stage(layout: &Layout<'_>, export: &Export, on_write: OnWrite<'_>) -> Result<u64, String> {
    let fs = layout.fs();
    let staged = Layout { member: layout.sibling(EXPORT), ..layout.clone() };
    let member = &staged.member;
    let wal = staged.etcd_path(WAL_DIR);
    let failed = |error: io::Error| format!("cannot write {}: {error}", member.display());
    fs.remove_all(member).map_err(failed)?;
    [&member.join(SNAP_DIR), &wal].iter().try_for_each(|dir| fs.create_dir_all(dir)).map_err(failed)?;
    layout.check_exchange(member)?;
    if let Some(name) = fs.names(&wal).iter().find(|name| layout::is_etcds(name) && *name != wal::FIRST_FILE) {
        return Err(format!("etcd would read the old file {}; move it elsewhere", wal.join(name).display()));
    }
    let mut files = Files { staged: &staged, open: BTreeMap::new(), on_write };
    let bytes = export.write(&mut files).await?;
    [member, &wal.join(wal::FIRST_FILE)]
        .iter()
        .try_for_each(|it| fs.give_to_owner(it, &layout.member))
        .map_err(failed)?;
    files.open.values().try_for_each(|file| file.sync()).map_err(failed)?;
    fs.sync(&wal).and_then(|()| sync_tree(fs, member)).map_err(failed)?;
    // etcd allocates the current WAL file and the next one in full, and cannot start otherwise.
    require_space(fs, layout.wal_dir.as_ref().unwrap_or(&layout.member), "etcd", 2 * wal::FILE_BYTES).map(|_| bytes)
}

/// etcd's files, while they are being written.
struct Files<'a> {
    staged: &'a Layout<'a>,
    open: BTreeMap<String, Box<dyn NewFile>>,
    on_write: OnWrite<'a>,
}

impl Output for Files<'_> {
    fn write(&mut self, path: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let file = match self.open.entry(path.to_owned()) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(new) => {
                let file = self.staged.fs().create(&self.staged.etcd_path(path))?;
                // etcd preallocates its WAL files, and an import takes a shorter one for truncated.
                file.preallocate(if path.starts_with(WAL_DIR) { wal::FILE_BYTES } else { 0 })?;
                new.insert(file)
            }
        };
        (self.on_write)(bytes.len() as u64);
        file.write_at(offset, bytes)
    }
}

//! Records which data directory owns a separate WAL, and tells that directory from its copies.
//!
//! A directory is identified by its inode number and creation time. They survive a rename and are the same inside and
//! outside a container, but a copy has others. So has a directory that was moved to another file system, which differs
//! from a copy only in that the original is gone. The record therefore also has the owner's path and peer URLs.
//!
//! Release 0.3.0 knows only the inode number, which it keeps in the guard file.

use std::io;
use std::path::{Path, PathBuf};

use super::{GUARD_FILE, OWNER_FILE, has_segments, path_in_data_dir};
use crate::checkpoint::CHECKPOINT_DIR;
use crate::file_system::FileSystem;
use crate::wal::WAL_DIR;

/// The most neighbors of a data directory that are searched for an owner whose path is not recorded.
const NEIGHBORS_MAX: usize = 1_000;

/// The owner of a WAL, as seen from one data directory.
pub(super) enum Owner {
    /// This directory is the owner, or the WAL has none, as when it is itself a copy.
    ThisOrNone,
    /// Another directory, which is at this path.
    Other(PathBuf),
    /// Another directory, which is gone or not visible from here. The peer URLs are empty if they are unknown.
    Absent { peer_urls: String },
}

/// The lines of the owner file.
struct Record<'a> {
    owner_id: &'a str,
    wal_id: &'a str,
    peer_urls: &'a str,
    path: &'a Path,
}

impl Record<'_> {
    fn parse(text: &str) -> Option<Record<'_>> {
        let [owner_id, wal_id, peer_urls, path] = Vec::from_iter(text.splitn(4, '\n')).try_into().ok()?;
        Some(Record { owner_id, wal_id, peer_urls, path: Path::new(path) })
    }
}

fn inode(fs: &dyn FileSystem, dir: &Path) -> String {
    fs.target(dir).unwrap_or_default().inode.to_string()
}

fn id(fs: &dyn FileSystem, dir: &Path) -> String {
    let found = fs.target(dir).unwrap_or_default();
    format!("{} {}", found.inode, found.created_nanos)
}

/// Finds the owner of the WAL in `dir`, for the member's directory `root`.
pub(super) fn find(fs: &dyn FileSystem, root: &Path, dir: &Path) -> Owner {
    let is_other = |it: &Path| !fs.is_same(it, root) && !fs.names(&it.join(CHECKPOINT_DIR)).is_empty();
    let uses_it = |it: &Path| is_other(it) && fs.is_same(&it.join(WAL_DIR), dir);
    if let Some(parent) = fs.resolve(&dir.join("..")).ok().filter(|parent| uses_it(parent)) {
        return Owner::Other(parent);
    }
    let [text, guard] = [OWNER_FILE, GUARD_FILE].map(|name| fs.text(&dir.join(name)).unwrap_or_default());
    let guard_agrees = guard == inode(fs, root);
    let is_inside = path_in_data_dir(fs, root, dir).is_some();
    let Some(record) = Record::parse(&text) else {
        if guard.is_empty() || guard_agrees || is_inside {
            return Owner::ThisOrNone;
        }
        let above = fs.resolve(&root.join("../..")).unwrap_or_default();
        let mut neighbors = fs.names(&above).into_iter().take(NEIGHBORS_MAX).map(|it| above.join(it).join("member"));
        return match neighbors.find(|it| guard == inode(fs, it) && uses_it(it)) {
            Some(other) => Owner::Other(other),
            // The guard file is a copy, or `rm DIR/*` has left it behind.
            None if fs.exists(&root.join(WAL_DIR)) && !fs.is_same(&root.join(WAL_DIR), dir) => Owner::ThisOrNone,
            None => Owner::Absent { peer_urls: String::new() },
        };
    };
    // After a rollback, release 0.3.0 may have given the WAL to this directory.
    let is_this = record.owner_id == id(fs, root) || guard_agrees && !record.owner_id.starts_with(&format!("{guard} "));
    // A staging directory loses its extension when it is complete.
    for path in [record.path.to_owned(), record.path.with_extension("")] {
        // The clone of a whole volume has the same ID as its original.
        let is_recorded = record.owner_id == id(fs, &path);
        let has_yet_to_find_it = is_other(&path) && !has_segments(fs, &path.join(WAL_DIR)) && !is_inside;
        if uses_it(&path) && (is_recorded || !is_this) || has_yet_to_find_it && is_recorded && !is_this {
            return Owner::Other(path);
        }
    }
    if is_this || is_inside || record.wal_id != id(fs, dir) {
        return Owner::ThisOrNone;
    }
    Owner::Absent { peer_urls: record.peer_urls.to_owned() }
}

/// Durably records `root` as the owner of the WAL in `dir`.
pub(super) fn record(fs: &dyn FileSystem, root: &Path, dir: &Path, peer_urls: &str, guard: bool) -> io::Result<()> {
    let record = format!("{}\n{}\n{peer_urls}\n{}", id(fs, root), id(fs, dir), fs.resolve(root)?.display());
    if guard && !fs.exists(&dir.join(GUARD_FILE)) {
        // An empty file fits on a full disk, and already keeps etcd out.
        fs.create(&dir.join(GUARD_FILE))?;
    }
    for (name, text) in guard.then(|| (GUARD_FILE, inode(fs, root))).into_iter().chain([(OWNER_FILE, record)]) {
        if fs.text(&dir.join(name)).as_ref() != Some(&text) {
            fs.set_text(&dir.join(name), &text)?;
        }
    }
    fs.sync(dir)
}

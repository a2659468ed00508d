//! Support for `--wal-dir`, which puts the WAL in a separate directory. That directory has its own lock and threads, so
//! checkpoint writes do not delay WAL syncs.
//!
//! The data directory records the location: its `wal` entry is a symbolic link, created before the first WAL write. The
//! flag must agree with the link. This module never moves a WAL, because a stale copy of a WAL cannot be told from the
//! current one. Restore procedures do move both directories, so the link is relative if the WAL is inside the data
//! directory, and it follows the flag if it leads to no WAL and the named one does not belong to another data directory.
//! The member that wrote a WAL is verified later, when its segments are opened.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fmt, fs, io};

use super::{LOCK, OpenError, RealDisk};
use crate::checkpoint::CHECKPOINT_DIR;
use crate::guard::WAL_GUARD;
use crate::wal::{WAL_DIR, is_out_of_space};

/// Why the WAL cannot be used at the location that the flags specify. No data has been changed.
#[derive(Debug)]
pub enum LogDirError {
    /// `--wal-dir` was added after the member had run without it. The WAL can still be used at its current location.
    AddedLater {
        /// The current location of the WAL.
        inside: PathBuf,
        /// The value of `--wal-dir`.
        wanted: PathBuf,
    },
    /// Any other problem. The message says what to do.
    Refused(String),
}

impl fmt::Display for LogDirError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LogDirError::AddedLater { inside, wanted } => write!(
                f,
                "this member's WAL is in {0}, not in {1}; omit --wal-dir, or move the WAL while the member is \
                 stopped: mv -T {0} {1} && ln -s {1} {0} && sync",
                inside.display(),
                wanted.display()
            ),
            LogDirError::Refused(why) => f.write_str(why),
        }
    }
}

impl std::error::Error for LogDirError {}

fn unusable(path: &Path) -> impl Fn(io::Error) -> LogDirError {
    move |error| {
        LogDirError::Refused(format!(
            "cannot use {}: {error}; check its permissions and the value of --wal-dir",
            path.display()
        ))
    }
}

impl RealDisk {
    /// Uses `wanted` as the WAL directory, or the data directory if it is `None`. Call this before any other use of the
    /// disk.
    pub fn place_log(&mut self, wanted: Option<&Path>) -> Result<(), LogDirError> {
        let root = &self.shared.root;
        let inside = std::path::absolute(root.join(WAL_DIR)).map_err(unusable(root))?;
        let wanted = wanted.map(|dir| std::path::absolute(dir).map_err(unusable(dir))).transpose()?;
        let is_new = !has_files(&root.join(CHECKPOINT_DIR))? && !has_files(&inside)?;
        let has_moved = !is_new && wanted.as_deref().map_or(Ok(false), |wanted| has_moved(root, &inside, wanted))?;
        if !is_new && !has_moved {
            agree(&inside, wanted.as_deref())?;
        } else if is_new && inside.is_symlink() && inside.join(LOCK).exists() {
            // The link is left over from a start that did not complete the bootstrap.
            fs::remove_file(&inside).map_err(unusable(&inside))?;
        }
        let Some(wanted) = wanted else { return Ok(()) };
        if is_new && has_files(&wanted)? {
            return Err(LogDirError::Refused(format!(
                "--wal-dir {} is not empty, but {} has no data; mount the disk of --data-dir, or give this member its own \
                 --wal-dir, or, to start from scratch, move the old WAL aside",
                wanted.display(),
                root.display()
            )));
        }
        let log = RealDisk::open(&wanted, self.shared.unsafe_no_fsync).map_err(|error| match error {
            OpenError::Io { path, source } => unusable(&path)(source),
            OpenError::Locked { dir } => LogDirError::Refused(format!(
                "--wal-dir {} is in use by another process; give each member its own WAL directory",
                dir.display()
            )),
        })?;
        if (is_new || has_moved) && !is_same(&inside, &wanted) {
            // If the directory exists, it is empty. If the removal fails, creating the link reports the error.
            let _ = fs::remove_file(&inside).or_else(|_| fs::remove_dir(&inside));
            let linked = std::os::unix::fs::symlink(link_target(root, &wanted), &inside);
            linked.and_then(|()| fs::File::open(root)?.sync_all()).map_err(unusable(&inside))?;
        }
        match fs::write(wanted.join(WAL_GUARD), owner_mark(root)?) {
            Err(error) if !is_out_of_space(&error) => return Err(unusable(&wanted)(error)),
            _ => {}
        }
        self.log = Some(Box::new(log));
        Ok(())
    }

    /// Locks a separate WAL directory for a tool that modifies the WAL of a stopped member. Fails if the WAL belongs to
    /// another data directory, since a copy of a data directory still links to the WAL of the original.
    pub fn claim_log(&mut self) -> Result<(), LogDirError> {
        let inside = self.shared.root.join(WAL_DIR);
        let Some(place) = inside.canonicalize().ok().filter(|_| inside.is_symlink() && inside.join(LOCK).exists())
        else {
            return Ok(());
        };
        let guard = place.join(WAL_GUARD);
        let owner = fs::read_to_string(&guard).unwrap_or_default();
        if !owner.is_empty() && owner != owner_mark(&self.shared.root)? {
            return Err(LogDirError::Refused(format!(
                "the WAL in {} was last used with another data directory. If this one is a copy, run the command on the \
                 original; if it was moved, empty the file {}",
                place.display(),
                guard.display()
            )));
        }
        let log = RealDisk::open(&place, false).map_err(|error| LogDirError::Refused(error.to_string()))?;
        self.log = Some(Box::new(log));
        Ok(())
    }
}

/// Returns the content of a separate WAL's guard file, which identifies the data directory. It is the inode number
/// because, unlike the path, that is the same inside and outside a container.
fn owner_mark(root: &Path) -> Result<String, LogDirError> {
    Ok(format!("{}\n", root.metadata().map_err(unusable(root))?.ino()))
}

/// Returns whether the member's WAL is no longer where the data directory records it, but in `wanted`.
fn has_moved(root: &Path, inside: &Path, wanted: &Path) -> Result<bool, LogDirError> {
    // A WAL that was inside its data directory has no owner mark.
    let owner = fs::read_to_string(wanted.join(WAL_GUARD)).unwrap_or_default();
    let is_ours = if inside.is_symlink() { owner == owner_mark(root)? } else { owner.is_empty() };
    Ok(is_ours && !has_files(inside)? && has_files(wanted)?)
}

/// Returns the target of the link to `wanted`. It is relative if `wanted` is inside the parent of `root`, which is the
/// directory that operators move and copy.
fn link_target(root: &Path, wanted: &Path) -> PathBuf {
    let below = || Some(wanted.canonicalize().ok()?.strip_prefix(root.canonicalize().ok()?.parent()?).ok()?.to_owned());
    below().filter(|_| root.ends_with("member")).map_or_else(|| wanted.to_owned(), |below| Path::new("..").join(below))
}

/// Checks that `--wal-dir` agrees with the location recorded in the data directory.
fn agree(inside: &Path, wanted: Option<&Path>) -> Result<(), LogDirError> {
    let link = fs::read_link(inside).ok().map(|link| inside.with_file_name("").join(link));
    let has_log = has_files(inside)?;
    let (place, shown) = (link.as_deref().unwrap_or(inside).display(), inside.display());
    let if_moved = format!("if you have moved the WAL, update the link: ln -sfT NEW-PLACE {shown}");
    // If an operator created the link instead of using the flag, its target has no lock file.
    let was_by_flag = link.is_some() && inside.join(LOCK).exists();
    match wanted {
        None if link.is_none() => Ok(()),
        _ if !has_log => Err(LogDirError::Refused(format!(
            "this member's WAL is missing from {place}; mount the disk of --wal-dir; {if_moved}; if it is lost, move the data \
             directory aside and start with --replace"
        ))),
        Some(wanted) if is_same(inside, wanted) => Ok(()),
        _ if was_by_flag => Err(LogDirError::Refused(format!(
            "this member's WAL is in {place}: start the member with --wal-dir={place}; {if_moved}"
        ))),
        Some(wanted) => Err(LogDirError::AddedLater { inside: inside.to_owned(), wanted: wanted.to_owned() }),
        None => Ok(()),
    }
}

fn is_same(one: &Path, other: &Path) -> bool {
    matches!((one.canonicalize(), other.canonicalize()), (Ok(one), Ok(other)) if one == other)
}

fn has_files(dir: &Path) -> Result<bool, LogDirError> {
    let is_nothing =
        |entry: fs::DirEntry| [LOCK, WAL_GUARD, "lost+found"].iter().any(|name| entry.file_name() == *name);
    match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        entries => Ok(!entries.map_err(unusable(dir))?.all(|entry| entry.is_ok_and(is_nothing))),
    }
}

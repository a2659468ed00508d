//! Decides which WAL directory a member uses (`--wal-dir`), although operators move, rename and copy directories.
//!
//! The data directory records the location: its `wal` entry is a symbolic link, created before the first WAL write. The
//! link is relative if the WAL is inside the data directory. The WAL directory in turn records its owner (`owner.rs`),
//! because a copy of the data directory has the same link.
//!
//! The link follows the flag if it leads to no WAL, or to that of another directory. The WAL that the flag names must
//! then be this member's, must not be outdated, and must have no other owner. This module never moves or removes a segment.

mod owner;

use std::path::{Path, PathBuf};
use std::{fmt, io};

use evenkeel_raft::{Mutants, mutant};

use crate::checkpoint::CHECKPOINT_DIR;
use crate::file_system::{FileSystem, LOCK_FILE};
use crate::real::OpenError;
use crate::wal::pairing::{self, Mismatch};
use crate::wal::{WAL_DIR, is_out_of_space};
use owner::Owner;

/// The guard file of a separate WAL directory, which etcd might be given together with another data directory. etcd
/// treats the file as a WAL that it cannot read.
pub const GUARD_FILE: &str = ".evenkeel.wal";
/// The file that records the owner. It is not hidden, so that `mv DIR/*` takes it along with the segments.
pub const OWNER_FILE: &str = "owner";

/// The flags that decide which WAL a member may use.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Placement {
    /// The value of `--wal-dir`.
    pub wal_dir: Option<PathBuf>,
    /// The member's peer URLs. A directory that may be a copy gets the WAL only at the URLs of its last owner.
    pub peer_urls: Vec<String>,
    /// Whether `--force-new-cluster` is set, with which such a directory never gets the WAL.
    pub forces_new_cluster: bool,
    /// The enabled mutants.
    pub mutants: Mutants,
}

impl Placement {
    /// The placement with only `--wal-dir`.
    pub fn at(wal_dir: Option<&Path>) -> Placement {
        Placement { wal_dir: wal_dir.map(Path::to_owned), ..Placement::default() }
    }
}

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
                "this member's WAL is in {0}, not in {1}; omit --wal-dir or, if that directory is empty, move the WAL \
                 while the member is stopped: mv -T {0} {1} && ln -s {1} {0} && sync",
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

/// Makes the `wal` entry of the locked directory `root` lead to the member's WAL. Returns the result of `lock` for the
/// directory that `--wal-dir` names. `lock` must create that directory if it is missing.
pub fn place<T>(
    fs: &dyn FileSystem,
    root: &Path,
    placement: &Placement,
    lock: impl Fn(&Path) -> Result<T, OpenError>,
) -> Result<Option<T>, LogDirError> {
    let absolute = |dir: &Path| std::path::absolute(dir).map_err(unusable(dir));
    let root = absolute(root)?;
    let wanted = placement.wal_dir.as_deref().map(absolute).transpose()?;
    let member = Member { fs, inside: root.join(WAL_DIR), root, placement };
    let lock = |dir: &Path| lock(dir).map_err(not_locked);
    // If the directory is in use, that is the most useful error. Otherwise a refusal must not create a lock file.
    let linked = wanted.as_deref().filter(|dir| fs.is_same(dir, &member.inside) && fs.exists(&dir.join(LOCK_FILE)));
    let locked = linked.map(lock).transpose()?;
    match has_files(fs, &member.inside)? || has_files(fs, &member.root.join(CHECKPOINT_DIR))? {
        true => member.check_existing(wanted.as_deref())?,
        false => member.check_new(wanted.as_deref())?,
    }
    let Some(wanted) = wanted else {
        // An operator has created this link instead of using the flag.
        return member.link().map_or(Ok(()), |dir| member.record_owner(&dir)).map(|()| None);
    };
    let locked = locked.map_or_else(|| lock(&wanted), Ok)?;
    member.record_owner(&wanted)?;
    member.link_to(&wanted).map_err(unusable(&member.inside))?;
    Ok(Some(locked))
}

/// Like [`place`], for a tool that modifies the WAL of a stopped member. It follows the link, and changes nothing.
pub fn claim<T>(
    fs: &dyn FileSystem,
    root: &Path,
    lock: impl Fn(&Path) -> Result<T, OpenError>,
) -> Result<Option<T>, LogDirError> {
    let inside = root.join(WAL_DIR);
    let Ok(dir) = fs.read_link(&inside).and_then(|_| fs.resolve(&inside)) else { return Ok(None) };
    require_owner(&owner::find(fs, root, &dir), &dir, "run the command on the original")?;
    fs.exists(&dir.join(LOCK_FILE)).then(|| lock(&dir).map_err(not_locked)).transpose()
}

/// Fails if the WAL in `dir` certainly belongs to another member's directory than `root`.
pub fn check_not_shared(fs: &dyn FileSystem, root: &Path, dir: &Path) -> Result<(), LogDirError> {
    match owner::find(fs, root, dir) {
        owner @ Owner::Other(_) => require_owner(&owner, dir, COPY_THE_WAL),
        Owner::ThisOrNone | Owner::Absent { .. } => Ok(()),
    }
}

/// Returns whether `dir` has WAL segments, including those that were set aside as corrupt.
pub fn has_segments(fs: &dyn FileSystem, dir: &Path) -> bool {
    fs.names(dir).iter().any(|name| name.contains(".seg"))
}

const COPY_THE_WAL: &str = "copy the WAL too while the original is stopped, and name that copy in --wal-dir";

fn require_owner(owner: &Owner, dir: &Path, if_copied: &str) -> Result<(), LogDirError> {
    let dir = dir.display();
    Err(LogDirError::Refused(match owner {
        Owner::ThisOrNone => return Ok(()),
        Owner::Other(other) => format!(
            "the WAL in {dir} belongs to {}. If this data directory is a copy, {if_copied}. If it permanently replaces \
             that directory, rename that one first",
            other.display()
        ),
        Owner::Absent { .. } => format!(
            "the WAL in {dir} was last used with another data directory. If this one is a copy, {if_copied}. Only if it \
             was moved and the original is gone, run: rm -f {dir}/{OWNER_FILE} {dir}/{GUARD_FILE}"
        ),
    }))
}

fn not_locked(error: OpenError) -> LogDirError {
    match error {
        OpenError::Io { path, source } => unusable(&path)(source),
        OpenError::Locked { dir } => LogDirError::Refused(format!(
            "--wal-dir {} is in use by another process; give each member its own WAL directory",
            dir.display()
        )),
    }
}

/// The directory of a member that is starting.
struct Member<'a> {
    fs: &'a dyn FileSystem,
    root: PathBuf,
    /// Its `wal` entry.
    inside: PathBuf,
    placement: &'a Placement,
}

impl Member<'_> {
    fn link(&self) -> Option<PathBuf> {
        self.fs.read_link(&self.inside).ok().map(|target| self.root.join(target))
    }

    fn is_linked_by_flag(&self) -> bool {
        self.link().is_some() && self.fs.exists(&self.inside.join(LOCK_FILE))
    }

    fn check_new(&self, wanted: Option<&Path>) -> Result<(), LogDirError> {
        match wanted {
            Some(wanted) if has_files(self.fs, wanted)? => {
                mutant!(self.placement.mutants, EmptyDirectoryTakesWal => return Ok(()));
                Err(LogDirError::Refused(format!(
                    "--wal-dir {} is not empty, but {} has no data; mount the disk of --data-dir, or give this member its \
                     own --wal-dir, or, to start from scratch, move the old WAL aside",
                    wanted.display(),
                    self.root.display()
                )))
            }
            // The link is left over from a start that did not complete the bootstrap.
            None if self.is_linked_by_flag() => self.fs.remove(&self.inside).map_err(unusable(&self.inside)),
            _ => Ok(()),
        }
    }

    fn check_existing(&self, wanted: Option<&Path>) -> Result<(), LogDirError> {
        let fs = self.fs;
        let inside = &self.inside;
        let link = self.link();
        let is_linked = wanted.map_or(!self.is_linked_by_flag(), |wanted| fs.is_same(inside, wanted));
        let named = wanted.filter(|wanted| !is_linked && has_segments(fs, wanted));
        let place = link.as_ref().unwrap_or(inside);
        // An interrupted bootstrap has neither a segment nor a checkpoint.
        let is_missing = !has_segments(fs, inside) && has_files(fs, &self.root.join(CHECKPOINT_DIR))?;
        mutant!(self.placement.mutants, MovedWalNotFound, when is_missing && named.is_some() => let named = None);
        let owner = link.as_ref().map_or(Owner::ThisOrNone, |dir| owner::find(fs, &self.root, dir));
        match named {
            Some(named) if is_missing || !matches!(owner, Owner::ThisOrNone) => return self.check_wal(named, true),
            _ if link.is_none() && wanted.is_none() => return Ok(()),
            _ if is_missing => {
                wanted.map(|wanted| has_files(fs, wanted)).transpose()?;
                return Err(LogDirError::Refused(format!(
                    "this member's WAL is missing from {}; mount the disk of --wal-dir, or set that flag to the directory \
                     that now has its *.seg files; if it is lost, move the data directory aside and start with --replace, \
                     or restore a backup if there is no other member",
                    place.display()
                )));
            }
            _ if is_linked => return link.map_or(Ok(()), |dir| self.check_wal(&dir, false)),
            _ => require_owner(&owner, place, COPY_THE_WAL)?,
        }
        Err(match wanted.filter(|_| !self.is_linked_by_flag()) {
            Some(wanted) => LogDirError::AddedLater { inside: inside.clone(), wanted: wanted.to_owned() },
            None => LogDirError::Refused(format!(
                "this member's WAL is in {0}: start the member with --wal-dir={0}; to use a current copy of the WAL \
                 instead, move the old files aside first",
                place.display()
            )),
        })
    }

    /// Fails unless this member may use the WAL in `dir`. At the recorded location, recovery deals with lost entries.
    fn check_wal(&self, dir: &Path, has_moved: bool) -> Result<(), LogDirError> {
        let Placement { peer_urls, forces_new_cluster, mutants, .. } = self.placement;
        let shown = dir.display();
        match pairing::mismatch(self.fs, &self.root, dir, has_moved) {
            Some(Mismatch::Foreign(other)) => {
                mutant!(mutants, ForeignDirectoryTakesWal => return Ok(()));
                return Err(LogDirError::Refused(format!(
                    "the WAL in {shown} belongs to member {:x} of cluster {:x}, but {} does not; check --data-dir, \
                     --wal-dir and the mounted disks",
                    other.member_id,
                    other.cluster_id,
                    self.root.display()
                )));
            }
            Some(Mismatch::Outdated) => {
                mutant!(mutants, OutdatedWalAdopted => return Ok(()));
                return Err(LogDirError::Refused(format!(
                    "the WAL in {shown} lacks this member's newest writes, so it is probably an old or incomplete copy; \
                     set --wal-dir to the current WAL"
                )));
            }
            None => {}
        }
        let owner = owner::find(self.fs, &self.root, dir);
        mutant!(mutants, CopySharesWal, differs !matches!(owner, Owner::ThisOrNone) => return Ok(()));
        match &owner {
            // Even if this is a copy, it only continues as the same member, with all of its votes and entries.
            Owner::Absent { peer_urls: last }
                if !forces_new_cluster && (last.is_empty() || *last == peer_urls.join(",")) =>
            {
                Ok(())
            }
            _ => require_owner(&owner, dir, COPY_THE_WAL),
        }
    }

    fn record_owner(&self, dir: &Path) -> Result<(), LogDirError> {
        let Placement { wal_dir, peer_urls, .. } = self.placement;
        match owner::record(self.fs, &self.root, dir, &peer_urls.join(","), wal_dir.is_some()) {
            Err(error) if !is_out_of_space(&error) => Err(unusable(dir)(error)),
            _ => Ok(()),
        }
    }

    fn link_to(&self, dir: &Path) -> io::Result<()> {
        let fs = self.fs;
        let inside = &self.inside;
        if fs.is_same(inside, dir) {
            // The process that created the link may have died before it could sync it.
            return fs.sync(&self.root);
        }
        if fs.metadata(inside).is_ok_and(|found| found.is_dir) {
            for name in fs.names(inside).iter().filter(|name| is_bookkeeping(name) || name.ends_with(".spare")) {
                fs.remove(&inside.join(name))?;
            }
            fs.remove(inside)?;
        }
        let relative = path_in_data_dir(fs, &self.root, dir).map(|below| Path::new("..").join(below));
        fs.set_link(relative.as_deref().unwrap_or(dir), inside)
    }
}

/// Returns the path of `dir` within the parent of `root`, which is the directory that operators move and copy.
fn path_in_data_dir(fs: &dyn FileSystem, root: &Path, dir: &Path) -> Option<PathBuf> {
    let root = fs.resolve(root).ok().filter(|root| root.file_stem().is_some_and(|name| name == "member"))?;
    Some(fs.resolve(dir).ok()?.strip_prefix(root.parent()?).ok()?.to_owned())
}

fn is_bookkeeping(name: &str) -> bool {
    [LOCK_FILE, GUARD_FILE, OWNER_FILE, "lost+found"].contains(&name.trim_end_matches(".new"))
}

fn has_files(fs: &dyn FileSystem, dir: &Path) -> Result<bool, LogDirError> {
    match fs.list(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        names => Ok(!names.map_err(unusable(dir))?.iter().all(|name| is_bookkeeping(&name.to_string_lossy()))),
    }
}

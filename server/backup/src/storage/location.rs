//! Refuses local paths at which an archive would be lost with the cluster, or would hold unencrypted data.
//!
//! No archive is created inside a data directory, beneath a mount point of `/etc/fstab` that is not mounted, or after
//! the archive's disk has gone.

use std::fs;
use std::path::{Path, PathBuf, absolute};

use evenkeel::data_dir::layout::MEMBER;
use evenkeel::etcd_data::SNAP_DIR;
use evenkeel_archive::format::HEADS;
use evenkeel_archive::{Error, Result};

use super::local_path;

/// Resolves `..` and the symbolic links of a path that need not exist.
fn resolved(path: &Path) -> PathBuf {
    absolute(path).unwrap_or_default().iter().fold(PathBuf::new(), |above, name| {
        let next = if name == ".." { above.parent().unwrap_or(&above).to_owned() } else { above.join(name) };
        next.canonicalize().unwrap_or(next)
    })
}

/// The mount points in a file with the format of `fstab`, if it is readable.
fn mount_points(file: &str) -> Option<Vec<PathBuf>> {
    let text = fs::read_to_string(file).ok()?;
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    Some(lines.filter_map(|line| Some(line.split_whitespace().nth(1)?.replace("\\040", " ").into())).collect())
}

/// Checks the location of a new archive. An existing one is accepted, because a refusal would end its backups.
pub fn check_archive(url: &str) -> Result<()> {
    local_path(url).filter(|it| !is_archive(it)).map_or(Ok(()), check_new_archive)
}

pub(super) fn is_archive(path: &Path) -> bool {
    path.join(HEADS).exists()
}

pub(super) fn check_new_archive(given: &Path) -> Result<()> {
    let path = resolved(given);
    let given = absolute(given).unwrap_or_default();
    if let Some(data) = path.ancestors().find(|it| it.join(MEMBER).join(SNAP_DIR).exists()) {
        return Err(Error::Refused(format!(
            "{} is a member's data directory, and the archive would be lost with it; set --to to another disk",
            data.display()
        )));
    }
    let Some((expected, mounted)) = mount_points("/etc/fstab").zip(mount_points("/proc/self/mounts")) else {
        return Ok(());
    };
    // Other mount points are not resolved, because their file systems may hang.
    let above = expected.iter().filter(|it| it.has_root() && (path.starts_with(it) || given.starts_with(it)));
    // A chroot has no entry for its root.
    match above.map(|it| resolved(it)).find(|it| it.parent().is_some() && !mounted.contains(it)) {
        Some(missing) => Err(Error::Refused(format!(
            "{} is in /etc/fstab but is not mounted, so the archive would be on the wrong disk; mount it first",
            missing.display()
        ))),
        None => Ok(()),
    }
}

/// Checks the location of a file that is restored from the archive at `url`.
pub fn check_output(url: &str, file: &Path) -> Result<()> {
    match local_path(url).is_some_and(|archive| resolved(file).starts_with(resolved(archive))) {
        true => {
            Err(Error::Refused("the restored file is not encrypted; set --out to a path outside the archive".into()))
        }
        false => Ok(()),
    }
}

//! Keeps a member from bootstrapping an empty cluster when its flags or the directory show that it should have data.

use std::path::Path;

use evenkeel_raft::mutant;
use evenkeel_storage::checkpoint::CHECKPOINT_DIR;
use evenkeel_storage::file_system::FileSystem;
use evenkeel_storage::wal::WAL_DIR;
use evenkeel_storage::wal_dir::{Placement, has_segments};

use super::Host;
use super::layout::{Layout, MEMBER, RESTORING, is_etcds};
use crate::config::{ClusterState, Config};
use crate::etcd_data::{DATABASE, SNAP_DIR};

/// The most entries of a data directory that are searched for a member's files.
const ENTRIES_MAX: usize = 10_000;

/// One start of a member.
#[derive(Clone, Copy)]
pub struct Start<'a> {
    /// The machine.
    pub host: &'a dyn Host,
    /// The member's configuration.
    pub config: &'a Config,
    /// The value of `--wal-dir`.
    pub wal_dir: Option<&'a Path>,
    /// Whether `--import-etcd-data` is set.
    pub import_etcd_data: bool,
}

impl<'a> Start<'a> {
    /// The locations of the member's files.
    pub fn layout(&self) -> Layout<'a> {
        Layout { mutants: self.config.mutants, ..Layout::of(self.host, Path::new(&self.config.data_dir), self.wal_dir) }
    }

    /// The flags that decide which WAL the member may use.
    pub fn placement(&self) -> Placement {
        let mut placement = Placement::at(self.wal_dir);
        placement.peer_urls.clone_from(&self.config.initial_advertise_peer_urls);
        (placement.forces_new_cluster, placement.mutants) = (self.config.force_new_cluster, self.config.mutants);
        placement
    }

    /// Fails, without changing anything, if the member must not start on a directory that is not etcd's.
    pub fn check(&self) -> Result<(), String> {
        let fs = self.host.fs();
        let config = self.config;
        let shown = &config.data_dir;
        let dir = Path::new(&config.data_dir);
        if fs.exists(&dir.join(RESTORING)) {
            return Err(format!(
                "a restore into {shown} has not finished; wait for it, or empty the directory and restore again"
            ));
        }
        // Opening the directory reports missing permissions better.
        let is_denied = |path: &Path| fs.list(path).is_err_and(|it| it.kind() == std::io::ErrorKind::PermissionDenied);
        let member = dir.join(MEMBER);
        if config.initial_cluster_state == ClusterState::New && !has_data(fs, &member) && !is_denied(&member) {
            self.check_bootstrap(dir)?;
        }
        let wal = self.wal_dir.map_or_else(|| member.join(WAL_DIR), Path::to_owned);
        let is_shared = |name: &String| fs.target(&wal.join(name)).is_some_and(|it| !it.is_dir && 1 < it.links);
        if config.force_new_cluster && fs.names(&wal).iter().any(is_shared) {
            return Err(format!(
                "--force-new-cluster would change another directory too, because the files in {} have hard links, as \
                 after `cp -al`; make a real copy with `cp -aL`, and start on that",
                wal.display()
            ));
        }
        // An installer may have created `snap` as an empty directory, which is in the way of the guard file.
        if fs.metadata(&member.join(SNAP_DIR)).is_ok_and(|found| found.is_dir) {
            let _ = fs.remove(&member.join(SNAP_DIR));
        }
        Ok(())
    }

    fn check_bootstrap(&self, dir: &Path) -> Result<(), String> {
        let shown = dir.display();
        let nearby = data_nearby(self.host.fs(), dir);
        mutant!(self.config.mutants, BootstrapsBesideData, differs nearby.is_some() => return Ok(()));
        if let Some(advice) = nearby {
            return Err(format!("data directory {shown} was not used to bootstrap an empty cluster, because {advice}"));
        }
        if self.import_etcd_data {
            mutant!(self.config.mutants, ImportFlagBootstraps => return Ok(()));
            return Err(format!(
                "--import-etcd-data is set, but data directory {shown} has no data to import; check --data-dir and that \
                 its disk is mounted. Remove the flag only if this member has never started"
            ));
        }
        Ok(())
    }
}

/// Returns whether `dir` is like the directory `member` of either program.
fn has_data(fs: &dyn FileSystem, dir: &Path) -> bool {
    // A data directory can have a subdirectory `wal` too, which `--wal-dir` names.
    let wal = dir.join(WAL_DIR);
    let has_wal = || has_segments(fs, &wal) || fs.names(&wal).iter().any(|name| is_etcds(name));
    fs.names(&dir.join(CHECKPOINT_DIR)).iter().any(|name| name.contains(".ckpt"))
        || fs.exists(&dir.join(DATABASE))
        || dir.ends_with(MEMBER) && has_wal()
}

/// Looks for a member's files one level away from where they belong. Returns their location, with advice.
fn data_nearby(fs: &dyn FileSystem, dir: &Path) -> Option<String> {
    if has_data(fs, dir) {
        return Some(format!(
            "it has the files of a directory `{MEMBER}`; --data-dir must name the parent of `{MEMBER}`"
        ));
    }
    fs.list(dir).ok()?.iter().take(ENTRIES_MAX).map(|name| dir.join(name)).find_map(|below| {
        let shown = below.display();
        if has_data(fs, &below.join(MEMBER)) {
            return Some(format!(
                "{shown} is a member's data directory; if it is this member's, set --data-dir={shown}"
            ));
        }
        has_data(fs, &below).then(|| {
            format!(
                "{shown} has a member's files; if you do want an empty cluster, move them out of the data directory"
            )
        })
    })
}

//! Replaces etcd's data directory with Evenkeel's when a member starts on it, and prepares that while etcd still serves.

use std::io;
use std::path::PathBuf;

use evenkeel_raft::mutant;
use futures_core::future::BoxFuture;

use super::layout::{IMPORT, Layout};
use super::staging::{SPARE_BYTES, Staging, prepared_at, require_space};
use super::start::Start;
use crate::config::Config;
use crate::etcd_data::import::{self, ImportError, Imported};
use crate::etcd_data::source::{Database, EtcdDirectory};
use crate::etcd_data::{Files, SNAP_DIR, verify};
use crate::release::Version;

/// The file in `member` that records the cluster version at the time of the import.
pub const ETCD_VERSION: &str = "etcd-version";

/// etcd's locked directory.
pub struct Pending<'a> {
    start: Start<'a>,
    layout: Layout<'a>,
    files: Box<dyn Files + Send>,
}

/// A completed import.
pub struct Completed {
    /// What etcd's directory contained.
    pub source: EtcdDirectory,
    /// What it has become.
    pub imported: Imported,
    /// Whether a prepared directory was used.
    pub was_prepared: bool,
    /// The directory that now has etcd's files.
    pub kept: PathBuf,
}

impl<'a> Pending<'a> {
    /// Locks the data directory if it is etcd's. Also completes an import that a crash has interrupted.
    pub fn find(start: Start<'a>) -> Result<Option<Pending<'a>>, String> {
        let fs = start.host.fs();
        let layout = start.layout();
        mutant!(layout.mutants, ImportNotResumed, when !layout.is_etcds(), differs layout.has_sibling(IMPORT) =>
            return Ok(None));
        layout.finish()?;
        // Only etcd has a directory of this name.
        let snap = layout.member.join(SNAP_DIR);
        if let Err(error) = fs.list(&snap)
            && error.kind() == io::ErrorKind::PermissionDenied
            && (start.import_etcd_data || fs.exists(&snap))
        {
            return Err(format!(
                "cannot read {}: {error}; check its owner and permissions. Nothing was changed",
                snap.display()
            ));
        }
        if !layout.is_etcds() {
            return Ok(None);
        }
        let files = start.host.etcd_files(&layout, true).map_err(|why| not_imported(start.config, &why))?;
        Ok(Some(Pending { start, layout, files }))
    }

    /// Replaces the directory with Evenkeel's. Clients wait for this, so the box keeps its code in this crate, which is
    /// compiled for speed.
    pub fn run(self) -> BoxFuture<'a, Result<Completed, String>> {
        Box::pin(self.replace())
    }

    async fn replace(self) -> Result<Completed, String> {
        let config = self.start.config;
        let prepared = prepared_at(&self.layout);
        let source = EtcdDirectory::read(config, &*self.files, prepared.unwrap_or(u64::MAX));
        let source = source.map_err(|why| not_imported(config, &why))?;
        let is_allowed = source.is_restored || self.start.import_etcd_data;
        mutant!(config.mutants, ImportsWithoutFlag, differs !is_allowed => let is_allowed = true);
        if !is_allowed {
            return Err(not_imported(
                config,
                "to continue as the same member, start Evenkeel once with --import-etcd-data. This member then serves \
                 only together with other members that run Evenkeel. `evenkeel util preflight` checks beforehand \
                 whether the cluster can move",
            ));
        }
        let mut was_prepared = prepared.is_some();
        let (_lock, imported) = loop {
            match self.stage(&source, was_prepared).await {
                Ok(staged) => break staged,
                Err(ImportError::Unprepared(reason) | ImportError::Disk(reason)) if was_prepared => {
                    tracing::warn!(
                        reason,
                        "the prepared directory cannot be used; importing the database file instead"
                    );
                    was_prepared = false;
                }
                Err(ImportError::Disk(why)) => {
                    let dir = self.layout.sibling(IMPORT);
                    return Err(not_imported(config, &format!("cannot write {}: {why}", dir.display())));
                }
                Err(error) => return Err(not_imported(config, &error.to_string())),
            }
        };
        Ok(Completed { source, imported, was_prepared, kept: self.layout.commit(IMPORT)? })
    }

    /// Writes Evenkeel's directory under another name.
    async fn stage(&self, source: &EtcdDirectory, is_prepared: bool) -> Result<(Staging<'_>, Imported), ImportError> {
        tracing::info!(is_prepared, is_restored = source.is_restored, "importing etcd's data directory");
        let staging = Staging::open(&self.layout, is_prepared).map_err(ImportError::Unprepared)?;
        let filled = staging.fill(Box::pin(async {
            let imported = import::import(self.start.config, source, &staging.disk, is_prepared).await?;
            let record = |it: Version| self.layout.fs().set_text(&staging.dir.join(ETCD_VERSION), &it.to_string());
            held_version(source).map_or(Ok(()), record).map_err(|error| ImportError::Disk(error.to_string()))?;
            Ok(imported)
        }));
        let imported = filled.await.inspect_err(|_| staging.discard())?;
        Ok((staging, imported))
    }
}

fn not_imported(config: &Config, why: &str) -> String {
    format!("data directory {} was written by etcd and has not been modified: {why}", config.data_dir)
}

/// The cluster version of a live cluster, once etcd has decided it.
pub fn held_version(source: &EtcdDirectory) -> Option<Version> {
    source.cluster.version.filter(|version| !source.is_restored && Version::LOWEST < *version)
}

/// Copies `backup`, a file of `bytes`, into the staging directory. `verify_file` has the last word on the result.
pub async fn prepare(
    config: &Config,
    layout: &Layout<'_>,
    (backup, bytes): (Database, u64),
    verify_file: impl FnOnce() -> Result<(), String>,
) -> Result<Imported, String> {
    let shown = layout.data_dir().display();
    layout.finish()?;
    if !layout.is_etcds() {
        return Err(format!("{shown}: it is not a data directory of etcd"));
    }
    let files = layout.host.etcd_files(layout, false)?;
    let live = EtcdDirectory::read_live(config, &*files, backup);
    let live = live.and_then(|live| verify::compare_with_live(&live.database, &*files).map(|()| live));
    let live = live.map_err(|why| format!("{shown}: it cannot be imported with this snapshot file: {why}"))?;
    // Emptying the directory frees the space of an earlier preparation.
    let staging = Staging::open(layout, false)?;
    let prepared = async {
        require_import_space(layout, bytes)?;
        let filled = staging.fill(Box::pin(import::prepare(config, &live, &staging.disk))).await;
        let imported = verify_file().and(filled.map_err(|error| error.to_string()))?;
        staging.mark_prepared(live.database.index).map(|()| imported).map_err(|error| error.to_string())
    };
    prepared.await.inspect_err(|_| staging.discard())
}

/// Fails unless an import of `bytes` fits beside a running etcd. Returns the free space on the disk of the WAL.
pub fn require_import_space(layout: &Layout<'_>, bytes: u64) -> Result<u64, String> {
    let values = layout.wal_dir.as_ref().unwrap_or(&layout.member);
    let free = require_space(layout.fs(), values, "the import", bytes + SPARE_BYTES)?;
    // This is an estimate for the checkpoint, which has the keys but no values.
    require_space(layout.fs(), &layout.member, "the import", bytes / 2).map(|_| free)
}

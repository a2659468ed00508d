//! Imports etcd's data directory when the server starts on one.
//!
//! `evenkeel::etcd_data` converts the data. This module supplies the file system: etcd's [`files`] and locks, the
//! [`staging`] directory, and the exchange of the directories in [`layout`]. The `util` commands use them too.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "runs before the member has a disk")]

pub mod bulk;
pub mod files;
pub mod layout;
pub mod staging;

use std::fs;
use std::path::Path;
use std::time::Instant;

use evenkeel::etcd_data::SNAP_DIR;
use evenkeel::etcd_data::import::{ImportError, Imported, import, take_over};
use evenkeel::etcd_data::source::EtcdDirectory;
use evenkeel::flags::Settings;
use evenkeel::release::{Release, Version};
use evenkeel_storage::wal::WAL_DIR;

use files::EtcdFiles;
use layout::{IMPORT, KEPT_ETCD, Layout};
use staging::Staging;

/// The file in `member` that records the cluster version at the time of the import.
const ETCD_VERSION: &str = "etcd-version";

fn layout(settings: &Settings) -> Layout {
    Layout::of(Path::new(&settings.config.data_dir), settings.wal_dir.as_deref().map(Path::new))
}

fn not_imported(settings: &Settings, why: &str) -> String {
    format!("data directory {} was written by etcd and has not been modified: {why}", settings.config.data_dir)
}

/// etcd's locked directory.
pub struct Pending {
    layout: Layout,
    files: EtcdFiles,
}

impl Pending {
    /// Locks the data directory if it is etcd's. Also completes an import that a crash has interrupted.
    pub fn find(settings: &Settings) -> Result<Option<Pending>, String> {
        let layout = layout(settings);
        layout.finish().map_err(|error| unfinished(&layout, &error))?;
        // Only etcd has a directory of this name.
        let snap = layout.member.join(SNAP_DIR);
        if let Err(error) = fs::read_dir(&snap)
            && error.kind() == std::io::ErrorKind::PermissionDenied
            && (settings.import_etcd_data || snap.is_dir())
        {
            return Err(format!(
                "cannot read {}: {error}; check its owner and permissions. Nothing was changed",
                snap.display()
            ));
        }
        if !layout.is_etcds() {
            return Ok(None);
        }
        let files = EtcdFiles::lock(&layout).map_err(|why| not_imported(settings, &why))?;
        Ok(Some(Pending { layout, files }))
    }

    /// Replaces the directory with Evenkeel's.
    pub async fn run(self, settings: &Settings) -> Result<(), String> {
        let (began, layout) = (Instant::now(), &self.layout);
        let (source, staging, Imported { state, warnings }) =
            self.stage(settings).await.map_err(|why| not_imported(settings, &why))?;
        let switched = take_over(settings.config.mutants, &layout.switch(IMPORT)).await;
        switched.map_err(|error| format!("cannot replace {}: {error}", layout.member.display()))?;
        let kept = layout.finish().map_err(|error| unfinished(layout, &error))?.unwrap_or_default();
        drop(staging);
        warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        if let Some(target) = fs::read_link(kept.join(WAL_DIR)).ok().filter(|_| layout.wal_dir.is_none()) {
            tracing::warn!(
                "etcd's member/wal was a link to {}, but the new WAL is in the data directory; use --wal-dir to put it elsewhere",
                target.display()
            );
        }
        let next = match (source.is_restored, held_version(&source)) {
            (true, _) => "Delete etcd's files when you no longer need them",
            (false, Some(_)) => {
                "When all members have moved, delete etcd's files and restart, which lets the cluster version rise"
            }
            (false, None) => {
                "etcd had not decided the cluster version yet, so it can rise at once; set --release-level if an older \
                 etcd must be able to return. Delete etcd's files when all members have moved"
            }
        };
        tracing::info!(
            local_member_id = format!("{:x}", source.log.ids.member),
            cluster_id = format!("{:x}", source.log.ids.cluster),
            revision = state.store.revision().0,
            keys = state.store.key_count(),
            committed_index = source.committed,
            last_index = source.log.last(),
            took = ?began.elapsed(),
            kept_in = %kept.display(),
            "imported etcd's data directory. {next}. Never put them back; to return to etcd, run `evenkeel util export-etcd`"
        );
        Ok(())
    }

    /// Writes Evenkeel's directory under another name.
    async fn stage(&self, settings: &Settings) -> Result<(EtcdDirectory, Staging<'_>, Imported), String> {
        let (config, mut prepared) = (&settings.config, staging::prepared_at(&self.layout));
        let source = EtcdDirectory::read(config, &self.files, prepared.unwrap_or(u64::MAX))?;
        if !source.is_restored && !settings.import_etcd_data {
            return Err(
                "to continue as the same member, start Evenkeel once with --import-etcd-data. This member then \
                        serves only together with other members that run Evenkeel. `evenkeel util preflight` checks \
                        beforehand whether the cluster can move"
                    .into(),
            );
        }
        loop {
            let is_prepared = prepared.take().is_some();
            tracing::info!(is_prepared, is_restored = source.is_restored, "importing etcd's data directory");
            let staged = async {
                let staging = Staging::open(&self.layout, is_prepared).map_err(ImportError::Unprepared)?;
                let filled = staging.fill(async |disk| {
                    let imported = import(config, &source, disk, is_prepared).await?;
                    record_version(&source, &staging.dir).map_err(|error| ImportError::Disk(error.to_string()))?;
                    Ok(imported)
                });
                match filled.await {
                    Ok(imported) => Ok((staging, imported)),
                    Err(error) => {
                        staging.discard();
                        Err(error)
                    }
                }
            };
            match staged.await {
                Ok((staging, imported)) => return Ok((source, staging, imported)),
                Err(ImportError::Unprepared(reason)) if is_prepared => {
                    tracing::warn!(
                        reason,
                        "the prepared directory cannot be used; importing the database file instead"
                    );
                }
                Err(ImportError::Disk(why)) => {
                    return Err(format!("cannot write {}: {why}", self.layout.sibling(IMPORT).display()));
                }
                Err(error) => return Err(error.to_string()),
            }
        }
    }
}

fn unfinished(layout: &Layout, error: &std::io::Error) -> String {
    format!("cannot move the old files beside {} aside: {error}; fix that and start again", layout.member.display())
}

/// The cluster version of a live cluster, once etcd has decided it.
fn held_version(source: &EtcdDirectory) -> Option<Version> {
    source.cluster.version.filter(|version| !source.is_restored && Version::LOWEST < *version)
}

fn record_version(source: &EtcdDirectory, member: &Path) -> std::io::Result<()> {
    match held_version(source) {
        Some(version) => fs::write(member.join(ETCD_VERSION), format!("{version}\n")),
        None => Ok(()),
    }
}

/// Chooses the release level. While etcd's files are kept, a member stays at etcd's version unless `--release-level`
/// is set. Otherwise the cluster version would rise as soon as the last member has moved, and that etcd could not return.
pub fn release(settings: &Settings) -> Release {
    let (layout, wanted) = (layout(settings), settings.config.release);
    let file = layout.member.join(ETCD_VERSION);
    let Some(version) = fs::read_to_string(&file).ok().and_then(|text| text.trim().parse().ok()) else { return wanted };
    let kept = Release::turned_on_by(Some(version));
    if wanted <= kept {
        return wanted;
    }
    if settings.has_release_level || !layout.has_sibling(KEPT_ETCD) {
        // The cluster version may rise now, so the old one must not apply again.
        let _ = fs::remove_file(file);
        return wanted;
    }
    tracing::info!(
        "running at release level {kept}, so that etcd {kept} can return. To end that, delete {}* and restart",
        layout.sibling(KEPT_ETCD).display()
    );
    kept
}

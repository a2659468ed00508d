//! The real machine on which `evenkeel_server::data_dir` imports and exports, and what the server logs about an import.
//!
//! [`files`] opens and locks etcd's files, and [`bulk`] has the threads. The `util` commands use them too.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "runs before the member has a disk")]

pub mod bulk;
pub mod files;

use std::path::Path;
use std::time::Instant;
use std::{fs, io};

use crate::flags::Settings;
use evenkeel_server::data_dir::import::{Completed, ETCD_VERSION, Pending, held_version};
use evenkeel_server::data_dir::layout::{KEPT_ETCD, Layout};
use evenkeel_server::data_dir::start::Start;
use evenkeel_server::data_dir::{Host, Writeback};
use evenkeel_server::etcd_data::Files;
use evenkeel_server::etcd_data::import::Imported;
use evenkeel_server::release::Release;
use evenkeel_storage::file_system::FileSystem;
use evenkeel_storage::real::FILE_SYSTEM;
use evenkeel_storage::wal::WAL_DIR;

use files::EtcdFiles;

/// This machine.
pub struct RealHost;

impl Host for RealHost {
    fn fs(&self) -> &dyn FileSystem {
        FILE_SYSTEM
    }

    fn etcd_files(&self, layout: &Layout<'_>, lock: bool) -> Result<Box<dyn Files + Send>, String> {
        Ok(Box::new(if lock { EtcdFiles::lock(layout)? } else { EtcdFiles::live(layout) }))
    }

    fn write_back(&self, member: &Path) -> io::Result<Writeback> {
        bulk::write_back(member)
    }
}

/// The start of a member on this machine.
pub fn start(settings: &Settings) -> Start<'_> {
    let wal_dir = settings.wal_dir.as_deref().map(Path::new);
    let import_etcd_data = settings.import_etcd_data;
    Start { host: &RealHost, config: &settings.config, wal_dir, import_etcd_data }
}

/// Imports etcd's directory, and logs the outcome.
pub async fn run(etcd: Pending<'_>, settings: &Settings) -> Result<(), String> {
    let began = Instant::now();
    let layout = start(settings).layout();
    let Completed { source, imported: Imported { state, warnings }, was_prepared, kept } = etcd.run().await?;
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
        was_prepared,
        took = ?began.elapsed(),
        kept_in = %kept.display(),
        "imported etcd's data directory. {next}. Never put them back; to return to etcd, run `evenkeel util export-etcd`"
    );
    Ok(())
}

/// Chooses the release level. While etcd's files are kept, a member stays at etcd's version unless `--release-level`
/// is set. Otherwise the cluster version would rise as soon as the last member has moved, and that etcd could not return.
pub fn release(settings: &Settings) -> Release {
    let layout = start(settings).layout();
    let wanted = settings.config.release;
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

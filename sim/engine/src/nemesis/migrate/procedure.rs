//! An operator who follows the migration guide carelessly: steps are skipped and repeated, and paths are wrong.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use evenkeel::data_dir::layout::{IMPORT, KEPT_ETCD};
use evenkeel::data_dir::{Host, export, import};
use evenkeel::etcd_data::export::Export;
use evenkeel::etcd_data::source::Database;
use evenkeel::etcd_data::{DATABASE, SNAP_DIR};
use evenkeel::offline::Directory;
use evenkeel::offline::check::Verdict;
use evenkeel_disk_model::Image;
use evenkeel_storage::file_system::FileSystem;
use evenkeel_storage::wal::{END_FILE, segment_path};
use evenkeel_storage::wal_dir;

use super::machine::{CRASHES_MAX, Flags, Images, Machine, Outcome};
use crate::nemesis::recover::require;

/// The result of an import.
pub struct Converted {
    pub files: Images,
    /// Whether a power loss would bring etcd's directory back.
    pub is_unsynced: bool,
    pub directory: Directory,
}

impl Machine<'_> {
    /// Replaces etcd's files, as a running etcd does over time.
    pub fn install_etcd(&self, files: &BTreeMap<String, Bytes>) -> Outcome {
        self.fs().remove_all(&self.flags.member().join(SNAP_DIR))?;
        let mut images = Images::new();
        files.iter().for_each(|(path, bytes)| images.entry(path.clone()).or_default().write(0, bytes));
        self.install(images)
    }

    /// Runs `util export-etcd` until it succeeds, and then once more.
    pub async fn export(&self, export: &Export) -> Outcome {
        for attempt in 0..=CRASHES_MAX + 1 {
            self.may_crash(attempt, 45);
            let exported = self.export_once(export).await;
            if !self.has_crashed() {
                if !exported? {
                    self.tree.lose_power(&|| false);
                    break;
                }
            } else if self.one_in(3, "start-during-export") {
                let started = self.start(&Flags { import_etcd_data: false, ..self.flags.clone() }).await;
                require(started.is_err() == self.layout().is_etcds(), || {
                    format!("a start during an export: {started:?}")
                })?;
            }
        }
        let leftover = self.fs().exists(&self.flags.wal().join(wal_dir::GUARD_FILE));
        Ok(require(self.layout().is_etcds() && !leftover, || "etcd cannot start on the exported directory".into())?)
    }

    /// Returns false if there was nothing to export.
    async fn export_once(&self, export: &Export) -> Outcome<bool> {
        let Some(layout) = export::find(self, self.flags.data_dir())? else { return Ok(false) };
        wal_dir::claim(&self.tree, &layout.member, |dir| self.tree.open_unsynced(dir))?;
        Ok(export::run(&layout, export, &mut |_| {}).await.map(|_| true)?)
    }

    /// Runs `util prepare-import` once or twice, without repeating it after a crash. Its files may then decay.
    pub async fn prepare(&self, backup: &Bytes) -> Outcome {
        for _ in 0..=u32::from(self.one_in(4, "prepare-twice")) {
            let layout = self.layout();
            let is_full = self.one_in(8, "prepare-without-space");
            let backup = (Database::read(Arc::new(backup.clone()))?, backup.len() as u64);
            self.tree.set_free_bytes(if is_full { backup.1 } else { u64::MAX });
            self.may_crash(0, 150);
            let prepared = import::prepare(&self.flags.config, &layout, backup, || Ok(())).await.map(drop);
            match prepared {
                _ if self.has_crashed() => {}
                Err(why) if is_full && why.contains("free up space") => {}
                prepared => prepared.and(require(!is_full, || "a preparation fills etcd's disk".into()))?,
            }
        }
        self.tree.lose_power(&|| false);
        if self.one_in(2, "prepared-file-decays") { self.corrupt_prepared() } else { Ok(()) }
    }

    fn corrupt_prepared(&self) -> Outcome {
        let dir = self.layout().sibling(IMPORT);
        let mut files = vec![END_FILE.to_owned()];
        for part in ["wal", "checkpoint"] {
            files.extend(self.fs().names(&dir.join(part)).iter().map(|name| format!("{part}/{name}")));
        }
        // Recovery does not read the segments with the values, so they are chosen most often.
        files.resize(4 * files.len(), segment_path(1));
        let path = dir.join(&files[self.below("decayed-file", files.len() as u64) as usize]);
        let (mut image, mut byte): (Image, _) = (self.tree.image(&path).unwrap_or_default(), [0]);
        // Most of a segment is unused, so low offsets are more likely.
        let offset = self.below("decayed-byte", image.len().clamp(1, 1024 << self.below("decayed-range", 3).pow(3)));
        if !image.read(offset, &mut byte) {
            return Ok(());
        }
        match self.below("decay", 8) {
            0 => return Ok(self.tree.remove(&path)?),
            1 => image.set_len(offset),
            _ => image.write(offset, &[byte[0] ^ (1 << (offset % 8))]),
        }
        Ok(self.tree.put(&path, image)?)
    }

    /// Starts Evenkeel on etcd's directory, after some attempts with wrong flags.
    pub async fn import(&mut self) -> Outcome<Converted> {
        let database = self.tree.image(&self.flags.member().join(DATABASE))?;
        self.name_wrong_directory().await?;
        if self.flags.import_etcd_data && self.one_in(4, "import-without-flag") {
            let flags = Flags { import_etcd_data: false, ..self.flags.clone() };
            self.is_refused(&flags, "on etcd's directory without --import-etcd-data", "has not been modified").await?;
        }
        if self.flags.wal_dir.is_some() && self.one_in(4, "import-without-wal-dir") {
            self.is_refused(&self.flags.at(self.flags.data_dir(), None), "without etcd's WAL", "no WAL file").await?;
        }
        let was_prepared = self.layout().has_sibling(IMPORT);
        self.start(&self.flags).await?;
        let kept = self.tree.image(&self.layout().sibling(KEPT_ETCD).join(DATABASE));
        require(kept.is_ok_and(|kept| kept == database), || {
            "etcd's files are not in member.etcd after the import".into()
        })?;
        let files = self.files(&self.flags);
        let disk = self.tree.open_unsynced(&self.flags.member())?;
        let directory = Directory::read(disk).await?;
        if was_prepared {
            let report = directory.check(|_| {}).await?;
            require(report.verdict == Verdict::Intact, || {
                format!("the imported data is corrupt: {:?}", report.problems)
            })?;
        }
        self.tree.lose_power(&|| false);
        let is_unsynced = self.layout().is_etcds();
        if !is_unsynced {
            require(files == self.files(&self.flags), || "a power loss after the import changes its files".into())?;
            self.flags.import_etcd_data = self.one_in(2, "import-flag-left-on");
            self.relocate(true).await?;
        }
        Ok(Converted { files, is_unsynced, directory })
    }

    /// Sometimes starts the member one level above or below its data directory, or on an empty one.
    pub async fn name_wrong_directory(&self) -> Outcome {
        let plain = Flags { import_etcd_data: false, ..self.flags.clone() };
        if self.one_in(4, "parent-directory") {
            let flags = plain.at(plain.data_dir().parent().expect("it is in a volume"), None);
            let advice = format!("--data-dir={}", plain.config.data_dir);
            self.is_refused(&flags, "on the parent of its data directory", &advice).await?;
        }
        if self.one_in(4, "member-directory") {
            self.is_refused(&plain.at(&plain.member(), None), "on its directory `member`", "the parent").await?;
        }
        if self.flags.import_etcd_data && self.one_in(4, "import-of-empty-directory") {
            let mut flags = self.flags.at(&self.new_path()?, None);
            self.is_refused(&flags, "on an empty directory with --import-etcd-data", "no data to import").await?;
            flags.config.initial_cluster_state = evenkeel::config::ClusterState::Existing;
            self.start(&flags).await?;
        }
        Ok(())
    }
}

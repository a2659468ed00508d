//! `snapshot restore`: the data are made beside their place, and get their name when they are whole.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use clap::ArgAction;
use evenkeel::config::{Config, DEFAULT_PEER_URL};
use evenkeel::env::address;
use evenkeel::restore::{Options, RestoreError, Restored, restore};
use evenkeel_storage::Disk;
use evenkeel_storage::real::RealDisk;
use evenkeel_storage::wal::WAL_DIR;

use super::file::BackupFile;
use super::tell;
use crate::process::flags::{go, urls};

/// In a data directory, until it is restored. No member starts beside it: it would found an empty cluster.
pub const UNFINISHED: &str = "member.restoring";

#[derive(clap::Args)]
pub struct Restore {
    /// The backup.
    file: PathBuf,
    /// Where the data go; empty or absent [default: NAME.etcd]
    #[arg(long)]
    data_dir: Option<String>,
    /// This member's name.
    #[arg(long, default_value = "default")]
    name: String,
    /// All members of the new cluster, as NAME=URL,... [default: this member alone]
    #[arg(long)]
    initial_cluster: Option<String>,
    /// Tells clusters with equal URLs apart.
    #[arg(long, default_value = "etcd-cluster")]
    initial_cluster_token: String,
    /// Where the others reach this member [default: as in --initial-cluster, else port 2380 of localhost]
    #[arg(long)]
    initial_advertise_peer_urls: Option<String>,
    /// Go on so many revisions later, so that no client sees a revision twice. For Kubernetes: 1000000000.
    #[arg(long, default_value_t)]
    bump_revision: u64,
    /// Compact all history, so that watchers list anew. Goes with --bump-revision.
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_value_t)]
    #[arg(default_missing_value = "true", value_parser = boolean, value_name = "BOOL")]
    mark_compacted: bool,
    /// Take a file without a SHA-256, such as member/snap/db of a stopped etcd.
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_value_t)]
    #[arg(default_missing_value = "true", value_parser = boolean, value_name = "BOOL")]
    skip_hash_check: bool,
    /// Where the log goes, as the member will be told; empty or absent [default: in the data directory]
    #[arg(long)]
    wal_dir: Option<String>,
    /// Accepted, no effect.
    #[arg(long, hide = true)]
    initial_memory_map_size: Option<u64>,
}

fn boolean(text: &str) -> Result<bool, &'static str> {
    go::boolean(text).ok_or("write true or false")
}

impl Restore {
    /// What is wrong with the flags alone.
    pub fn contradiction(&self) -> Option<&'static str> {
        ((0 < self.bump_revision) != self.mark_compacted)
            .then_some("--mark-compacted required if --bump-revision > 0, and allowed only then")
    }

    /// `--wal-dir`, unless the log comes to lie there anyway.
    fn log_apart(&self, directory: &Path) -> Option<PathBuf> {
        let usual = std::path::absolute(directory.join("member").join(WAL_DIR)).ok();
        std::path::absolute(self.wal_dir.as_ref()?).ok().filter(|dir| Some(dir) != usual.as_ref())
    }

    /// Leaves nothing in `log` when it fails.
    async fn fill(
        &self,
        config: &Config,
        file: &BackupFile,
        mut disk: RealDisk,
        log: Option<&Path>,
    ) -> Result<Restored, RestoreError> {
        let existed = log.is_some_and(Path::exists);
        disk.place_log(log).map_err(|error| RestoreError::Config(error.to_string()))?;
        let disk: Arc<dyn Disk> = Arc::new(disk);
        let options = Options { skip_hash_check: self.skip_hash_check, bump_revision: self.bump_revision };
        let restored = restore(config, &disk, file, options).await;
        drop(disk);
        // It had no files before.
        if let (Err(_), Some(log)) = (&restored, log) {
            fs::read_dir(log).into_iter().flatten().flatten().for_each(|file| drop(fs::remove_file(file.path())));
            if !existed {
                let _ = fs::remove_dir(log);
            }
        }
        restored
    }

    fn config(&self) -> Result<Config, String> {
        let own = self.initial_advertise_peer_urls.as_deref().unwrap_or(DEFAULT_PEER_URL);
        let own = urls::list("initial-advertise-peer-urls", own).map_err(|refusal| refusal.message)?;
        let initial_cluster = match &self.initial_cluster {
            Some(text) => urls::cluster(text).map_err(|refusal| refusal.message)?,
            None => vec![(self.name.clone(), own.clone())],
        };
        if let Some(told) = &self.initial_advertise_peer_urls
            && let Some((name, _)) =
                initial_cluster.iter().find(|(name, urls)| *name != self.name && address::overlap(urls, &own))
        {
            return Err(format!("--initial-cluster has {told} for member {name:?}, but --name is {:?}", self.name));
        }
        if let Some(told) = &self.initial_advertise_peer_urls
            && initial_cluster.iter().any(|(name, urls)| *name == self.name && !address::same(urls, &own))
        {
            // No error: one may be a name for the other.
            tell(&format!(
                "Warning: the others will seek this member where --initial-cluster says, which is not {told}"
            ));
        }
        Ok(Config {
            data_dir: self
                .data_dir
                .clone()
                .filter(|dir| !dir.is_empty())
                .unwrap_or_else(|| format!("{}.etcd", self.name)),
            name: self.name.clone(),
            initial_cluster,
            initial_cluster_token: self.initial_cluster_token.clone(),
            ..Config::default()
        })
    }

    /// Leaves whole data, or none.
    pub async fn run(&self) -> Result<(), String> {
        let config = self.config()?;
        let file = BackupFile::open(&self.file, if self.skip_hash_check { 2 } else { 3 })?;
        let (shown, directory) = (&config.data_dir, Path::new(&config.data_dir));
        let existed = match fs::read_dir(directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => false,
            // A volume of its own is as empty as it gets.
            Ok(mut names) => names
                .all(|it| it.is_ok_and(|it| it.file_name() == "lost+found"))
                .then_some(true)
                .ok_or_else(|| format!("data-dir {shown:?} not empty; move it aside, or choose another --data-dir"))?,
            Err(error) => return Err(format!("data-dir {shown:?} could not be read: {error}")),
        };
        let unfinished = directory.join(UNFINISHED);
        let disk = RealDisk::open(&unfinished, false).map_err(|error| error.to_string())?;
        let restored = self.fill(&config, &file, disk, self.log_apart(directory).as_deref()).await;
        let Restored { ids, revision, keys, warnings } = restored.map_err(|error| {
            let _ =
                fs::remove_dir_all(&unfinished).and_then(|()| if existed { Ok(()) } else { fs::remove_dir(directory) });
            match error {
                RestoreError::Backup(fault) => format!("{}: {fault}", self.file.display()),
                RestoreError::Disk(why) => format!("data-dir {shown:?}: {why}"),
                RestoreError::Config(why) => why,
            }
        })?;
        let named =
            fs::rename(&unfinished, directory.join("member")).and_then(|()| fs::File::open(directory)?.sync_all());
        named.map_err(|error| format!("data-dir {shown:?}: {error}"))?;
        warnings.iter().for_each(|warning| tell(&format!("Warning: {warning}")));
        let (member, cluster) = (ids.member, ids.cluster);
        tell(&format!(
            "restored snapshot into {shown}: {keys} keys at revision {revision}, member {member:x} of cluster {cluster:x}"
        ));
        Ok(())
    }
}

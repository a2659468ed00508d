//! `util snapshot restore`. The data is written to a temporary directory, which is renamed to `member` once it is
//! complete.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use crate::cli::progress::{Progress, ProgressFile};
use crate::flags::{go, urls};
use clap::ArgAction;
use evenkeel_server::config::{Config, DEFAULT_PEER_URL};
use evenkeel_server::data_dir::layout::RESTORING;
use evenkeel_server::data_dir::staging::write_durably;
use evenkeel_server::member::address;
use evenkeel_server::restore::{Options, RestoreError, Restored, restore};
use evenkeel_storage::Disk;
use evenkeel_storage::real::RealDisk;
use evenkeel_storage::wal::WAL_DIR;

use super::print_stderr;
use crate::import_staging::{RealHost, bulk};

#[derive(clap::Args)]
pub struct Restore {
    /// Path to the snapshot file.
    file: PathBuf,
    /// Path to the data directory to create; must be empty or not exist [default: NAME.etcd]
    #[arg(long)]
    data_dir: Option<String>,
    /// Human-readable name of this member.
    #[arg(long, default_value = "default")]
    name: String,
    /// All members of the new cluster, as NAME=URL,... [default: only this member]
    #[arg(long)]
    initial_cluster: Option<String>,
    /// Token from which the new cluster ID and member IDs are derived. It distinguishes clusters that have the same
    /// URLs.
    #[arg(long, default_value = "etcd-cluster")]
    initial_cluster_token: String,
    /// Comma-separated peer URLs of this member [default: as in --initial-cluster, otherwise port 2380 on localhost]
    #[arg(long)]
    initial_advertise_peer_urls: Option<String>,
    /// Add this number to the restored revision, so that clients never see a revision reused. Requires
    /// --mark-compacted. For Kubernetes, use 1000000000.
    #[arg(long, default_value_t)]
    bump_revision: u64,
    /// Mark all history as compacted, so that watchers have to list again. Required with --bump-revision, and allowed
    /// only with it.
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_value_t)]
    #[arg(default_missing_value = "true", value_parser = boolean, value_name = "BOOL")]
    mark_compacted: bool,
    /// Do not verify the file's SHA-256 hash. Required for a file that has none, such as member/snap/db of a stopped
    /// etcd.
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_value_t)]
    #[arg(default_missing_value = "true", value_parser = boolean, value_name = "BOOL")]
    skip_hash_check: bool,
    /// Path to a separate WAL directory; must be empty or not exist. Start the member with the same --wal-dir [default:
    /// inside the data directory]
    #[arg(long)]
    wal_dir: Option<String>,
    /// Accepted for compatibility with etcdutl. No effect.
    #[arg(long, hide = true)]
    initial_memory_map_size: Option<u64>,
}

fn boolean(text: &str) -> Result<bool, &'static str> {
    go::boolean(text).ok_or("write true or false")
}

impl Restore {
    /// The error message if the flags conflict with each other.
    pub fn contradiction(&self) -> Option<&'static str> {
        ((0 < self.bump_revision) != self.mark_compacted)
            .then_some("--mark-compacted required if --bump-revision > 0, and allowed only then")
    }

    /// `--wal-dir` as an absolute path, unless it names the default location of the WAL.
    fn separate_wal_dir(&self, directory: &Path) -> Option<PathBuf> {
        let usual = std::path::absolute(directory.join("member").join(WAL_DIR)).ok();
        std::path::absolute(self.wal_dir.as_ref()?).ok().filter(|dir| Some(dir) != usual.as_ref())
    }

    /// Restores the snapshot to `disk`. On failure, it removes the files that it wrote to the WAL directory `log`.
    async fn fill(
        &self,
        config: &Config,
        file: &ProgressFile,
        (mut disk, unfinished): (RealDisk, &Path),
        log: Option<&Path>,
    ) -> Result<Restored, RestoreError> {
        let verifier = (!self.skip_hash_check).then(|| bulk::verify(file)).transpose()?;
        let existed = log.is_some_and(Path::exists);
        disk.place_log(log).map_err(|error| RestoreError::Config(error.to_string()))?;
        let disk: Arc<dyn Disk> = Arc::new(disk);
        let options = Options { skip_hash_check: true, bump_revision: self.bump_revision };
        let restoring =
            write_durably(&RealHost, unfinished, async move { restore(config, &disk, file, options).await });
        let restored = restoring.await.unwrap_or_else(|error| Err(RestoreError::Disk(error.to_string())));
        // A wrong hash explains any other error.
        let restored = verifier.map_or(Ok(()), |wait| wait()).map_err(RestoreError::from).and(restored);
        // The directory had no files before the restore, so all of them can be removed.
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
            // This is only a warning, because one URL may be a DNS name for the other.
            print_stderr(&format!(
                "Warning: other members will connect to this member at its URL in --initial-cluster, which differs \
                 from {told}"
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

    /// Restores the snapshot. The result is either a complete data directory or none.
    pub async fn run(&self) -> Result<(), String> {
        let config = self.config()?;
        let file = ProgressFile::backup(&self.file, Progress::on_terminal("restoring"), 1)?;
        let shown = &config.data_dir;
        let directory = Path::new(&config.data_dir);
        let existed = match fs::read_dir(directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => false,
            // The root of a dedicated volume contains `lost+found`, and still counts as empty.
            Ok(mut names) => names
                .all(|it| it.is_ok_and(|it| it.file_name() == "lost+found"))
                .then_some(true)
                .ok_or_else(|| format!("data-dir {shown:?} not empty; move it aside, or choose another --data-dir"))?,
            Err(error) => return Err(format!("data-dir {shown:?} could not be read: {error}")),
        };
        let unfinished = directory.join(RESTORING);
        let disk = RealDisk::open(&unfinished, true).map_err(|error| error.to_string())?;
        let restored =
            self.fill(&config, &file, (disk, &unfinished), self.separate_wal_dir(directory).as_deref()).await;
        drop(file);
        let Restored { ids, revision, keys, warnings, alarm_warnings } = restored.map_err(|error| {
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
        warnings.iter().chain(&alarm_warnings).for_each(|warning| print_stderr(&format!("Warning: {warning}")));
        let member = ids.member;
        let cluster = ids.cluster;
        let contents = super::status::keys_at(keys, revision);
        print_stderr(&format!("restored snapshot into {shown}: {contents}, member {member:x} of cluster {cluster:x}"));
        Ok(())
    }
}

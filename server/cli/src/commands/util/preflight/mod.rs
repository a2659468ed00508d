//! `util preflight`, which rehearses an import with a backup of the running cluster, and reports whether it can move.
//!
//! Neither the backup nor the imported data is encrypted. Their files have no names, so they end with the process.
//!
//! The rehearsed import is compared with the cluster by `HashKV`, leases and users. With `--data-dir`, the command also
//! checks the WAL, the file system and the free space, and looks for v2 keys and a wrong member list. It leaves no data
//! behind, even if it is killed.

mod compare;
mod older;
mod proxies;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::cli::connection::{Connection, Login};
use crate::cli::progress::{Progress, ProgressFile};
use crate::cli::table::{Align, printable, table};
use evenkeel_client::Client;
use evenkeel_server::config::Config;
use evenkeel_server::data_dir::import::require_import_space;
use evenkeel_server::data_dir::layout::Layout;
use evenkeel_server::data_dir::staging::{SPARE_BYTES, require_space};
use evenkeel_server::etcd_data::source::{Database, EtcdDirectory};
use evenkeel_server::offline::Directory;
use evenkeel_server::release::Release;
use evenkeel_server::restore::{Options, restore};
use evenkeel_storage::Disk;
use evenkeel_storage::real::{FILE_SYSTEM, ScratchDisk};
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};

use super::status::{Format, keys_at, size};
use crate::import_staging::RealHost;
use crate::import_staging::files::EtcdFiles;

/// The timeout of each request. `HashKV` reads the entire store.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The time for the process start, etcd's WAL and the election, which does not depend on the size of the store.
const SWITCH_SECONDS: f64 = 1.0;
/// A prepared import loads the key index, writes it, and loads it again.
const INDEX_PASSES: f64 = 3.0;

/// As with etcdctl, each connection flag can also be given as a variable, such as ETCDCTL_CACERT.
#[derive(clap::Args)]
pub struct Preflight {
    #[command(flatten)]
    connection: Connection,
    #[command(flatten)]
    login: Login,
    /// Path to the data directory of the etcd member on this machine, whose WAL and file system are then checked too.
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// The member's --wal-dir, if it has one.
    #[arg(long, requires = "data_dir")]
    wal_dir: Option<PathBuf>,
    /// Directory for temporary files of twice the size of the store [default: --data-dir, otherwise $TMPDIR or /tmp]
    #[arg(long)]
    scratch_dir: Option<PathBuf>,
}

/// The findings.
#[derive(Default)]
struct Report {
    /// Each check's name, whether it has passed, and the details.
    checks: Vec<(String, bool, String)>,
    differences: Vec<String>,
    /// Problems that depend on settings which no check can see.
    warnings: Vec<String>,
    /// The seconds for which a member is down in an import without and with preparation.
    seconds: Option<(f64, f64)>,
}

impl Report {
    fn check(&mut self, name: impl Into<String>, outcome: Result<String, String>) {
        self.checks.push((name.into(), outcome.is_ok(), outcome.unwrap_or_else(|problem| problem)));
    }

    fn can_move(&self) -> bool {
        self.checks.iter().all(|(_, has_passed, _)| *has_passed)
    }

    fn render(&self, format: Format) -> String {
        let checks = self
            .checks
            .iter()
            .map(|(name, passed, details)| json!({"name": name, "passed": passed, "details": details}));
        let object = json!({
            "canMove": self.can_move(),
            "checks": Vec::from_iter(checks),
            "differences": self.differences,
            "warnings": self.warnings,
            "importSeconds": self.seconds.map(|seconds| seconds.0),
            "preparedImportSeconds": self.seconds.map(|seconds| seconds.1),
        });
        let line = |text: &str| printable(text.as_bytes());
        let row = |(name, has_passed, details): &(String, bool, String)| match has_passed {
            true => vec![line(name), "passed".into(), line(details)],
            false => vec![line(name), "FAILED".into(), "see below".into()],
        };
        let mut lines =
            vec![table(&["CHECK", "RESULT", "DETAILS"], &Vec::from_iter(self.checks.iter().map(row)), Align::Left)];
        lines.extend(self.seconds.map(|(full, prepared)| {
            format!(
                "Time: on this machine, a member is down for about {full:.0} s, or for about {prepared:.0} s after \
                 `evenkeel util prepare-import`.\nWrites pause for that long when the quorum changes sides."
            )
        }));
        lines.push("Differences after the move:".into());
        lines.extend(self.differences.iter().map(|difference| format!("  - {}", line(difference))));
        let failed = self.checks.iter().filter(|(_, has_passed, _)| !has_passed);
        lines.extend(failed.map(|(name, _, problem)| format!("FAILED {}: {}", line(name), line(problem))));
        let condition = if self.warnings.is_empty() { "" } else { ", once you have checked the warnings" };
        lines.extend(self.can_move().then(|| format!("This cluster can move to Evenkeel{condition}.")));
        match format {
            Format::Json => object.to_string(),
            Format::Fields => super::directory::fields(&object),
            Format::Simple | Format::Table => lines.join("\n"),
        }
    }
}

impl Preflight {
    pub async fn run(&self, format: Format) -> Result<(), String> {
        let layout = self.data_dir.as_ref().map(|dir| Layout::of(&RealHost, dir, self.wal_dir.as_deref()));
        if let Some(layout) = layout.as_ref().filter(|layout| !layout.is_etcds()) {
            return Err(format!("{} does not hold etcd's files; check --data-dir", layout.member.display()));
        }
        let client = self.login.connect(&self.connection, TIMEOUT).await?;
        let parent = self.scratch_dir.clone().or_else(|| Some(layout.as_ref()?.member.parent()?.to_owned()));
        let scratch = parent.unwrap_or_else(std::env::temp_dir);
        let listen = |kind| signal(kind).map_err(|error| format!("cannot listen for signals: {error}"));
        let mut interrupt = listen(SignalKind::interrupt())?;
        let mut terminate = listen(SignalKind::terminate())?;
        evenkeel_server::env::real::files::raise_limit();
        let disk = Arc::new(ScratchDisk::open(&scratch).map_err(|error| error.to_string())?);
        let unusable = |error| format!("cannot create a file in {}: {error}; set --scratch-dir", scratch.display());
        let backup = disk.unnamed_file().map_err(unusable)?;
        let mut report = Report::default();
        let rehearsed = tokio::select! {
            biased;
            _ = interrupt.recv() => return Err("interrupted".into()),
            _ = terminate.recv() => return Err("terminated".into()),
            rehearsed = rehearse(&client, (&scratch, disk), &backup, &mut report) => rehearsed,
        };
        match (rehearsed, &layout) {
            (Ok(bytes), Some(layout)) => report.check("data directory", check_directory(layout, backup, bytes)),
            (Ok(_), None) => report
                .differences
                .push("No data directory was checked, so v2 keys or a wrong member list would go unnoticed. Run this on each member, with --data-dir.".into()),
            (Err(problem), _) if Login::is_needed(&problem) => {
                return Err(format!("{problem}; set --user to a user with the root role"));
            }
            (Err(problem), _) => report.check("rehearsal", Err(problem)),
        }
        super::print(&report.render(format))?;
        report.warnings.iter().for_each(|warning| eprintln!("Warning: {}", printable(warning.as_bytes())));
        if report.can_move() { Ok(()) } else { Err("this cluster cannot move to Evenkeel as it is".into()) }
    }
}

/// Imports a backup into `scratch`, and compares the result with the cluster. Returns the size of the imported files.
async fn rehearse(
    client: &Client,
    (dir, scratch): (&Path, Arc<ScratchDisk>),
    backup: &File,
    report: &mut Report,
) -> Result<u64, String> {
    let members = compare::members(client, report).await?;
    let leases_before = compare::lease_ids(client).await?;
    download(client, dir, backup).await.map_err(|why| format!("cannot save a snapshot: {why}"))?;
    let file = backup.try_clone().and_then(ProgressFile::new).map_err(|error| error.to_string())?;
    let file = file.with(Progress::on_terminal("rehearsing the import"), 1);
    let began = Instant::now();
    let disk: Arc<dyn Disk> = scratch.clone();
    let config = Config::default();
    let options = Options { skip_hash_check: true, ..Options::default() };
    let restored = restore(&config, &disk, &file, options).await.map_err(|error| error.to_string())?;
    scratch.flush().map_err(|error| error.to_string())?;
    let copied = began.elapsed().as_secs_f64();
    let loading = Instant::now();
    drop(file);
    let directory = Directory::read(disk).await?;
    let loaded = loading.elapsed().as_secs_f64();
    let prepared = SWITCH_SECONDS + INDEX_PASSES * loaded;
    report.seconds = Some((prepared.max(SWITCH_SECONDS + copied + loaded), prepared));

    let state = &directory.checkpoint.state;
    let bytes = evenkeel_server::state::quota::used_bytes(&state.store);
    report.check("rehearsal", Ok(format!("{}, {}", keys_at(restored.keys, restored.revision), size(bytes))));
    compare::hashes(&members, &directory, report).await;
    report.check("leases", compare::leases(client, &state.store, &leases_before).await);
    report.check("users and roles", compare::users(client, &members, state).await);

    let versions = BTreeSet::from_iter(members.iter().map(|member| Release::turned_on_by(member.version)));
    let release = versions.first().copied().unwrap_or_default();
    // Unlike a restore, an import keeps the alarms, so their warnings do not apply.
    report.differences.extend(restored.warnings);
    report.differences.extend([
        format!("Members report version {} until you delete etcd's files and restart them.", release.server()),
        format!(
            "Each lease starts again with its full TTL, as after a leader change ({} now).",
            state.store.lease_count()
        ),
        "The quota counts the stored data instead of the file size, and no defragmentation is needed.".into(),
    ]);
    let has_authentication = state.auth().is_some_and(|auth| auth.is_enabled());
    report.differences.extend(older::differences(release, has_authentication));
    if has_authentication {
        report.differences.push("Simple tokens end, as after a restart, so clients authenticate again.".into());
    }
    Ok(bytes)
}

async fn download(client: &Client, dir: &Path, mut file: &File) -> Result<(), Box<dyn std::error::Error>> {
    let mut progress = Progress::on_terminal("saving a snapshot");
    let mut pieces = client.snapshot().await?;
    let mut saved = 0;
    while let Some(piece) = pieces.message().await? {
        if saved == 0 {
            let needed = piece.remaining_bytes().saturating_add(piece.blob().len() as u64).saturating_mul(2);
            let checked = require_space(FILE_SYSTEM, dir, "the rehearsal", needed.saturating_add(SPARE_BYTES));
            checked.map_err(|why| format!("{why}, or set --scratch-dir"))?;
        }
        file.write_all(piece.blob())?;
        saved += piece.blob().len() as u64;
        progress.advance(piece.blob().len() as u64, saved + piece.remaining_bytes());
    }
    Ok(())
}

/// Checks the local member's WAL, and that its file system supports an import of `bytes`.
fn check_directory(layout: &Layout<'_>, backup: File, bytes: u64) -> Result<String, String> {
    let file = ProgressFile::new(backup).map_err(|error| error.to_string())?;
    let live = EtcdDirectory::read_live(&Config::default(), &EtcdFiles::live(layout), Database::read(Arc::new(file))?)?;
    live.check_member_list()?;
    let id = live.log.ids.member;
    drop(live);
    let probe = layout.sibling(&format!("preflight-{}", std::process::id()));
    fs::create_dir_all(&probe).map_err(|error| format!("cannot create {}: {error}", probe.display()))?;
    let (exchanged, _) = (layout.check_exchange(&probe), fs::remove_dir(&probe));
    exchanged?;
    let free = require_import_space(layout, bytes)?;
    let needed = bytes + SPARE_BYTES;
    Ok(format!("member {id:x}; needs {} of {} free", size(needed), size(free)))
}

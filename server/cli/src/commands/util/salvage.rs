//! `util salvage`: writes a snapshot file of what remains in a damaged data directory, and reports the rest.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::cli::table::printable;
use evenkeel_mvcc::{End, Interval};
use evenkeel_server::disk::backup::pages::SnapshotFile;
use evenkeel_server::offline::salvage::{Options, Report, Salvaged, salvage};
use evenkeel_storage::real::RealDisk;
use evenkeel_storage::without_advice;
use serde_json::{Value, json};

use super::directory::{DataDir, fields, open};
use super::print;
use super::status::{Format, keys_at};

#[derive(clap::Args)]
pub struct Salvage {
    #[command(flatten)]
    dir: DataDir,
    /// Path of the snapshot file to create. It must not exist, and must be outside the data directory.
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
    /// Path to the WAL directory, if it is no longer where the member had it.
    #[arg(long)]
    wal_dir: Option<PathBuf>,
    /// Ignore everything after the first lost entry or value, so that the file has a state that the member once had.
    #[arg(long)]
    stop_at_gap: bool,
    /// Leave authentication disabled, even if the lost data may have enabled it.
    #[arg(long)]
    allow_no_auth: bool,
}

impl Salvage {
    pub async fn run(&self, format: Format) -> Result<(), String> {
        let dir = self.dir.path();
        let shown = self.output.display();
        let mut disk = open(dir, false)?;
        if let Some(wal_dir) = &self.wal_dir {
            wal_dir.read_dir().map_err(|error| format!("cannot read --wal-dir {}: {error}", wal_dir.display()))?;
            let mut real = RealDisk::open_to_read(dir.join("member")).map_err(|error| error.to_string())?;
            real.read_log_from(wal_dir).map_err(|error| error.to_string())?;
            disk = Arc::new(real);
        }
        let unwritten = |error: io::Error| format!("cannot write {shown}: {}", without_advice(&error));
        let parent = self.output_dir().map_err(unwritten)?;
        let options = Options { stop_at_gap: self.stop_at_gap, allow_no_auth: self.allow_no_auth };
        let salvaged = salvage(&disk, options).await.map_err(|why| format!("{}: {why}", dir.display()))?;
        let file = File::options().write(true).create_new(true).mode(0o600).open(&self.output).map_err(unwritten)?;
        write(file, &parent, &salvaged).await.inspect_err(|_| _ = fs::remove_file(&self.output)).map_err(unwritten)?;
        print(&match format {
            Format::Json => self.object(&salvaged).to_string(),
            Format::Fields => fields(&self.object(&salvaged)),
            Format::Simple | Format::Table => self.text(&salvaged),
        })
    }

    fn output_dir(&self) -> io::Result<PathBuf> {
        let dir = self.dir.path();
        let parent = std::path::absolute(&self.output)?.with_file_name("").canonicalize()?;
        let inputs = [dir.to_owned(), self.wal_dir.clone().unwrap_or_else(|| dir.join("member/wal"))];
        if self.output.exists() {
            Err(io::Error::other("it exists already; choose another --output"))
        } else if inputs.iter().any(|input| input.canonicalize().is_ok_and(|input| parent.starts_with(input))) {
            Err(io::Error::other("it is inside the damaged directory; choose another --output"))
        } else {
            Ok(parent)
        }
    }

    fn object(&self, Salvaged { state, report, .. }: &Salvaged) -> Value {
        let ranges =
            report.lost_ranges.iter().map(|range| json!({"from": printable(&range.start), "before": end(range)}));
        let uncertain =
            report.uncertain_keys.iter().map(|(key, reason)| json!({"key": printable(key), "reason": reason}));
        json!({
            "file": self.output.to_string_lossy(),
            "keys": state.store.key_count(),
            "revision": state.store.revision().0,
            "isComplete": report.is_complete(),
            "authEnabled": state.auth().is_some_and(|auth| auth.is_enabled()),
            "problems": report.problems,
            "lostEntries": Vec::from_iter(report.lost_entries.iter().map(|it| json!({"first": it.0, "last": it.1}))),
            "lostKeys": Vec::from_iter(report.lost_keys.iter().map(|key| printable(key))),
            "lostRanges": Vec::from_iter(ranges),
            "uncertainKeys": Vec::from_iter(uncertain),
            "outdatedUpToRevision": report.outdated_up_to.map(|revision| revision.0),
            "warnings": warnings(report),
        })
    }

    fn text(&self, Salvaged { state, report, .. }: &Salvaged) -> String {
        let mut lines = Vec::from_iter(report.problems.iter().map(|problem| format!("damage: {problem}")));
        lines.extend(report.lost_keys.iter().map(|key| format!("lost key: {}", printable(key))));
        lines.extend(
            report.uncertain_keys.iter().map(|(key, why)| format!("uncertain key: {} ({why})", printable(key))),
        );
        lines.extend(report.lost_entries.iter().map(|(first, last)| format!("lost entries: {first} to {last}")));
        lines.extend(report.lost_ranges.iter().map(|range| {
            let end = end(range).map_or("the last key".to_owned(), |end| format!("\"{end}\""));
            format!("lost range: keys may be missing from \"{}\" to {end}", printable(&range.start))
        }));
        lines.extend(warnings(report));
        lines.push(format!(
            "Wrote {} to {file}, with authentication {}. {}\nKeep the damaged directory, and restore into a new one with \
             `evenkeel util snapshot restore {file} --bump-revision 1000000000 --mark-compacted` and the member's flags.",
            keys_at(state.store.key_count(), state.store.revision().0),
            if state.auth().is_some_and(|auth| auth.is_enabled()) { "enabled" } else { "disabled" },
            if report.is_complete() { "Nothing is known to be lost." } else { "Some data is lost or uncertain." },
            file = self.output.display(),
        ));
        lines.join("\n")
    }
}

fn end(range: &Interval) -> Option<String> {
    if let End::Before(end) = &range.end { Some(printable(end)) } else { None }
}

fn warnings(report: &Report) -> Vec<String> {
    let outdated = report.outdated_up_to.map(|revision| {
        format!("Keys may be missing, and those with a mod revision up to {} may be outdated or deleted.", revision.0)
    });
    let history = report.history_from.map(|revision| format!("The history before revision {} is lost.", revision.0));
    let others = [
        (report.may_lack_end, "The end of the WAL cannot be confirmed, so the newest writes may be lost."),
        (
            report.has_other_members,
            "Other members may have newer data, and the last entries here may not have been committed.",
        ),
        (
            report.is_approximate,
            "Revisions, leases, users, roles and authentication may differ from the original. Check `etcdctl auth status`, \
             the users and the roles before you admit clients.",
        ),
        (report.has_enabled_auth, "Authentication was enabled as a precaution; --allow-no-auth leaves it disabled."),
    ];
    let others = others.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned());
    outdated.into_iter().chain(history).chain(others).collect()
}

async fn write(mut file: File, parent: &Path, salvaged: &Salvaged) -> io::Result<()> {
    let snapshot = SnapshotFile::of_incarnation(&salvaged.state, &salvaged.values, salvaged.incarnation.as_ref());
    let mut snapshot = snapshot.await.map_err(io::Error::other)?;
    while let Some(bytes) = snapshot.next_bytes().await.map_err(io::Error::other)? {
        file.write_all(&bytes)?;
    }
    file.sync_all()?;
    File::open(parent)?.sync_all()
}

//! `restore` and `verify`.

use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;

use evenkeel_archive::env::Host;
use evenkeel_archive::reader::Comparison;
use evenkeel_archive::{Error, Result};
use tempfile::NamedTempFile;

use super::{Source, When, describe, describe_newest, print};
use crate::storage::parent;

#[derive(clap::Args)]
pub struct Restore {
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    when: When,
    /// The snapshot file to write. It must not exist. Without --revision and --time, it has the newest point.
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
}

#[derive(clap::Args)]
pub struct Verify {
    #[command(flatten)]
    source: Source,
    /// Check only the newest snapshot of each timeline, and the changes after it.
    #[arg(long)]
    newest: bool,
}

impl Restore {
    pub async fn run(self) -> Result<()> {
        let unwritten = |error: io::Error| Error::Refused(format!("cannot write {}: {error}", self.out.display()));
        if self.out.symlink_metadata().is_ok() {
            return Err(Error::Refused(format!("{} exists; choose another --out", self.out.display())));
        }
        let directory = File::open(parent(&self.out)).map_err(unwritten)?;
        let mut file = NamedTempFile::with_prefix_in("evenkeel-backup-", parent(&self.out)).map_err(unwritten)?;
        let opened = self.source.open().await?;
        let (timeline, point, restored) = opened.restore(&self.when).await?;
        let mut snapshot = restored.snapshot_file().await.map_err(Error::scratch)?;
        while let Some(bytes) = snapshot.next_bytes().await.map_err(Error::scratch)? {
            file.write_all(&bytes).map_err(unwritten)?;
            opened.machine.progress("writing the file", bytes.len() as u64, snapshot.bytes());
            tokio::task::yield_now().await;
        }
        file.as_file().sync_all().map_err(unwritten)?;
        file.persist_noclobber(&self.out)
            .map_err(io::Error::from)
            .and_then(|_| directory.sync_all())
            .map_err(unwritten)?;
        let (keys, leases) = (restored.state.store.key_count(), restored.state.store.lease_count());
        print(&format!(
            "Wrote {}: {}, timeline {}. Keys: {keys}. Leases: {leases}.",
            self.out.display(),
            describe(point),
            timeline.id
        ));
        Ok(())
    }
}

impl Verify {
    pub async fn run(self) -> Result<()> {
        let (opened, mut failures) = (self.source.open().await?, 0);
        for (place, timeline) in opened.timelines.iter().enumerate() {
            let mut report = |Comparison { snapshot, point, restored, recorded }| {
                let (result, hash) = match recorded {
                    Some(recorded) if recorded == restored => ("ok", "as in the cluster".into()),
                    Some(recorded) => ("FAILED", format!("but the cluster had {recorded}")),
                    None => ("read", "and the agent has recorded none to compare".into()),
                };
                failures += usize::from(recorded.is_some_and(|recorded| recorded != restored));
                opened.machine.end_progress();
                print(&format!(
                    "{result:6}  {} from the snapshot at revision {}: HashKV is {restored}, {hash}",
                    describe(point),
                    snapshot.revision
                ));
            };
            let mut reader = opened.reader(timeline);
            reader.verify(if self.newest { 1 } else { usize::MAX }, &mut report).await?;
            let newest = reader.newest_intact().await?;
            reader.timeline.problems.iter().for_each(|(_, problem)| _ = print(&format!("FAILED  {problem}")));
            failures +=
                reader.timeline.problems.len() + usize::from(newest.is_none() && place + 1 == opened.timelines.len());
            print(&describe_newest(timeline, newest));
        }
        if failures == 0 {
            Ok(())
        } else {
            Err(Error::Refused("the archive is incomplete or corrupt; if `verify --newest` fails too, start the agent once with --snapshot-now".into()))
        }
    }
}

//! `restore` and `verify`.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use evenkeel_archive::env::Host;
use evenkeel_archive::reader::Comparison;
use evenkeel_archive::{Error, Result};

use super::{Source, When, describe, describe_newest, print};
use crate::output::Output;
use crate::storage::location;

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
    /// Check only the newest snapshot of the last timeline, and the changes after it.
    #[arg(long)]
    newest: bool,
}

impl Restore {
    pub async fn run(self) -> Result<()> {
        let unwritten = |error: io::Error| Error::Refused(format!("cannot write {}: {error}", self.out.display()));
        if self.out == Path::new("-") {
            return Err(Error::Refused("--out must be a file; standard output is not supported".into()));
        }
        if self.out.symlink_metadata().is_ok() {
            return Err(Error::Refused(format!("{} exists; choose another --out", self.out.display())));
        }
        location::check_output(&self.source.from, &self.out)?;
        let mut output = Output::create(&self.out).map_err(unwritten)?;
        let opened = self.source.open().await?;
        let (timeline, point, restored) = opened.restore(&self.when, false).await?;
        opened.machine.busy("laying out the file");
        let mut snapshot = restored.snapshot_file().await.map_err(Error::scratch)?;
        while let Some(bytes) = snapshot.next_bytes().await.map_err(Error::scratch)? {
            output.file.write_all(&bytes).map_err(unwritten)?;
            opened.machine.progress("writing the file", bytes.len() as u64, snapshot.bytes());
            tokio::task::yield_now().await;
        }
        opened.machine.busy("syncing the file");
        output.finish().map_err(unwritten)?;
        opened.machine.end_progress();
        let keys = restored.state.store.key_count();
        let leases = restored.state.store.lease_count();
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
        let opened = self.source.open().await?;
        let mut failures = 0;
        let skipped = if self.newest { opened.timelines.len() - 1 } else { 0 };
        for (place, timeline) in opened.timelines.iter().enumerate().skip(skipped) {
            let mut compared = 0;
            let mut report = |Comparison { snapshot, point, restored, recorded }| {
                let (result, hash) = match recorded {
                    Some(recorded) if recorded == restored => ("ok", "as in the cluster".into()),
                    Some(recorded) => ("FAILED", format!("but the cluster had {recorded}")),
                    None => ("read", "and the agent has recorded none to compare".into()),
                };
                compared = point.revision;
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
            opened.machine.end_progress();
            reader.timeline.problems.iter().for_each(|(_, problem)| _ = print(&format!("FAILED  {problem}")));
            failures +=
                reader.timeline.problems.len() + usize::from(newest.is_none() && place + 1 == opened.timelines.len());
            if newest.is_some_and(|newest| compared < newest.revision) {
                print(&format!(
                    "The changes after revision {compared} have no recorded HashKV, so only their checksums were checked."
                ));
            }
            print(&describe_newest(timeline, newest));
        }
        if failures == 0 {
            Ok(())
        } else {
            let condition = if self.newest { "" } else { "if `verify --newest` fails too, " };
            Err(Error::Refused(format!(
                "the archive is incomplete or corrupt; {condition}start the agent once with --snapshot-now"
            )))
        }
    }
}

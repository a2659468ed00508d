//! `list` and `log`.

use std::ffi::OsString;

use evenkeel_archive::catalog::Timeline;
use evenkeel_archive::format::{Kind, Object, Point};
use evenkeel_archive::{Error, Result};
use evenkeel_cli::cli::table::{Align, printable, table};
use evenkeel_proto::changes::Change;
use evenkeel_proto::changes::change::Other;

use super::{Source, describe, describe_newest, print, warn_of_problems};
use crate::time;

#[derive(clap::Args)]
pub struct List {
    #[command(flatten)]
    source: Source,
}

#[derive(clap::Args)]
pub struct Log {
    #[command(flatten)]
    source: Source,
    /// Show only the keys with this prefix.
    #[arg(long)]
    prefix: Option<OsString>,
    /// Begin at this time, such as "1h ago". Without it, the whole archive is read.
    #[arg(long, value_name = "TIME", value_parser = time::parse_start, allow_hyphen_values = true)]
    since: Option<u64>,
    /// End at this time.
    #[arg(long, value_name = "TIME", value_parser = time::parse, allow_hyphen_values = true)]
    until: Option<u64>,
}

/// The table of the restorable ranges.
pub(super) fn ranges<'a>(timelines: impl IntoIterator<Item = &'a Timeline>) -> String {
    let mut rows = Vec::new();
    for timeline in timelines {
        let cluster = timeline.cluster_id.map_or("unknown".into(), |id| format!("{id:x}"));
        let cells = |(first, last): (Point, Point)| {
            [time::show(first.time), time::show(last.time), format!("{} to {}", first.revision, last.revision)]
        };
        let mut ranges = Vec::from_iter(timeline.ranges().into_iter().map(cells));
        ranges.extend(ranges.is_empty().then(|| ["", "", "none"].map(String::from)));
        rows.extend(ranges.into_iter().map(|range| [&[timeline.id.to_string(), cluster.clone()][..], &range].concat()));
    }
    table(&["TIMELINE", "CLUSTER ID", "FROM", "TO", "REVISIONS"], &rows, Align::Left)
}

fn describe_gap(gap: Object) -> String {
    format!(
        "Gap in timeline {}: the agent missed the {} log entries up to {}.",
        gap.timeline,
        gap.end.index.saturating_sub(gap.after),
        describe(gap.end)
    )
}

fn verdict(is_intact: bool) -> Result<()> {
    if is_intact {
        Ok(())
    } else {
        Err(Error::Refused("objects are missing or corrupt; `verify` checks all others".into()))
    }
}

impl List {
    pub async fn run(self) -> Result<()> {
        let timelines = self.source.open().await?.timelines;
        print(&ranges(&timelines));
        for timeline in &timelines {
            let snapshots = timeline.all(Kind::Manifest).count();
            let bytes = timeline.objects.values().sum::<u64>();
            print(&format!("Timeline {} takes {:.1} MB. Snapshots: {snapshots}.", timeline.id, bytes as f64 / 1e6));
            timeline.gaps().for_each(|gap| _ = print(&describe_gap(gap)));
            warn_of_problems(timeline);
        }
        verdict(timelines.iter().all(|timeline| timeline.problems.is_empty()))
    }
}

impl Log {
    pub async fn run(self) -> Result<()> {
        let period = (self.since.unwrap_or(0), self.until.unwrap_or(u64::MAX));
        if period.1 < period.0 {
            return Err(Error::Refused("--since is later than --until".into()));
        }
        let opened = self.source.open().await?;
        let prefix = self.prefix.unwrap_or_default().into_encoded_bytes();
        let mut is_intact = true;
        let mut is_empty = true;
        let mut has_inexact = false;
        let mut has_gap = false;
        for timeline in &opened.timelines {
            let mut heading =
                Some(format!("{:29}  {:>10}  CHANGE  KEY (timeline {})", "TIME", "REVISION", timeline.id));
            let mut show = |point: Point, is_exact: bool, change: &Change| {
                // No key can imitate this, because its tabs are escaped.
                let by = if change.user.is_empty() { "" } else { "\tby " };
                change.versions.iter().filter(|kv| kv.key.starts_with(&prefix)).all(|kv| {
                    let what = match (kv.version, &change.other) {
                        (0, Some(Other::Revoked(_))) => "expire",
                        (0, _) => "delete",
                        (1, _) => "create",
                        _ => "update",
                    };
                    opened.machine.end_progress();
                    is_empty = false;
                    has_inexact |= !is_exact;
                    heading.take().is_none_or(|heading| print(&heading))
                        && print(&format!(
                            "{}{} {:>10}  {what}  {}{by}{}",
                            time::show(point.time),
                            if is_exact { ' ' } else { '*' },
                            point.revision,
                            printable(&kv.key),
                            printable(change.user.as_bytes())
                        ))
                })
            };
            let mut reader = opened.reader(timeline);
            reader.log(period, &mut show).await?;
            opened.machine.end_progress();
            for gap in timeline.gaps().filter(|gap| period.0 <= gap.end.time) {
                eprintln!("{}", describe_gap(gap));
                has_gap = true;
            }
            if !reader.timeline.problems.is_empty() {
                let newest = reader.newest_intact().await?;
                warn_of_problems(&reader.timeline);
                eprintln!("{}", describe_newest(timeline, newest));
                is_intact = false;
            }
        }
        if has_inexact {
            eprintln!("* The agent was not reading at that time, so the change may be older.");
        }
        if is_empty {
            let finding = if has_gap {
                "Such changes can only be in a gap. The archive"
            } else {
                "The archive has no such changes. It"
            };
            eprintln!("{finding} covers only these ranges:\n{}", ranges(&opened.timelines));
        } else if let Some(end) = opened.timelines.last().and_then(Timeline::written).filter(|end| *end < period.1) {
            eprintln!("The archive ends at {}.", time::show(end));
        }
        verdict(is_intact)
    }
}

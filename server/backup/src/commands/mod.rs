//! The commands, and the choice of an archive, a timeline and a point, which most of them share.

pub mod inspect;
mod metrics;
pub mod restore;
pub mod run;
pub mod undo;

use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use evenkeel::restore::forward::RolledForward;
use evenkeel_archive::catalog::{self, Catalog, Target, Timeline};
use evenkeel_archive::env::Host;
use evenkeel_archive::format::Point;
use evenkeel_archive::reader::Reader;
use evenkeel_archive::{Archive, Error, Result};
use evenkeel_cli::cli::connection::Connection;

use crate::encryption::Keys;
use crate::host::Machine;
use crate::{storage, time};

#[derive(clap::Args)]
struct Source {
    /// The archive: a directory, or s3://BUCKET/PREFIX.
    #[arg(long, value_name = "URL")]
    from: String,
    /// A file with the private key of an encrypted archive. Repeat the flag for several files.
    #[arg(long, value_name = "FILE")]
    identity: Vec<String>,
    /// Use only this timeline.
    #[arg(long, value_name = "ID")]
    timeline: Option<String>,
    /// The directory for temporary files, which take about twice the size of the data [default: $TMPDIR, or /var/tmp]
    #[arg(long, value_name = "DIRECTORY")]
    temp_dir: Option<PathBuf>,
}

#[derive(clap::Args)]
#[group(id = "point", multiple = false)]
struct When {
    /// The state just after the write that created this revision.
    #[arg(long, value_parser = clap::value_parser!(i64).range(1..))]
    revision: Option<i64>,
    /// The state at this time, such as "2027-01-31 14:05:30", "14:05 UTC" or "10m ago".
    #[arg(long, value_parser = time::parse, allow_hyphen_values = true)]
    time: Option<u64>,
}

struct Opened {
    archive: Archive,
    machine: Machine,
    timelines: Vec<Timeline>,
}

/// Prints a line, and returns false if nobody reads the output any more.
fn print(line: &str) -> bool {
    writeln!(std::io::stdout(), "{line}").is_ok()
}

/// Errors repeat the endpoints, so these must not hold a password.
fn check_endpoints(connection: &Connection) -> Result<()> {
    match connection.endpoints().iter().any(|url| url.is_empty() || url.contains('@')) {
        true => Err(Error::Refused("each of --endpoints must be HOST:PORT or a URL, without credentials".into())),
        false => Ok(()),
    }
}

fn describe(point: Point) -> String {
    format!("revision {} of {}", point.revision, time::show(point.time))
}

fn warn_of_problems(timeline: &Timeline) {
    timeline.problems.iter().for_each(|(_, problem)| eprintln!("Warning: {problem}"));
}

fn describe_newest(timeline: &Timeline, newest: Option<Point>) -> String {
    match newest {
        Some(point) => format!("The newest restorable point of timeline {} is {}.", timeline.id, describe(point)),
        None => format!("Timeline {} has no restorable point.", timeline.id),
    }
}

impl Source {
    async fn open(&self) -> Result<Opened> {
        let archive = Archive {
            storage: storage::open(&self.from)?,
            cipher: Arc::new(Keys::private(&self.identity)?),
            mutants: Default::default(),
        };
        // The usual /tmp is often in memory.
        let directory = self.temp_dir.clone().or(std::env::var_os("TMPDIR").map(PathBuf::from));
        let directory = directory.or(Some("/var/tmp".into()).filter(|it: &PathBuf| it.is_dir()));
        let machine = Machine::new(directory.unwrap_or_else(std::env::temp_dir));
        machine.busy("listing the archive");
        let Catalog { mut timelines, ignored } = Catalog::load(&archive).await?;
        machine.end_progress();
        if timelines.is_empty() {
            return Err(Error::Refused(format!(
                "there is no archive at {}; use the location that `run` has as --to",
                self.from
            )));
        }
        ignored.iter().for_each(|problem| eprintln!("Warning: {problem}"));
        let all = inspect::ranges(&timelines);
        timelines.retain(|timeline| self.timeline.as_ref().is_none_or(|id| *id == timeline.id.to_string()));
        if timelines.is_empty() {
            return Err(Error::Refused(format!("the archive has no such timeline:\n{all}")));
        }
        Ok(Opened { archive, machine, timelines })
    }
}

impl Opened {
    fn reader(&self, timeline: &Timeline) -> Reader<'_> {
        Reader::new(&self.archive, &self.machine, timeline.clone())
    }

    /// Chooses the only timeline that spans the target, whether or not it can restore it. The default is the last one.
    fn choose(&self, target: Option<Target>) -> Result<&Timeline> {
        match catalog::candidates(&self.timelines, target)[..] {
            [] => Ok(self.timelines.last().expect("an archive has a timeline")),
            [only] => Ok(only),
            ref several => Err(Error::Refused(format!(
                "several timelines fit; choose one with --timeline:\n{}",
                inspect::ranges(several.iter().copied())
            ))),
        }
    }

    /// With `must_be_exact`, a time at which the agent was not reading gives an error instead of a warning.
    async fn restore(&self, when: &When, must_be_exact: bool) -> Result<(&Timeline, Point, RolledForward)> {
        let target = when.revision.map(Target::Revision).or(when.time.map(Target::Time));
        let timeline = self.choose(target)?;
        if when.time.is_some_and(|time| timeline.is_ambiguous(time)) {
            return Err(Error::Refused(
                "the agent's clock was set back past that time; find the point with `log`, and set --revision".into(),
            ));
        }
        if target.is_none() && 1 < self.timelines.len() {
            let all = inspect::ranges(&self.timelines);
            eprintln!(
                "Warning: using the last of these timelines. If the cluster has lost its data, set --timeline to an earlier one.\n{all}"
            );
        }
        let mut reader = self.reader(timeline);
        let result = match reader.restore(target).await {
            Ok((point, state)) => Ok((timeline, point, state)),
            Err(Error::NotRestorable) => {
                let newest = reader.newest_intact().await?;
                let wanted = when.time.map(time::show).or(when.revision.map(|revision| format!("revision {revision}")));
                let known = self.timelines.iter().map(|it| if it.id == timeline.id { &reader.timeline } else { it });
                Err(Error::Refused(format!(
                    "the archive cannot restore {}. These are the ranges for --revision and --time:\n{}\n{}",
                    wanted.unwrap_or("its last changes".into()),
                    inspect::ranges(known),
                    describe_newest(timeline, newest)
                )))
            }
            Err(error) => Err(error),
        };
        self.machine.end_progress();
        warn_of_problems(&reader.timeline);
        if let (Ok((_, point, _)), true) = (&result, reader.is_inexact) {
            let text = format!(
                "the agent was not reading at that time. If its member restarted or lagged too, the next changes in `log` \
                 are older than their times say. Check them, and set --revision {} or a later one",
                point.revision
            );
            if must_be_exact {
                return Err(Error::Refused(text));
            }
            eprintln!("Warning: {text}.");
        }
        if let (Ok((_, point, _)), None, Some(last)) = (&result, target, timeline.objects.keys().next_back())
            && point.revision < last.end.revision
        {
            eprintln!("Warning: the cluster reached {}, but the agent has not stored that state.", describe(last.end));
        }
        result
    }
}

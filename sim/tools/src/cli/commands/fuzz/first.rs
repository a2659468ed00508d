//! Shrinks the first failure of each kind as soon as it is found, so that the user gets a small repro file.
//!
//! No other runs execute meanwhile, and the time does not count toward the campaign's time limit.

use std::fs;
use std::io::{self, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::time::Duration;

use evenkeel_scenario::Decisions;
use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::output::note;
use evenkeel_sim_base::os::program::SIM;
use evenkeel_sim_base::record::World;

use super::keep::{First, Found};
use crate::cli::commands::replay;
use crate::cli::commands::shrink::{sizes, why_not};
use crate::cli::output::text::quoted_path;
use crate::generate::scenario::parse;
use crate::runner::attempt::Attempt;
use crate::runner::pool::Extras;
use crate::runner::repro_file::Repro;
use crate::triage::shrink::{Limits, shrink};

/// The time limit, in seconds, for each of the two searches that the HTML report makes: for the nearest passing run,
/// and for the time at which the failure became likely.
const PAGE_SECONDS: u64 = 5;

/// The result of shrinking.
pub enum ShrinkResult {
    /// The sizes before and after shrinking and the time taken, plus the reason if no HTML report was written.
    Shrunk { sizes: String, no_page: Option<String> },
    /// Why it could not be shrunk.
    Not(String),
}

impl ShrinkResult {
    /// Whether both the shrunk repro file and its HTML report were written.
    pub fn is_whole(&self) -> bool {
        matches!(self, ShrinkResult::Shrunk { no_page: None, .. })
    }

    /// Prints the result.
    pub fn tell(&self, found: &Found, out: &mut dyn Write) -> io::Result<()> {
        match self {
            ShrinkResult::Shrunk { sizes, no_page } => {
                writeln!(out, "  shrunk: {sizes}")?;
                writeln!(out, "    {SIM} replay {}", quoted_path(&found.shrunk()))?;
                match no_page {
                    None => writeln!(out, "    {}", found.path(PAGE).display()),
                    Some(why) => writeln!(out, "    no report: {why}"),
                }
            }
            ShrinkResult::Not(why) => writeln!(out, "  not shrunk: {why}"),
        }
    }
}

/// The file name suffix of the shrunk run's HTML report.
const PAGE: &str = "shrunk.html";

/// Shrinks a failure, and writes its repro file and HTML report. Errors are reported but do not end the campaign.
pub fn shrunk(first: &First, time: Duration, parallel: usize, world: &World) -> ShrinkResult {
    let First { signature, found, .. } = first;
    note(format_args!("shrinking {} ({signature}) for at most {} s", found.scenario().display(), time.as_secs()));
    let told = caught(|| attempted(first, time, parallel, world)).unwrap_or_else(ShrinkResult::Not);
    // Print the result now as progress. The final summary repeats it.
    let _ = told.tell(found, &mut io::stderr().lock());
    told
}

/// Runs `work`, and converts an error or a panic to a message.
fn caught<T>(work: impl FnOnce() -> Result<T, Error>) -> Result<T, String> {
    match catch_unwind(AssertUnwindSafe(work)) {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(panic) => {
            let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
            Err(format!("the simulator panicked: {}", text.unwrap_or("no message")))
        }
    }
}

fn attempted(first: &First, time: Duration, parallel: usize, world: &World) -> Result<ShrinkResult, Error> {
    let First { draft, found, .. } = first;
    let scenario = parse(draft);
    let limits = Limits { parallel, time, tell: &mut |line| note(format_args!("  {line}")) };
    let outcome = match shrink(&scenario, &scenario.cells()[0], &Decisions::new(draft.seed), world, limits) {
        Ok(outcome) => outcome,
        Err(error) => return Ok(ShrinkResult::Not(why_not(&error))),
    };
    let path = found.shrunk();
    fs::write(&path, outcome.repro.to_toml())
        .map_err(|error| Error::Usage(format!("cannot write {}: {error}", path.display())))?;
    let page = caught(|| write_page(&outcome.repro, &path, &found.path(PAGE), world));
    Ok(ShrinkResult::Shrunk { sizes: sizes(&outcome), no_page: page.err() })
}

/// Replays the repro file at `path` and writes its HTML report.
fn write_page(repro: &Repro, path: &Path, html: &Path, world: &World) -> Result<(), Error> {
    let attempt = Attempt::of(repro, &path.display().to_string()).map_err(Error::Usage)?;
    let traced = tempfile::NamedTempFile::new()?;
    let report = attempt.run(&Extras { trace: Some(traced.path().to_owned()), window: None }, world);
    replay::write_page(&attempt, &report, traced.path(), PAGE_SECONDS, html, world)
}

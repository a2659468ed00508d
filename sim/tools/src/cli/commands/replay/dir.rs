//! `sim replay DIR`: replays every repro file in a directory with the current build.
//!
//! A repro file may come from an older build. Its scenario, labels and random choices keep their meaning, but the run
//! may diverge from the recording where the code has changed. The table shows how many events still match, and whether
//! the run still has the expected outcome. An unreadable file also gets a row, with the reason below the table, and
//! does not prevent the other files from running.

use std::io::Write;
use std::path::{Path, PathBuf};

use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::program::SIM;
use evenkeel_sim_base::record::signature::Signature;
use evenkeel_sim_base::record::trace::Window;
use evenkeel_sim_base::record::{RunReport, World};

use super::{load, without_mutants};
use crate::cli::output::table::Table;
use crate::runner::attempt::{Attempt, LOG_EVENTS_MAX};
use crate::runner::input::{read_text, toml_files};
use crate::runner::plan;
use crate::runner::pool::{Extras, WALL_LIMIT, run_attempts};
use crate::runner::repro_file::{Repro, Today, commits_since_change_of};
use crate::triage::replay::{Sameness, as_expected, compare};

/// A repro file, and its results with and without its mutants.
struct Kept {
    path: PathBuf,
    repro: Repro,
    replayed: Option<RunReport>,
    without_mutants: Option<RunReport>,
}

/// Replays all repro files in a directory. Returns true if each has the expected outcome, and passes without its
/// mutants.
pub fn replay(directory: &Path, parallel: usize, world: &World, out: &mut dyn Write) -> Result<bool, Error> {
    let paths = toml_files(directory)?;
    if paths.is_empty() {
        return Err(Error::Usage(format!("{} contains no repro files", directory.display())));
    }
    let mut kept = Vec::new();
    let mut attempts = Vec::new();
    let mut unread = Vec::new();
    let mut scenarios = 0;
    for path in paths {
        let name = path.display().to_string();
        let (repro, attempt, without) = match read(&name, world) {
            Ok(Some(read)) => read,
            Ok(None) => {
                scenarios += 1;
                continue;
            }
            Err(error) => {
                unread.push((path, error));
                continue;
            }
        };
        attempts.push(((kept.len(), true), attempt));
        attempts.extend(without.map(|without| ((kept.len(), false), without)));
        kept.push(Kept { path, repro, replayed: None, without_mutants: None });
    }
    let window: Window = 0..LOG_EVENTS_MAX;
    let extras = Extras { trace: None, window: Some(window) };
    run_attempts(attempts, parallel, WALL_LIMIT, &extras, world, |(place, is_original), report| {
        let kept: &mut Kept = &mut kept[place];
        *(if is_original { &mut kept.replayed } else { &mut kept.without_mutants }) = Some(report);
    });

    let mut table = Table::new(&["file", ">commits since", "matching events", "outcome", "without the mutant"]);
    kept.iter().for_each(|kept| table.row(kept.row()));
    for (path, _) in &unread {
        table.row([stem(path), "?".into(), "-".into(), "CANNOT BE READ, see below".into(), "-".into()]);
    }
    out.write_all(table.render().as_bytes())?;
    let good = kept.iter().filter(|kept| kept.is_good()).count();
    let all = kept.len() + unread.len();
    if all == 0 {
        return Err(Error::Usage(format!("{} contains only scenarios and no repro files", directory.display())));
    }
    writeln!(out, "{good} of {all} repro files have the expected outcome and pass without mutants")?;
    if 0 < scenarios {
        writeln!(out, "scenario files skipped: {scenarios} ({SIM} run {})", directory.display())?;
    }
    unread.iter().try_for_each(|(_, error)| writeln!(out, "\nCANNOT BE READ: {error}"))?;
    Ok(good == all)
}

/// Loads a repro file, its run, and the run without mutants if it has any. Returns `None` for a plain scenario.
fn read(path: &str, world: &World) -> Result<Option<(Repro, Attempt, Option<Attempt>)>, Error> {
    let is_repro = read_text(path).is_ok_and(|text| Repro::is_repro(&text));
    if !is_repro && plan::load(path, world).is_ok_and(|checked| checked.is_ok()) {
        return Ok(None);
    }
    let repro = load(path)?;
    let attempt = Attempt::of(&repro, path).map_err(|error| Error::Usage(format!("{path}: {error}")))?;
    let without = without_mutants(&attempt, world)?;
    Ok(Some((repro, attempt, without)))
}

fn stem(path: &Path) -> String {
    path.file_stem().unwrap_or_default().to_string_lossy().into_owned()
}

impl Kept {
    fn replayed(&self) -> &RunReport {
        self.replayed.as_ref().expect("every attempt has one report")
    }

    fn is_good(&self) -> bool {
        as_expected(&self.repro, self.replayed())
            && self.without_mutants.as_ref().is_none_or(|report| report.verdict.passed())
    }

    fn row(&self) -> [String; 5] {
        let describe = |report: &RunReport| match Signature::of(&report.verdict) {
            Some(signature) => format!("fails: {signature}"),
            None if report.verdict.passed() => "passes".to_owned(),
            None => "does not run".to_owned(),
        };
        let ends = match (self.repro.today, as_expected(&self.repro, self.replayed())) {
            (Today::Fails, true) => format!("as recorded: {}", self.repro.signature),
            (Today::Passes, true) => "passes (fixed)".to_owned(),
            (_, false) => format!("NOT as recorded ({}): {}", self.repro.signature, describe(self.replayed())),
        };
        // A commit that is newer than the file is also newer than the build that wrote it, so this is a lower bound.
        let since = match self.repro.build.commits_since() {
            Some(commits) => commits.to_string(),
            None => commits_since_change_of(&self.path).map_or("?".to_owned(), |commits| format!("{commits}+")),
        };
        let same = match compare(&self.repro.chain, self.replayed()) {
            Sameness::Same => format!("all {}", self.replayed().chain.events),
            Sameness::Diverged { from, .. } => format!("{from} of {}", self.repro.chain.events),
        };
        [stem(&self.path), since, same, ends, self.without_mutants.as_ref().map_or("no mutant".to_owned(), describe)]
    }
}

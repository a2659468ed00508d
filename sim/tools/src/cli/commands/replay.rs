//! `sim replay` and `sim explain`: rerun a repro file, or one seed of a scenario.

mod dir;
pub mod until;

use std::io::Write;
use std::path::{Path, PathBuf};

use evenkeel_scenario::cluster::MutantList;
use evenkeel_scenario::{Decisions, with_overrides};
use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::output::{note, writable};
use evenkeel_sim_base::os::program::SIM;
use evenkeel_sim_base::record::signature::Signature;
use evenkeel_sim_base::record::trace::Window;
use evenkeel_sim_base::record::{RunReport, Verdict, World};

use self::until::Until;
use crate::cli::args::{Mutants, Parallel, Set};
use crate::cli::output::page::{self, PageArgs, Shown};
use crate::cli::output::text::{quoted, what_and_when, what_and_where};
use crate::generate::{self, Profile, draft};
use crate::runner::attempt::{Attempt, LOG_EVENTS_MAX};
use crate::runner::input::is_dir;
use crate::runner::plan::{self, CellChoice, checked, one_cell};
use crate::runner::pool::Extras;
use crate::runner::repro_file::{Build, Repro, Today};
use crate::triage::explain::timeline;
use crate::triage::replay::{Sameness, as_expected, compare};

/// The number of events shown up to the `--until` event, and from the event at which a replay diverges.
const LINES_SHOWN: u64 = 20;

/// The number of further seeds that are tried when a replay does not reproduce the failure.
const OTHER_SEEDS: u64 = 30;

/// Arguments of `sim replay`.
#[derive(clap::Args, Debug)]
pub struct ReplayArgs {
    /// A repro file, or a directory whose repro files are all replayed and summarized in a table
    #[arg(value_name = "PATH")]
    pub file: String,
    /// Print the events that lead up to EVENT: an event number, `failure` or the name of the failed check, a time such
    /// as `1.2s`, or an event name such as `elected` (its first occurrence)
    #[arg(long, value_name = "EVENT", value_parser = until::until)]
    pub until: Option<Until>,
    /// Write every event of the run to this file, as JSON lines
    #[arg(long, value_name = "FILE")]
    pub trace: Option<PathBuf>,
    /// Options of the HTML report.
    #[command(flatten)]
    pub page: PageArgs,
    /// The number of parallel runs.
    #[command(flatten)]
    pub parallel: Parallel,
}

/// Arguments that select one run, from a repro file, a scenario file or the generator.
#[derive(clap::Args, Clone, Debug)]
pub struct OneRun {
    /// A repro file, a scenario file with --seed, or a seed of `fuzz`
    #[arg(value_name = "RUN")]
    pub file: String,
    /// Generator profile of a seed of `fuzz` (default: default)
    #[arg(long, value_name = "NAME", value_parser = Profile::find)]
    pub profile: Option<&'static Profile>,
    /// Seed to run; with a repro file, any seed but the recorded one starts a new run of its scenario
    #[arg(long, value_name = "N")]
    pub seed: Option<u64>,
    /// Matrix cell to run, if the scenario has a matrix
    #[arg(long, value_name = "NAME=VALUE,…", value_parser = crate::cli::args::cell)]
    pub cell: Option<CellChoice>,
    /// The mutants to enable.
    #[command(flatten)]
    pub mutants: Mutants,
    /// The values to replace.
    #[command(flatten)]
    pub set: Set,
}

/// Replays a repro file and compares the run with the recording. Returns true if the run has the expected outcome, and
/// passes without its mutants.
pub fn replay(args: ReplayArgs, world: &World, out: &mut dyn Write) -> Result<bool, Error> {
    if is_dir(&args.file) {
        if args.until.is_some() || args.trace.is_some() || args.page.report.is_some() {
            return Err(Error::Usage(format!(
                "{} is a directory: --until, --trace and --report require a single file",
                args.file
            )));
        }
        return dir::replay(Path::new(&args.file), args.parallel.jobs(), world, out);
    }
    if args.parallel.is_given() {
        note(format_args!("warning: --jobs has no effect on a single file"));
    }
    let repro = load(&args.file)?;
    let attempt = Attempt::of(&repro, &args.file).map_err(Error::Usage)?;
    args.trace.iter().chain(&args.page.report).try_for_each(|path| writable(path))?;
    let window: Window = 0..LOG_EVENTS_MAX;
    let scratch = tempfile::tempdir()?;
    let trace = args.trace.clone().or_else(|| args.page.report.is_some().then(|| scratch.path().join("trace.ndjson")));
    let report = attempt.run(&Extras { trace: trace.clone(), window: Some(window) }, world);
    if let (Some(page), Some(trace)) = (&args.page.report, &trace) {
        write_page(&attempt, &report, trace, args.page.report_seconds, page, world)?;
    }
    if let Some(until) = &args.until {
        let end = until.count(&report).map_err(|wrong| Error::Usage(format!("--until: {wrong}")))?;
        for (n, line) in report.window[..end].iter().enumerate().skip(end.saturating_sub(LINES_SHOWN as usize)) {
            writeln!(out, "  {n:>6} {line}")?;
        }
        writeln!(out)?;
    }
    if let Some(message) = unfinished(&report) {
        writeln!(out, "{}: seed {} did not finish: {message}", args.file, report.seed)?;
        return Ok(false);
    }
    let same = compare(&repro.chain, &report);
    match &same {
        Sameness::Same => writeln!(out, "{}: identical to the recording ({} events)", args.file, report.chain.events)?,
        Sameness::Diverged { from, to } => {
            writeln!(
                out,
                "{}: diverges from the recording within events {from} to {to} (recorded by {})",
                args.file, repro.build.commit
            )?;
            let lines = report.window.iter().enumerate().skip(*from as usize);
            for (n, line) in lines.take(((to + 1).saturating_sub(*from)).min(LINES_SHOWN) as usize) {
                writeln!(out, "  {n:>6} {line}")?;
            }
        }
    }
    what_and_where(&report, until::failure(&report)).lines().try_for_each(|line| writeln!(out, "  {line}"))?;
    let expected = as_expected(&repro, &report);
    let found = match (repro.today, expected) {
        (Today::Fails, true) => format!("fails as recorded: {}", repro.signature),
        (Today::Passes, true) => "passes: the bug is fixed".to_owned(),
        (Today::Passes, false) => format!("fails, although the bug ({}) is recorded as fixed", repro.signature),
        (Today::Fails, false) => match other_seed(&repro, &attempt, world) {
            Some(seed) => {
                format!("no longer fails with its own seed, but fails with seed {seed}: {}", repro.signature)
            }
            None => format!("does not fail as recorded ({}), nor with {OTHER_SEEDS} other seeds", repro.signature),
        },
    };
    writeln!(out, "{}: {found}", args.file)?;
    if same != Sameness::Same && repro.build.commit != Build::current().commit {
        writeln!(out, "{}: {}", args.file, repro.build.how_to_get())?;
    }
    let Some(without_mutants) = without_mutants(&attempt, world)? else { return Ok(expected) };
    let report = without_mutants.run(&Extras::default(), world);
    match report.verdict.passed() {
        true => writeln!(out, "{}: passes without the mutant", args.file)?,
        false => writeln!(out, "{}: also fails without the mutant: {}", args.file, what_and_when(&report))?,
    }
    Ok(expected && report.verdict.passed())
}

/// Writes the HTML report of a traced replay. For `seconds`, see [`Shown::seconds`].
pub fn write_page(
    attempt: &Attempt,
    report: &RunReport,
    traced: &Path,
    seconds: u64,
    to: &Path,
    world: &World,
) -> Result<(), Error> {
    let scenario = checked(&attempt.text, &attempt.file, world)?;
    let shown = Shown {
        scenario: &scenario,
        cell: &scenario.cells()[0],
        decisions: attempt.decisions.clone(),
        report,
        traced,
        command: format!("{SIM} replay {}", quoted(&attempt.file)),
        seconds,
        comparison: "",
    };
    page::write_page(&shown, to, world)
}

/// Searches for another seed that reproduces the failure.
fn other_seed(repro: &Repro, attempt: &Attempt, world: &World) -> Option<u64> {
    (1..=OTHER_SEEDS).map(|more| repro.run.seed + more).find(|seed| {
        let other = Attempt { decisions: Decisions::new(*seed), ..attempt.clone() };
        Signature::of(&other.run(&Extras::default(), world).verdict).as_ref() == Some(&repro.signature)
    })
}

/// Prints the timeline of a run.
pub fn explain(run: OneRun, world: &World, out: &mut dyn Write) -> Result<bool, Error> {
    let attempt = attempt(&run, world)?;
    let scenario = checked(&attempt.text, &attempt.file, world)?;
    let resolved = generate::resolve(&scenario, &scenario.cells()[0], &mut attempt.decisions.clone());
    let (report, sentences) = timeline(&attempt, &resolved, world)?;
    if let Some(message) = unfinished(&report) {
        writeln!(out, "{}: seed {} did not finish: {message}", run.file, report.seed)?;
        return Ok(false);
    }
    for sentence in sentences {
        writeln!(out, "{sentence}")?;
    }
    Ok(true)
}

/// The error message if the run did not finish, because it hung or its process died.
fn unfinished(report: &RunReport) -> Option<&str> {
    match &report.verdict {
        Verdict::Error { message } => Some(message),
        _ => None,
    }
}

/// The same run without its mutants, or `None` if it has none.
pub fn without_mutants(attempt: &Attempt, world: &World) -> Result<Option<Attempt>, Error> {
    let scenario = checked(&attempt.text, &attempt.file, world)?;
    let mut resolved = generate::resolve(&scenario, &scenario.cells()[0], &mut attempt.decisions.clone());
    let mutants = std::mem::take(&mut resolved.cluster.mutants);
    Ok((mutants != MutantList::default()).then(|| Attempt { text: resolved.to_toml(), ..attempt.clone() }))
}

/// Reads a repro file.
pub fn load(path: &str) -> Result<Repro, Error> {
    let text = plan::text_of(path)?;
    if !Repro::is_repro(&text) {
        return Err(Error::Usage(format!(
            "{path} is not a repro file; to run a scenario, use: {SIM} run {}",
            quoted(path)
        )));
    }
    Repro::parse(&text).map_err(|error| Error::Usage(format!("{path} is not a valid repro file: {error}")))
}

/// Resolves the arguments to one run. As in `sim run`, a repro file with a different seed is a new run of its scenario.
pub fn attempt(run: &OneRun, world: &World) -> Result<Attempt, Error> {
    let OneRun { file, profile, mutants, .. } = run;
    let Some(generated) = file.parse::<u64>().ok().filter(|_| !Path::new(file).is_file()) else {
        if profile.is_some() {
            return Err(Error::Usage(format!("--profile applies only to a seed of `fuzz`, but {file} is a file")));
        }
        return attempt_of(plan::read(file)?, run, world);
    };
    let profile = profile.map_or_else(|| Profile::find("default"), Ok).map_err(Error::Usage)?;
    let text = draft(profile, generated, &plan::mutants(&mutants.names, world)?).text();
    attempt_of((text, Some(Decisions::new(generated))), &OneRun { mutants: Mutants::default(), ..run.clone() }, world)
}

/// Works like [`attempt`], for the text and the recorded random choices of a file.
fn attempt_of((text, recorded): (String, Option<Decisions>), run: &OneRun, world: &World) -> Result<Attempt, Error> {
    let OneRun { file: path, seed, cell, mutants, set, .. } = run;
    let text = with_overrides(&text, &set.overrides);
    let mut scenario = checked(&text, path, world)?;
    plan::warn(&scenario, recorded.as_ref());
    scenario.cluster.mutants.0.extend(plan::mutants(&mutants.names, world)?.0);
    let cell = one_cell(&scenario, cell.as_ref(), path)?;
    let decisions = match (recorded, seed) {
        (Some(recorded), seed) if seed.is_none_or(|seed| seed == recorded.seed()) => {
            if mutants.names.is_empty() && set.overrides.is_empty() {
                return Ok(Attempt { text, file: path.to_owned(), decisions: recorded });
            }
            recorded
        }
        (Some(recorded), Some(seed)) => {
            let recorded = recorded.seed();
            note(format_args!("{path} records seed {recorded}: starting a new run of its scenario with seed {seed}"));
            Decisions::new(*seed)
        }
        (None, Some(seed)) => Decisions::new(*seed),
        (_, None) => match scenario.seed_range() {
            seeds if seeds.end - seeds.start == 1 => Decisions::new(seeds.start),
            _ => return Err(Error::Usage(format!("{path} is a scenario with several seeds: choose one with --seed"))),
        },
    };
    let text = generate::resolve(&scenario, &cell, &mut decisions.clone()).to_toml();
    Ok(Attempt { text, file: path.to_owned(), decisions })
}

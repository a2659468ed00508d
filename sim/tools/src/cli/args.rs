//! Parses the command line. This module has the arguments that several commands share; each command declares its other
//! arguments in its own module.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};
use evenkeel_scenario::matrix::with_underscores;
use evenkeel_scenario::{Nanos, split_list};
use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::os::output::note;
use evenkeel_sim_base::os::program::SIM;
use evenkeel_sim_base::record::World;
use evenkeel_types::release::EVENKEEL;

use super::commands::bench::BenchArgs;
use super::commands::determinism::CheckArgs;
use super::commands::export::{CampaignArgs, ExportArgs};
use super::commands::fuzz::{FuzzArgs, GenerateArgs};
use super::commands::inspect::InspectArgs;
use super::commands::lint::{LintArgs, SchemaArgs};
use super::commands::merge::MergeArgs;
use super::commands::mutants::MutantsArgs;
use super::commands::replay::{OneRun, ReplayArgs};
use super::commands::run::RunArgs;
use super::commands::shrink::ShrinkArgs;
use crate::runner::plan::{CellChoice, Plan};

const EXIT_CODES: &str =
    "Exit codes: 0 success; 1 a check failed; 2 usage error, invalid file, or the simulator could not run.";

static VERSION: OnceLock<String> = OnceLock::new();

/// Sets the commit that `--version` shows. Only the binary knows it, so that a commit does not recompile the library.
pub fn set_commit(commit: &str) {
    VERSION.get_or_init(|| format!("{EVENKEEL} (commit {commit})"));
}

fn version() -> &'static str {
    VERSION.get().map_or(EVENKEEL, String::as_str)
}

/// Evenkeel's deterministic simulator. It runs whole clusters with injected network, disk and clock faults, and a seed
/// determines each run.
#[derive(Debug, Parser)]
#[command(bin_name = SIM.as_str(), name = "sim", version = version(), after_help = EXIT_CODES)]
pub struct Cli {
    /// The subcommand.
    #[command(subcommand)]
    pub command: Command,
}

/// A command with its options.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run scenarios; without a PATH, run every scenario that `list` prints
    Run(RunArgs),
    /// Run every seed twice, in separate processes, and check that both runs are identical
    CheckDeterminism(CheckArgs),
    /// Generate random scenarios and run them
    Fuzz(FuzzArgs),
    /// Merge the result files of a fuzzing run's shards
    Merge(MergeArgs),
    /// Export a run for Perfetto or ShiViz, or as JSON lines
    Export(ExportArgs),
    /// Write the results of a fuzzing run as an HTML report
    #[command(name = "fuzz-report", alias = "campaign")]
    Campaign(CampaignArgs),
    /// Print the scenario that `fuzz` generates for a seed
    Generate(GenerateArgs),
    /// Replay a repro file and compare the run with the recording; exits with 0 if the outcome is the expected one
    Replay(ReplayArgs),
    /// Minimize a failing run and write it as a repro file
    Shrink(ShrinkArgs),
    /// Print a short timeline of a run and its failure
    Explain(OneRun),
    /// Print the members' state and log at one moment of a run, or export their disks
    Inspect(InspectArgs),
    /// Run mutation tests: inject bugs into random runs, and report which check detects each one and how quickly
    Mutants(MutantsArgs),
    /// Measure the simulator's speed and memory use on this machine, and compare them with their targets
    Bench(BenchArgs),
    /// Validate scenario files without running them
    Lint(LintArgs),
    /// Print the JSON Schema of scenario files or repro files, for use in editors
    Schema(SchemaArgs),
    /// List the scenarios in scenarios/, or the bundled scenarios if that directory does not exist
    List {
        /// List the bundled scenarios even if scenarios/ exists
        #[arg(long)]
        bundled: bool,
    },
    /// Print a bundled scenario, for example as a starting point for your own
    Show {
        /// Name of the scenario, such as steady-load
        name: String,
    },
    /// List the failpoints that a scenario can refer to as fp(NAME)
    #[command(name = "failpoints", alias = "points")]
    Points,
    /// List the limits that a scenario can set in `limits`, with their default and minimum values
    Limits,
    /// Internal: run the jobs given on standard input
    #[command(hide = true)]
    Worker,
    /// Internal: run the scenario given on standard input against real servers
    #[command(hide = true)]
    Play,
    /// Internal: test the Rust program that standard input describes, for the crate evenkeel-test
    #[command(hide = true)]
    TestProgram,
}

/// The output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Human-readable tables
    #[default]
    Text,
    /// One JSON object per line
    Json,
}

/// The scenarios and seeds to run.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    /// A scenario file, a repro file, a directory of such files, or the name of a scenario
    #[arg(value_name = "PATH")]
    pub paths: Vec<String>,
    /// Run the N seeds from 0, or the seeds from A up to, but not including, B (default: the seeds that each file
    /// specifies)
    #[arg(long, value_name = "N|A..B", value_parser = seed_range)]
    pub seeds: Option<Range<u64>>,
    /// Run only this seed
    #[arg(long, value_name = "N", conflicts_with = "seeds", value_parser = clap::value_parser!(u64).range(..u64::MAX))]
    pub seed: Option<u64>,
    /// With --seeds COUNT, take the seeds from each file's own: COUNT consecutive ones, starting at position N and
    /// wrapping around
    #[arg(long, value_name = "N", requires = "seeds", conflicts_with = "seed")]
    pub rotate: Option<u64>,
    /// The mutants to enable.
    #[command(flatten)]
    pub mutants: Mutants,
    /// The values to replace.
    #[command(flatten)]
    pub set: Set,
}

/// The `--set` option.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
pub struct Set {
    /// Replace a value of the scenario, such as nodes=5, net.latency=20ms or step.ID.for=1min; several values, as in
    /// election-timeout=1000,2000, are compared; can be repeated
    #[arg(id = "set", long = "set", value_name = "KEY=VALUE,…", value_parser = assignment)]
    pub overrides: Vec<(String, String)>,
}

fn assignment(text: &str) -> Result<(String, String), String> {
    match text.split_once('=').map(|(key, values)| (key.trim(), values.trim())) {
        Some((key, values)) if !key.is_empty() && !split_list(values).contains(&"") => Ok((key.into(), values.into())),
        _ => Err("expected KEY=VALUE, or several values separated by commas, such as nodes=3,5".to_owned()),
    }
}

/// The `--mutant` option.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
pub struct Mutants {
    /// Enable this mutant (injected bug) in every member; can be repeated
    #[arg(id = "mutant", long = "mutant", alias = "mutants", value_name = "NAME", value_delimiter = ',')]
    pub names: Vec<String>,
}

impl Selection {
    /// Selects these files, with the seeds that each one specifies.
    pub fn of(paths: Vec<String>) -> Selection {
        Selection { paths, ..Selection::default() }
    }

    /// The seeds given on the command line, if any.
    pub fn seeds(&self) -> Option<Range<u64>> {
        self.seed.map(|seed| seed..seed + 1).or_else(|| self.seeds.clone())
    }

    /// Returns the selected runs in the cells that match `cell`.
    pub fn plan(&self, cell: &CellChoice, world: &World) -> Result<Plan, Error> {
        let mut plan = Plan::with_overrides(&self.paths, self.seeds(), cell, &self.set.overrides, world)?;
        if let Some((position, seeds)) = self.rotate.zip(self.seeds.as_ref()) {
            if seeds.start != 0 {
                return Err(Error::Usage(
                    "--rotate needs a number of seeds, such as --seeds 3, not a range".to_owned(),
                ));
            }
            plan.files.iter_mut().for_each(|file| file.rotate(position, seeds.end));
        }
        plan.enable(&self.mutants.names, world)?;
        Ok(plan)
    }
}

/// The `--jobs` option.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct Parallel {
    /// Number of runs to execute in parallel (default: one per CPU core)
    #[arg(long, short, value_name = "N")]
    jobs: Option<std::num::NonZeroUsize>,
}

impl Parallel {
    /// Whether the option was given.
    pub fn is_given(self) -> bool {
        self.jobs.is_some()
    }

    /// The number of child processes to run in parallel.
    pub fn jobs(self) -> usize {
        self.jobs.map_or_else(crate::runner::pool::default_parallel, usize::from)
    }
}

/// Parses a number of seeds, which start at 0, or a range: `A..B` excludes B, whereas `A..=B` and `A-B` include it.
pub fn seed_range(value: &str) -> Result<Range<u64>, String> {
    let bad = || "expected a number of seeds such as 100, or a range such as 100..200".to_owned();
    let number = |text: &str| text.trim().replace('_', "").parse::<u64>().map_err(|_| bad());
    let seeds = if let Some((first, last)) = value.split_once("..=").or(value.split_once('-')) {
        number(first)?..number(last)?.checked_add(1).ok_or_else(bad)?
    } else if let Some((start, end)) = value.split_once("..") {
        number(if start.is_empty() { "0" } else { start })?..number(end)?
    } else {
        0..number(value)?
    };
    if seeds.is_empty() {
        return Err("this selects no seed; a range starts with its lower end, and A..B excludes B".to_owned());
    }
    Ok(seeds)
}

/// The largest accepted number of seconds. It can be added to any instant without overflow.
pub const SECONDS_MAX: u64 = 365 * 24 * 3600;

/// Parses a number of seconds, or a duration with a unit.
pub fn seconds(text: &str) -> Result<u64, String> {
    let whole = |time: &Nanos| Nanos::ZERO <= *time && time.to_std().subsec_nanos() == 0;
    let with_unit = || Nanos::parse(text).ok().filter(whole).map(|time| time.to_std().as_secs());
    let seconds = text.parse().ok().or_else(with_unit);
    let seconds = seconds.ok_or("expected a whole number of seconds, or a duration such as 2min")?;
    if seconds <= SECONDS_MAX { Ok(seconds) } else { Err(format!("expected at most {SECONDS_MAX} seconds (a year)")) }
}

/// Parses a number of minutes, or a duration with a unit.
pub fn minutes(text: &str) -> Result<Duration, String> {
    let most = SECONDS_MAX as f64 / 60.0;
    match text.parse::<f64>().or_else(|_| Nanos::parse(text).map(|time| time.as_secs_f64() / 60.0)) {
        Ok(minutes) if 0.0 < minutes && minutes <= most => Ok(Duration::from_secs_f64(minutes * 60.0)),
        _ => Err(format!("expected a number of minutes above 0 and at most {most}, or a duration such as 2h")),
    }
}

/// Parses a matrix cell as a failed run prints it (`a=1,b=two`) or as an expectation prints it (`a=1 b=two`).
pub fn cell(text: &str) -> Result<CellChoice, String> {
    let has_spaces_between = !text.contains([',', '{']) && 1 < text.matches('=').count() && text.contains(' ');
    let mut pairs: Vec<(String, String)> = Vec::new();
    for part in if has_spaces_between { text.split(' ').collect() } else { split_list(text) } {
        match (part.split_once('='), pairs.last_mut()) {
            (Some((name, value)), _) if !name.is_empty() => pairs.push((with_underscores(name.trim()), value.into())),
            // A selector such as `n1, n2`.
            (None, Some((_, value))) if text.contains(&format!("{value}, {part}")) => *value += &format!(", {part}"),
            _ => return Err("expected NAME=VALUE,…".to_owned()),
        }
    }
    Ok(CellChoice(pairs))
}

/// Parses the arguments that follow the program name.
pub fn parse(args: &[String]) -> Result<Command, clap::Error> {
    let words = std::iter::once(SIM.as_str()).chain(args.iter().map(String::as_str));
    Cli::try_parse_from(words).map(|cli| cli.command)
}

/// The flags of the guided search of earlier releases. It found bugs no faster than new seeds do, even with the compiler's edge
/// counters as its feedback.
#[derive(Args, Clone, Debug)]
pub struct Guided {
    #[arg(long, hide = true)]
    guided: bool,
    #[arg(long, hide = true, value_name = "DIR", requires = "guided")]
    corpus: Vec<PathBuf>,
}

impl Guided {
    /// Says that the flags are ignored, if they were given.
    pub fn warn(&self) {
        if self.guided {
            note(format_args!("warning: --guided and --corpus have no effect; every run is generated from its seed"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    fn read(line: &str) -> Result<Command, String> {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        parse(&words).map_err(|error| error.to_string())
    }

    #[test]
    fn the_declarations_agree_with_each_other() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_option_of_run_is_read() {
        let line = "run a.toml --seeds 3..9 b --jobs=4 --format json --trace t.json --cell pre_vote=true,dir=in";
        let Ok(Command::Run(run)) = read(line) else { panic!("{:?}", read(line)) };
        assert_eq!(run.selection.paths, ["a.toml", "b"]);
        assert_eq!(run.selection.seeds(), Some(3..9));
        assert_eq!(run.cell, Some(CellChoice(vec![("pre_vote".into(), "true".into()), ("dir".into(), "in".into())])));
        assert_eq!((run.parallel.jobs(), run.format, run.trace), (4, Format::Json, Some("t.json".into())));
        let Ok(Command::Run(run)) = read("run --seed 7") else { panic!() };
        assert_eq!(run.selection.seeds(), Some(7..8));
    }

    #[test]
    fn old_command_and_option_names_are_aliases() {
        for (old, current) in [
            ("points", "failpoints"),
            ("campaign a --report r --gallery g", "fuzz-report a --report r --mutant-results g"),
        ] {
            assert_eq!(format!("{:?}", read(old).unwrap()), format!("{:?}", read(current).unwrap()));
        }
    }

    #[test]
    fn version_shows_the_release_and_the_commit() {
        set_commit("0123456789ab");
        assert_eq!(read("--version").unwrap_err(), format!("sim {EVENKEEL} (commit 0123456789ab)\n"));
    }

    #[test]
    fn a_slip_is_answered_with_what_was_meant() {
        for (line, message) in [
            ("rum", "a similar subcommand exists: 'run'"),
            ("run --sede 1", "a similar argument exists: '--seed'"),
            ("lint --jobs 1", "unexpected argument '--jobs'"),
            ("run --seed", "a value is required for '--seed <N>'"),
            ("run --seed x", "invalid digit"),
            ("run --seeds 1,2", "expected a number of seeds such as 100, or a range such as 100..200"),
            ("run --seeds 5..5", "this selects no seed"),
            ("run --mutant canary --real server", "cannot be used with"),
            ("run --seed 1 --seeds 1..2", "cannot be used with"),
            ("run --rotate 3", "--seeds <N|A..B>"),
            ("run --jobs 0", "non-zero"),
            ("run --format jsn", "a similar value exists: 'json'"),
            ("run --cell a", "expected NAME=VALUE,…"),
            ("list x", "unexpected argument 'x'"),
            ("fuzz --minutes nan", "a number of minutes above 0"),
            ("fuzz --minutes inf", "a number of minutes above 0"),
            ("fuzz --minutes=-1", "a number of minutes above 0"),
            ("fuzz --minutes 0", "a number of minutes above 0"),
            ("fuzz --seeds 0", "this selects no seed"),
            ("fuzz --minutes 1e300", "a number of minutes above 0"),
            ("fuzz --shrink-seconds 18446744073709551615", "at most 31536000 seconds"),
            ("shrink a.toml --seconds 18446744073709551615", "at most 31536000 seconds"),
            ("run --report a.html --report-seconds 18446744073709551615", "at most 31536000 seconds"),
            ("mutants --shrink-seconds 18446744073709551615", "at most 31536000 seconds"),
            ("fuzz --first 18446744073709551615", "is not in 0..=281474976710656"),
            ("fuzz --shard 0/18446744073709551615", "expected I/N"),
        ] {
            let answer = read(line).expect_err(line);
            assert!(answer.contains(message), "{line}: {answer}");
        }
    }
}

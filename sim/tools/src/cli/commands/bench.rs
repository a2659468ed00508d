//! `sim bench`: measures the simulator on this machine, and prints each result beside its target.
//!
//! Speed is measured in simulated seconds per second of CPU time, so that other load on the machine affects it less.
//! Runs execute one at a time, each in its own process as in `sim fuzz`. The results include the cost of starting that
//! process.

use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use evenkeel_scenario::{Decisions, Nanos, RunLength};
use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::record::{RunReport, World};
use serde_json::json;

use super::replay::load;
use crate::cli::args::Format;
use crate::cli::output::table::{Table, average};
use crate::cli::output::text::what_and_when;
use crate::runner::attempt::{Attempt, LOG_EVENTS_MAX};
use crate::runner::plan::{checked, find};
use crate::runner::pool::{Extras, run_attempts};
use crate::runner::repro_file::Repro;
use crate::triage::replay::as_expected;

const LOADED: (&str, &str) = ("sim/bench/load.toml", include_str!("../../../../bench/load.toml"));
const LONG: (&str, &str) = ("sim/bench/long.toml", include_str!("../../../../bench/long.toml"));
const IDLE: (&str, &str) = ("sim/bench/idle.toml", include_str!("../../../../bench/idle.toml"));

/// A run that takes longer than this is considered hung.
const TIMEOUT: Duration = Duration::from_secs(3600);

/// Simulated seconds per CPU second under load: the current target and the next one.
const LOADED_TARGET: (f64, f64) = (500.0, 1000.0);
const IDLE_TARGET: f64 = 5000.0;
/// The target for seeds of the loaded scenario per hour and CPU core.
const SEEDS_TARGET: f64 = 30_000.0;
/// A limit on how much more memory a longer run may use.
struct Growth {
    scenario: (&'static str, &'static str),
    /// The length of the long run, as a multiple of the short one.
    times: u64,
    /// The memory that the long run may use, as a multiple of the short one's.
    target: f64,
    /// A description of the load.
    load: &'static str,
}
const IDLE_GROWTH: Growth = Growth { scenario: IDLE, times: 100, target: 1.1, load: "without a client" };
/// The factor is only four, so that the retained history reaches its full size in the short run too.
const LOADED_GROWTH: Growth = Growth { scenario: LONG, times: 4, target: 1.2, load: "under load" };
const REPLAY_SECONDS_TARGET: f64 = 1.0;

/// Arguments of `sim bench`.
#[derive(clap::Args, Clone, Debug)]
pub struct BenchArgs {
    /// Number of runs of the scenario with client load
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// Simulated length of the long run that measures memory use without clients
    #[arg(long, value_name = "SECONDS", default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(100..=100_000_000))]
    long: u64,
    /// Simulated length of the long run that measures memory use under load
    #[arg(long, value_name = "SECONDS", default_value_t = 12_000, value_parser = clap::value_parser!(u64).range(100..=100_000_000))]
    long_load: u64,
    /// Repro files, or a directory of them, with which to measure replay time
    #[arg(long, value_name = "PATH", default_value = "scenarios/regressions")]
    repros: Vec<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

/// The target for a measurement.
#[derive(Clone, Copy, Debug)]
enum Target {
    AtLeast(f64),
    AtMost(f64),
}

impl Target {
    fn met(self, measured: f64) -> bool {
        match self {
            Target::AtLeast(least) => least <= measured,
            Target::AtMost(most) => measured <= most,
        }
    }

    fn text(self) -> String {
        match self {
            Target::AtLeast(least) => format!("≥ {}", average(least)),
            Target::AtMost(most) => format!("≤ {}", average(most)),
        }
    }
}

/// One line of the result.
struct Figure {
    name: &'static str,
    measured: f64,
    unit: &'static str,
    target: Target,
    next: Option<f64>,
    /// A description of what was measured.
    how: String,
}

/// Runs the benchmarks and prints the results. Returns true if every run had the expected outcome. A missed target is
/// reported but is not a failure, because the results depend on the machine.
pub fn bench(args: &BenchArgs, world: &World, out: &mut dyn Write) -> Result<bool, Error> {
    let repros = read_repros(&args.repros)?;
    let mut bench = Bench { world, figures: Vec::new(), wrong: Vec::new() };
    bench.speed(args.seeds)?;
    bench.memory("memory", &IDLE_GROWTH, args.long)?;
    bench.memory("loaded-memory", &LOADED_GROWTH, args.long_load)?;
    bench.replay(&repros)?;
    match args.format {
        Format::Text => write!(out, "{}", table(&bench.figures))?,
        Format::Json => bench.figures.iter().try_for_each(|figure| writeln!(out, "{}", line(figure)))?,
    }
    bench.wrong.iter().try_for_each(|what| writeln!(out, "{what}"))?;
    Ok(bench.wrong.is_empty())
}

/// Loads the repro files first, so that a bad path is reported before the measurements, which take minutes.
fn read_repros(paths: &[String]) -> Result<Vec<(String, Repro)>, Error> {
    if let Some(path) = paths.iter().find(|path| !Path::new(path).exists() && !crate::runner::input::is_dir(path)) {
        let message = "run from the repository root, or pass repro files with --repros PATH";
        return Err(Error::Usage(format!("{path} does not exist: {message}")));
    }
    find(paths)?.into_iter().map(|file| load(&file).map(|repro| (file, repro))).collect()
}

fn table(figures: &[Figure]) -> String {
    let mut table = Table::new(&["benchmark", ">measured", ">target", ">next", "unit", "met", "details"]);
    for figure in figures {
        table.row([
            figure.name.to_owned(),
            average(figure.measured),
            figure.target.text(),
            figure.next.map(average).unwrap_or_default(),
            figure.unit.to_owned(),
            if figure.target.met(figure.measured) { "yes" } else { "no" }.to_owned(),
            figure.how.clone(),
        ]);
    }
    table.render()
}

fn line(figure: &Figure) -> serde_json::Value {
    let (Target::AtLeast(target) | Target::AtMost(target)) = figure.target;
    json!({
        "figure": figure.name,
        "measured": figure.measured,
        "unit": figure.unit,
        "target": target,
        "next": figure.next,
        "met": figure.target.met(figure.measured),
        "of": figure.how,
    })
}

struct Bench<'a> {
    world: &'a World,
    figures: Vec<Figure>,
    /// Descriptions of the runs that had an unexpected outcome.
    wrong: Vec<String>,
}

impl Bench<'_> {
    fn speed(&mut self, seeds: u64) -> Result<(), Error> {
        let loaded = self.passing(self.attempts(LOADED, seeds, None)?);
        let simulated = simulated(&loaded);
        let cpu = cpu(&loaded);
        let how = format!("{seeds} seeds: three members, 50 operations/s, all oracles");
        self.figures.push(Figure {
            name: "loaded",
            measured: simulated / cpu,
            unit: "simulated s per core-s",
            target: Target::AtLeast(LOADED_TARGET.0),
            next: Some(LOADED_TARGET.1),
            how: how.clone(),
        });
        self.figures.push(Figure {
            name: "seeds",
            measured: seeds as f64 * 3600.0 / cpu,
            unit: "per core-hour",
            target: Target::AtLeast(SEEDS_TARGET),
            next: None,
            how,
        });
        let seeds = seeds.div_ceil(4);
        let idle = self.passing(self.attempts(IDLE, seeds, None)?);
        self.figures.push(Figure {
            name: "idle",
            measured: self::simulated(&idle) / self::cpu(&idle),
            unit: "simulated s per core-s",
            target: Target::AtLeast(IDLE_TARGET),
            next: None,
            how: format!("{seeds} seeds: three members, no client"),
        });
        Ok(())
    }

    /// The peak memory use, in MiB, of a run of the given simulated length.
    fn peak(&mut self, scenario: (&str, &str), seconds: u64) -> Result<f64, Error> {
        let reports = self.passing(self.attempts(scenario, 1, Some(seconds))?);
        Ok(reports.iter().map(|report| report.memory_bytes).max().unwrap_or(0) as f64 / f64::from(1 << 20))
    }

    /// Measures how much more memory a long run uses than a short one.
    fn memory(&mut self, name: &'static str, grows: &Growth, long: u64) -> Result<(), Error> {
        let short = long / grows.times;
        let before = self.peak(grows.scenario, short)?;
        let after = self.peak(grows.scenario, long)?;
        self.figures.push(Figure {
            name,
            measured: after,
            unit: "MiB at the most",
            target: Target::AtMost(before * grows.target),
            next: None,
            how: format!("one run of {long} s {}; one of {short} s needs {}", grows.load, average(before)),
        });
        Ok(())
    }

    /// Measures the time from starting a replay to its last event, which is the failure.
    fn replay(&mut self, repros: &[(String, Repro)]) -> Result<(), Error> {
        let mut slowest = (Duration::ZERO, "");
        for (file, repro) in repros {
            let began = Instant::now();
            let attempt = Attempt::of(repro, file).map_err(Error::Usage)?;
            let report = attempt.run(&Extras { trace: None, window: Some(0..LOG_EVENTS_MAX) }, self.world);
            slowest = slowest.max((began.elapsed(), file.as_str()));
            if !as_expected(repro, &report) {
                self.wrong.push(format!("{file} does not have the expected outcome: {}", what_and_when(&report)));
            }
        }
        self.figures.push(Figure {
            name: "replay",
            measured: slowest.0.as_secs_f64(),
            unit: "s to the failing event",
            target: Target::AtMost(REPLAY_SECONDS_TARGET),
            next: None,
            how: format!("the slowest of {} repro files, {}", repros.len(), slowest.1),
        });
        Ok(())
    }

    fn attempts(&self, (file, text): (&str, &str), seeds: u64, seconds: Option<u64>) -> Result<Vec<Attempt>, Error> {
        let scenario = checked(text, file, self.world)?;
        let attempt = |seed| {
            let mut resolved = scenario.resolve(&scenario.cells()[0], &mut Decisions::new(seed));
            if let Some(seconds) = seconds {
                resolved.run = RunLength::For(Nanos::from_millis(seconds as i64 * 1000));
            }
            Attempt { text: resolved.to_toml(), file: file.to_owned(), decisions: Decisions::new(seed) }
        };
        Ok((0..seeds).map(attempt).collect())
    }

    /// Executes runs that are expected to pass.
    fn passing(&mut self, attempts: Vec<Attempt>) -> Vec<RunReport> {
        let mut reports = Vec::new();
        let attempts = attempts.into_iter().map(|attempt| ((), attempt));
        run_attempts(attempts, 1, TIMEOUT, &Extras::default(), self.world, |(), report| reports.push(report));
        let failed = reports.iter().filter(|report| !report.verdict.passed());
        let told = |report: &RunReport| format!("{} seed {}: {}", report.file, report.seed, what_and_when(report));
        self.wrong.extend(failed.map(told));
        reports
    }
}

fn simulated(reports: &[RunReport]) -> f64 {
    seconds(reports.iter().map(|report| report.simulated_ns).sum())
}

fn cpu(reports: &[RunReport]) -> f64 {
    seconds(reports.iter().map(|report| report.cpu_ns).sum::<u64>().max(1))
}

fn seconds(nanos: u64) -> f64 {
    Duration::from_nanos(nanos).as_secs_f64()
}

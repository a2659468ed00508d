//! `sim mutants --gate`: a short mutation test, which runs each known bug from a seed that detects it.
//!
//! A change to the generator changes the scenario of each seed, so a recorded seed may stop detecting its bug. The gate
//! therefore tries a bounded number of seeds, starting at the recorded one. If only a later seed detects the bug, the
//! table shows that seed; record it in the mutant's row. The expected check must fail, and the same run must
//! pass without the mutant.

use std::io::Write;
use std::time::Duration;

use evenkeel_scenario::Scenario;
use evenkeel_sim_base::catalog::mutants::{CATALOG, MutantInfo, Origin};
use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::record::World;

use crate::cli::output::progress::Progress;
use crate::cli::output::table::{Table, duration};
use crate::search::mutant_trial::{CheckerMode, Effort, Source, run_seeds, run_trials};

/// The maximum number of runs for one bug. The limit counts runs and not CPU time, so that the result does not depend
/// on the machine's speed.
const RUNS: u64 = 400;
/// Runs of each harmless change, and of no change at all.
const QUIET_RUNS: u64 = 6;
/// Runs of the canary.
const CANARY_RUNS: u64 = 3;

/// Returns true if every known bug is detected, the canary is detected in every run, and no harmless change is.
/// If `only` names mutants, the others are skipped.
pub fn gate(
    only: &[&MutantInfo],
    parallel: usize,
    scenarios: &dyn Fn(u64) -> Scenario,
    world: &World,
    out: &mut dyn Write,
) -> Result<bool, Error> {
    let source: Source<'_> = scenarios;
    let mut table = Table::new(&["mutant", "must", "result", "by", ">runs", ">CPU time"]);
    let is_checked = |info: &&MutantInfo| info.gate.is_some() || matches!(info.origin, Origin::Benign | Origin::Canary);
    if let Some(info) = only.iter().find(|info| !is_checked(info)) {
        return Err(Error::Usage(format!("`{}` has no recorded seed; run it without --gate", info.name)));
    }
    let chosen = if only.is_empty() { CATALOG.iter().filter(is_checked).collect() } else { only.to_vec() };
    let mut holds = true;
    let mut progress = Progress::new("checking mutants", chosen.len() as u64);
    let mut line = |info: &MutantInfo, must: &str, good: bool, by: &str, runs: u64, spent: Duration| {
        holds &= good;
        progress.step(!good);
        let did = if good { "ok" } else { "FAILED" };
        table.row([info.name, must, did, by].map(str::to_owned).into_iter().chain([runs.to_string(), duration(spent)]));
    };
    for info in chosen {
        match info.origin {
            Origin::Known { .. } | Origin::Own => {
                let Some((first, expected)) = info.gate else { continue };
                let effort = Effort { trials: 1, budget: Duration::MAX, runs: RUNS, first, parallel };
                let score = run_trials(info, CheckerMode::White, effort, source, world)?;
                let (spent, find) = &score.trials[0];
                let by = find.as_ref().map_or(String::new(), |find| match find.seed == first {
                    true => find.by.clone(),
                    false => format!("{}, first at seed {}", find.by, find.seed),
                });
                let is_expected = find.as_ref().is_some_and(|find| find.by == expected);
                let by = if find.is_some() && !is_expected { format!("{by}, but expected {expected}") } else { by };
                // `explain` does not blame a mutant that reports no change of behavior.
                let is_silent = find.is_some() && score.diverged == 0;
                let by = if is_silent { format!("{by}, but the mutant reports no change of behavior") } else { by };
                // A run that also fails without the mutant shows a bug in the server or the simulator.
                let by = score.own.first().unwrap_or(&by);
                line(info, "be found", is_expected && !is_silent && score.own.is_empty(), by, score.runs, *spent);
            }
            Origin::Benign => {
                let (hits, runs, spent, by) = count(info, QUIET_RUNS, parallel, source, world);
                line(info, "not be found", hits == 0, &by, runs, spent);
            }
            Origin::Canary => {
                let (hits, runs, spent, by) = count(info, CANARY_RUNS, parallel, source, world);
                line(info, "always be found", hits == runs, &by, runs, spent);
            }
        }
    }
    progress.clear();
    out.write_all(table.render().as_bytes())?;
    Ok(holds)
}

/// Returns the number of failed runs, the number of all runs, their CPU time, and the check that failed last.
fn count(
    info: &MutantInfo,
    runs: u64,
    parallel: usize,
    source: Source<'_>,
    world: &World,
) -> (u64, u64, Duration, String) {
    let mut hits = 0;
    let mut done = 0;
    let mut spent = Duration::ZERO;
    let mut by = String::new();
    run_seeds((Some(info), CheckerMode::White), 0..runs, parallel, source, world, |report| {
        done += 1;
        spent += Duration::from_nanos(report.cpu_ns);
        if let Some(what) = crate::search::mutant_trial::broken_by(&report.verdict) {
            hits += 1;
            by = what;
        }
    });
    (hits, done, spent, by)
}

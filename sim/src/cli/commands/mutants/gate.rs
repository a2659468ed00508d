//! `sim mutants --gate`: a short mutation test, which runs each known bug from a seed that detects it.
//!
//! A change to the generator changes the scenario of each seed, so a recorded seed may stop detecting its bug. The gate
//! therefore tries a bounded number of seeds, starting at the recorded one. If only a later seed detects the bug, the
//! table shows that seed; record it here. Bugs that generated runs rarely trigger use a scenario written for them.

use std::io::Write;

use crate::catalog::mutants::{CATALOG, MutantInfo, Origin};
use crate::cli::output::table::{Table, duration};
use crate::error::Error;
use crate::record::World;
use crate::runner::plan::check;
use crate::search::mutant_trial::{CheckerMode, Effort, Source, run_seeds, run_trials};
use std::time::Duration;

/// For each known bug, a seed at or shortly after which it is detected.
const SEEDS: &[(&str, u64)] = &[
    ("ci-ahead", 98),
    ("commit-old-term", 3),
    ("readindex-no-term-commit", 41),
    ("confchange-unapplied", 932),
    ("watch-time-travel", 86),
    ("watch-starved-loss", 11),
    ("progress-unsynced", 1317),
    ("compact-drops-tombstone", 63),
    ("rev-decrease", 4),
    ("single-node-ack", 24),
    ("defrag-skips-ci", 17),
    ("txn-strip", 1),
    ("future-watch", 668),
    ("trunc-on-stale-append", 48),
    ("async-append-aba", 446),
    ("prevote-term-echo", 1),
    ("fsync-retry", 3),
    ("midlog-as-torn", 1),
];
/// Bugs that generated runs detect too rarely, each with the scenario written for it.
const RARE: &[(&str, &str, &str)] = &[
    (
        "auth-cache-stale",
        "scenarios/users-among-faults.toml",
        include_str!("../../../../../scenarios/users-among-faults.toml"),
    ),
    (
        "readindex-reuse",
        "scenarios/old-rounds-confirm-nothing.toml",
        include_str!("../../../../../scenarios/old-rounds-confirm-nothing.toml"),
    ),
    (
        "old-leader-revokes",
        "scenarios/old-leader-wakes.toml",
        include_str!("../../../../../scenarios/old-leader-wakes.toml"),
    ),
    (
        "client-stays-on-partitioned",
        "scenarios/client-leaves-partitioned-member.toml",
        include_str!("../../../../../scenarios/client-leaves-partitioned-member.toml"),
    ),
    (
        "client-keeps-black-hole",
        "scenarios/client-leaves-black-hole.toml",
        include_str!("../../../../../scenarios/client-leaves-black-hole.toml"),
    ),
    (
        "client-watch-hangs",
        "scenarios/watch-leaves-leaderless-member.toml",
        include_str!("../../../../../scenarios/watch-leaves-leaderless-member.toml"),
    ),
    (
        "client-repeats-write",
        "scenarios/connections-break-under-load.toml",
        include_str!("../../../../../scenarios/connections-break-under-load.toml"),
    ),
];
/// The maximum number of runs for one bug. The limit counts runs and not CPU time, so that the result does not depend
/// on the machine's speed.
const RUNS: u64 = 400;
/// Runs of each harmless change, and of no change at all.
const QUIET_RUNS: u64 = 6;
/// Runs of the canary.
const CANARY_RUNS: u64 = 3;

/// Returns true if every known bug is detected, the canary is detected in every run, and no harmless change is.
pub fn gate(parallel: usize, source: Source<'_>, world: &World, out: &mut dyn Write) -> Result<bool, Error> {
    let mut table = Table::new(&["mutant", "must", "result", "by", ">runs", ">CPU time"]);
    let mut holds = true;
    let mut line = |plant: &MutantInfo, must: &str, good: bool, by: &str, runs: u64, spent: Duration| {
        holds &= good;
        let did = if good { "ok" } else { "FAILED" };
        table
            .row([plant.name, must, did, by].map(str::to_owned).into_iter().chain([runs.to_string(), duration(spent)]));
    };
    for plant in CATALOG {
        match plant.origin {
            Origin::Own => {}
            Origin::Known { .. } => {
                let first = SEEDS.iter().find(|(name, _)| *name == plant.name).map_or(0, |(_, seed)| *seed);
                let effort = Effort { trials: 1, budget: Duration::MAX, runs: RUNS, first, parallel };
                let rare = RARE.iter().find(|(name, ..)| *name == plant.name);
                let own = rare.map(|(_, file, text)| check(text, file, world).expect("a scenario of ours"));
                let of_its_own = |_| own.clone().expect("looked at below");
                let source = if own.is_some() { Source::Seeds(&of_its_own) } else { source };
                let score = run_trials(plant, CheckerMode::White, effort, source, world)?;
                let (spent, find) = &score.trials[0];
                let by = find.as_ref().map_or(String::new(), |find| match find.seed == first {
                    true => find.by.clone(),
                    false => format!("{}, first at seed {}", find.by, find.seed),
                });
                // A run that also fails without the mutant shows a bug in the server or the simulator.
                let by = score.own.first().unwrap_or(&by);
                line(plant, "be found", find.is_some() && score.own.is_empty(), by, score.runs, *spent);
            }
            Origin::Benign => {
                let (hits, runs, spent, by) = count(plant, QUIET_RUNS, parallel, source, world);
                line(plant, "not be found", hits == 0, &by, runs, spent);
            }
            Origin::Canary => {
                let (hits, runs, spent, by) = count(plant, CANARY_RUNS, parallel, source, world);
                line(plant, "always be found", hits == runs, &by, runs, spent);
            }
        }
    }
    out.write_all(table.render().as_bytes())?;
    Ok(holds)
}

/// Returns the number of failed runs, the number of all runs, their CPU time, and the check that failed last.
fn count(
    plant: &MutantInfo,
    runs: u64,
    parallel: usize,
    source: Source<'_>,
    world: &World,
) -> (u64, u64, Duration, String) {
    let (mut hits, mut done, mut spent, mut by) = (0, 0, Duration::ZERO, String::new());
    run_seeds((Some(plant), CheckerMode::White), 0..runs, parallel, source, world, |report| {
        done += 1;
        spent += Duration::from_nanos(report.cpu_ns);
        if let Some(what) = crate::search::mutant_trial::broken_by(&report.verdict) {
            hits += 1;
            by = what;
        }
    });
    (hits, done, spent, by)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_those_of_known_bugs() {
        for (name, _) in SEEDS {
            let plant = crate::catalog::mutants::find(name).unwrap_or_else(|| panic!("{name} is not in the gallery"));
            assert!(matches!(plant.origin, Origin::Known { .. }), "{name} is not looked for");
        }
    }
}

//! Searches for the passing run that is nearest to a failing run: one that differs from it by a single change.
//!
//! The later the two runs diverge, the more the comparison shows, so the smallest changes are tried first:
//!
//! 1. Disable the mutants, if there are any.
//! 2. Override one random choice, starting with the latest. The runs are identical up to that choice.
//! 3. Omit one of the last steps or operations, or move it slightly earlier or later.
//! 4. Use another seed, which changes the run from its start.
#![allow(clippy::disallowed_methods, reason = "uses real time, outside every simulated run")]

use std::time::Instant;

use evenkeel_scenario::cluster::MutantList;
use evenkeel_scenario::{Nanos, Resolved};
use evenkeel_sim_base::error::Error;
use evenkeel_sim_base::record::trace_reader::{self, Line};
use evenkeel_sim_base::record::{UNDECIDED, Verdict};
use serde_json::{Value, json};

use super::variants::{Change, FailingRun};
use super::{draws, trace_diff};

/// The maximum number of random choices before the failure that are overridden.
const DRAWS: usize = 60;
/// The number of most recent random choices from which those are selected.
const DRAWS_SEEN: usize = 2_000;
/// Choices are recorded periodically, so one recorded this soon after the failure may have been made before it.
const LATE_NS: u64 = 50_000_000;
/// The maximum number of steps and operations that are omitted or moved.
const ITEMS: usize = 20;
/// The offsets by which they are moved.
const MOVES: [Nanos; 4] =
    [Nanos::from_millis(-20), Nanos::from_millis(20), Nanos::from_millis(-500), Nanos::from_millis(500)];
/// The number of other seeds to try.
const SEEDS: u64 = 100;

/// Returns the nearest passing run and the statistics of the search, for the report page.
pub fn find_nearest_pass(
    failing: &FailingRun<'_>,
    resolved: &Resolved,
    lines: &[Line],
    drawn: &[draws::Drawn],
    until: Instant,
) -> Result<Value, Error> {
    let stages = stages(failing, resolved, drawn);
    let mut tried = 0;
    let mut same = 0;
    let mut left = stages.len() as u32;
    for candidates in stages {
        // Each stage gets an equal share of the remaining time.
        let now = Instant::now();
        let part = now + until.saturating_duration_since(now) / left;
        left -= 1;
        let change = |place: &usize| vec![candidates[*place].clone()];
        let mut next = 0;
        let mut nearest = None;
        while nearest.is_none() && next < candidates.len() && Instant::now() < part {
            let mut passing: Vec<usize> = Vec::new();
            failing.try_all(next..candidates.len(), change, part, |place, verdict, fails_so| {
                tried += 1;
                same += usize::from(fails_so);
                // A variant is cut short, so it may end before the scenario's `quiesce`.
                if verdict.passed()
                    || !fails_so && matches!(verdict, Verdict::Violation { what, .. } if what == UNDECIDED)
                {
                    passing.push(place);
                }
                passing.is_empty()
            });
            let Some(place) = passing.into_iter().min() else { break };
            // That run stopped shortly after the time of the original failure. Check that it does not fail later.
            nearest = Some(&candidates[place]).filter(|change| failing.passes(change));
            next = place + 1;
        }
        let Some(change) = nearest else { continue };
        let scratch = tempfile::tempdir()?;
        let path = scratch.path().join("passing.ndjson");
        failing.trace(std::slice::from_ref(change), &path);
        let theirs = trace_reader::read(&path)?;
        let at = draws::divergence(lines, &theirs).unwrap_or((lines.len(), theirs.len()));
        return Ok(trace_diff::side_by_side(lines, &theirs, at, &change.words(resolved), tried));
    }
    Ok(json!({"found": false, "tried": tried, "same": same}))
}

/// Returns the changes to try, grouped into stages. Within a stage, the first change that passes is the nearest.
fn stages(failing: &FailingRun<'_>, resolved: &Resolved, drawn: &[draws::Drawn]) -> Vec<Vec<Change>> {
    let mut stages = Vec::new();
    if resolved.cluster.mutants != MutantList::default() {
        stages.push(vec![Change::WithoutMutants]);
    }
    stages.push(draws(drawn, failing.at.as_nanos() as u64));
    let items: Vec<_> = failing.items().into_iter().take(ITEMS).collect();
    stages.push(items.iter().map(|item| Change::Without(*item)).collect());
    stages.push(items.iter().flat_map(|item| MOVES.map(|by| Change::Moved(*item, by))).collect());
    let first = failing.decisions.seed();
    stages.push((1..=SEEDS).map(|more| Change::Seed(first.wrapping_add(more))).collect());
    stages.retain(|stage: &Vec<Change>| !stage.is_empty());
    stages
}

/// Returns overrides for the latest random choices: all of the most recent ones, and ever fewer of the earlier ones.
fn draws(drawn: &[draws::Drawn], failed_ns: u64) -> Vec<Change> {
    let latest = drawn.iter().rev().filter(|it| it.at_ns <= failed_ns + LATE_NS).flat_map(|it| it.new.iter().rev());
    let draws: Vec<_> = latest.filter(|(label, _)| !label.starts_with("node/")).take(DRAWS_SEEN).collect();
    let places = (0..DRAWS).map(|i| i + i * i * i / (DRAWS * 4)).take_while(|place| *place < draws.len());
    let places: Vec<usize> = places.collect();
    let change = |value| {
        let draws = &draws;
        places.iter().map(move |place| Change::Draw(draws[*place].0.clone(), draws[*place].1, value))
    };
    [u64::MAX, 0].into_iter().flat_map(change).collect()
}

//! Estimates how likely the failure was at each moment of a run, which shows when it became inevitable.
//!
//! For a given moment, the run is replayed [`REPLAYS`] times with all later random choices resampled. The fraction of
//! replays that fail in the same way estimates the probability of the failure at that moment. Each replay costs as much
//! as the original run, so the most informative moments are sampled first: the two ends, and then the midpoint of the
//! interval in which the fraction changes most, until the time budget is used up.
//!
//! Election timeouts and the order of tasks are not resampled. A failure in the final checks lies beyond the end of the
//! curve.
#![allow(clippy::disallowed_methods, reason = "uses real time, outside every simulated run")]

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::draws::{self, Drawn};
use super::variants::{Change, FailingRun};

/// The number of replays from each moment.
pub const REPLAYS: u64 = 10;
/// The maximum number of moments that are sampled.
const MOMENTS: usize = 24;
/// The maximum number of candidate moments.
const MOMENTS_SEEN: usize = 400;
/// The minimum rise in probability that is reported as a turning point.
const TURN: f64 = 0.2;
/// A curve that ends this close to the failure counts as complete. Random choices are recorded every 50 ms.
const SOON_NS: u64 = 100_000_000;
/// Added to the change within each interval, so that long flat intervals are sampled too.
const FLAT: f64 = 0.05;

/// A sampled moment: its index among the candidates, the number of replays that failed, and the number that ran.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Point {
    place: usize,
    failed: u64,
    runs: u64,
}

impl Point {
    fn share(&self) -> f64 {
        self.failed as f64 / self.runs.max(1) as f64
    }
}

/// Computes the curve for the report page: how many replays from each moment fail like the original run.
pub fn likelihood(failing: &FailingRun<'_>, drawn: &[Drawn], until: Instant) -> Value {
    let moments = draws::moments(drawn, failing.at.as_nanos() as u64, MOMENTS_SEEN);
    let points = points(moments.len(), failing.jobs, until, |places, until| {
        let mut points: Vec<Point> = places.iter().map(|place| Point { place: *place, failed: 0, runs: 0 }).collect();
        let jobs = (0..points.len()).flat_map(|point| (1..=REPLAYS).map(move |seed| (point, seed)));
        let reseeded = |(point, seed): &(usize, u64)| vec![Change::Resample(moments[places[*point]].count, *seed)];
        failing.try_all(jobs, reseeded, until, |(point, _), _, same| {
            points[point].failed += u64::from(same);
            points[point].runs += 1;
            true
        });
        points
    });
    let at = |point: &Point| moments[point.place].at_ns;
    let rises = points.windows(2).map(|pair| (pair[1].share() - pair[0].share(), at(&pair[0]), at(&pair[1])));
    let turn = rises.filter(|(rise, ..)| TURN <= *rise).max_by(|a, b| a.0.total_cmp(&b.0));
    let told: Vec<(u64, u64, u64)> = points.iter().map(|point| (at(point), point.failed, point.runs)).collect();
    let replays: u64 = points.iter().map(|point| point.runs).sum();
    let ends =
        why_it_ends(points.last().map(&at), moments.last().map(|drawn| drawn.at_ns), failing.at.as_nanos() as u64);
    json!({"points": told, "turn_ns": turn.map(|(_, from, to)| [from, to]), "replays": replays, "ends": ends})
}

/// Explains why the curve ends before the failure, if it does.
fn why_it_ends(last: Option<u64>, could: Option<u64>, failed: u64) -> Option<String> {
    let last = last.filter(|last| *last + SOON_NS < failed)?;
    let seconds = |at: u64| format!("{:.3} s", at as f64 / 1e9);
    let why = if could == Some(last) {
        "the steps and the workload end there, and no later random choices are recorded; the failure is detected by \
         the final checks, after all faults have ended"
    } else {
        "the time budget ran out before later moments were sampled"
    };
    Some(format!("The curve ends at {}, before the failure at {}: {why}.", seconds(last), seconds(failed)))
}

/// Samples some of the `count` candidate moments until the deadline. Incomplete samples are returned only if there was
/// no time for a complete one.
fn points(
    count: usize,
    parallel: usize,
    until: Instant,
    mut play: impl FnMut(&[usize], Instant) -> Vec<Point>,
) -> Vec<Point> {
    let mut points: Vec<Point> = Vec::new();
    let mut each = Duration::ZERO;
    while points.len() < MOMENTS {
        // With many cores, sample several moments at once to keep all of them busy.
        let at_once = parallel.div_ceil(REPLAYS as usize).min(MOMENTS - points.len());
        let places = next(&points, count, at_once);
        let begun = Instant::now();
        if places.is_empty() || until < begun + each {
            break;
        }
        points.extend(play(&places, until));
        each = begun.elapsed();
        points.sort_by_key(|point| point.place);
    }
    if points.iter().any(|point| point.runs == REPLAYS) {
        points.retain(|point| point.runs == REPLAYS);
    }
    points.retain(|point| 0 < point.runs);
    points
}

/// Returns up to `most` moments to sample next: the last, the first, and then midpoints between sampled moments.
fn next(points: &[Point], count: usize, most: usize) -> Vec<usize> {
    let mut places: Vec<usize> = [count.wrapping_sub(1), 0].into_iter().filter(|place| *place < count).collect();
    places.dedup();
    places.retain(|place| points.iter().all(|point| point.place != *place));
    if places.is_empty() {
        let mut gaps: Vec<(f64, usize)> = Vec::new();
        for pair in points.windows(2) {
            let from = &pair[0];
            let to = &pair[1];
            if from.place + 1 < to.place {
                let change = (to.share() - from.share()).abs() + FLAT;
                gaps.push((change * (to.place - from.place) as f64, from.place.midpoint(to.place)));
            }
        }
        gaps.sort_by(|a, b| b.0.total_cmp(&a.0));
        places = gaps.into_iter().map(|(_, middle)| middle).collect();
    }
    places.truncate(most.max(1));
    places
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_is_found_with_few_moments_and_each_is_played_often() {
        // Replays from moments before 130 (of 400) all pass, and later ones all fail.
        let play = |places: &[usize], _| {
            let played =
                |place: &usize| Point { place: *place, failed: if 130 <= *place { REPLAYS } else { 0 }, runs: REPLAYS };
            places.iter().map(played).collect::<Vec<_>>()
        };
        // With high parallelism, some samples land in flat intervals.
        for (parallel, within) in [(1, 2), (64, 8)] {
            let found = points(400, parallel, Instant::now() + Duration::from_secs(60), play);
            assert_eq!(found.len(), MOMENTS);
            assert!(found.iter().all(|point| point.runs == REPLAYS));
            let turn = found.windows(2).find(|pair| pair[0].failed < pair[1].failed).expect("a turn");
            assert!(turn[0].place < 130 && 130 <= turn[1].place, "{turn:?}");
            assert!(turn[1].place - turn[0].place <= within, "{parallel}: {turn:?}");
        }
        assert_eq!(points(1, 2, Instant::now() + Duration::from_secs(60), play).len(), 1);
        assert_eq!(points(0, 2, Instant::now() + Duration::from_secs(60), play), []);
    }

    #[test]
    fn a_curve_that_ends_before_the_failure_says_why() {
        assert_eq!(why_it_ends(Some(1_950_000_000), Some(1_950_000_000), 2_000_000_000), None);
        let why = |could| why_it_ends(Some(1_000_000_000), Some(could), 31_148_000_000).expect("it ends early");
        let told = why(1_000_000_000);
        assert!(
            told.starts_with("The curve ends at 1.000 s, before the failure at 31.148 s: the steps and the workload"),
            "{told}"
        );
        assert!(why(9_000_000_000).ends_with("the time budget ran out before later moments were sampled."));
        assert_eq!(why_it_ends(None, None, 5), None);
    }

    #[test]
    fn a_moment_that_was_cut_short_is_told_only_when_there_is_no_other() {
        let mut calls = 0;
        let play = |places: &[usize], _: Instant| {
            calls += 1;
            let runs = if calls == 3 { 4 } else { REPLAYS };
            places.iter().map(|place| Point { place: *place, failed: 1, runs }).collect::<Vec<_>>()
        };
        let found = points(3, 1, Instant::now() + Duration::from_secs(60), play);
        assert_eq!(
            found.iter().map(|point| (point.place, point.runs)).collect::<Vec<_>>(),
            [(0, REPLAYS), (2, REPLAYS)]
        );
        let short = |places: &[usize], _: Instant| {
            places.iter().map(|place| Point { place: *place, failed: 0, runs: 2 }).collect()
        };
        assert_eq!(points(1, 1, Instant::now() + Duration::from_secs(60), short).len(), 1);
    }
}

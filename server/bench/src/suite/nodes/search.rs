//! Chooses the cluster sizes to measure, in order to find the largest that a store holds.

/// The sizes that are tried in ascending order until one fails.
pub const STEPS: [u64; 8] = [5_000, 20_000, 50_000, 100_000, 200_000, 400_000, 700_000, 1_000_000];
/// The sizes that are measured even if a smaller one has failed.
pub const REPORTED: [u64; 3] = [5_000, 50_000, 100_000];
/// The bisection ends when the smallest failed size is at most this many times the largest size that was held.
const PRECISION: f64 = 1.15;
/// Sizes are multiples of this.
const UNIT: u64 = 1_000;

/// Returns the smallest size that failed, and the largest size below it that was held.
pub fn bounds(trials: &[(u64, bool)]) -> (Option<u64>, Option<u64>) {
    let sizes = |held| trials.iter().filter(move |trial| trial.1 == held).map(|trial| trial.0);
    let failed = sizes(false).min();
    (failed, sizes(true).filter(|nodes| failed.is_none_or(|failed| *nodes < failed)).max())
}

/// Returns the next size, given the sizes so far and whether they were held. Without `may_search`, only reported sizes remain.
pub fn next(trials: &[(u64, bool)], may_search: bool) -> Option<u64> {
    let is_new = |nodes: &u64| trials.iter().all(|trial| trial.0 != *nodes);
    let searched = match bounds(trials) {
        (None, _) => STEPS.into_iter().find(is_new),
        (Some(failed), held) => {
            let held = held.unwrap_or(UNIT / 2) as f64;
            let middle = ((held * failed as f64).sqrt() / UNIT as f64).round() as u64 * UNIT;
            Some(middle).filter(|middle| held * PRECISION < failed as f64 && is_new(middle))
        }
    };
    searched.filter(|_| may_search).or_else(|| REPORTED.into_iter().find(is_new))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn search(capacity: u64, may_search: bool) -> Vec<(u64, bool)> {
        let mut trials = Vec::new();
        while let Some(nodes) = next(&trials, may_search) {
            trials.push((nodes, nodes <= capacity));
        }
        trials
    }

    #[test]
    fn the_search_brackets_any_capacity_in_few_trials_and_includes_the_reported_sizes() {
        for capacity in (0..1_100_000).step_by(700) {
            let trials = search(capacity, true);
            assert!(trials.len() <= 10, "{trials:?}");
            assert!(REPORTED.iter().all(|nodes| trials.iter().any(|trial| trial.0 == *nodes)));
            match bounds(&trials) {
                (Some(failed), Some(held)) => {
                    assert!(held <= capacity && capacity < failed);
                    assert!(failed as f64 <= held as f64 * PRECISION || failed == held + UNIT, "{trials:?}");
                }
                (None, held) => assert_eq!(held, Some(1_000_000)),
                (failed, None) => assert_eq!(failed, Some(UNIT)),
            }
        }
    }

    #[test]
    fn a_success_above_a_failure_does_not_count() {
        assert_eq!(bounds(&[(5_000, true), (20_000, false), (50_000, true)]), (Some(20_000), Some(5_000)));
    }

    #[test]
    fn only_the_reported_sizes_remain_when_the_time_is_up() {
        assert_eq!(search(60_000, false), [(5_000, true), (50_000, true), (100_000, false)]);
    }
}

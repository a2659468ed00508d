//! Chooses the cluster sizes to measure, in order to find the largest that a store holds.

/// The size that Kubernetes supports. Each search begins with it.
pub const SUPPORTED: u64 = 5_000;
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

/// Returns the size of the next short trial, given the sizes so far and whether they were held. It is at most `most`.
pub fn next_short(trials: &[(u64, bool)], most: u64) -> Option<u64> {
    let next = match bounds(trials) {
        (None, held) => Some(held.map_or(SUPPORTED, |held| 2 * held).min(most / UNIT * UNIT)),
        (Some(failed), held) => {
            let held = held.unwrap_or(UNIT / 2) as f64;
            let middle = ((held * failed as f64).sqrt() / UNIT as f64).round() as u64 * UNIT;
            (held * PRECISION < failed as f64).then_some(middle)
        }
    };
    next.filter(|next| 0 < *next && trials.iter().all(|trial| trial.0 != *next))
}

/// Returns the size of the next long trial. These begin at the size that the short ones have found, and move in small steps until
/// one is held and the next is not. A short trial can err in both directions: it has less history, but its compactions weigh more.
pub fn next_long(trials: &[(u64, bool)], found: u64, most: u64) -> Option<u64> {
    let (failed, held) = bounds(trials);
    let failed = failed.unwrap_or(u64::MAX);
    let held = held.unwrap_or(0);
    let scaled = |nodes: u64, factor: f64| (nodes as f64 * factor) as u64 / UNIT * UNIT;
    let next = if held < found {
        found.min(scaled(failed, 1.0 / PRECISION))
    } else {
        scaled(held, PRECISION).max(held + UNIT)
    };
    Some(next).filter(|next| held < *next && *next < failed && *next <= most)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn search(capacity: u64, next: impl Fn(&[(u64, bool)]) -> Option<u64>) -> (Option<u64>, Option<u64>) {
        let mut trials = vec![(SUPPORTED, SUPPORTED <= capacity)];
        while let Some(nodes) = next(&trials) {
            trials.push((nodes, nodes <= capacity));
            assert!(trials.len() <= 10, "{trials:?}");
        }
        bounds(&trials)
    }

    #[test]
    fn short_trials_bracket_any_capacity_that_fits_on_the_disk() {
        for capacity in (0..220_000).step_by(700) {
            match search(capacity, |trials| next_short(trials, 200_500)) {
                (Some(failed), Some(held)) => {
                    assert!(held <= capacity && capacity < failed);
                    assert!(failed as f64 <= held as f64 * PRECISION || failed == held + UNIT, "{capacity}");
                }
                (None, held) => assert_eq!(held, Some(200_000)),
                (failed, None) => assert_eq!(failed, Some(UNIT)),
            }
        }
    }

    #[test]
    fn long_trials_correct_the_size_in_both_directions() {
        let held = |capacity, found| search(capacity, |trials| next_long(trials, found, 27_000)).1;
        let capacities = [99_000, 24_000, 16_000, 3_500, 0].map(|capacity| held(capacity, 20_000).unwrap_or(0));
        assert_eq!(capacities, [26_000, 23_000, 14_000, 3_000, 0]);
        assert_eq!(held(2_500, 0), Some(2_000));
    }

    #[test]
    fn a_success_above_a_failure_does_not_count() {
        assert_eq!(bounds(&[(5_000, true), (20_000, false), (50_000, true)]), (Some(20_000), Some(5_000)));
    }
}

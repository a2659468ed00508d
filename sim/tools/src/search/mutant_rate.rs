//! Estimates the probability that a run detects a mutant, from trials that each stop at the first detection.

use evenkeel_scenario::stats::Proportion;

/// The number of detections, and the number of runs that they took.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DetectionRate {
    /// Trials that detected the mutant.
    pub finds: u64,
    /// Runs of all trials.
    pub runs: u64,
    /// Whether any trial ended without a detection.
    pub given_up: bool,
}

impl DetectionRate {
    /// The maximum-likelihood estimate of detections per run. Stopping at a detection biases it upward, by a fraction
    /// of about 1/`finds`. The unbiased estimator is not used, because it gives 0 for a single detection.
    pub fn share(self) -> f64 {
        Proportion { hits: self.finds, runs: self.runs }.share()
    }

    /// The 95% confidence interval of the detection rate.
    ///
    /// The interval is exact for inverse binomial sampling. Needing at most n runs for k detections is as likely as at
    /// least k detections in n runs, and needing at least n runs is as likely as fewer than k detections in n - 1 runs.
    /// If a trial ended without a detection, the upper bound is the one for a fixed number of runs, which is never
    /// lower.
    pub fn interval(self) -> (f64, f64) {
        let (low, high) = Proportion { hits: self.finds, runs: self.runs }.interval();
        if self.given_up || self.finds == 0 {
            return (low, high);
        }
        (low, Proportion { hits: self.finds - 1, runs: self.runs - 1 }.interval().1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_interval_is_that_of_waiting_for_finds() {
        // By hand for one find in n runs: 1 - 0.975^(1/n), and 1 - 0.025^(1/(n-1)).
        for (finds, runs, given_up, low, high) in [
            (1, 10, false, 0.00253, 0.33627),
            (1, 10, true, 0.00253, 0.44502),
            (5, 5, false, 0.47818, 1.0),
            (1, 1, false, 0.025, 1.0),
            (0, 10, true, 0.0, 0.30850),
            (0, 0, false, 0.0, 1.0),
        ] {
            let (l, h) = DetectionRate { finds, runs, given_up }.interval();
            assert!((l - low).abs() < 1e-4, "{finds}/{runs}: {l} is not {low}");
            assert!((h - high).abs() < 1e-4, "{finds}/{runs}: {h} is not {high}");
        }
    }

    #[test]
    fn it_holds_the_true_share_nearly_always_and_never_much_more_rarely() {
        // Five trials at a detection rate of 1 in 20: weight each possible total of runs by its probability.
        let p = 0.05_f64;
        let finds = 5;
        let mut probability = p.powi(finds as i32);
        let mut held = 0.0;
        for runs in finds..2_000 {
            let (low, high) = DetectionRate { finds, runs, given_up: false }.interval();
            held += if low <= p && p <= high { probability } else { 0.0 };
            probability *= (1.0 - p) * runs as f64 / (runs - finds + 1) as f64;
        }
        assert!((0.95..0.985).contains(&held), "{held}");
    }
}

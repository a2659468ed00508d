//! Finds the measurements in which Evenkeel is worse than the binary of `--baseline`.
//!
//! The speed of a machine drifts, so each result is compared only with the baseline's result of the same round.

use crate::report::numbers::median;

/// A measurement is listed if the median of its changes exceeds this.
const TOLERANCE_PERCENT: f64 = 10.0;

/// One measurement, for which lower values are better.
pub struct Comparison {
    label: String,
    /// For each round, how much higher Evenkeel's value is than the baseline's, in percent.
    changes: Vec<f64>,
}

impl Comparison {
    /// Compares the `cost` of each round's samples.
    pub fn new<T>(label: String, own: &[T], baseline: &[T], cost: impl Fn(&T) -> f64) -> Comparison {
        let changes = own.iter().zip(baseline).map(|(own, baseline)| 100.0 * (cost(own) / cost(baseline) - 1.0));
        Comparison { label, changes: changes.collect() }
    }

    fn row(&self) -> String {
        let worse = self.changes.iter().filter(|change| TOLERANCE_PERCENT < **change).count();
        format!("| {} | {:.0}% | {worse} of {} |\n", self.label, median(&self.changes), self.changes.len())
    }
}

/// Returns a summary, followed by a Markdown table of the measurements that are worse, if there are any.
pub fn report(comparisons: &[Comparison]) -> String {
    let worse = comparisons.iter().filter(|comparison| TOLERANCE_PERCENT < median(&comparison.changes));
    let rows = Vec::from_iter(worse.map(Comparison::row));
    let count = rows.len();
    let total = comparisons.len();
    let summary =
        format!("Measurements that are more than {TOLERANCE_PERCENT}% worse than the baseline: {count} of {total}.\n");
    if rows.is_empty() {
        return summary;
    }
    format!(
        "{summary}\n| Measurement | Worse by (median) | Rounds above {TOLERANCE_PERCENT}% |\n|---|--:|--:|\n{}\n\
         A measurement that is worse in only some rounds may be noise. Repeat it with more --rounds and --seconds.\n",
        rows.concat()
    )
}

#[cfg(test)]
mod tests {
    use crate::options::BASELINE;
    use crate::report::results::{Better, Results};

    #[test]
    fn only_a_result_that_is_worse_than_the_baseline_in_most_rounds_is_listed() {
        let mut results = Results::new(vec!["Evenkeel", "etcd", BASELINE]);
        for (label, better, own, baseline) in [
            ("Slower", Better::Lower, [12.0, 24.0, 30.0], [10.0, 20.0, 30.0]),
            ("Lower rate", Better::Higher, [10.0; 3], [15.0; 3]),
            ("Higher rate", Better::Higher, [15.0; 3], [10.0; 3]),
            ("Tolerated", Better::Lower, [10.9; 3], [10.0; 3]),
            ("The machine slows down", Better::Lower, [10.0, 20.0, 20.0], [10.0, 10.0, 20.0]),
        ] {
            for (server, values) in [own, [1.0; 3], baseline].into_iter().enumerate() {
                values.into_iter().for_each(|value| results.record_comparison(server, label, better, value));
            }
        }
        let report = results.regressions().unwrap();
        assert!(report.contains("baseline: 2 of 5."), "{report}");
        assert!(report.contains("| Slower | 20% | 2 of 3 |\n| Lower rate | 50% | 3 of 3 |\n"), "{report}");
    }
}

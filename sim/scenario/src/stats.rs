//! Aggregate functions and confidence intervals.

use crate::registry::Function;
use crate::time::Nanos;
use crate::value::Value;
use std::cmp::Ordering;

/// Aggregates the values with `function`. A missing value, such as the time to an event that never occurred, counts as
/// the worst value: it sorts last for percentiles and `max`, and it makes a mean or sum missing.
pub fn aggregate(function: Function, items: &[Value]) -> Value {
    let mut sorted: Vec<&Value> = items.iter().collect();
    sorted.sort_by(|a, b| match (a, b) {
        (Value::Missing, Value::Missing) => Ordering::Equal,
        (Value::Missing, _) => Ordering::Greater,
        (_, Value::Missing) => Ordering::Less,
        (a, b) => a.order(b).unwrap_or(Ordering::Equal),
    });
    let Some((first, last)) = sorted.first().zip(sorted.last()) else { return Value::Missing };
    match function {
        Function::Min => (*first).clone(),
        Function::Max => (*last).clone(),
        Function::P50 => percentile(&sorted, 0.50),
        Function::P99 => percentile(&sorted, 0.99),
        Function::Sum => total(items),
        Function::Mean => match total(items) {
            Value::Number(sum) => Value::Number(sum / items.len() as f64),
            Value::Duration(sum) => Value::Duration(sum.times(1.0 / items.len() as f64)),
            _ => Value::Missing,
        },
        Function::All | Function::Any | Function::Monotone | Function::Count | Function::TimeTo => Value::Missing,
    }
}

#[doc(hidden)]
#[deprecated(note = "renamed to `aggregate`")]
pub fn gather(function: Function, items: &[Value]) -> Value {
    aggregate(function, items)
}

/// Returns the nearest-rank percentile: the smallest value that at least the fraction `share` of the values does not
/// exceed.
fn percentile(sorted: &[&Value], share: f64) -> Value {
    let rank = (share * sorted.len() as f64).ceil() as usize;
    sorted[rank.clamp(1, sorted.len()) - 1].clone()
}

fn total(items: &[Value]) -> Value {
    let zero = match items.first() {
        Some(Value::Duration(_)) => Value::Duration(Nanos::ZERO),
        _ => Value::Number(0.0),
    };
    items.iter().fold(zero, |sum, item| match (sum, item) {
        (Value::Number(a), Value::Number(b)) => Value::Number(a + b),
        (Value::Duration(a), Value::Duration(b)) => Value::Duration(a + *b),
        _ => Value::Missing,
    })
}

/// The proportion of runs that satisfied a condition.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Proportion {
    /// The number of runs that satisfied the condition.
    pub hits: u64,
    /// The total number of runs.
    pub runs: u64,
}

impl Proportion {
    /// Returns the observed proportion, or 0 if there are no runs.
    pub fn share(self) -> f64 {
        if self.runs == 0 { 0.0 } else { self.hits as f64 / self.runs as f64 }
    }

    /// Returns the exact (Clopper-Pearson) 95% confidence interval of the true proportion.
    pub fn interval(self) -> (f64, f64) {
        const TAIL: f64 = 0.025;
        let low = if self.hits == 0 { 0.0 } else { bisect(|p| 1.0 - self.at_most(self.hits - 1, p) < TAIL) };
        let high = if self.hits == self.runs { 1.0 } else { bisect(|p| self.at_most(self.hits, p) > TAIL) };
        (low, high)
    }

    /// Returns a 95% confidence sequence of the true proportion: an interval that may be examined after every run. The
    /// probability that it ever misses the true proportion is at most 5%. It is wider than [`Proportion::interval`],
    /// which is valid only for a number of runs that was fixed in advance.
    pub fn sequential_interval(self) -> (f64, f64) {
        let share = self.share();
        let low = if self.hits == 0 { 0.0 } else { bisect(|p| p < share && self.rules_out(p, RISK)) };
        let high = if self.hits == self.runs { 1.0 } else { bisect(|p| p < share || !self.rules_out(p, RISK)) };
        (low, high)
    }

    /// Returns whether the runs rule out the true proportion `p`. This is Robbins's mixture likelihood ratio test with
    /// the Jeffreys prior. By Ville's inequality, it ever rules out the true proportion with probability `risk` at most.
    fn rules_out(self, p: f64, risk: f64) -> bool {
        let misses = self.runs - self.hits;
        let log_rising = |from: f64, count: u64| (0..count).map(|i| (from + i as f64).ln()).sum::<f64>();
        let log_mixture = log_rising(0.5, self.hits) + log_rising(0.5, misses) - log_rising(1.0, self.runs);
        self.hits as f64 * p.ln() + misses as f64 * (1.0 - p).ln() < log_mixture + risk.ln()
    }

    /// Returns the probability of at most `hits` hits if the true proportion is `p`.
    fn at_most(self, hits: u64, p: f64) -> f64 {
        if p <= 0.0 {
            return 1.0;
        }
        if p >= 1.0 {
            return if hits >= self.runs { 1.0 } else { 0.0 };
        }
        // The logarithm of n choose k, computed incrementally from k = 0.
        let mut log_choose = 0.0;
        let mut sum = 0.0;
        for k in 0..=hits {
            sum += (log_choose + k as f64 * p.ln() + (self.runs - k) as f64 * (1.0 - p).ln()).exp();
            log_choose += ((self.runs - k) as f64).ln() - ((k + 1) as f64).ln();
        }
        sum.min(1.0)
    }
}

/// The probability that a confidence sequence ever misses the true value.
pub(crate) const RISK: f64 = 0.05;

/// The interval of a value about which nothing is known.
pub(crate) const UNKNOWN: (f64, f64) = (f64::NEG_INFINITY, f64::INFINITY);

/// The minimum number of values from which a mean is estimated. Fewer values say too little about their variance.
const MEAN_VALUES_MIN: usize = 20;

/// Returns a confidence sequence of the aggregate of `total` runs, of which `items` are the first. Durations are in
/// seconds.
pub(crate) fn aggregate_interval(function: Function, items: &[Value], total: u64, risk: f64) -> (f64, f64) {
    let mut values: Vec<f64> = items.iter().map(|item| item.as_f64().unwrap_or(f64::INFINITY)).collect();
    values.sort_by(f64::total_cmp);
    let complete = values.last().is_some_and(|last| last.is_finite());
    match function {
        Function::Min if complete => (f64::NEG_INFINITY, values[0]),
        Function::Max if complete => (values[values.len() - 1], f64::INFINITY),
        Function::Mean if complete => mean_interval(&values, risk),
        Function::Sum if complete => {
            let (low, high) = mean_interval(&values, risk);
            (low * total as f64, high * total as f64)
        }
        Function::P50 => quantile_interval(&values, 0.50, risk),
        Function::P99 => quantile_interval(&values, 0.99, risk),
        _ => UNKNOWN,
    }
}

/// Returns the confidence sequence of a sequential t-test, which assumes that the values are roughly normally
/// distributed (Wang and Ramdas, "Anytime-valid t-tests and confidence sequences for Gaussian means with unknown
/// variance", 2023).
fn mean_interval(values: &[f64], risk: f64) -> (f64, f64) {
    if values.len() < MEAN_VALUES_MIN {
        return UNKNOWN;
    }
    let count = values.len() as f64;
    let mean = values.iter().sum::<f64>() / count;
    let variance = values.iter().map(|value| (value - mean).powi(2)).sum::<f64>() / count;
    let threshold = ((count + 1.0) / risk.powi(2)).powf(1.0 / count);
    let radius = (variance * (count + 1.0) * (threshold - 1.0) / (count + 1.0 - threshold)).sqrt();
    (mean - radius, mean + radius)
}

/// Returns a confidence sequence of a quantile, from the plausible numbers of values below it. Missing values are
/// infinite in `sorted`.
fn quantile_interval(sorted: &[f64], share: f64, risk: f64) -> (f64, f64) {
    let runs = sorted.len() as u64;
    let plausible = |hits: &u64| !Proportion { hits: *hits, runs }.rules_out(share, risk);
    let (Some(fewest), Some(most)) = ((0..=runs).find(plausible), (0..=runs).rfind(plausible)) else { return UNKNOWN };
    let low = fewest.checked_sub(1).map_or(f64::NEG_INFINITY, |place| sorted[place as usize]);
    match sorted.get(most as usize).or(sorted.last()) {
        // The quantile may be a missing value, with which every comparison is false.
        Some(high) if high.is_infinite() => UNKNOWN,
        Some(high) if most < runs => (low, *high),
        _ => (low, f64::INFINITY),
    }
}

/// Finds by bisection the point in 0..1 up to which `below` is true.
fn bisect(below: impl Fn(f64) -> bool) -> f64 {
    let mut low = 0.0;
    let mut high = 1.0;
    for _ in 0..60 {
        let middle = (low + high) / 2.0;
        if below(middle) {
            low = middle;
        } else {
            high = middle;
        }
    }
    (low + high) / 2.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intervals_match_published_tables() {
        for (hits, runs, low, high) in
            [(0, 10, 0.0, 0.3085), (5, 10, 0.1871, 0.8129), (10, 10, 0.6915, 1.0), (190, 200, 0.9100, 0.9758)]
        {
            let (l, h) = Proportion { hits, runs }.interval();
            assert!((l - low).abs() < 1e-3, "{hits}/{runs}: {l} is not {low}");
            assert!((h - high).abs() < 1e-3, "{hits}/{runs}: {h} is not {high}");
        }
    }

    /// Sums the exact probability of all sequences of runs in which the true proportion is ever ruled out.
    #[test]
    fn looking_after_every_run_keeps_the_risk() {
        for p in [0.05, 0.2, 0.5, 0.95] {
            let mut by_hits = vec![1.0];
            let mut wrong = 0.0;
            for runs in 1..=200 {
                let at = |hits: Option<usize>| hits.and_then(|hits| by_hits.get(hits)).copied().unwrap_or(0.0);
                by_hits = (0..=runs).map(|hits| at(Some(hits)) * (1.0 - p) + at(hits.checked_sub(1)) * p).collect();
                for (hits, probability) in (0..).zip(&mut by_hits) {
                    if (Proportion { hits, runs: runs as u64 }).rules_out(p, RISK) {
                        wrong += std::mem::take(probability);
                    }
                }
            }
            assert!(0.005 < wrong && wrong <= RISK, "{p}: {wrong}");
        }
    }

    #[test]
    fn a_sequential_interval_contains_the_fixed_one() {
        for runs in [2, 3, 8, 20, 60] {
            for hits in 0..=runs {
                let proportion = Proportion { hits, runs };
                let fixed = proportion.interval();
                let sequential = proportion.sequential_interval();
                assert!(sequential.0 <= fixed.0 && fixed.1 <= sequential.1, "{hits}/{runs}: {sequential:?}");
            }
        }
    }

    #[test]
    fn the_interval_of_an_aggregate_narrows_around_its_true_value() {
        // The numbers from 0 to 100, in a scattered order.
        let items = |count: u32| (0..count).map(|i| Value::Number(f64::from(i * 37 % 101))).collect::<Vec<_>>();
        for function in [Function::Mean, Function::P50] {
            let interval = |count| aggregate_interval(function, &items(count), 1_000, RISK);
            let few = interval(30);
            let many = interval(303);
            assert_eq!(interval(3), UNKNOWN);
            assert!(few.0 < many.0 && (35.0..50.0).contains(&many.0), "{few:?} {many:?}");
            assert!(many.1 < few.1 && (50.0..65.0).contains(&many.1), "{few:?} {many:?}");
            assert_eq!(aggregate_interval(function, &vec![Value::Missing; 30], 1_000, RISK), UNKNOWN);
        }
        assert_eq!(aggregate_interval(Function::Max, &items(3), 1_000, RISK), (74.0, f64::INFINITY));
    }

    #[test]
    fn a_missing_value_is_the_worst_value() {
        let items = [Value::Number(3.0), Value::Missing, Value::Number(1.0)];
        assert_eq!(aggregate(Function::P50, &items), Value::Number(3.0));
        assert_eq!(aggregate(Function::Min, &items), Value::Number(1.0));
        assert_eq!(aggregate(Function::Max, &items), Value::Missing);
        assert_eq!(aggregate(Function::Mean, &items), Value::Missing);
        assert_eq!(aggregate(Function::Mean, &[]), Value::Missing);
    }
}

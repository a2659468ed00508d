//! The random distributions of the scenario generator. Each random choice has its own label.

use evenkeel_scenario::Decisions;

/// The random choices of one generated scenario. They use a seed that is derived under an `explore/` label, so they are
/// independent of the choices made during the run.
#[derive(Debug)]
pub struct Choices(Decisions);

impl Choices {
    /// Creates the choices for a seed. Different `stream`s of one seed are independent.
    pub fn new(seed: u64, stream: &str) -> Choices {
        let mut decisions = Decisions::new(seed);
        let derived = decisions.draw(&format!("explore/{stream}"));
        Choices(Decisions::new(derived))
    }

    /// Returns a uniformly distributed integer in `low..=high`.
    pub fn range(&mut self, label: &str, low: u64, high: u64) -> u64 {
        self.0.range(label, low, high)
    }

    /// True with this probability.
    pub fn chance(&mut self, label: &str, share: f64) -> bool {
        self.0.chance(label, share)
    }

    /// One of `items`, all equally likely.
    pub fn pick<T: Clone>(&mut self, label: &str, items: &[T]) -> T {
        self.0.pick(label, items).clone()
    }

    /// One of `items`, with a probability proportional to its weight.
    pub fn weighted<T: Clone>(&mut self, label: &str, items: &[(T, f64)]) -> T {
        let total: f64 = items.iter().map(|(_, weight)| weight).sum();
        let mut left = self.unit(label) * total;
        for (item, weight) in items {
            left -= weight;
            if left < 0.0 {
                return item.clone();
            }
        }
        items.last().expect("something to choose from").0.clone()
    }

    /// A number in `0.0..1.0`.
    pub fn unit(&mut self, label: &str) -> f64 {
        evenkeel_scenario::decision::unit(self.0.draw(label))
    }

    /// Returns a log-uniformly distributed number between `low` and `high`: every order of magnitude is equally likely.
    pub fn log(&mut self, label: &str, low: f64, high: f64) -> f64 {
        assert!(0.0 < low && low <= high, "{label}: a logarithmic range from {low} to {high}");
        low * (high / low).powf(self.unit(label))
    }

    /// Works like [`Choices::log`], for integers.
    pub fn log_int(&mut self, label: &str, low: u64, high: u64) -> u64 {
        (self.log(label, low as f64, high as f64 + 0.999) as u64).clamp(low, high)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_numbers_are_as_likely_as_large_ones() {
        let mut choices = Choices::new(1, "test");
        let drawn: Vec<u64> = (0..4000).map(|_| choices.log_int("n", 1, 64)).collect();
        let small = drawn.iter().filter(|n| **n < 8).count();
        assert!((1800..2300).contains(&small), "{small} of 4000 are below 8");
        assert_eq!((drawn.iter().min(), drawn.iter().max()), (Some(&1), Some(&64)));
    }

    #[test]
    fn choices_are_proportional_to_their_weights() {
        let mut choices = Choices::new(1, "test");
        let ones = (0..1000).filter(|_| choices.weighted("w", &[(1, 3.0), (2, 1.0), (3, 0.0)]) == 1).count();
        assert!((700..800).contains(&ones), "{ones}");
        assert!((0..1000).all(|_| choices.weighted("w", &[(1, 3.0), (3, 0.0)]) == 1));
    }
}

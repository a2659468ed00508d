//! Parses the numeric values of options.

use std::time::Duration;

use clap::builder::RangedU64ValueParser;

pub fn positive() -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(1..)
}

pub fn seconds(text: &str) -> Result<Duration, &'static str> {
    let seconds = text.parse().ok().filter(|seconds| (0.001..=1e9).contains(seconds));
    seconds.map(Duration::from_secs_f64).ok_or("expected a positive number of seconds")
}

pub fn gibibytes(text: &str) -> Result<f64, &'static str> {
    text.parse().ok().filter(|size| (0.2..=1e4).contains(size)).ok_or("expected a size from 0.2 to 10000 GiB")
}

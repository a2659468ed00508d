//! Simulated time. One signed type represents both durations and moments since the start of a run.
//!
//! A value is written as a number and a unit, such as `250us`, `1.5s` or `-20ms`, or as several, such as `1min 30s`. It is
//! printed in the largest unit, up to seconds, that represents it exactly, so a printed value parses back to the same
//! value.

use std::fmt;
use std::ops::{Add, Sub};
use std::time::Duration;

/// The spellings of each unit, and its length in nanoseconds.
const UNITS: &[(&[&str], u64)] = &[
    (&["ns", "nsec", "nanosecond", "nanoseconds"], 1),
    (&["us", "µs", "μs", "usec", "microsecond", "microseconds"], 1_000),
    (&["ms", "msec", "millis", "millisecond", "milliseconds"], 1_000_000),
    (&["s", "sec", "secs", "second", "seconds"], 1_000_000_000),
    (&["m", "min", "mins", "minute", "minutes"], 60_000_000_000),
    (&["h", "hr", "hrs", "hour", "hours"], 3_600_000_000_000),
    (&["d", "day", "days"], 86_400_000_000_000),
];

/// The maximum number of digits after a decimal point.
const DECIMALS_MAX: usize = 9;

/// Splits `text` into its leading decimal number, the unit after it, and the rest. Spaces may surround the unit.
pub(crate) fn split_quantity(text: &str) -> (&str, &str, &str) {
    let (number, rest) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len()));
    let rest = rest.trim_start();
    let (unit, rest) = rest.split_at(rest.find(|c: char| !c.is_alphabetic()).unwrap_or(rest.len()));
    (number, unit, rest.trim_start())
}

/// Multiplies a decimal number such as `1.5` by `scale`, and rounds down. Returns `None` for an invalid number or on
/// overflow.
pub(crate) fn scaled(number: &str, scale: u64) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    let divisor = (fraction.len() <= DECIMALS_MAX).then(|| 10u128.pow(fraction.len() as u32))?;
    let times = |digits: &str| digits.parse::<u64>().ok().map(|value| u128::from(value) * u128::from(scale));
    u64::try_from(times(whole)? + times(fraction)? / divisor).ok()
}

/// A duration, or a moment since the start of the run, in nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Nanos(pub i64);

impl Nanos {
    /// The zero duration, or the start of the run.
    pub const ZERO: Nanos = Nanos(0);
    /// Later than every moment of every run.
    pub const MAX: Nanos = Nanos(i64::MAX);

    /// A number of milliseconds.
    pub const fn from_millis(millis: i64) -> Nanos {
        Nanos(millis * 1_000_000)
    }

    /// A number of seconds.
    pub const fn from_secs(secs: i64) -> Nanos {
        Nanos(secs * 1_000_000_000)
    }

    /// Parses a duration such as `10ms`, `1.5 s`, `1h30min` or `-2us`. The error is a message for the user.
    pub fn parse(text: &str) -> Result<Nanos, String> {
        let bad =
            || format!("bad duration \"{text}\": write a number and a unit, such as \"250us\", \"10ms\" or \"2s\"");
        let (sign, mut rest) = match text.trim().strip_prefix('-') {
            Some(rest) => (-1, rest),
            None => (1, text.trim()),
        };
        let mut total = 0i64;
        let mut larger = u64::MAX;
        loop {
            let (number, unit, after) = split_quantity(rest);
            // Each unit must be smaller than the one before it, so that a mistyped range such as `1s 5s` is no sum.
            let found = UNITS.iter().find(|(names, scale)| names.contains(&unit) && *scale < larger);
            let (_, scale) = found.ok_or_else(bad)?;
            total = scaled(number, *scale).and_then(|part| total.checked_add_unsigned(part)).ok_or_else(bad)?;
            if after.is_empty() {
                return Ok(Nanos(sign * total));
            }
            (rest, larger) = (after, *scale);
        }
    }

    /// Converts to a `Duration`. A negative value becomes zero.
    pub fn to_std(self) -> Duration {
        Duration::from_nanos(u64::try_from(self.0).unwrap_or(0))
    }

    /// Returns the value in fractional seconds.
    pub fn as_secs_f64(self) -> f64 {
        self.0 as f64 / 1e9
    }

    /// Multiplies the value by `factor`, saturating on overflow.
    #[must_use]
    pub fn times(self, factor: f64) -> Nanos {
        Nanos((self.0 as f64 * factor).round() as i64)
    }

    /// Rounds the value for display: to the millisecond, or to the microsecond if it is below 10 ms.
    #[must_use]
    pub fn rounded(self) -> Nanos {
        let unit = if self.0.abs() < 10_000_000 { 1_000 } else { 1_000_000 };
        Nanos(self.0.saturating_add(self.0.signum() * unit / 2) / unit * unit)
    }

    /// Formats the value in seconds with millisecond precision. Use `Display` for exact text that can be parsed back.
    pub fn in_seconds(self) -> String {
        format!("{:.3}s", self.0 as f64 / 1e9)
    }
}

impl From<Duration> for Nanos {
    fn from(duration: Duration) -> Nanos {
        Nanos(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX))
    }
}

impl Add for Nanos {
    type Output = Nanos;
    fn add(self, other: Nanos) -> Nanos {
        Nanos(self.0.saturating_add(other.0))
    }
}

impl Sub for Nanos {
    type Output = Nanos;
    fn sub(self, other: Nanos) -> Nanos {
        Nanos(self.0.saturating_sub(other.0))
    }
}

impl fmt::Display for Nanos {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (unit, scale) = [("s", 1_000_000_000), ("ms", 1_000_000), ("us", 1_000), ("ns", 1)]
            .into_iter()
            .find(|(_, scale)| self.0 % scale == 0)
            .expect("everything is a whole number of nanoseconds");
        write!(f, "{}{unit}", self.0 / scale)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_read_and_print_exactly() {
        for (text, nanos, printed) in [
            ("10ms", 10_000_000, "10ms"),
            ("1.5s", 1_500_000_000, "1500ms"),
            ("-20us", -20_000, "-20us"),
            ("2m", 120_000_000_000, "120s"),
            ("10min", 600_000_000_000, "600s"),
            ("5 seconds", 5_000_000_000, "5s"),
            ("1h30m", 5_400_000_000_000, "5400s"),
            ("-1 min 500 ms", -60_500_000_000, "-60500ms"),
            ("0.5d", 43_200_000_000_000, "43200s"),
            ("0s", 0, "0s"),
            ("0.000000001s", 1, "1ns"),
        ] {
            let parsed = Nanos::parse(text).expect(text);
            assert_eq!(parsed, Nanos(nanos), "{text}");
            assert_eq!(parsed.to_string(), printed);
            assert_eq!(Nanos::parse(printed), Ok(parsed));
        }
    }

    #[test]
    fn people_read_no_nanoseconds() {
        for (nanos, told) in [(10_560_161_844, "10560ms"), (1_234_567, "1235us"), (-1_234_567, "-1235us"), (999, "1us")]
        {
            assert_eq!(Nanos(nanos).rounded().to_string(), told);
        }
    }

    #[test]
    fn nonsense_is_not_a_duration() {
        for text in [
            "",
            "5",
            "s",
            "5 parsecs",
            "1s 5s",
            "1m30",
            "1s-5ms",
            "1M",
            "1..5s",
            ".5s",
            "1.s",
            "--1s",
            "99999999999999h",
        ] {
            assert!(Nanos::parse(text).is_err(), "{text}");
        }
    }
}

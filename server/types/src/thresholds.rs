//! The [thresholds](evenkeel_thresholds), by name.

pub use evenkeel_thresholds::*;

use crate::limits::Limit;

/// Describes every threshold.
pub fn all() -> Vec<Limit> {
    let describe = |it: &&Threshold| Limit {
        name: it.name,
        about: it.about.trim().to_owned(),
        usual: it.default as u64,
        least: it.least as u64,
    };
    ALL.iter().map(describe).collect()
}

/// Lowers a threshold. A value above its default has no effect. Returns false if there is no such threshold.
pub fn set(name: &str, value: u64) -> bool {
    let found = ALL.iter().find(|it| it.name == name);
    found.inspect(|it| it.set(value.try_into().unwrap_or(usize::MAX))).is_some()
}

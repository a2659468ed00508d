//! The limits of a member that scenarios set and generated runs draw: the server's own ([`Limits`]), and a few that have
//! their place elsewhere in its configuration.

use evenkeel::config::Config;
use evenkeel::config::limits::{Limit, Limits};
use evenkeel_scenario::Limits as Settings;

/// Name, meaning, usual value, least value, and how it is set.
type Elsewhere = (&'static str, &'static str, u64, u64, fn(&mut Config, u64));

const ELSEWHERE: &[Elsewhere] = &[
    ("checkpoint_bytes", "payload bytes applied, after which a checkpoint is due", 256 << 20, 1, |config, value| {
        config.checkpoint_log_bytes = value;
    }),
    ("calls_per_connection", "calls of one connection that are worked on at a time", 1 << 12, 8, |config, value| {
        config.capacity.calls_per_connection = value as usize;
    }),
    ("bytes_in_flight", "bytes that clients can make a member hold", 1 << 30, 8 << 20, |config, value| {
        config.capacity.bytes_in_flight = value as usize;
    }),
    ("value_cache", "bytes of values kept in memory", 256 << 10, 0, |config, value| {
        config.value_cache_bytes = value as usize;
    }),
    (
        "watch_bytes",
        "bytes of events in one watch response, unless a revision has more",
        1 << 20,
        1,
        |config, value| {
            config.watch_limits.batch.bytes = value as usize;
        },
    ),
    ("watch_slices", "large parts of history that watch streams keep at a time", 16, 0, |config, value| {
        config.watch_limits.large_slices = value as usize;
    }),
];

/// All of them.
pub fn all() -> Vec<Limit> {
    let elsewhere =
        ELSEWHERE.iter().map(|&(name, about, usual, least, _)| Limit { name, about: about.to_owned(), usual, least });
    Limits::all().into_iter().chain(elsewhere).collect()
}

/// Sets what a scenario says.
pub fn set(settings: &Settings, config: &mut Config) {
    for (name, value) in settings.iter() {
        match ELSEWHERE.iter().find(|(known, ..)| *known == name) {
            Some((.., set)) => set(config, value),
            None => assert!(config.limits.set(name, value), "{name} was checked when the file was read"),
        }
    }
}

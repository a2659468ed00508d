//! The server limits that a scenario can set and that generated scenarios choose at random: those in [`Limits`], and a
//! few from other parts of the server's configuration.

use evenkeel::config::Config;
use evenkeel::config::limits::{Limit, Limits};
use evenkeel_scenario::Limits as Settings;

/// A limit outside [`Limits`]: its name, description, default value, minimum value and setter.
type Elsewhere = (&'static str, &'static str, u64, u64, fn(&mut Config, u64));

const ELSEWHERE: &[Elsewhere] = &[
    ("checkpoint_bytes", "applied payload bytes that trigger a checkpoint", 256 << 20, 1, |config, value| {
        config.checkpoint_log_bytes = value;
    }),
    ("calls_per_connection", "maximum concurrent requests on one connection", 1 << 12, 8, |config, value| {
        config.capacity.calls_per_connection = value as usize;
    }),
    ("bytes_in_flight", "maximum bytes that a member buffers for its clients", 1 << 30, 8 << 20, |config, value| {
        config.capacity.bytes_in_flight = value as usize;
    }),
    (
        "bytes_per_connection",
        "maximum bytes of the requests in flight on one connection",
        1 << 28,
        8 << 20,
        |config, value| {
            config.capacity.bytes_per_connection = value as usize;
        },
    ),
    (
        "calls_in_flight",
        "concurrent requests above which each connection gets a smaller share",
        1 << 16,
        8,
        |config, value| {
            config.capacity.calls_in_flight = value as usize;
        },
    ),
    ("long_reads", "maximum concurrent range requests of many keys", 4, 1, |config, value| {
        config.capacity.long_reads = value as usize;
    }),
    ("leases", "maximum number of leases", 1 << 25, 2, |config, value| config.capacity.leases = value as usize),
    ("watchers", "maximum number of watchers on a member", 1 << 20, 3, |config, value| {
        config.capacity.watchers = value as usize;
    }),
    ("watchers_per_stream", "maximum number of watchers on one stream", 1 << 17, 1, |config, value| {
        config.capacity.watchers_per_stream = value as usize;
    }),
    ("watch_streams", "maximum number of watch streams on a member", 1 << 20, 3, |config, value| {
        config.capacity.watch_streams = value as usize;
    }),
    ("value_cache", "size of the in-memory value cache, in bytes", 256 << 10, 0, |config, value| {
        config.value_cache_bytes = value as usize;
    }),
    (
        "watch_bytes",
        "maximum bytes of events in one watch response, unless a single revision is larger",
        1 << 20,
        1,
        |config, value| {
            config.watch_limits.batch.bytes = value as usize;
        },
    ),
    ("watch_slices", "maximum large history slices that watch streams hold at once", 16, 0, |config, value| {
        config.watch_limits.large_slices = value as usize;
    }),
];

/// Returns all limits.
pub fn all() -> Vec<Limit> {
    let elsewhere =
        ELSEWHERE.iter().map(|&(name, about, usual, least, _)| Limit { name, about: about.to_owned(), usual, least });
    Limits::all().into_iter().chain(elsewhere).collect()
}

/// Applies a scenario's limits to a member's configuration.
pub fn set(settings: &Settings, config: &mut Config) {
    for (name, value) in settings.iter() {
        match ELSEWHERE.iter().find(|(known, ..)| *known == name) {
            Some((.., set)) => set(config, value),
            None => assert!(config.limits.set(name, value), "unknown limit {name} passed scenario validation"),
        }
    }
}

#[cfg(test)]
mod tests {
    use evenkeel::config::capacity::Capacity;

    use super::*;

    #[test]
    fn every_limit_for_clients_can_be_set() {
        let mut config = Config::default();
        ELSEWHERE.iter().for_each(|(_, _, _, least, set)| set(&mut config, *least));
        // Only real sockets are counted as connections. `server/tests/api/transport` tests that limit.
        let Capacity { client_connections, .. } = Capacity::DEFAULT;
        let lowered = format!("{:#?}", Capacity { client_connections: client_connections - 1, ..config.capacity });
        let defaults = format!("{:#?}", Capacity::DEFAULT);
        let unchanged: Vec<&str> =
            defaults.lines().filter(|line| line.contains(':') && lowered.contains(line)).collect();
        assert_eq!(unchanged, [""; 0], "add these to `ELSEWHERE`, so that generated scenarios lower them");
    }
}

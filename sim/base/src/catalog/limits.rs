//! The server limits that a scenario can set and that generated scenarios choose at random: those in [`Limits`], and a
//! few from other parts of the server's configuration.

use evenkeel_types::limits::{Limit, Limits};

/// Passes the limits outside [`Limits`] to the macro `$consumer`. A row has the name, the field of the server's `Config`,
/// the default value, the minimum value and a description. This is a macro because only the engine knows `Config`.
#[macro_export]
macro_rules! config_limits {
    ($consumer:ident) => {
        $consumer! {
            "checkpoint_bytes" => checkpoint_log_bytes, 256 << 20, 1,
                "applied payload bytes that trigger a checkpoint";
            "calls_per_connection" => capacity.calls_per_connection, 1 << 12, 8,
                "maximum concurrent requests on one connection";
            "bytes_in_flight" => capacity.bytes_in_flight, 1 << 30, 8 << 20,
                "maximum bytes that a member buffers for its clients";
            "bytes_per_connection" => capacity.bytes_per_connection, 1 << 28, 8 << 20,
                "maximum bytes of the requests in flight on one connection";
            "calls_in_flight" => capacity.calls_in_flight, 1 << 16, 8,
                "concurrent requests above which each connection gets a smaller share";
            "long_reads" => capacity.long_reads, 4, 1,
                "maximum concurrent range requests of many keys";
            "leases" => capacity.leases, 1 << 25, 2,
                "maximum number of leases";
            "watchers" => capacity.watchers, 1 << 20, 3,
                "maximum number of watchers on a member";
            "watchers_per_stream" => capacity.watchers_per_stream, 1 << 20, 1,
                "maximum number of watchers on one stream";
            "watch_streams" => capacity.watch_streams, 1 << 20, 3,
                "maximum number of watch streams on a member";
            "value_cache" => value_cache_bytes, 256 << 10, 0,
                "size of the in-memory value cache, in bytes";
            "watch_bytes" => watch_limits.batch.bytes, 1 << 20, 1,
                "maximum bytes of events in one watch response, unless a single revision is larger";
            "watch_slices" => watch_limits.large_slices, 16, 0,
                "history that watch streams hold at once, in slices of the full size";
        }
    };
}

macro_rules! descriptions {
    ($($name:literal => $($field:ident).+, $usual:expr, $least:expr, $about:literal;)+) => {
        &[$(($name, $about, $usual, $least)),+]
    };
}

const ELSEWHERE: &[(&str, &str, u64, u64)] = config_limits!(descriptions);

/// Settings of the server that limit no resource, as in [`ELSEWHERE`]. Times are in milliseconds.
const TUNABLES: &[(&str, &str, u64, u64)] = &[
    ("keep_alive_interval", "interval at which a member pings an idle client", 7_200_000, 1_000),
    ("keep_alive_timeout", "time after which a ping without a response closes the connection", 20_000, 1_000),
    ("downgrade_check_interval", "interval between checks whether a downgrade is complete", 5_000, 50),
    ("compaction_check_interval", "interval between comparisons of the hashes of compactions", 60_000, 200),
    ("slow_request_warning", "duration from which a request is logged as slow", 100, 5),
    ("read_cache", "size of the cache of values that are read repeatedly, in bytes", 8 << 20, 0),
    ("backup_slice_versions", "key versions that a backup sorts at a time", 32, 2),
    ("extensive_metrics", "1 keeps a latency histogram for each gRPC method", 0, 0),
];

fn described(rows: &[(&'static str, &str, u64, u64)]) -> Vec<Limit> {
    rows.iter().map(|&(name, about, usual, least)| Limit { name, about: about.to_owned(), usual, least }).collect()
}

/// Returns all limits, tunable settings and thresholds.
pub fn all() -> Vec<Limit> {
    [of_member(), tunables(), evenkeel_types::thresholds::all()].concat()
}

/// Returns the settings that a scenario sets like limits, although they limit no resource.
pub fn tunables() -> Vec<Limit> {
    described(TUNABLES)
}

/// Returns the limits in a member's configuration.
pub fn of_member() -> Vec<Limit> {
    [Limits::all(), described(ELSEWHERE)].concat()
}

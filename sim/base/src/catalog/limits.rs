//! The server limits that a scenario can set and that generated scenarios choose at random: those in [`Limits`], and a
//! few from other parts of the server's configuration.

use evenkeel_types::limits::{Limit, Limits};

/// The limits outside [`Limits`], each with its name, description, default value and minimum value.
const ELSEWHERE: &[(&str, &str, u64, u64)] = &[
    ("checkpoint_bytes", "applied payload bytes that trigger a checkpoint", 256 << 20, 1),
    ("calls_per_connection", "maximum concurrent requests on one connection", 1 << 12, 8),
    ("bytes_in_flight", "maximum bytes that a member buffers for its clients", 1 << 30, 8 << 20),
    ("bytes_per_connection", "maximum bytes of the requests in flight on one connection", 1 << 28, 8 << 20),
    ("calls_in_flight", "concurrent requests above which each connection gets a smaller share", 1 << 16, 8),
    ("long_reads", "maximum concurrent range requests of many keys", 4, 1),
    ("leases", "maximum number of leases", 1 << 25, 2),
    ("watchers", "maximum number of watchers on a member", 1 << 20, 3),
    ("watchers_per_stream", "maximum number of watchers on one stream", 1 << 17, 1),
    ("watch_streams", "maximum number of watch streams on a member", 1 << 20, 3),
    ("value_cache", "size of the in-memory value cache, in bytes", 256 << 10, 0),
    ("watch_bytes", "maximum bytes of events in one watch response, unless a single revision is larger", 1 << 20, 1),
    ("watch_slices", "maximum large history slices that watch streams hold at once", 16, 0),
];

/// Returns all limits.
pub fn all() -> Vec<Limit> {
    let elsewhere =
        ELSEWHERE.iter().map(|&(name, about, usual, least)| Limit { name, about: about.to_owned(), usual, least });
    Limits::all().into_iter().chain(elsewhere).collect()
}

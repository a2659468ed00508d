//! Settings for corruption checks and repair, and the resource limits for clients.

use std::time::Duration;

/// When a member checks its data, and what it does about corruption.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checks {
    /// Compare data hashes with the other members before serving clients (feature gate `InitialCorruptCheck`).
    pub at_start: bool,
    /// The interval at which to compare hashes and read back every value (`--corrupt-check-time`).
    pub every: Option<Duration>,
    /// The interval at which to compare hashes, whether or not there has been a compaction (feature gate
    /// `CompactHashCheck`, `--compact-hash-check-time`).
    pub after_compaction: Option<Duration>,
    /// Repair corrupt data from the other members (`--auto-repair`).
    pub repair: bool,
    /// Together with `repair`: a member whose data is too corrupt to start from rejoins as a new member.
    pub rejoin: bool,
}

impl Checks {
    /// The defaults. A comparison costs only one message per member, because the state hash is always up to date.
    pub const DEFAULT: Checks = Checks {
        at_start: true,
        every: None,
        after_compaction: Some(Duration::from_secs(60)),
        repair: true,
        rejoin: true,
    };

    #[doc(hidden)]
    #[deprecated(note = "renamed to `DEFAULT`")]
    pub const USUAL: Self = Self::DEFAULT;
    /// No checks other than the checksums of the data that is read.
    pub const NONE: Checks =
        Checks { at_start: false, every: None, after_compaction: None, repair: false, rejoin: false };
}

/// Limits on the resources that clients can use on one member. Each is at least 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// `--max-watchers`
    pub watchers: usize,
    /// `--max-watchers-per-stream`
    pub watchers_per_stream: usize,
    /// `--max-watch-streams`
    pub watch_streams: usize,
    /// The number of leases in the cluster at which this member stops granting new ones (`--max-leases`).
    pub leases: usize,
    /// Large range requests that are processed concurrently; further ones wait (`--max-long-reads`).
    pub long_reads: usize,
    /// Client connections. The open-file limit can lower this (`--max-client-connections`).
    pub client_connections: usize,
    /// Concurrent unary requests at which each connection is limited to 1/16 of `calls_per_connection`
    /// (`--max-calls-in-flight`).
    pub calls_in_flight: usize,
    /// Unary requests of one connection that are processed concurrently; further ones wait
    /// (`--max-calls-per-connection`).
    pub calls_per_connection: usize,
    /// The memory budget, in bytes, for client requests, responses and buffers (`--max-bytes-in-flight`).
    pub bytes_in_flight: usize,
    /// Total bytes of the in-flight requests of one connection (`--max-bytes-per-connection`).
    pub bytes_per_connection: usize,
}

impl Capacity {
    /// The defaults.
    pub const DEFAULT: Capacity = Capacity {
        watchers: 1 << 20,
        watchers_per_stream: 1 << 17,
        watch_streams: 1 << 20,
        leases: 1 << 25,
        long_reads: 4,
        client_connections: 1 << 20,
        calls_in_flight: 1 << 16,
        calls_per_connection: 1 << 12,
        bytes_in_flight: 1 << 30,
        bytes_per_connection: 1 << 28,
    };

    #[doc(hidden)]
    #[deprecated(note = "renamed to `DEFAULT`")]
    pub const USUAL: Self = Self::DEFAULT;
}

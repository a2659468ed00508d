//! The resource limits for clients.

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
        watchers_per_stream: 1 << 20,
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

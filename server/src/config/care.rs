//! How a member looks after its data, and how much it takes on.

use std::time::Duration;

/// When data are checked, and what follows when they are damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checks {
    /// Compare with the others before the first client is served (gate `InitialCorruptCheck`).
    pub at_start: bool,
    /// Compare with the others, and read every value back, this often (`--corrupt-check-time`).
    pub every: Option<Duration>,
    /// Compare this often, so also after each compaction (gate `CompactHashCheck`, `--compact-hash-check-time`).
    pub after_compaction: Option<Duration>,
    /// A damaged member gets the data of the others (`--auto-repair`).
    pub repair: bool,
    /// With `repair`: one that is too damaged to start comes back as a new member.
    pub rejoin: bool,
}

impl Checks {
    /// Of a server as it ships. Comparing costs a message, for the hash of the state is always at hand.
    pub const USUAL: Checks = Checks {
        at_start: true,
        every: None,
        after_compaction: Some(Duration::from_secs(60)),
        repair: true,
        rejoin: true,
    };
    /// Nothing is checked but the checksums of what is read.
    pub const NONE: Checks =
        Checks { at_start: false, every: None, after_compaction: None, repair: false, rejoin: false };
}

/// How much clients may have of one member. Each is at least 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// `--max-watchers`
    pub watchers: usize,
    /// `--max-watchers-per-stream`
    pub watchers_per_stream: usize,
    /// `--max-watch-streams`
    pub watch_streams: usize,
    /// Leases of the cluster, beyond which this member proposes no further one (`--max-leases`).
    pub leases: usize,
    /// Reads of many keys that are worked on at a time; the others wait (`--max-long-reads`).
    pub long_reads: usize,
    /// Fewer if the limit of open files says so (`--max-client-connections`).
    pub client_connections: usize,
    /// Unary calls that are worked on, beyond which each connection has a sixteenth of its share (`--max-calls-in-flight`).
    pub calls_in_flight: usize,
    /// Unary calls of one connection that are worked on; the others wait (`--max-calls-per-connection`).
    pub calls_per_connection: usize,
    /// The memory that clients can make the member hold, for requests, responses and buffers (`--max-bytes-in-flight`).
    pub bytes_in_flight: usize,
    /// Bytes of requests that one connection may have under way (`--max-bytes-per-connection`).
    pub bytes_per_connection: usize,
}

impl Capacity {
    /// Of a server as it ships.
    pub const USUAL: Capacity = Capacity {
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
}

//! A member's startup configuration, already parsed and validated.
//!
//! Start with [`Config`]. The submodules hold its parts: authentication, TLS, corruption checks and client limits, and
//! internal limits.

pub mod audit;
pub mod auth;
pub mod capacity;
pub mod checks;
pub mod client_limits;
mod old_paths;
pub mod tls;

pub use evenkeel_types::limits::MAX_REQUEST_BYTES;
pub use evenkeel_types::{encoding, limits};

pub use old_paths::*;

use std::time::Duration;

use evenkeel_mvcc::PullLimit;
use evenkeel_raft::mutant::Mutants;

use crate::release::Release;

use auth::AuthConfig;
use capacity::Capacity;
use checks::Checks;
use limits::Limits;
use tls::TlsConfig;

/// A member's configuration. The flag parser validates every value before [`crate::serve`] receives it.
#[derive(Clone, Debug)]
pub struct Config {
    /// The etcd version that this member behaves as and reports.
    pub release: Release,
    /// The interval at which the leader checks whether a downgrade has completed.
    pub downgrade_check_time: Duration,
    /// Human-readable name, unique in the cluster.
    pub name: String,
    /// The path of the data directory, for messages. The files themselves are accessed through the `Disk` trait.
    pub data_dir: String,
    /// URLs to listen on for clients; see [`evenkeel_proto::url`].
    pub listen_client_urls: Vec<String>,
    /// URLs to listen on for HTTP only. If there are any, `listen_client_urls` serves only gRPC.
    pub listen_client_http_urls: Vec<String>,
    /// Whether the client ports serve the JSON gateway.
    pub enable_grpc_gateway: bool,
    /// Where to export traces; `None` disables distributed tracing.
    pub tracing: Option<TracingConfig>,
    /// The origins allowed for CORS; `None` allows all.
    pub cors: Option<Vec<String>>,
    /// The host names accepted in HTTP requests without TLS; `None` allows all.
    pub host_whitelist: Option<Vec<String>>,
    /// URLs to listen on for peers.
    pub listen_peer_urls: Vec<String>,
    /// Additional URLs that serve `/metrics`, `/health`, `/livez` and `/readyz`.
    pub listen_metrics_urls: Vec<String>,
    /// TLS settings for the client and metrics URLs that use TLS.
    pub client_tls: Option<TlsConfig>,
    /// TLS settings for the peer URLs that use TLS.
    pub peer_tls: Option<TlsConfig>,
    /// The audit log, if there is one.
    pub audit: Option<audit::AuditConfig>,
    /// The limits on the calls of each client, if there are any.
    pub client_limits: Option<client_limits::ClientLimits>,
    /// Passwords and tokens.
    pub auth: AuthConfig,
    /// The client URLs that this member advertises.
    pub advertise_client_urls: Vec<String>,
    /// The peer URLs that this member advertises. They must equal its URLs in `initial_cluster`.
    pub initial_advertise_peer_urls: Vec<String>,
    /// The initial members, as names and peer URLs, sorted by name.
    pub initial_cluster: Vec<(String, Vec<String>)>,
    /// Distinguishes clusters that have the same URLs.
    pub initial_cluster_token: String,
    /// Whether this member bootstraps a cluster or joins one.
    pub initial_cluster_state: ClusterState,
    /// The length of one Raft tick. As in etcd, election timeouts are counted in ticks, so that the two flags keep
    /// their meaning and ratio.
    pub heartbeat_interval: Duration,
    /// A follower waits between one and two times this long before it starts an election.
    pub election_timeout: Duration,
    /// Whether to use Raft pre-vote.
    pub pre_vote: bool,
    /// Whether a leader that does not hear from a quorum steps down. No flag turns this off.
    pub check_quorum: bool,
    /// Whether to shorten the first election timeout after startup.
    pub initial_election_tick_advance: bool,
    /// Applied entries between two checkpoints; more in a large store.
    pub snapshot_count: u64,
    /// Entries kept in memory after a checkpoint, so that slow followers can catch up.
    pub snapshot_catchup_entries: u64,
    /// Payload bytes of applied entries kept in memory.
    pub raft_log_bytes: usize,
    /// Applied payload bytes after which a checkpoint is due, regardless of the number of entries.
    pub checkpoint_log_bytes: u64,
    /// Total bytes per second of the Raft snapshots sent to other members; 0 means no limit.
    pub snapshot_transfer_rate: u64,
    /// Bytes in one chunk of a Raft snapshot.
    pub snapshot_piece_bytes: usize,
    /// Key versions that a backup sorts at a time, unless the store is many times larger. Each takes 80 bytes.
    pub backup_slice_versions: usize,
    /// Largest request, in bytes.
    pub max_request_bytes: usize,
    /// The size at which watch responses are fragmented for clients that request it. `None` means the maximum request
    /// size plus the transport overhead.
    pub watch_fragment_bytes: Option<usize>,
    /// Buffer and batch sizes for serving watches.
    pub watch_limits: WatchLimits,
    /// The maximum number of operations in each list of a transaction.
    pub max_txn_ops: usize,
    /// The store size at which writes are rejected; `None` means no limit.
    pub quota_backend_bytes: Option<u64>,
    /// How much history auto-compaction keeps; `None` disables auto-compaction.
    pub auto_compaction: Option<CompactionRetention>,
    /// The interval between progress notifications to an idle watcher.
    pub watch_progress_notify_interval: Duration,
    /// Share listening ports with other processes (SO_REUSEPORT).
    pub socket_reuse_port: bool,
    /// While this member cannot connect to a peer, use a connection that the peer has opened, or relay messages through
    /// other members.
    pub peer_indirect_paths: bool,
    /// A leader that is slow transfers leadership to a voter that would be several times faster.
    pub transfer_slow_leader: bool,
    /// The key prefixes whose children get their own series in the metrics. `None` means `/registry/`, whose children
    /// are then named only while authentication is disabled.
    pub metrics_key_prefixes: Option<Vec<String>>,
    /// HTTP/2 streams per client connection.
    pub max_concurrent_streams: u32,
    /// The interval at which the server pings idle clients; zero means two hours.
    pub grpc_keepalive_interval: Duration,
    /// The connection is closed if a ping gets no response within this time.
    pub grpc_keepalive_timeout: Duration,
    /// Bytes in one WAL segment.
    pub wal_segment_bytes: u32,
    /// Bytes of recently read and written values kept in memory.
    pub value_cache_bytes: usize,
    /// Further bytes for large or scattered values that are read repeatedly (`--read-cache-bytes`). `None` means 32 times
    /// `value_cache_bytes`, but at most a quarter of the size of the memory budget.
    pub read_cache_bytes: Option<usize>,
    /// Applies that take longer are logged.
    pub warning_apply_duration: Duration,
    /// The interval between checkpoints of the remaining lease TTLs. With `None`, each new leader resets leases to
    /// their full TTL.
    pub lease_checkpoint_interval: Option<Duration>,
    /// Reject membership changes that could cause quorum loss.
    pub strict_reconfig_check: bool,
    /// The maximum number of learners.
    pub max_learners: usize,
    /// Start a new single-member cluster from this member's data.
    pub force_new_cluster: bool,
    /// Apply `force_new_cluster` even if the other members have a leader, or have been recovered already.
    pub force_new_cluster_unchecked: bool,
    /// Start an election as soon as a quorum is connected. This is set after an import from etcd, because the member
    /// may complete a quorum that has no leader.
    pub campaign_at_start: bool,
    /// If the data directory is empty, join as a replacement for the member with the same peer URLs.
    pub replace: bool,
    /// As the leader, promote every learner as soon as it has caught up.
    pub auto_promote_learners: bool,
    /// Corruption checks and repair.
    pub checks: Checks,
    /// Resource limits for clients.
    pub capacity: Capacity,
    /// Unary requests that take longer are logged.
    pub warning_unary_request_duration: Duration,
    /// Keep a latency histogram for each gRPC method (`--metrics=extensive`).
    pub extensive_metrics: bool,
    /// The feature gates, for the metrics: name, stage in etcd, and whether it is enabled.
    pub feature_gates: Vec<(&'static str, &'static str, bool)>,
    /// Internal limits. Most of them have no flag.
    pub limits: Limits,
    /// The enabled mutants (test builds only).
    pub mutants: Mutants,
}

impl Config {
    /// The size at which watch responses are fragmented for clients that request it.
    pub fn watch_fragment_limit(&self) -> usize {
        self.watch_fragment_bytes.unwrap_or(self.max_request_bytes + REQUEST_OVERHEAD_BYTES)
    }

    /// The election timeout in ticks.
    pub fn election_ticks(&self) -> u32 {
        let ticks = self.election_timeout.as_millis() / self.heartbeat_interval.as_millis().max(1);
        u32::try_from(ticks).unwrap_or(u32::MAX).max(2)
    }

    /// How often a member whose disk is full checks for free space. A cluster with a short election timeout is expected to
    /// recover quickly from this fault too.
    pub(crate) fn free_space_interval(&self) -> Duration {
        self.election_timeout.clamp(Duration::from_millis(50), Duration::from_secs(1))
    }
}

/// The settings of distributed tracing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TracingConfig {
    /// The address of the OTLP collector.
    pub address: String,
    /// The service name in all spans.
    pub service_name: String,
    /// The instance ID in all spans.
    pub instance_id: Option<String>,
    /// How many of a million calls are traced, among those whose caller has not decided that.
    pub samples_per_million: u32,
}

/// `--initial-cluster-state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterState {
    /// Bootstrap a new cluster.
    New,
    /// Join an existing cluster.
    Existing,
}

/// The default peer URL.
pub const DEFAULT_PEER_URL: &str = "http://localhost:2380";
/// The allowance for transport overhead that etcd adds to the maximum request size.
pub const REQUEST_OVERHEAD_BYTES: usize = 512 * 1024;
/// etcd's interval between checkpoints of the remaining lease TTLs.
pub const LEASE_CHECKPOINT_INTERVAL: Duration = Duration::from_secs(300);
/// Half of a gigabit link: ten gigabytes in under three minutes.
pub const DEFAULT_SNAPSHOT_TRANSFER_RATE: u64 = 64 * 1024 * 1024;
/// etcd's default quota.
pub const DEFAULT_QUOTA_BYTES: u64 = 2 * 1024 * 1024 * 1024;

impl Default for Config {
    fn default() -> Self {
        Config {
            release: Release::NEWEST,
            downgrade_check_time: Duration::from_secs(5),
            name: "default".into(),
            data_dir: "default.etcd".into(),
            listen_client_urls: vec!["http://localhost:2379".into()],
            listen_client_http_urls: Vec::new(),
            enable_grpc_gateway: true,
            tracing: None,
            cors: None,
            host_whitelist: None,
            listen_peer_urls: vec![DEFAULT_PEER_URL.into()],
            listen_metrics_urls: Vec::new(),
            client_tls: None,
            peer_tls: None,
            audit: None,
            client_limits: None,
            auth: AuthConfig::default(),
            advertise_client_urls: vec!["http://localhost:2379".into()],
            initial_advertise_peer_urls: vec![DEFAULT_PEER_URL.into()],
            initial_cluster: vec![("default".into(), vec![DEFAULT_PEER_URL.into()])],
            initial_cluster_token: "etcd-cluster".into(),
            initial_cluster_state: ClusterState::New,
            heartbeat_interval: Duration::from_millis(100),
            election_timeout: Duration::from_millis(1000),
            pre_vote: true,
            check_quorum: true,
            initial_election_tick_advance: true,
            snapshot_count: 10_000,
            snapshot_catchup_entries: 5_000,
            raft_log_bytes: 64 * 1024 * 1024,
            checkpoint_log_bytes: 256 * 1024 * 1024,
            snapshot_transfer_rate: DEFAULT_SNAPSHOT_TRANSFER_RATE,
            snapshot_piece_bytes: 256 * 1024,
            backup_slice_versions: 1 << 18,
            max_request_bytes: MAX_REQUEST_BYTES,
            watch_fragment_bytes: None,
            watch_limits: WatchLimits::DEFAULT,
            max_txn_ops: 128,
            quota_backend_bytes: Some(DEFAULT_QUOTA_BYTES),
            auto_compaction: None,
            watch_progress_notify_interval: Duration::from_secs(600),
            socket_reuse_port: false,
            peer_indirect_paths: true,
            transfer_slow_leader: true,
            metrics_key_prefixes: None,
            max_concurrent_streams: u32::MAX,
            grpc_keepalive_interval: Duration::from_secs(7200),
            grpc_keepalive_timeout: Duration::from_secs(20),
            wal_segment_bytes: 64 * 1024 * 1024,
            value_cache_bytes: 32 * 1024 * 1024,
            read_cache_bytes: None,
            warning_apply_duration: Duration::from_millis(100),
            lease_checkpoint_interval: Some(LEASE_CHECKPOINT_INTERVAL),
            strict_reconfig_check: true,
            max_learners: 1,
            force_new_cluster: false,
            force_new_cluster_unchecked: false,
            campaign_at_start: false,
            replace: false,
            auto_promote_learners: false,
            checks: Checks::DEFAULT,
            capacity: Capacity::DEFAULT,
            warning_unary_request_duration: Duration::from_millis(300),
            extensive_metrics: false,
            feature_gates: Vec::new(),
            limits: Limits::DEFAULT,
            mutants: Mutants::NONE,
        }
    }
}

/// Buffer and batch sizes for serving watches. Tests use smaller values to reach the code for slow watchers quickly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchLimits {
    /// The total number of recent events kept in memory for fast delivery.
    pub log_events: usize,
    /// The size limit of one response. A single revision is never split to meet it.
    pub batch: PullLimit,
    /// Events in a large slice of history that is read for a lagging watcher, unless one revision has more. It grows with a large store.
    pub slice_events: usize,
    /// Keys of the history that are scanned before yielding to other tasks.
    pub keys_per_turn: usize,
    /// One member keeps at most the events of this many slices of the full size.
    pub large_slices: usize,
}

impl WatchLimits {
    /// The defaults.
    pub const DEFAULT: WatchLimits = WatchLimits {
        log_events: 1 << 15,
        batch: PullLimit { events: 1_000, bytes: 1 << 20 },
        slice_events: 1 << 15,
        keys_per_turn: 4_096,
        large_slices: 16,
    };

    #[doc(hidden)]
    #[deprecated(note = "renamed to `DEFAULT`")]
    pub const USUAL: Self = Self::DEFAULT;
}

/// The interval between auto-compactions in revision mode.
pub const REVISIONS_INTERVAL: Duration = Duration::from_secs(300);

/// How much history auto-compaction keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompactionRetention {
    /// The state as of this long ago, and all later changes.
    Time(Duration),
    /// The newest revisions.
    Revisions {
        /// The number of revisions to keep.
        count: i64,
        /// The interval at which older revisions are compacted.
        every: Duration,
    },
}

#[doc(hidden)]
pub use self::CompactionRetention as Keep;

impl CompactionRetention {
    /// `--auto-compaction-mode`
    pub fn mode(self) -> &'static str {
        match self {
            CompactionRetention::Time(_) => "periodic",
            CompactionRetention::Revisions { .. } => "revision",
        }
    }
}

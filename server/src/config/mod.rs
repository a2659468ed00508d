//! What a member is told at its start: checked values, no text left to parse.

pub mod auth;
pub mod care;
pub mod encoding;
pub mod limits;
pub mod tls;
pub mod url;

use std::time::Duration;

use evenkeel_mvcc::PullLimit;
use evenkeel_raft::mutant::Mutants;

use crate::release::Release;

use auth::AuthConfig;
use care::{Capacity, Checks};
use limits::Limits;
use tls::TlsConfig;

/// A member's configuration. The flags have checked every value before [`crate::serve`] sees it.
#[derive(Clone, Debug)]
pub struct Config {
    /// What this member can do and says it is.
    pub release: Release,
    /// As the leader, look this often whether an enabled downgrade is complete.
    pub downgrade_check_time: Duration,
    /// Human-readable name, unique in the cluster.
    pub name: String,
    /// Where the data lives (for messages; the files themselves are reached through the disk seam).
    pub data_dir: String,
    /// Listen for clients here: see [`url::Url`].
    pub listen_client_urls: Vec<String>,
    /// Serve plain HTTP here, and then only gRPC there.
    pub listen_client_http_urls: Vec<String>,
    /// The origins whose pages may read HTTP answers; `None` is all.
    pub cors: Option<Vec<String>>,
    /// The names by which HTTP clients may call this member without TLS; `None` is all.
    pub host_whitelist: Option<Vec<String>>,
    /// Listen for members here.
    pub listen_peer_urls: Vec<String>,
    /// Serve `/metrics`, `/health`, `/livez` and `/readyz` here too.
    pub listen_metrics_urls: Vec<String>,
    /// For those URLs of clients and metrics that ask for TLS,
    pub client_tls: Option<TlsConfig>,
    /// and for those of members.
    pub peer_tls: Option<TlsConfig>,
    /// Passwords and tokens.
    pub auth: AuthConfig,
    /// Told to clients.
    pub advertise_client_urls: Vec<String>,
    /// Told to members; must equal this member's URLs in `initial_cluster`.
    pub initial_advertise_peer_urls: Vec<String>,
    /// The first members: name and peer URLs, sorted by name.
    pub initial_cluster: Vec<(String, Vec<String>)>,
    /// Tells clusters with equal URLs apart.
    pub initial_cluster_token: String,
    /// Whether this member founds a cluster or joins one.
    pub initial_cluster_state: ClusterState,
    /// One tick. Election timeouts are counted in ticks, as with etcd, so that its two flags keep their meaning and ratio.
    pub heartbeat_interval: Duration,
    /// A follower waits between one and two of these before it campaigns.
    pub election_timeout: Duration,
    /// Ask before campaigning.
    pub pre_vote: bool,
    /// A leader that hears no quorum steps down (always on from the command line).
    pub check_quorum: bool,
    /// Fast-forward the first election clock.
    pub initial_election_tick_advance: bool,
    /// Applied entries between two checkpoints; more in a large store.
    pub snapshot_count: u64,
    /// Entries kept in memory behind a checkpoint for slow followers.
    pub snapshot_catchup_entries: u64,
    /// Payload bytes of applied entries kept in memory.
    pub raft_log_bytes: usize,
    /// Payload bytes applied, after which a checkpoint is due whatever their number.
    pub checkpoint_log_bytes: u64,
    /// Bytes per second of all snapshots sent to members; 0 is no limit.
    pub snapshot_transfer_rate: u64,
    /// Bytes of one piece of a snapshot.
    pub snapshot_piece_bytes: usize,
    /// Versions that a backup puts in order at a time, unless the store is many times larger. Each takes 80 bytes.
    pub backup_slice_versions: usize,
    /// Largest request, in bytes.
    pub max_request_bytes: usize,
    /// Watch responses of this size are split for clients that ask for that; `None` is a request's limit with what the
    /// transport adds.
    pub watch_fragment_bytes: Option<usize>,
    /// How much is kept and looked at to serve watches.
    pub watch_limits: WatchLimits,
    /// Most operations in one list of a transaction.
    pub max_txn_ops: usize,
    /// Store size at which writes stop; `None` is no limit.
    pub quota_backend_bytes: Option<u64>,
    /// How much history stays when the leader compacts by itself; none when it does not.
    pub auto_compaction: Option<Keep>,
    /// Between two progress notifications of a quiet watch.
    pub watch_progress_notify_interval: Duration,
    /// Share listening ports with other processes (SO_REUSEPORT).
    pub socket_reuse_port: bool,
    /// HTTP/2 streams per client connection.
    pub max_concurrent_streams: u32,
    /// The server pings idle clients this often; zero leaves it at two hours.
    pub grpc_keepalive_interval: Duration,
    /// A ping unanswered for this long closes the connection.
    pub grpc_keepalive_timeout: Duration,
    /// Bytes of one log segment.
    pub wal_segment_bytes: u32,
    /// Bytes of recently read and written values kept in memory.
    pub value_cache_bytes: usize,
    /// Slower applies are logged.
    pub warning_apply_duration: Duration,
    /// Between two checkpoints of how long a lease has left; none when leases begin anew with each leader.
    pub lease_checkpoint_interval: Option<Duration>,
    /// Refuse changes of membership that could lose the quorum.
    pub strict_reconfig_check: bool,
    /// Learners at one time.
    pub max_learners: usize,
    /// Begin anew with this member's data, as a cluster of one.
    pub force_new_cluster: bool,
    /// With an empty disk, take the place of the member with these peer URLs.
    pub replace: bool,
    /// As the leader, promote every learner as soon as it has caught up.
    pub auto_promote_learners: bool,
    /// When data are checked.
    pub checks: Checks,
    /// How much clients may have.
    pub capacity: Capacity,
    /// Slower calls are logged.
    pub warning_unary_request_duration: Duration,
    /// Keep a histogram of the time of calls for each method (`--metrics=extensive`).
    pub extensive_metrics: bool,
    /// For the metrics: name, etcd's stage, and whether it is on.
    pub feature_gates: Vec<(&'static str, &'static str, bool)>,
    /// What no flag sets.
    pub limits: Limits,
    /// Planted bugs (testbed builds only).
    pub mutants: Mutants,
}

impl Config {
    /// Watch responses of this size are split for clients that ask for that.
    pub fn watch_fragment_limit(&self) -> usize {
        self.watch_fragment_bytes.unwrap_or(self.max_request_bytes + REQUEST_OVERHEAD_BYTES)
    }

    /// The election timeout in ticks.
    pub fn election_ticks(&self) -> u32 {
        let ticks = self.election_timeout.as_millis() / self.heartbeat_interval.as_millis().max(1);
        u32::try_from(ticks).unwrap_or(u32::MAX).max(2)
    }
}

/// `--initial-cluster-state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterState {
    /// Found a new cluster.
    New,
    /// Join one that exists.
    Existing,
}

/// Where members are unless they are told something else.
pub const DEFAULT_PEER_URL: &str = "http://localhost:2380";
/// etcd's limit on a request.
pub const MAX_REQUEST_BYTES: usize = 1_572_864;
/// What etcd adds to it for the transport.
pub const REQUEST_OVERHEAD_BYTES: usize = 512 * 1024;
/// etcd's interval between checkpoints of how long leases have left.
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
            cors: None,
            host_whitelist: None,
            listen_peer_urls: vec![DEFAULT_PEER_URL.into()],
            listen_metrics_urls: Vec::new(),
            client_tls: None,
            peer_tls: None,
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
            watch_limits: WatchLimits::USUAL,
            max_txn_ops: 128,
            quota_backend_bytes: Some(DEFAULT_QUOTA_BYTES),
            auto_compaction: None,
            watch_progress_notify_interval: Duration::from_secs(600),
            socket_reuse_port: false,
            max_concurrent_streams: u32::MAX,
            grpc_keepalive_interval: Duration::from_secs(7200),
            grpc_keepalive_timeout: Duration::from_secs(20),
            wal_segment_bytes: 64 * 1024 * 1024,
            value_cache_bytes: 32 * 1024 * 1024,
            warning_apply_duration: Duration::from_millis(100),
            lease_checkpoint_interval: Some(LEASE_CHECKPOINT_INTERVAL),
            strict_reconfig_check: true,
            max_learners: 1,
            force_new_cluster: false,
            replace: false,
            auto_promote_learners: false,
            checks: Checks::USUAL,
            capacity: Capacity::USUAL,
            warning_unary_request_duration: Duration::from_millis(300),
            extensive_metrics: false,
            feature_gates: Vec::new(),
            limits: Limits::USUAL,
            mutants: Mutants::NONE,
        }
    }
}

/// How much is kept and looked at to serve watches. Tests have less, to come to the paths of slow watchers soon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchLimits {
    /// Events kept for quick reading, in all.
    pub log_events: usize,
    /// What one response may carry, as far as a revision is not split for it.
    pub batch: PullLimit,
    /// Events in a large slice of history, unless one revision has more.
    pub slice_events: usize,
    /// Keys of the history looked at in one turn.
    pub keys_per_turn: usize,
    /// Large slices that one member keeps at a time.
    pub large_slices: usize,
}

impl WatchLimits {
    /// Of a server as it ships.
    pub const USUAL: WatchLimits = WatchLimits {
        log_events: 1 << 15,
        batch: PullLimit { events: 1_000, bytes: 1 << 20 },
        slice_events: 1 << 15,
        keys_per_turn: 4_096,
        large_slices: 16,
    };
}

/// Between two compactions by revisions.
pub const REVISIONS_INTERVAL: Duration = Duration::from_secs(300);

/// How much history stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// What was there so long ago, and everything since.
    Time(Duration),
    /// The newest revisions.
    Revisions {
        /// So many.
        count: i64,
        /// Older ones go this often.
        every: Duration,
    },
}

impl Keep {
    /// `--auto-compaction-mode`
    pub fn mode(self) -> &'static str {
        match self {
            Keep::Time(_) => "periodic",
            Keep::Revisions { .. } => "revision",
        }
    }
}

//! The server's flags: those that have a setting in the simulator, and the names of all others.

use self::Target::{CompactionMode, CompactionRetention, Key, Limit, Timing};
use super::convert::Unit::{self, Duration, ProgressInterval, Quota, Same, Seconds};
use crate::cluster::Cluster;
use serde_json::{Value, json};

pub(crate) const HEARTBEAT_INTERVAL: &str = "heartbeat-interval";
pub(crate) const ELECTION_TIMEOUT: &str = "election-timeout";
pub(crate) const COMPACTION_RETENTION: &str = "auto-compaction-retention";
pub(crate) const COMPACTION_MODE: &str = "auto-compaction-mode";

/// What a flag sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// This key of `[cluster]`.
    Key(&'static str, Unit),
    /// This entry of `limits`.
    Limit(&'static str),
    /// The keys that count ticks.
    Timing,
    /// One of the two keys for automatic compaction.
    CompactionRetention,
    /// Which of these two keys is set.
    CompactionMode,
}

/// A flag that has a setting.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Flag {
    pub name: &'static str,
    pub target: Target,
    /// A description of the values, if they differ from those of the key.
    pub values: &'static str,
}

impl Flag {
    /// Names the keys that the flag sets, for the reference and the schema.
    pub fn keys(&self) -> String {
        match self.target {
            Key(key, _) => format!("`{key}`"),
            Limit(limit) => format!("`limits.{limit}`"),
            Timing => "`tick`, `heartbeat_ticks` and `election_ticks`".to_owned(),
            CompactionRetention | CompactionMode => "`auto_compaction` or `auto_compaction_revisions`".to_owned(),
        }
    }

    /// Returns the JSON Schema of the flag's values.
    pub fn schema(&self) -> Value {
        let of_key = |name: &str| Cluster::keys().into_iter().find(|key| key.key == name).expect("a key").schema;
        match self.target {
            Key(key, Same) => of_key(key),
            Key(..) | CompactionRetention => json!({ "type": ["integer", "string", "array"] }),
            Limit(_) | Timing => json!({ "type": ["integer", "string"] }),
            CompactionMode => json!({ "enum": ["periodic", "revision"] }),
        }
    }
}

const fn flag(name: &'static str, target: Target, values: &'static str) -> Flag {
    Flag { name, target, values }
}

pub(crate) const FLAGS: &[Flag] = &[
    flag(HEARTBEAT_INTERVAL, Timing, "Milliseconds"),
    flag(ELECTION_TIMEOUT, Timing, "Milliseconds"),
    flag("pre-vote", Key("pre_vote", Same), ""),
    flag("initial-election-tick-advance", Key("tick_advance", Same), ""),
    flag("peer-indirect-paths", Key("indirect_paths", Same), ""),
    flag("transfer-slow-leader", Key("transfer_slow_leader", Same), ""),
    flag("snapshot-count", Key("snapshot_count", Same), ""),
    flag("snapshot-catchup-entries", Key("snapshot_catchup", Same), ""),
    flag("snapshot-transfer-rate", Key("snapshot_rate", Same), ""),
    flag("quota-backend-bytes", Key("quota", Quota), "Bytes. 0 means 2 GiB, and a negative number disables the quota"),
    flag(
        COMPACTION_RETENTION,
        CompactionRetention,
        "A duration or a number of hours; in the mode `revision`, a number of revisions",
    ),
    flag(COMPACTION_MODE, CompactionMode, "`periodic` or `revision`. A matrix cannot vary it"),
    flag("corrupt-check-time", Key("corrupt_check", Duration), "A duration, or 0"),
    flag("watch-progress-notify-interval", Key("watch_progress", ProgressInterval), "A duration. 0 means 10 minutes"),
    flag("release-level", Key("release", Same), ""),
    flag("auth-token", Key("auth_token", Same), "`simple` or `jwt`, without options"),
    flag("auth-token-ttl", Key("auth_token_ttl", Seconds), "Seconds"),
    flag("max-watchers", Limit("watchers"), ""),
    flag("max-watchers-per-stream", Limit("watchers_per_stream"), ""),
    flag("max-watch-streams", Limit("watch_streams"), ""),
    flag("max-leases", Limit("leases"), ""),
    flag("max-calls-in-flight", Limit("calls_in_flight"), ""),
    flag("max-calls-per-connection", Limit("calls_per_connection"), ""),
    flag("max-bytes-in-flight", Limit("bytes_in_flight"), ""),
    flag("max-bytes-per-connection", Limit("bytes_per_connection"), ""),
    flag("max-long-reads", Limit("long_reads"), ""),
    flag("max-apply-backlog", Limit("apply_backlog"), ""),
    flag("max-waiting-reads", Limit("waiting_reads"), ""),
];

/// The server's other flags, separated by spaces.
pub(crate) const NOT_SIMULATED: &str = "\
    advertise-client-urls audit-log-path audit-log-prefixes audit-log-reads auto-promote-learners auto-repair \
    auto-tls backend-batch-interval backend-batch-limit backend-bbolt-freelist-type bcrypt-cost \
    bootstrap-defrag-threshold-megabytes cert-file cipher-suites client-cert-allowed-cn client-cert-allowed-hostname \
    client-cert-auth client-cert-file client-crl-file client-key-file client-limits-file compact-hash-check-time \
    compaction-batch-limit compaction-sleep-interval config-file cors data-dir discovery-cacert discovery-cert \
    discovery-dial-timeout discovery-endpoints discovery-fallback discovery-insecure-skip-tls-verify \
    discovery-insecure-transport discovery-keepalive-time discovery-keepalive-timeout discovery-key \
    discovery-password discovery-request-timeout discovery-srv discovery-srv-name discovery-token discovery-user \
    distributed-tracing-address distributed-tracing-instance-id distributed-tracing-sampling-rate \
    distributed-tracing-service-name downgrade-check-time enable-distributed-tracing enable-grpc-gateway \
    enable-log-rotation enable-pprof feature-gates force-new-cluster force-new-cluster-unchecked \
    grpc-keepalive-interval grpc-keepalive-min-time grpc-keepalive-timeout host-whitelist import-etcd-data \
    initial-advertise-peer-urls initial-cluster initial-cluster-state initial-cluster-token key-file \
    listen-client-http-urls listen-client-urls listen-metrics-urls listen-peer-urls log-format log-level log-outputs \
    log-rotation-config-json logger max-client-connections max-concurrent-streams max-learners max-request-bytes \
    max-snapshots max-txn-ops max-wals memory-mlock metrics metrics-key-prefixes name peer-auto-tls \
    peer-cert-allowed-cn peer-cert-allowed-hostname peer-cert-file peer-client-cert-auth peer-client-cert-file \
    peer-client-key-file peer-crl-file peer-key-file peer-skip-client-san-verification peer-trusted-ca-file \
    raft-read-timeout raft-write-timeout read-cache-bytes replace self-signed-cert-validity socket-reuse-address \
    socket-reuse-port strict-reconfig-check tls-max-version tls-min-version trusted-ca-file unsafe-no-fsync \
    v2-deprecation version wal-dir warning-apply-duration warning-unary-request-duration";

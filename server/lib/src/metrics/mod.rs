//! Prometheus metrics, with etcd's names.
//!
//! Dashboards and alerts depend on these names, so they are kept even where they are odd: `proposals_committed_total`
//! is a gauge. Each member has its own [`Metrics`]. Nothing is global, because the simulator runs many members in one
//! process. Updating a metric costs one or two atomic operations. Values that other components already hold (sizes,
//! revisions, watchers) are not counted here, but read at each scrape as [`facts::Facts`].

use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel_mvcc::Response;
use prometheus::{
    Gauge, Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry,
};

use crate::config::Config;

pub mod facts;
pub mod limits;
mod peers;
#[cfg(not(madsim))]
mod process;
mod renamed;
mod requests;
mod rpc;
mod scrape;
mod snapshots;

pub use peers::{PeerIn, PeerMetrics, PeerOut};
pub use requests::{Durations, RequestKind};
pub use rpc::RpcGuard;
pub(crate) use rpc::code_name;
pub use snapshots::{SnapshotTransfer, Snapshots};

/// Registers metric families. Every name appears once, so registration cannot fail.
struct Maker<'a>(&'a Registry);

impl Maker<'_> {
    fn add<C: prometheus::core::Collector + Clone + 'static>(&self, made: prometheus::Result<C>) -> C {
        let collector = made.expect("names and labels are constants");
        self.0.register(Box::new(collector.clone())).expect("each name is registered once");
        collector
    }

    fn counter(&self, name: &str, help: &str) -> IntCounter {
        self.add(IntCounter::new(name, help))
    }

    fn counters(&self, name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
        self.add(IntCounterVec::new(Opts::new(name, help), labels))
    }

    fn gauge(&self, name: &str, help: &str) -> IntGauge {
        self.add(IntGauge::new(name, help))
    }

    fn gauges(&self, name: &str, help: &str, labels: &[&str]) -> IntGaugeVec {
        self.add(IntGaugeVec::new(Opts::new(name, help), labels))
    }

    fn float(&self, name: &str, help: &str) -> Gauge {
        self.add(Gauge::new(name, help))
    }

    fn histogram(&self, name: &str, help: &str, first: f64, count: usize) -> Histogram {
        self.add(Histogram::with_opts(HistogramOpts::new(name, help).buckets(doubling(first, count))))
    }

    fn histograms(&self, name: &str, help: &str, first: f64, count: usize, labels: &[&str]) -> HistogramVec {
        self.add(HistogramVec::new(HistogramOpts::new(name, help).buckets(doubling(first, count)), labels))
    }

    fn durations(
        &self,
        name: &str,
        help: &str,
        (first, count): (f64, usize),
        labels: &[&str],
        fixed: &'static [&'static str],
    ) -> Durations {
        Durations::new(self.histograms(name, help, first, count, labels), fixed)
    }

    fn snapshots(&self, prefix: &str, help: &str, label: &str) -> Snapshots {
        Snapshots::new(self, prefix, help, label)
    }
}

/// `count` buckets, each twice the one before, as etcd has them.
fn doubling(first: f64, count: usize) -> Vec<f64> {
    prometheus::exponential_buckets(first, 2.0, count).expect("positive")
}

macro_rules! families {
    ($($help:literal $field:ident: $type:ty = $make:ident($name:literal $(, $more:expr)*);)*) => {
        /// All metrics of one member. Cloning is cheap, and a clone updates the same metrics.
        #[derive(Clone)]
        pub struct Metrics {
            registry: Registry,
            rpc: rpc::Methods,
            /// Locked during a scrape.
            before_scrape: Arc<Mutex<Vec<Box<dyn Fn() + Send>>>>,
            /// The limits that clients can reach.
            pub limits: limits::Limits,
            $(#[doc = $help] pub $field: $type,)*
        }

        impl Metrics {
            /// All at zero.
            pub fn new() -> Metrics {
                let registry = Registry::new();
                let make = Maker(&registry);
                let (rpc, limits) = (rpc::Methods::new(&make), limits::Limits::new(&make));
                $(let $field = make.$make($name, $help $(, $more)*);)*
                Metrics { registry, rpc, limits, before_scrape: Arc::default(), $($field,)* }
            }
        }
    };
}

families! {
    "1 while this member knows the leader of its cluster. 0 otherwise."
        has_leader: IntGauge = gauge("etcd_server_has_leader");
    "1 while this member leads its cluster. 0 otherwise." is_leader: IntGauge = gauge("etcd_server_is_leader");
    "1 while this member is a learner, which has no vote. 0 otherwise."
        is_learner: IntGauge = gauge("etcd_server_is_learner");
    "Times that this member has learned of a leader after knowing a different one or none."
        leader_changes: IntCounter = counter("etcd_server_leader_changes_seen_total");
    "Heartbeats that this member sent more than one interval late as the leader, counted for each recipient."
        heartbeat_send_failures: IntCounter = counter("etcd_server_heartbeat_send_failures_total");
    "The highest Raft log index that this member knows to be committed."
        proposals_committed: IntGauge = gauge("etcd_server_proposals_committed_total");
    "The index of the last Raft log entry that this member has applied."
        proposals_applied: IntGauge = gauge("etcd_server_proposals_applied_total");
    "Proposals of this member that are waiting for their result."
        proposals_pending: IntGauge = gauge("etcd_server_proposals_pending");
    "The total number of client connections closed by this member, by reason."
        connections_closed: IntCounterVec = counters("evenkeel_connections_closed_total", &["reason"]);
    "Proposals of this member that were rejected, timed out or were canceled before their result was known."
        proposals_failed: IntCounter = counter("etcd_server_proposals_failed_total");
    "Applied requests and reads that took longer than --warning-apply-duration."
        slow_apply: IntCounter = counter("etcd_server_slow_apply_total");
    "ReadIndex requests that were sent again because no response arrived in time."
        slow_read_indexes: IntCounter = counter("etcd_server_slow_read_indexes_total");
    "Linearizable reads that timed out while waiting for a read index."
        read_indexes_failed: IntCounter = counter("etcd_server_read_indexes_failed_total");
    "Seconds to apply a committed request to the state machine, by operation and outcome." apply_duration: Durations =
        durations("etcd_server_apply_duration_seconds", (0.0001, 20), &["version", "op", "success"], &["v3"]);
    "Seconds from the start of a request until its result, by type and outcome."
        request_duration: Durations = durations("etcd_server_request_duration_seconds", (0.001, 14), &["type", "success"], &[]);
    "Seconds to execute a range request in the store, excluding the wait for a read index."
        range_duration: HistogramVec = histograms("etcd_server_range_duration_seconds", 0.0001, 20, &["success"]);
    "1 if the feature gate is on." features: IntGaugeVec = gauges("etcd_server_feature_enabled", &["name", "stage"]);
    "1 while the alarm 'alarm_type' is active for the member 'server_id'."
        alarms: IntGaugeVec = gauges("etcd_debugging_server_alarms", &["server_id", "alarm_type"]);
    "Learner promotions that failed on this member as the leader, by reason."
        learner_refusals: IntCounterVec = counters("etcd_server_learner_promote_failures", &["Reason"]);
    "1 while this member knows that its data is corrupt. 0 otherwise." damaged: IntGauge = gauge("evenkeel_data_corrupt");
    "The total number of corruption checks of this member's data, by type of check and result."
        corruption_checks: IntCounterVec = counters("evenkeel_corruption_checks_total", &["check", "result"]);
    "The total number of times that this member has repaired its data from other members."
        repairs: IntCounter = counter("evenkeel_repairs_total");
    "1 while this member lacks entries that it may have acknowledged, and votes only for members that have them."
        missing_entries: IntGauge = gauge("evenkeel_log_missing_entries");
    "The current Raft term of this member." raft_term: IntGauge = gauge("evenkeel_raft_term");
    "The term of the last entry in this member's Raft log." log_last_term: IntGauge = gauge("evenkeel_log_last_term");
    "The index of the last entry in this member's Raft log."
        log_last_index: IntGauge = gauge("evenkeel_log_last_index");
    "While this member has no quorum: the revision after all entries in its Raft log, committed or not. 0 otherwise."
        log_last_revision: IntGauge = gauge("evenkeel_log_last_revision");
    "1 for the 'cluster_id' label with the ID of this member's cluster, in hexadecimal."
        cluster_id: IntGaugeVec = gauges("evenkeel_cluster_id", &["cluster_id"]);
    "The time taken to write a checkpoint, in seconds. Checkpoints are written in the background."
        checkpoint_duration: Histogram = histogram("evenkeel_checkpoint_duration_seconds", 0.001, 18);
    "Memory usage in bytes, by component. The remaining resident memory is the program itself and memory retained by \
     the allocator."
        memory: IntGaugeVec = gauges("evenkeel_memory_bytes", &["part"]);
    "Requests to /health that reported this member as healthy."
        health_success: IntCounter = counter("etcd_server_health_success");
    "Requests to /health that reported this member as unhealthy."
        health_failures: IntCounter = counter("etcd_server_health_failures");
    "1 if this check of /livez or /readyz passed when it last ran. 0 otherwise."
        healthcheck: IntGaugeVec = gauges("etcd_server_healthcheck", &["type", "name"]);
    "Runs of each check of /livez and /readyz, by outcome."
        healthchecks: IntCounterVec = counters("etcd_server_healthchecks_total", &["type", "name", "status"]);
    "Always 1. The label is the etcd version that this member reports."
        server_version: IntGaugeVec = gauges("etcd_server_version", &["server_version"]);
    "Always 1. The label is this member's ID, in hexadecimal."
        server_id: IntGaugeVec = gauges("etcd_server_id", &["server_id"]);
    "Always 1. The label is the major and minor version that the cluster has agreed on."
        cluster_version: IntGaugeVec = gauges("etcd_cluster_version", &["cluster_version"]);
    "The space quota in bytes, or -1 if it is disabled."
        quota_bytes: IntGauge = gauge("etcd_server_quota_backend_bytes");
    "1 while this member replaces its state with a Raft snapshot. 0 otherwise."
        snapshot_applying: IntGauge = gauge("etcd_server_snapshot_apply_in_progress_total");
    "Learners that this member has promoted to voters as the leader."
        learner_promotions: IntCounter = counter("etcd_server_learner_promote_successes");

    "Put operations that this member has applied, including those in transactions."
        puts: IntCounter = counter("etcd_mvcc_put_total");
    "DeleteRange operations that this member has applied, including those in transactions."
        deletes: IntCounter = counter("etcd_mvcc_delete_total");
    "Transactions in which this member executed more than one operation."
        txns: IntCounter = counter("etcd_mvcc_txn_total");
    "Range operations that this member has executed." ranges: IntCounter = counter("etcd_mvcc_range_total");
    "Size of the WAL on disk in bytes, including values. Garbage collection keeps it below about twice the live data \
     plus four segments."
        log_disk_bytes: IntGauge = gauge("evenkeel_wal_disk_bytes");
    "1 while this member's disk is full, which makes it avoid leadership. 0 otherwise."
        disk_full: IntGauge = gauge("evenkeel_disk_full");
    "1 while this member's WAL accepts no more entries because its disk is full. 0 otherwise."
        log_full: IntGauge = gauge("evenkeel_wal_full");
    "Bytes of stored data that count toward the space quota."
        db_total_bytes: IntGauge = gauge("etcd_mvcc_db_total_size_in_bytes");
    "The same value as etcd_mvcc_db_total_size_in_bytes, because the store needs no defragmentation."
        db_in_use_bytes: IntGauge = gauge("etcd_mvcc_db_total_size_in_use_in_bytes");
    "The data format version, which determines the builds that can read this member's files."
        data_format: IntGauge = gauge("evenkeel_data_format");
    "The number of other members that run etcd and are trying to reach this one."
        etcd_peers: IntGauge = gauge("evenkeel_etcd_peers");
    "Whether messages to this peer go through other members, because the direct link is broken."
        peer_relayed: IntGaugeVec = gauges("evenkeel_peer_relayed", &["To"]);
    "The attempts of this member to hand over its leadership because it served badly, by reason."
        leader_handovers: IntCounterVec = counters("evenkeel_leader_handovers_total", &["reason"]);
    "Whether all members have agreed to relay messages for each other."
        relaying_enabled: IntGauge = gauge("evenkeel_relaying_enabled");
    "The total number of messages that this member has passed on for other members."
        relayed_messages: IntCounter = counter("evenkeel_relayed_messages_total");
    "The total number of queries that have shown a peer to be of another cluster incarnation."
        incarnation_mismatches: IntCounter = counter("evenkeel_incarnation_mismatches_total");
    "The revision of users and roles." auth_revision: IntGauge = gauge("etcd_debugging_auth_revision");
    "The total number of logins that failed because of a wrong user name or password."
        logins_failed: IntCounter = counter("evenkeel_auth_logins_failed_total");
    "The earliest expiry time of the certificates loaded from each file, in seconds since the Unix epoch."
        certificate_expiry: IntGaugeVec = gauges("evenkeel_certificate_expiry_timestamp_seconds", &["port", "usage", "file"]);
    "The total number of snapshot files (backups) sent completely to clients."
        backups: IntCounter = counter("evenkeel_backups_sent_total");
    "Seconds to compute the response to a Hash request."
        hash_duration: Histogram = histogram("etcd_mvcc_hash_duration_seconds", 0.01, 15);
    "Seconds to compute the response to a HashKV request."
        hash_kv_duration: Histogram = histogram("etcd_mvcc_hash_rev_duration_seconds", 0.01, 15);
    "Total number of values that compactions have removed."
        compacted_keys: IntCounter = counter("etcd_debugging_mvcc_db_compaction_keys_total");
    "The Unix time of the last compaction, or 0 if there has been none since the member started."
        last_compaction: IntGauge = gauge("etcd_debugging_mvcc_db_compaction_last");
    "Milliseconds for which one step of a compaction delayed other entries."
        compaction_pause: Histogram = histogram("etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds", 1.0, 13);
    "Milliseconds for which one step of a compaction locked the key index."
        index_compaction_pause: Histogram =
            histogram("etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds", 0.5, 14);
    "Milliseconds from applying a compaction until all its versions were removed."
        compaction_duration: Histogram = histogram("etcd_debugging_mvcc_db_compaction_total_duration_milliseconds", 100.0, 14);
    "The total size of the keys and values that were put since the member started."
        put_bytes: IntGauge = gauge("etcd_debugging_mvcc_total_put_size_in_bytes");
    "Seconds to write and sync a checkpoint."
        snapshot_save_duration: Histogram = histogram("etcd_debugging_snap_save_total_duration_seconds", 0.001, 14);
    "Seconds to receive and store a Raft snapshot."
        snapshot_store_duration: Histogram = histogram("etcd_snap_db_save_total_duration_seconds", 0.1, 10);
    "Seconds that a Defragment call took."
        defrag_duration: Histogram = histogram("etcd_disk_backend_defrag_duration_seconds", 0.1, 13);
    "Keys that exist at the latest revision." keys: IntGauge = gauge("etcd_debugging_mvcc_keys_total");
    "The latest revision that this member has applied."
        current_revision: IntGauge = gauge("etcd_debugging_mvcc_current_revision");
    "The revision up to which history has been compacted."
        compact_revision: IntGauge = gauge("etcd_debugging_mvcc_compact_revision");
    "Watch events that this member has delivered, counted once for each watcher."
        events: IntCounter = counter("etcd_debugging_mvcc_events_total");
    "Watchers that have undelivered events and are waiting for their stream."
        pending_events: IntGauge = gauge("etcd_debugging_mvcc_pending_events_total");
    "Watchers that are registered on this member." watchers: IntGauge = gauge("etcd_debugging_mvcc_watcher_total");
    "Watchers that have not caught up with the latest revision."
        slow_watchers: IntGauge = gauge("etcd_debugging_mvcc_slow_watcher_total");
    "Watch streams that are open on this member."
        watch_streams: IntGauge = gauge("etcd_debugging_mvcc_watch_stream_total");
    "Lease grants that this member has applied."
        leases_granted: IntCounter = counter("etcd_debugging_lease_granted_total");
    "Lease revocations that this member has applied, including those of expired leases."
        leases_revoked: IntCounter = counter("etcd_debugging_lease_revoked_total");
    "Lease renewals that this member has accepted as the leader."
        leases_renewed: IntCounter = counter("etcd_debugging_lease_renewed_total");
    "Leases that this member has revoked as the leader because their TTL ran out."
        leases_expired: IntCounter = counter("etcd_debugging_server_lease_expired_total");

    "Seconds to write and sync one batch of WAL records."
        wal_fsync: Histogram = histogram("etcd_disk_wal_fsync_duration_seconds", 0.001, 14);
    "The same samples as etcd_disk_wal_fsync_duration_seconds, because a WAL write and its sync are one step."
        wal_write: Histogram = histogram("etcd_disk_wal_write_duration_seconds", 0.001, 14);
    "Seconds to send a snapshot file (backup) to a client."
        backup_duration: Histogram = histogram("etcd_disk_backend_snapshot_duration_seconds", 0.01, 17);
    "The TTLs of granted leases, in seconds."
        lease_ttl: Histogram = histogram("etcd_debugging_lease_ttl_total", 1.0, 24);
    "Bytes that this member has appended to its WAL and synced."
        wal_bytes: Gauge = float("etcd_disk_wal_write_bytes_total");
    "The same samples as etcd_disk_wal_fsync_duration_seconds, because the WAL also stores the values."
        backend_commit: Histogram = histogram("etcd_disk_backend_commit_duration_seconds", 0.001, 14);
    "Always 0, because the store needs no defragmentation."
        defrag_inflight: IntGauge = gauge("etcd_disk_defrag_inflight");

    "Bytes that this member has written to its client connections."
        client_sent_bytes: IntCounter = counter("etcd_network_client_grpc_sent_bytes_total");
    "Bytes that this member has read from its client connections."
        client_received_bytes: IntCounter = counter("etcd_network_client_grpc_received_bytes_total");
    "1 for each member of the cluster." known_peers: IntGaugeVec = gauges("etcd_network_known_peers", &["Local", "Remote"]);
    "Raft snapshot transfers to each member" snapshots_sent: Snapshots = snapshots("etcd_network_snapshot_send", "To");
    "Raft snapshot transfers from each member"
        snapshots_received: Snapshots = snapshots("etcd_network_snapshot_receive", "From");
}

impl Default for Metrics {
    fn default() -> Self {
        Metrics::new()
    }
}

impl Metrics {
    /// Creates the metrics and sets those that reflect the configuration.
    pub fn of(config: &Config) -> Metrics {
        let mut metrics = Metrics::new();
        metrics.rpc.extensive = config.extensive_metrics;
        for (name, stage, on) in &config.feature_gates {
            metrics.features.with_label_values(&[name, stage]).set(i64::from(*on));
        }
        let limits = &metrics.limits;
        let capacity = config.capacity;
        limits.watchers.set(capacity.watchers);
        limits.watchers_per_stream.set(capacity.watchers_per_stream);
        limits.watch_streams.set(capacity.watch_streams);
        limits.leases.set(capacity.leases);
        limits.long_reads.set(capacity.long_reads);
        limits.calls_in_flight.set(capacity.calls_in_flight);
        limits.calls_per_connection.set(capacity.calls_per_connection);
        limits.bytes_in_flight.set(capacity.bytes_in_flight);
        limits.bytes_per_connection.set(capacity.bytes_per_connection);
        limits.apply_backlog.set(config.limits.apply_backlog);
        limits.waiting_reads.set(config.limits.waiting_reads);
        metrics
    }

    /// Counts a client request by the API version that the client reports.
    pub fn client_request(&self, is_unary: bool, version: Option<&str>) {
        self.rpc.client_request(is_unary, version);
    }

    /// Counts the start of an RPC. Call `done` on the guard with the result; otherwise the RPC counts as canceled.
    pub fn rpc(&self, service: &'static str, name: &'static str, kind: &'static str) -> RpcGuard {
        self.rpc.begin(service, name, kind)
    }

    /// The counter of messages received from clients for a method.
    pub fn received(&self, service: &str, name: &str, kind: &str) -> IntCounter {
        self.rpc.received.with_label_values(&[kind, service, name])
    }

    /// The counter of messages sent to clients for a method.
    pub fn sent(&self, service: &str, name: &str, kind: &str) -> IntCounter {
        self.rpc.sent.with_label_values(&[kind, service, name])
    }

    /// Adjusts the number of proposals that are waiting to be applied.
    pub fn proposal_pending(&self, change: i64) {
        self.proposals_pending.add(change);
    }

    /// Counts a failed proposal.
    pub fn proposal_failed(&self) {
        self.proposals_failed.inc();
    }

    /// Updates the leadership metrics. `before` is the previous leader.
    pub fn standing(&self, is_leader: bool, leader: Option<u64>, before: Option<u64>) {
        self.is_leader.set(i64::from(is_leader));
        self.has_leader.set(i64::from(leader.is_some()));
        if leader.is_some() && leader != before {
            self.leader_changes.inc();
        }
    }

    /// Counts an applied command. As in etcd, each operation in a transaction is counted by its type, and the
    /// transaction itself is counted only if it has more than one operation.
    pub fn applied_command(&self, response: &Response) {
        match response {
            Response::Put { .. } => self.puts.inc(),
            Response::DeleteRange { .. } => self.deletes.inc(),
            Response::Range(_) => self.ranges.inc(),
            Response::Txn { responses, .. } => {
                self.txns.inc_by(u64::from(1 < responses.len()));
                responses.iter().for_each(|(response, _)| self.applied_command(response));
            }
            Response::LeaseGrant { .. } => self.leases_granted.inc(),
            Response::LeaseRevoke { .. } => self.leases_revoked.inc(),
            Response::Compact | Response::LeaseCheckpoint => {}
        }
    }

    /// Records a WAL batch that has become durable.
    pub fn wal_synced(&self, took: Duration, bytes: u64) {
        for histogram in [&self.wal_fsync, &self.wal_write, &self.backend_commit] {
            histogram.observe(took.as_secs_f64());
        }
        self.wal_bytes.add(bytes as f64);
    }

    /// Calls `update` at the start of every scrape.
    pub fn before_each_scrape(&self, update: impl Fn() + Send + 'static) {
        self.before_scrape.lock().expect("not poisoned").push(Box::new(update));
    }

    /// Registers a metric family that is updated elsewhere.
    pub fn register(&self, family: Box<dyn prometheus::core::Collector>) {
        self.registry.register(family).expect("each name is registered once");
    }
}

fn as_gauge(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests;
